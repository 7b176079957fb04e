//! The journal of a migration is a topic, so that any machine can continue it. The metadata does not suffice: a partition with
//! old and new replicas does not show its replication factor, and a throttle does not show who has set it.

use std::collections::BTreeMap;

use millrace_client::TopicView;
use serde::{Deserialize, Serialize};

pub(super) const TOPIC: &str = "__millrace_migration";

/// The planned replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Planned {
    pub(super) from: Vec<i32>,
    pub(super) to: Vec<i32>,
    pub(super) is_back: bool,
}

/// A topic or broker that the migration throttles.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Throttled {
    Topic(String),
    Broker(i32),
}

/// A part of a record, as JSON. It is written before the change that it describes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Entry {
    /// The topic id, the partition, and its plan.
    Move(String, i32, Planned),
    /// A topic id, and the number of its partitions before partition 0 moves. The first entry of a topic counts.
    Partitions(String, i32),
    /// The latest `--throttle`.
    Rate(u64),
    /// The user's own settings for leaders and followers.
    Throttle(Throttled, [Option<String>; 2]),
    /// They apply again. Written afterwards.
    Restored(Throttled),
    /// The migration has ended.
    End,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct State {
    /// Whether it comes from records that any client could have written.
    pub(super) is_unsigned: bool,
    moves: BTreeMap<(String, i32), Planned>,
    partition_counts: BTreeMap<String, i32>,
    pub(super) rate: Option<u64>,
    pub(super) throttled: BTreeMap<Throttled, [Option<String>; 2]>,
}

impl State {
    pub(super) fn planned(&self, topic: &TopicView, partition: i32) -> Option<&Planned> {
        self.moves.get(&(topic.id.to_string(), partition))
    }

    /// Whether the partition is known to be older than the move of partition 0.
    pub(super) fn has_existed(&self, topic: &TopicView, partition: i32) -> bool {
        self.partition_counts.get(&topic.id.to_string()).is_some_and(|count| partition < *count)
    }

    pub(super) fn replay(&mut self, entry: Entry) {
        match entry {
            Entry::Move(topic_id, partition, planned) => {
                drop(self.moves.insert((topic_id, partition), planned))
            }
            Entry::Partitions(topic_id, count) => {
                self.partition_counts.entry(topic_id).or_insert(count);
            }
            Entry::Rate(rate) => self.rate = Some(rate),
            Entry::Throttle(resource, own) => drop(self.throttled.insert(resource, own)),
            Entry::Restored(resource) => drop(self.throttled.remove(&resource)),
            Entry::End => *self = Self::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A later version must be able to continue a migration.
    #[test]
    fn entries_keep_their_format() {
        let mut state = State::default();
        for text in [
            r#"{"move":["AAAAAAAAAAAAAAAAAAAAAQ",0,{"from":[1],"to":[11],"is_back":false}]}"#,
            r#"{"partitions":["AAAAAAAAAAAAAAAAAAAAAQ",3]}"#,
            r#"{"rate":1024}"#,
            r#"{"throttle":[{"broker":1},["5000",null]]}"#,
            r#"{"throttle":[{"topic":"orders"},[null,"*"]]}"#,
            r#"{"restored":{"broker":1}}"#,
        ] {
            let entry: Entry = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&entry).unwrap(), text);
            state.replay(entry);
        }
        assert_eq!((state.moves.len(), state.rate), (1, Some(1024)));
        assert_eq!(Vec::from_iter(state.throttled.keys()), [&Throttled::Topic("orders".to_owned())]);
        state.replay(Entry::End);
        assert!(state.moves.is_empty() && state.throttled.is_empty());
    }
}
