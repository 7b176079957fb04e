//! Transactions in a partition: the start of their verification, their markers, and what they mean for consumers.

use millrace_log::{AppendOptions, AppendOrigin, EndTransaction, OpenTransaction, VerificationGuard};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::ProducerState;
use millrace_runtime::clock::now_ms;

use super::{FetchIsolation, OffsetAndEpoch, Partition, first_header};
use crate::Failure;

/// Size of a batch with a marker.
pub(super) const MARKER_BYTES: usize = 78;
/// Batches that [`Partition::skip_markers`] reads.
const SKIPPED_BATCHES_MAX: usize = 100;

impl Partition {
    /// See [`millrace_log::Log::start_verification`].
    ///
    /// # Errors
    /// `INVALID_PRODUCER_EPOCH`; `INVALID_RECORD` without a producer id.
    pub fn start_verification(
        &self,
        batch: ProducerState,
        bumps_epoch: bool,
    ) -> Result<VerificationGuard, Failure> {
        // An append that hangs holds the lock of the log.
        self.data_dir.check_not_hung()?;
        Ok(self.log.start_verification(batch, bumps_epoch, self.leader_epoch())?)
    }

    /// Appends the marker that ends a transaction. It may use the reserve of a full disk, because consumers wait for it.
    ///
    /// # Errors
    /// `INVALID_PRODUCER_EPOCH` and `TRANSACTION_COORDINATOR_FENCED` for an outdated marker; `NOT_LEADER_OR_FOLLOWER`,
    /// `NOT_ENOUGH_REPLICAS`, `KAFKA_STORAGE_ERROR`; `POLICY_VIOLATION` for a transaction that a mirror has copied.
    pub fn append_marker(&self, end: &EndTransaction) -> Result<OffsetAndEpoch, Failure> {
        self.data_dir.allocate_internal()?;
        self.check_insync_replicas()?;
        let leadership = self.read_leadership();
        if !leadership.is_leader {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into());
        }
        if self.skips_marker(end)? {
            return Ok(OffsetAndEpoch { offset: 0, epoch: leadership.leader_epoch });
        }
        let (origin, leader_epoch) = (AppendOrigin::Coordinator, leadership.leader_epoch);
        let appended = self.log.append_marker(end, &AppendOptions { origin, leader_epoch, now_ms: now_ms() });
        let info = appended.map_err(|error| self.log_failure(error))?;
        assert!(!info.duplicate, "a marker was taken for a repeated batch, so its transaction stays open");
        Ok(self.appended(&leadership, &info, MARKER_BYTES).end)
    }

    /// The open transaction at which `read_committed` consumers stop. A mirror reports none, because only its source can end them.
    pub fn oldest_open_transaction(&self) -> Option<OpenTransaction> {
        self.log.oldest_open_transaction().filter(|_| !self.is_mirror())
    }

    /// The first offset from `offset` on that is neither a marker nor in an aborted batch; the high watermark if there is none. A
    /// consumer has no lag before it. Reads batch headers from the disk, and stops early after an error or too many batches,
    /// and at remote records.
    pub fn skip_markers(&self, offset: i64) -> i64 {
        let mut offset = offset.max(self.log_start_offset());
        for _ in 0..SKIPPED_BATCHES_MAX {
            if offset >= self.upper_bound(FetchIsolation::LastStable) || self.is_remote(offset) {
                break;
            }
            let Ok(Some((range, aborted))) = self.read_committed(offset, 1, true) else { break };
            let Ok(header) = first_header(&range) else { break };
            let is_aborted = header.attributes.is_transactional()
                && aborted.iter().any(|transaction| transaction.producer_id == header.producer_id);
            if !is_aborted && !header.attributes.is_control() && header.record_count > 0 {
                // Compaction may have removed the batches before it.
                return offset.max(header.base_offset);
            }
            offset = header.next_offset();
        }
        offset
    }
}
