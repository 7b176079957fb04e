//! Offsets that transactions have committed, until their markers (Kafka's `pendingTransactionalOffsets`).

use std::collections::BTreeMap;

use millrace_protocol::Uuid;
use millrace_protocol::messages::group_records::{OffsetCommitKey, OffsetCommitValue};

/// Group, topic and partition.
type Key = (String, String, i32);

fn key_of(key: &OffsetCommitKey) -> Key {
    (key.group.clone(), key.topic.clone(), key.partition)
}

#[derive(Debug, Clone, PartialEq)]
struct Pending {
    producer_id: i64,
    /// `None` if an offset that is later in the log has become valid. Compaction keeps that one, so it must win.
    value: Option<OffsetCommitValue>,
}

/// The offsets of open transactions.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PendingOffsets {
    /// In the order of the log; never empty.
    by_key: BTreeMap<Key, Vec<Pending>>,
    by_producer: BTreeMap<i64, Vec<Key>>,
}

impl PendingOffsets {
    pub(crate) fn add(&mut self, producer_id: i64, key: &OffsetCommitKey, value: &OffsetCommitValue) {
        let all = self.by_key.entry(key_of(key)).or_default();
        match all.iter().position(|pending| pending.producer_id == producer_id) {
            Some(at) => drop(all.remove(at)),
            None => self.by_producer.entry(producer_id).or_default().push(key_of(key)),
        }
        assert!(all.iter().all(|it| it.producer_id != producer_id), "a producer has two pending offsets");
        all.push(Pending { producer_id, value: Some(value.clone()) });
    }

    /// Applies a record outside transactions, which overrides the pending offsets of its partition.
    pub(crate) fn supersede(&mut self, key: &OffsetCommitKey, is_tombstone: bool) {
        if self.by_key.is_empty() {
            return;
        }
        if is_tombstone {
            self.by_key.remove(&key_of(key));
        } else if let Some(all) = self.by_key.get_mut(&key_of(key)) {
            all.iter_mut().for_each(|pending| pending.value = None);
        }
    }

    /// Ends a transaction. Returns the offsets that become valid.
    pub(crate) fn end(
        &mut self,
        producer_id: i64,
        is_commit: bool,
    ) -> Vec<(OffsetCommitKey, OffsetCommitValue)> {
        let mut valid = Vec::new();
        for key in self.by_producer.remove(&producer_id).unwrap_or_default() {
            let Some(all) = self.by_key.get_mut(&key) else { continue };
            let Some(at) = all.iter().position(|pending| pending.producer_id == producer_id) else {
                continue;
            };
            let value = all.remove(at).value.filter(|_| is_commit);
            if is_commit {
                all[..at].iter_mut().for_each(|earlier| earlier.value = None);
            }
            if all.is_empty() {
                self.by_key.remove(&key);
            }
            let (group, topic, partition) = key;
            valid.extend(value.map(|value| (OffsetCommitKey { group, topic, partition }, value)));
        }
        assert!(
            !self.by_producer.is_empty() || self.by_key.is_empty(),
            "a pending offset has no transaction"
        );
        valid
    }

    pub(crate) fn contains(&self, group: &str, topic: &str, partition: i32) -> bool {
        !self.by_key.is_empty() && self.by_key.contains_key(&(group.to_owned(), topic.to_owned(), partition))
    }

    /// The topic id of the last pending offset of a partition; zero if it is unknown.
    pub(crate) fn topic_id(&self, group: &str, topic: &str, partition: i32) -> Uuid {
        let all = self.by_key.get(&(group.to_owned(), topic.to_owned(), partition));
        all.and_then(|all| all.last()?.value.as_ref()).map(|value| value.topic_id).unwrap_or_default()
    }

    /// The topics and partitions in which a group has pending offsets.
    pub(crate) fn of_group<'a>(&'a self, group: &'a str) -> impl Iterator<Item = (&'a str, i32)> {
        let keys = self.by_key.range((group.to_owned(), String::new(), i32::MIN)..).map(|(key, _)| key);
        keys.take_while(move |key| key.0 == group).map(|(_, topic, partition)| (topic.as_str(), *partition))
    }
}
