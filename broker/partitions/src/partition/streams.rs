//! Keeps a follower of `__consumer_offsets` out of the ISR while the partition has a Streams group with members (KIP-1071).
//! Millrace cannot serve that group, so it must not be elected, and a reassignment must not delete Kafka's replicas.
//!
//! A leader adds a follower that fetches at the high watermark, and waits for one that has fetched at the end of its log. So
//! a guarded follower reads the leader's records from the start, always below the high watermark and without storing them. It
//! fetches at the end of its own log only after it has read that far and found no members.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_metadata::image::{ClusterImage, GROUP_METADATA_TOPIC};
use millrace_protocol::StreamsKey;
use millrace_protocol::records::Batches;
use millrace_replication::follower::FetchPosition;
use tracing::{info, warn};

use super::*;

/// Maximum size of a decompressed batch.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// What a follower has read of the log of one leader.
#[derive(Debug)]
pub(super) struct StreamsGuard {
    leader_epoch: i32,
    next_offset: i64,
    /// The leader's, or 0 before its first response.
    high_watermark: i64,
    /// The members before `next_offset`, sorted by group.
    members: BTreeSet<StreamsKey>,
    /// Whether members were left at the end of the leader's log.
    is_waiting: bool,
}

impl StreamsGuard {
    fn new(leader_epoch: i32) -> Self {
        Self { leader_epoch, next_offset: 0, high_watermark: 0, members: BTreeSet::new(), is_waiting: false }
    }

    /// The offset to read at; `None` if the follower may fetch at `end_offset`, the end of its log.
    fn read_offset(&self, end_offset: i64) -> Option<i64> {
        // A follower whose log is longer than the leader's learns from the next response where to truncate it.
        let has_read =
            self.next_offset >= end_offset || (1..=self.next_offset).contains(&self.high_watermark);
        (!has_read || !self.members.is_empty()).then(|| self.next_offset.min(self.high_watermark - 1).max(0))
    }

    fn read(&mut self, records: Bytes) -> Result<(), RecordsError> {
        for batch in Batches::new(records).complete() {
            let batch = batch?;
            if batch.header.next_offset() <= self.next_offset {
                continue;
            }
            batch.validate()?;
            // Transactions only have offsets.
            if !batch.header.attributes.is_transactional() {
                for record in batch.records(BATCH_BYTES_MAX)? {
                    let record = record?;
                    let key = record.key.and_then(|key| StreamsKey::decode(key).ok()?);
                    match key.filter(|key| key.record_type == StreamsKey::MEMBER) {
                        Some(member) if record.value.is_some() => drop(self.members.insert(member)),
                        Some(member) => drop(self.members.remove(&member)),
                        None => {}
                    }
                }
            }
            self.next_offset = batch.header.next_offset();
        }
        Ok(())
    }
}

impl Partition {
    /// Whether this follower must look for Streams groups before it joins the ISR. A replica that was assigned earlier joins if
    /// the partition needs it: otherwise no group of the partition could commit.
    fn is_guarded(&self, image: &ClusterImage, node_id: i32) -> bool {
        let assigned = image.topics.by_id(self.topic_id).and_then(|topic| topic.partition(self.index()));
        assigned.is_some_and(|it| {
            let is_needed = it.replicas.contains(&node_id)
                && !it.adding_replicas.contains(&node_id)
                && it.isr.len() < self.min_insync_replicas.load(Ordering::Acquire);
            let has_kafka = it.replicas.iter().any(|id| !image.has_millrace_broker(*id));
            image.streams_version() > 0 && has_kafka && !it.isr.contains(&node_id) && !is_needed
        })
    }

