//! A follower: where to fetch from, and what to do with the response. The same rules apply to partitions and to the
//! metadata log (Kafka's `AbstractFetcherThread` and `ReplicaFetcherThread`).

use bytes::Bytes;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{EpochEndOffset, PartitionData};
use millrace_protocol::records::Batches;

/// Where a follower fetches from: the end of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    /// The leader epoch that the follower knows.
    pub leader_epoch: i32,
    /// End of the follower's log.
    pub fetch_offset: i64,
    /// Latest leader epoch in the follower's log, or -1. The leader compares it with its own log (KIP-595).
    pub last_fetched_epoch: i32,
}

/// What a follower does with the response to a Fetch request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchResult {
    /// Append the records, if there are any. Then adopt the leader's high watermark and log start offset.
    Append,
    /// Remove the records from this offset on, and fetch again. The high watermark in the response is not used, because it
    /// may be above records that differ (KAFKA-14704).
    Truncate(i64),
    /// The logs have no offset in common where the follower could continue. Ask the leader for its log start and end, and
    /// call [`resolve_out_of_range`].
    OutOfRange,
    /// The response is for an earlier state of the follower. Fetch again.
    Obsolete,
    /// The leader cannot serve the partition now. Fetch again after a delay.
    Failed(ErrorCode),
}

/// How a follower continues when its log end is outside the leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutOfRange {
    /// Remove the records from this offset on.
    Truncate(i64),
    /// Remove all records and leader epochs, and continue at this offset.
    Restart(i64),
    /// The offset is in range now. Fetch again.
    Retry,
}

/// Interprets the response to a Fetch request that was sent with the position `sent`. `current` is the position now: another
/// leader may have been elected since.
///
/// `end_offset_for_epoch` returns the end of an epoch in the follower's log, or of the largest smaller epoch.
pub fn handle_fetched(
    sent: &FetchPosition,
    current: &FetchPosition,
    data: &PartitionData,
    end_offset_for_epoch: impl FnOnce(i32) -> Option<EpochEndOffset>,
) -> FetchResult {
    if sent != current {
        return FetchResult::Obsolete;
    }
    match data.error_code {
        ErrorCode::NONE if data.diverging_epoch.epoch >= 0 => {
            let offset = truncation_offset(&data.diverging_epoch, current.fetch_offset, end_offset_for_epoch);
            assert!(
                offset <= current.fetch_offset,
                "a truncation to {offset} extends the log at {current:?}"
            );
            FetchResult::Truncate(offset)
        }
        ErrorCode::NONE => FetchResult::Append,
        ErrorCode::OFFSET_OUT_OF_RANGE => FetchResult::OutOfRange,
        code => FetchResult::Failed(code),
    }
}

/// The part of a response that a follower may append. `leader_epoch` is that of its Fetch request.
///
/// Kafka cuts a response inside a batch. And `sendfile` sends references to pages, so a response that waits in a socket changes
/// if the leader is replaced, truncates its log and copies other records: these have a later epoch (KAFKA-18723).
#[must_use]
pub fn records_to_append(records: &Bytes, leader_epoch: i32) -> Bytes {
    let mut length = 0;
    for batch in Batches::new(records.clone()).complete() {
        match batch {
            Ok(batch) if batch.header.leader_epoch <= leader_epoch => length += batch.bytes.len(),
            // The append reports the damage.
            Err(_) if length == 0 => return records.clone(),
            _ => break,
        }
    }
    records.slice(..length)
}

/// The position in `records` of the first batch that follows a gap above the high watermark. Compaction leaves no such gap, so
/// the offset of the batch, which its checksum does not cover, may be damaged.
#[must_use]
pub fn unexpected_gap(records: &Bytes, fetch_offset: i64, high_watermark: i64) -> Option<usize> {
    let (mut position, mut expected) = (0, fetch_offset);
    for batch in Batches::new(records.clone()).map_while(Result::ok) {
        if batch.header.base_offset > expected.max(high_watermark) {
            return Some(position);
        }
        (position, expected) = (position + batch.bytes.len(), batch.header.next_offset());
    }
    None
}

/// The offset where the logs diverge (`AbstractFetcherThread.getOffsetTruncationState`). If the follower does not have the
/// epoch that the leader names, it keeps its earlier epochs only, and the next Fetch compares these (KIP-279).
fn truncation_offset(
    leader: &EpochEndOffset,
    log_end_offset: i64,
    end_offset_for_epoch: impl FnOnce(i32) -> Option<EpochEndOffset>,
) -> i64 {
    match end_offset_for_epoch(leader.epoch) {
        Some(own) if own.epoch != leader.epoch => own.end_offset.min(log_end_offset),
        Some(own) => own.end_offset.min(leader.end_offset).min(log_end_offset),
        None => leader.end_offset.min(log_end_offset),
    }
}

/// Decides how to continue after `OFFSET_OUT_OF_RANGE`, given the start and end of the leader's log
/// (`AbstractFetcherThread.fetchOffsetAndTruncate`).
#[must_use]
pub fn resolve_out_of_range(
    log_end_offset: i64,
    leader_start_offset: i64,
    leader_end_offset: i64,
) -> OutOfRange {
    if leader_end_offset < log_end_offset {
        // An unclean election: the leader has lost records.
        OutOfRange::Truncate(leader_end_offset)
    } else if leader_start_offset > log_end_offset {
        // The follower was away for so long that the leader has deleted the records that follow.
        OutOfRange::Restart(leader_start_offset)
    } else {
        OutOfRange::Retry
    }
}
