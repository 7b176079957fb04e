//! The topics whose `held.partitions` is in effect. Consumers get no records of a held partition, but its offsets stay true, so
//! that each tool counts these records as lag.

use arc_swap::ArcSwap;
use imbl::OrdMap;
use millrace_metadata::config::Hold;
use millrace_protocol::Uuid;

/// The holds by topic id, including those of topics without a replica on this broker.
#[derive(Debug, Default)]
pub struct Holds(ArcSwap<OrdMap<Uuid, Hold>>);

impl Holds {
    /// The hold that covers a partition.
    pub fn get(&self, topic_id: Uuid, index: i32) -> Option<Hold> {
        self.0.load().get(&topic_id).copied().filter(|hold| index >= hold.first_partition)
    }

    /// All holds with their topic ids.
    pub fn all(&self) -> Vec<(Uuid, Hold)> {
        self.0.load().iter().map(|(topic_id, hold)| (*topic_id, *hold)).collect()
    }

    /// Sets or removes a hold, and returns whether the topic's hold has changed.
    pub fn set(&self, topic_id: Uuid, hold: Option<Hold>) -> bool {
        let has_changed = self.0.load().get(&topic_id) != hold.as_ref();
        if has_changed {
            self.0.rcu(|holds| holds.alter(|_| hold, topic_id));
        }
        has_changed
    }
}