    /// Where the next Fetch reads instead of `position`, if its records must not be stored.
    pub(crate) fn guarded_position(
        &self,
        position: &FetchPosition,
        image: &ClusterImage,
        node_id: i32,
    ) -> Option<FetchPosition> {
        if self.topic() != GROUP_METADATA_TOPIC {
            return None;
        }
        let (is_guarded, leader_epoch) = (self.is_guarded(image, node_id), position.leader_epoch);
        let mut guard = self.streams_guard.lock();
        // Another leader may have other records.
        guard.take_if(|guard| !is_guarded || guard.leader_epoch != leader_epoch);
        if !is_guarded {
            return None;
        }
        let guard = guard.get_or_insert_with(|| Box::new(StreamsGuard::new(leader_epoch)));
        let fetch_offset = guard.read_offset(position.fetch_offset)?;
        Some(FetchPosition { leader_epoch, fetch_offset, last_fetched_epoch: -1 })
    }

    /// Looks for members in the records of a response. Returns whether the follower has to wait until they leave.
    pub(crate) fn find_streams_groups(&self, high_watermark: i64, records: &Bytes) -> Result<bool, Failure> {
        let Some(guard) = &mut *self.streams_guard.lock() else { return Ok(false) };
        guard.high_watermark = high_watermark;
        guard.read(records.clone()).map_err(|error| Failure::from_records(&error))?;
        let (partition, is_at_end) = (self.log.partition(), guard.next_offset >= high_watermark);
        match guard.members.first() {
            Some(member) if is_at_end && !guard.is_waiting => {
                warn!(
                    %partition,
                    group = ?member.group_id,
                    "this replica stays out of sync, because Millrace cannot serve a Streams group; stop its \
                     application, and start it with group.protocol=classic"
                );
                guard.is_waiting = true;
            }
            None if guard.is_waiting => {
                info!(%partition, "no Streams group has members any more, so this replica catches up");
                guard.is_waiting = false;
            }
            _ => {}
        }
        Ok(guard.is_waiting && is_at_end)
    }

    /// Continues to look for members at the start of the leader's log.
    pub(crate) fn find_streams_groups_from(&self, start_offset: i64) {
        if let Some(guard) = &mut *self.streams_guard.lock() {
            let high_watermark = start_offset.saturating_add(1);
            **guard = StreamsGuard {
                next_offset: start_offset,
                high_watermark,
                ..StreamsGuard::new(guard.leader_epoch)
            };
        }
    }

    /// Whether this follower stays out of the ISR because of a Streams group.
    pub fn waits_for_streams_group(&self) -> bool {
        let is_waiting = self.streams_guard.lock().as_ref().is_some_and(|guard| guard.is_waiting);
        is_waiting && !self.leadership().is_leader
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    /// A batch at `offset` in which a member joins or leaves.
    fn member(offset: i64, has_joined: bool) -> Bytes {
        let key =
            StreamsKey { record_type: StreamsKey::MEMBER, group_id: "g".into(), member_id: Some("m".into()) };
        let mut builder = BatchBuilder::new(BatchOptions { base_offset: offset, ..BatchOptions::default() });
        builder.append(0, Some(&key.encode().unwrap()), has_joined.then_some(&b"value"[..]), &[]);
        builder.build().unwrap()
    }

    #[test]
    fn a_follower_reads_below_the_high_watermark_until_no_member_is_left() {
        let mut guard = StreamsGuard::new(0);
        assert_eq!(guard.read_offset(0), None, "an empty log is searched while it is copied");
        assert_eq!(guard.read_offset(3), Some(0), "the records of an earlier process are read again");
        guard.high_watermark = 3;
        guard.read(member(0, true)).unwrap();
        assert_eq!(guard.read_offset(1), Some(1));
        guard.read([member(1, false), member(2, true)].concat().into()).unwrap();
        assert_eq!(guard.read_offset(3), Some(2));
        guard.high_watermark = 4;
        guard.read([member(2, true), member(3, false)].concat().into()).unwrap();
        guard.read(member(2, true)).unwrap();
        assert_eq!([1, 4, 9].map(|end_offset| guard.read_offset(end_offset)), [None; 3]);
    }
}
