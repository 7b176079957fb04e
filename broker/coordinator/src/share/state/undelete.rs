//! Keeps the states of deleted topics, and gives them to undeleted ones. The id of the topic selects the shard, so the group's
//! coordinator carries each state from one shard to another.

use millrace_metadata::image::ClusterImage;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_records::{ShareSnapshotValue, ShareUpdateValue};

use super::batches::{ACKNOWLEDGED, ARCHIVED, combine};
use super::{Entry, Key, Operation, Refusal, Shard, StateRecord, check, initialize};
use crate::undelete::{DroppedPositions, KEPT_MAX};

/// A read with this leader epoch also finds the state of a deleted topic, and a write creates a whole state in one record. Apache
/// Kafka and earlier versions answer `INVALID_REQUEST`.
pub const UNDELETE_EPOCH: i32 = -1000;
/// The state epoch after the deletion of the topic. The time of the snapshot's creation is then that of the deletion.
const DELETED_EPOCH: i32 = i32::MAX;

impl Shard {
    /// Replaces [`Shard::delete_unknown_topics`] in a cluster with a backup. It notes `now_ms` in the states of topics that `image`
    /// lacks, and deletes those whose topics were deleted by `expired_ms`.
    #[must_use]
    pub fn keep_unknown_topics(
        &self,
        image: &ClusterImage,
        now_ms: i64,
        expired_ms: i64,
    ) -> (Vec<StateRecord>, DroppedPositions) {
        let deleted_ms = |entry: &Entry| {
            (entry.state.state_epoch == DELETED_EPOCH).then_some(entry.state.create_timestamp)
        };
        let mut unknown =
            Vec::from_iter(self.entries.iter().filter(|(key, _)| image.topics.by_id(key.topic_id).is_none()));
        unknown.sort_by_key(|(_, entry)| deleted_ms(entry).unwrap_or(i64::MAX));
        let excess = unknown.len().saturating_sub(KEPT_MAX);

        let mut records = Vec::new();
        let mut dropped = DroppedPositions::default();
        for (rank, (key, entry)) in unknown.into_iter().enumerate() {
            let has_space = rank >= excess && self.fits(key, entry.state.state_batches.len());
            if !has_space && deleted_ms(entry).is_none_or(|deleted_ms| deleted_ms > expired_ms) {
                dropped.add(&key.group_id, key.topic_id);
            }
            let state = match deleted_ms(entry) {
                Some(deleted_ms) if has_space && deleted_ms > expired_ms => continue,
                None if has_space => Some(ShareSnapshotValue {
                    state_epoch: DELETED_EPOCH,
                    create_timestamp: now_ms,
                    ..entry.snapshot(&entry.empty_update(), now_ms)
                }),
                _ => None,
            };
            records.push(StateRecord::Snapshot(key.clone(), state));
        }
        (records, dropped)
    }

    /// The first record of a key in an undeleted topic. A repeated request changes nothing, because workers may have begun.
    pub(super) fn inherit(
        &self,
        image: &ClusterImage,
        key: Key,
        state_epoch: i32,
        old: ShareUpdateValue,
        now_ms: i64,
    ) -> Result<Option<StateRecord>, Refusal> {
        check(image, &key, None, &Operation::Initialize { state_epoch, start_offset: old.start_offset })?;
        if self.entries.contains_key(&key) {
            return Ok(None);
        }
        let batches = combine(old.state_batches, old.start_offset);
        if !self.fits(&key, batches.len()) {
            return Err(ErrorCode::INVALID_REQUEST.into());
        }

        let mut state = initialize(image, &key, None, state_epoch, old.start_offset, now_ms);
        for batch in batches.iter().filter(|batch| [ACKNOWLEDGED, ARCHIVED].contains(&batch.delivery_state)) {
            let count =
                i32::try_from(batch.last_offset - batch.first_offset).unwrap_or(i32::MAX).saturating_add(1);
            state.delivery_complete_count = state.delivery_complete_count.saturating_add(count);
        }
        state.state_batches = batches;
        Ok(Some(StateRecord::Snapshot(key, Some(state))))
    }
}
