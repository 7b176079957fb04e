//! The problems that only a broker itself can see, for the status page and `millrace cluster health`.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::config::{MIN_INSYNC_REPLICAS, TopicConfig, needs_all_replicas};
use millrace_metadata::image::{ClusterImage, ResourceType, is_internal_topic};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_problems::{
    BlockedPartition, DescribeProblemsRequest, DescribeProblemsResponse, IDENTITY, IDENTITY_OF_CONTROLLERS,
    Problem, REPLICAS, TOPICS,
};
use millrace_runtime::blocking;
use millrace_runtime::clock::now_ms;
use tokio::time::timeout;

use super::{REPORT_TIMEOUT, Report};
use crate::node::authorization::Access;
use crate::service::Service;

/// The most blocked partitions that a problem names.
const BLOCKED_MAX: usize = 100;
/// Java's default of `transaction.timeout.ms`. An older transaction is a problem.
const TRANSACTION_AGE_NORMAL_MS: i64 = 60_000;
/// What to do if [`is_almost_full`].
pub const ALMOST_FULL_HELP: &str =
    "Producers fail when it is full. Shorten the retention of topics, or enlarge the disk.";
const FREE_SPACE_MIN: f64 = 0.1;

/// Whether a data directory has so little space that it is a problem. A negative size is not known.
pub fn is_almost_full(size_bytes: i64, free_bytes: i64) -> bool {
    free_bytes >= 0 && (free_bytes as f64) < size_bytes as f64 * FREE_SPACE_MIN
}

/// Whether a transaction has been open for so long that it is a problem.
pub fn is_old_transaction(started_ms: i64) -> bool {
    started_ms < now_ms() - TRANSACTION_AGE_NORMAL_MS
}

/// Whether a problem includes the transaction in a partition. Its start decides only beyond the named partitions.
pub fn blocks(Problem { blocked, .. }: &Problem, partition: &BlockedPartition, started_ms: i64) -> bool {
    let is_unnamed = blocked.len() == BLOCKED_MAX && blocked.last() < Some(partition);
    blocked.contains(partition) || (is_unnamed && is_old_transaction(started_ms))
}

/// The example of a problem, if this user may describe its topic.
pub fn visible_example<'a>(problem: &'a Problem, access: &Access) -> &'a str {
    if access.allows(Operation::DESCRIBE, Resource::topic(&problem.topic)) { &problem.example } else { "" }
}

impl Service {
    /// Answers DescribeProblems. Other nodes get the names of all topics, and hide them from their own users.
    pub async fn describe_problems(
        &self,
        access: &Access,
        request: &DescribeProblemsRequest,
    ) -> DescribeProblemsResponse {
        let on_broker = |problem: Problem| Problem {
            what: format!("broker {}: {}", self.node_id(), problem.what),
            ..problem
        };
        let mut problems: Vec<_> = match request.subject {
            IDENTITY => self.identity_problem().into_iter().collect(),
            IDENTITY_OF_CONTROLLERS => self.identity_problems_of_controllers().await,
            REPLICAS => self.replica_problems().into_iter().map(on_broker).collect(),
            TOPICS => self.fault_tolerance_problem().into_iter().collect(),
            _ => {
                return DescribeProblemsResponse {
                    error_code: ErrorCode::INVALID_REQUEST,
                    ..Default::default()
                };
            }
        };

        if !access.is_node() {
            for problem in &mut problems {
                problem.blocked.clear();
                if visible_example(problem, access).is_empty() {
                    (problem.topic, problem.example) = Default::default();
                }
            }
        }
        DescribeProblemsResponse { problems, ..Default::default() }
    }

    /// The topics whose writes stop with any one of their brokers because of the cluster's `min.insync.replicas`. A topic with a
    /// value of its own has chosen that.
    pub fn fault_tolerance_problem(&self) -> Option<Problem> {
        let (image, settings) = (self.image(), self.settings());
        let layers = image.configs.topic_layers("", &settings.node_id.to_string(), &settings.properties);
        let minimum = TopicConfig::resolve(&layers).min_insync_replicas as usize;
        let mut topics = image.topics.iter().filter(|topic| {
            topic
                .partitions
                .values()
                .any(|partition| needs_all_replicas(partition.replication_factor(), minimum))
                && !is_internal_topic(&topic.name)
                && !image.configs.of(ResourceType::Topic, &topic.name).contains_key(MIN_INSYNC_REPLICAS)
        });
        let name = &topics.next()?.name;

        let what = format!("topics that refuse writes while one broker is down: {}", 1 + topics.count());
        let help = format!(
            "With {MIN_INSYNC_REPLICAS} {minimum}, acks=all needs all their replicas. Give them {} replicas, or lower their \
             {MIN_INSYNC_REPLICAS} with millrace config set topic.",
            minimum + 1
        );
        Some(Problem::warning(&what, &help).naming(name, format!(", such as {name}")))
    }

    /// The problems of this broker's disks and replicas. Waits for the locks of logs.
    fn replica_problems(&self) -> Vec<Problem> {
        blocking::in_place(|| {
            let problems = self.storage_problems().into_iter().chain(self.transaction_problem());
            problems.chain(self.mirror_problems()).collect()
        })
    }

    /// The problems of the disks and replicas of this broker and of those that have sent `reports`, by node id. Brokers that lack
    /// DescribeProblems or do not answer have no entry.
    pub async fn all_replica_problems(
        &self,
        image: &ClusterImage,
        reports: &BTreeMap<i32, Report>,
    ) -> BTreeMap<i32, Vec<Problem>> {
        let mut requests = Vec::new();
        for (id, report) in reports {
            if report.has_answered && image.has_millrace_broker(*id) {
                requests.push(timeout(REPORT_TIMEOUT, self.ask_for_problems(image, *id)));
            }
        }
        let remote = join_all(requests).await;
        remote.into_iter().flatten().flatten().chain([(self.node_id(), self.replica_problems())]).collect()
    }

    async fn ask_for_problems(&self, image: &ClusterImage, broker: i32) -> Option<(i32, Vec<Problem>)> {
        let connection = self.peers.connect(image, broker).await.ok()?;
        let response = connection.send(DescribeProblemsRequest { subject: REPLICAS }).await.ok()?;
        response.error_code.is_ok().then_some((broker, response.problems))
    }

    /// This broker's almost full disks and damaged replicas. May wait for the locks of logs.
    fn storage_problems(&self) -> Vec<Problem> {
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

    /// Counts the partitions that this broker leads and an old transaction blocks. May wait for the locks of logs.
    fn transaction_problem(&self) -> Option<Problem> {
        let led = self.partitions.all().into_iter().filter(|replica| replica.leadership().is_leader);
        let blocked: BTreeSet<_> = led
            .filter(|replica| {
                replica.oldest_open_transaction().is_some_and(|open| is_old_transaction(open.started_ms))
            })
            .map(|replica| BlockedPartition {
                topic: replica.log().partition().topic.clone(),
                index: replica.index(),
            })
            .collect();
        let BlockedPartition { topic, index } = blocked.first()?;

        let what = format!("partitions that are blocked by open transactions: {}", blocked.len());
        let help = "Consumers with read_committed wait there. The command millrace transactions names the transactions.";
        let problem = Problem::warning(&what, help).naming(topic, format!(", such as {topic}-{index}"));
        Some(Problem { blocked: blocked.into_iter().take(BLOCKED_MAX).collect(), ..problem })
    }
}
