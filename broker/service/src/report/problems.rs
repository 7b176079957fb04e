//! The problems that only a broker itself can see, for the status page and `millrace cluster health`.

use millrace_metadata::acls::{Operation, Resource};
use millrace_runtime::clock::now_ms;

use crate::authorization::Access;
use crate::service::Service;

/// Java's default of `transaction.timeout.ms`. An older transaction is a problem.
pub const TRANSACTION_AGE_NORMAL_MS: i64 = 60_000;
/// What to do if [`is_almost_full`].
pub const ALMOST_FULL_HELP: &str =
    "Producers fail when it is full. Shorten the retention of topics, or enlarge the disk.";
const FREE_SPACE_MIN: f64 = 0.1;

/// Whether a data directory has so little space that it is a problem. A negative size is not known.
pub fn is_almost_full(size_bytes: i64, free_bytes: i64) -> bool {
    free_bytes >= 0 && (free_bytes as f64) < size_bytes as f64 * FREE_SPACE_MIN
}

/// Something that needs attention.
#[derive(Debug)]
#[non_exhaustive]
pub struct Problem {
    /// Whether requests of clients fail.
    pub is_error: bool,
    /// The consequence and the remedy.
    pub help: String,
    what: String,
    /// A topic, and the end of `what` that names it.
    example: Option<(String, String)>,
}

impl Problem {
    /// A problem that affects no request yet. Its texts must name no topic.
    pub fn warning(what: &str, help: &str) -> Self {
        Self { is_error: false, help: help.to_owned(), what: what.to_owned(), example: None }
    }

    /// Adds text that only users who may describe the topic see.
    #[must_use]
    pub fn naming(self, topic: &str, text: String) -> Self {
        Self { example: Some((topic.to_owned(), text)), ..self }
    }

    /// What is wrong, as far as this user may know.
    pub fn what(&self, access: &Access) -> String {
        let example = self
            .example
            .as_ref()
            .filter(|(topic, _)| access.allows(Operation::DESCRIBE, Resource::topic(topic)));
        format!("{}{}", self.what, example.map_or("", |(_, text)| text))
    }
}

impl Service {
    /// This broker's almost full disks and damaged replicas. May wait for the locks of logs.
    pub fn storage_problems(&self) -> Vec<Problem> {
        let working =
            self.partitions.data_dirs().iter().filter(|dir| self.partitions.disk_error(dir).is_none());
        let filled = working.filter(|dir| {
            dir.space().is_some_and(|space| is_almost_full(space.size_bytes, space.usable_bytes()))
        });
        let mut problems = Vec::from_iter(filled.map(|dir| {
            Problem::warning(&format!("disk almost full: {}", dir.path().display()), ALMOST_FULL_HELP)
        }));

        let damaged: Vec<_> =
            self.partitions.all().into_iter().filter(|replica| replica.log().needs_repair()).collect();
        if let Some(first) = damaged.iter().map(|replica| replica.log().partition()).min() {
            let what = format!("replicas with damaged or missing records: {}", damaged.len());
            let help = "The broker copies them from other replicas, which must be running. Until then, consumers may wait there.";
            problems.push(Problem {
                is_error: true,
                ..Problem::warning(&what, help).naming(&first.topic, format!(", such as {first}"))
            });
        }
        problems
    }

    /// One for each topic with `held.partitions`.
    pub fn hold_problems(&self) -> Vec<Problem> {
        let image = self.metadata.load();
        let help =
            "Their records count as lag. Consumers get them when the setting held.partitions is removed.";
        let holds = self.partitions.holds().all().into_iter().filter_map(|(topic_id, hold)| {
            let topic = &image.topics.by_id(topic_id)?.name;
            Some(
                Problem::warning("consumers wait for added partitions", help)
                    .naming(topic, format!(": {}", hold.describe(topic))),
            )
        });
        holds.collect()
    }

    /// Counts the partitions that this broker leads and an old transaction blocks. May wait for the locks of logs.
    pub fn transaction_problem(&self) -> Option<Problem> {
        let started_before_ms = now_ms() - TRANSACTION_AGE_NORMAL_MS;
        let led = self.partitions.all().into_iter().filter(|replica| replica.leadership().is_leader);
        let blocked: Vec<_> = led
            .filter(|replica| {
                replica.oldest_open_transaction().is_some_and(|open| open.started_ms < started_before_ms)
            })
            .collect();
        let first = blocked.iter().map(|replica| replica.log().partition()).min()?;

        let what = format!("partitions that are blocked by open transactions: {}", blocked.len());
        let help = "Consumers with read_committed wait there. The command millrace transactions names the transactions.";
        Some(Problem::warning(&what, help).naming(&first.topic, format!(", such as {first}")))
    }
}
