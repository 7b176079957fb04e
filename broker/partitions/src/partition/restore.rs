//! Fills the log of a partition with the batches of a backup. Meanwhile the partition has no leader, so nothing else appends to
//! the log or reads it. Each step names the leader epoch in which the controller has asked for the download, and fails with
//! `NOT_LEADER_OR_FOLLOWER` in any other. All steps block on the disk.

use bytes::Bytes;
use millrace_log::{AppendOptions, AppendOrigin, EndTransaction, LogError, TransactionMarker};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{BatchBuilder, BatchHeader, BatchOptions, Batches};
use millrace_runtime::clock::now_ms;

use super::{Leadership, Partition};
use crate::Failure;

/// The most that is appended at once, unless one batch is larger.
const APPEND_BYTES_MAX: usize = 1 << 20;

impl Partition {
    /// Whether the records are being downloaded from a backup, by this broker or another one.
    pub fn is_downloading(&self) -> bool {
        self.leadership().leader_id == Leadership::DOWNLOADING
    }

    /// Removes what an earlier attempt has left, and starts the log at `start_offset`.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`, `KAFKA_STORAGE_ERROR`.
    pub fn begin_restore(&self, leader_epoch: i32, start_offset: i64) -> Result<(), Failure> {
        self.restore(leader_epoch, || self.log.truncate_fully(start_offset, now_ms()))
    }

    /// Appends the next whole batches of the backup. They keep their offsets and leader epochs.
    ///
    /// # Errors
    /// As [`Partition::begin_restore`]; the batches are invalid or out of order.
    pub fn append_restored(&self, leader_epoch: i32, mut records: Bytes) -> Result<(), Failure> {
        let bytes_max = APPEND_BYTES_MAX.min(self.log.config().segment.bytes as usize);
        while !records.is_empty() {
            let mut len = 0;
            let mut first_offset = None;
            for batch in Batches::new(records.clone()) {
                let header = batch.map_err(|error| Failure::from_records(&error))?.header;
                let size = header.size_bytes();
                // One append goes to one segment, whose index has offsets of 31 bits.
                let span =
                    header.last_offset().saturating_sub(*first_offset.get_or_insert(header.base_offset));
                if len > 0 && (len + size > bytes_max || span > i64::from(i32::MAX)) {
                    break;
                }
                len += size;
            }
            let batches = records.split_to(len);
            self.data_dir.allocate(len)?;
            self.restore(leader_epoch, || {
                // The log may start within its first batch.
                let base_offset = BatchHeader::parse(&batches)?.base_offset;
                if self.log.size_bytes() == 0 && base_offset < self.log.end_offset() {
                    self.log.truncate_fully(base_offset, now_ms())?;
                }
                self.log.append_as_follower(batches, now_ms()).map(drop)
            })?;
        }
        Ok(())
    }

    /// Fills the offsets up to `end_offset`, whose batches are lost and ended in `last_epoch`, with batches without records. It
    /// aborts the open transactions, because their markers may be lost too, and a later commit would expose aborted records.
    /// Returns their number.
    ///
    /// # Errors
    /// As [`Partition::begin_restore`]; the gap has fewer offsets than there are open transactions.
    pub fn skip_restored(
        &self,
        leader_epoch: i32,
        end_offset: i64,
        last_epoch: i32,
    ) -> Result<usize, Failure> {
        let (log, now_ms, aborts) = (&self.log, now_ms(), self.open_transactions());
        let options = AppendOptions { origin: AppendOrigin::Coordinator, leader_epoch: last_epoch, now_ms };
        self.restore(leader_epoch, || {
            if log.end_offset() + aborts.len() as i64 > end_offset {
                let reason =
                    "the gap is too short to abort the open transactions; delete the next object too";
                return Err(LogError::InvalidRecord(reason.to_owned()));
            }
            aborts.iter().try_for_each(|abort| log.append_marker(abort, &options).map(drop))?;
            while log.end_offset() < end_offset {
                let base_offset = log.end_offset();
                let empty = BatchOptions { base_offset, leader_epoch: last_epoch, ..BatchOptions::default() };
                let mut header = BatchHeader::parse(&BatchBuilder::new(empty).build()?)?;
                header.last_offset_delta = (end_offset - base_offset - 1).min(1 << 30) as i32;
                log.append_as_follower(Bytes::copy_from_slice(&header.with_crc(&[]).to_bytes()), now_ms)?;
            }
            Ok(())
        })?;
        Ok(aborts.len())
    }

    /// An abort marker for each open transaction.
    pub(super) fn open_transactions(&self) -> Vec<EndTransaction> {
        let open = self.log.producers().into_iter().filter(|producer| producer.current_txn_start_offset >= 0);
        let aborts = open.map(|producer| EndTransaction {
            producer_id: producer.producer_id,
            producer_epoch: producer.epoch.max(0),
            marker: TransactionMarker {
                is_commit: false,
                coordinator_epoch: producer.coordinator_epoch.max(0),
            },
            transaction_version: 0,
        });
        aborts.collect()
    }

    /// Lets the batches so far count as committed, as they were in the backup, so that a tiered partition can upload them.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`.
    pub fn commit_restored(&self, leader_epoch: i32) -> Result<(), Failure> {
        self.restore(leader_epoch, || {
            self.log.advance_high_watermark(self.log.end_offset());
            Ok(())
        })
    }

    /// Gives the log the `offsets` that it had, aborts its open transactions, appends a coordinator's `corrections`, which are
    /// keys and values, and makes everything durable.
    ///
    /// # Errors
    /// As [`Partition::begin_restore`].
    pub fn finish_restore(
        &self,
        leader_epoch: i32,
        offsets: std::ops::Range<i64>,
        corrections: &[(Bytes, Option<Bytes>)],
    ) -> Result<(), Failure> {
        let (log, now_ms) = (&self.log, now_ms());
        let options = AppendOptions { origin: AppendOrigin::Coordinator, leader_epoch, now_ms };
        self.restore(leader_epoch, || {
            if log.end_offset() < offsets.end {
                // Compaction has removed the last batches. Groups may have passed their offsets, so no new record gets them.
                let empty =
                    BatchOptions { base_offset: offsets.end - 1, leader_epoch, ..BatchOptions::default() };
                log.append_as_follower(BatchBuilder::new(empty).build()?, now_ms)?;
            }
            self.open_transactions()
                .iter()
                .try_for_each(|abort| log.append_marker(abort, &options).map(drop))?;
            for (key, value) in corrections {
                let mut batch = BatchBuilder::new(BatchOptions::default());
                batch.append(now_ms, Some(key), value.as_deref(), &[]);
                log.append(batch.build()?, &options)?;
            }
            log.advance_start_offset(offsets.start)?;
            log.flush(log.end_offset())?;
            // Followers take the gaps of a compacted log for damage if they are above the high watermark.
            log.advance_high_watermark(log.end_offset());
            Ok(())
        })
    }

    /// Takes a step of the download. The leadership cannot change meanwhile.
    fn restore(&self, leader_epoch: i32, step: impl FnOnce() -> Result<(), LogError>) -> Result<(), Failure> {
        let leadership = self.read_leadership();
        if (leadership.leader_id, leadership.leader_epoch) != (Leadership::DOWNLOADING, leader_epoch) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into());
        }
        step().map_err(|error| self.log_failure(error))
    }
}
