//! Reads the topic `NAME.retried`, in which `millrace dead-letters retry` notes the dead letters that it has sent back. The
//! command's `journal.rs` defines the entries.

use std::collections::{BTreeMap, HashSet};

use millrace_protocol::Uuid;
use serde::Deserialize;

use super::causes::LetterId;

/// The limit for the dead letters that were sent back, and for those in attempts without a result.
const IDS_MAX: usize = 200_000;
const OPEN_MAX: usize = 1000;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Entry {
    Sending { expected_offset: i64, attempt: Attempt },
    Sent(i64),
    Failed(i64),
}

#[derive(Deserialize)]
pub(super) struct Attempt {
    topic_id: String,
    letters: Vec<LetterId>,
    duplicates: Vec<LetterId>,
}

/// A dead letter counts as failed unless it is known to have been sent back. That includes those beyond the limits.
#[derive(Default)]
pub(super) struct Retried {
    pub(super) ids: HashSet<LetterId>,
    /// The attempts without a result, by their offsets.
    open: BTreeMap<i64, Vec<LetterId>>,
}

impl Retried {
    /// Remembers only the wanted dead letters of the topic with this id.
    pub(super) fn replay(
        &mut self,
        topic_id: Uuid,
        offset: i64,
        entry: Entry,
        is_wanted: impl Fn(&LetterId) -> bool,
    ) {
        match entry {
            Entry::Sending { expected_offset, attempt } => {
                if expected_offset == offset && attempt.topic_id == topic_id.to_string() {
                    let ids = attempt.letters.into_iter().chain(attempt.duplicates);
                    self.open.insert(offset, ids.filter(is_wanted).collect());
                }
                while self.open.len() > OPEN_MAX || self.open.values().map(Vec::len).sum::<usize>() > IDS_MAX
                {
                    self.open.pop_first();
                }
            }
            Entry::Sent(offset) => {
                let capacity = IDS_MAX.saturating_sub(self.ids.len());
                self.ids.extend(self.open.remove(&offset).into_iter().flatten().take(capacity));
            }
            Entry::Failed(offset) => drop(self.open.remove(&offset)),
        }
    }
}
