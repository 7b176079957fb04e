//! Appends. Each append is one positioned vectored write; the write does not copy or decode records.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::records::{Batch, BatchHeader, Batches, Compression, ProducerState, TimestampType};

use super::view::CachedPosition;
use super::{Log, Writer};
use crate::LogError;
use crate::config::{LogConfig, SegmentConfig};
use crate::names::Stage;
use crate::producers::Duplicate;
use crate::segment::{Segment, remove_segment};
use crate::transactions::{AbortedTransaction, EndTransaction, TransactionMarker, VerificationGuard};
use crate::validate::{self, AppendOptions, AppendOrigin, DecompressionBudget, ValidatedBatch};

/// A segment below this size never rolls early. Otherwise, replaying old records would create a file for each batch.
const EARLY_ROLL_BYTES_MIN: i64 = 1 << 20;
/// A log with this many segments never rolls early. Otherwise, a tiny retention on a busy partition would create thousands of
/// files between two retention checks.
const EARLY_ROLL_SEGMENTS_MAX: usize = 100;

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// The timestamp that the broker set, in milliseconds since 1970, or -1 with `CreateTime`. For a
    /// duplicate, the timestamp of the first append.
    pub log_append_time_ms: i64,
    /// First offset of the log.
    pub log_start_offset: i64,
    /// An idempotent producer sent the batch again. Nothing was written; the offsets are those of the first
    /// append.
    pub duplicate: bool,
}

impl Log {
    /// Whether [`Log::validate`] has to decompress or compress a batch with this header. That can take too long for
    /// an asynchronous task.
    #[must_use]
    pub fn needs_decoding(&self, header: &BatchHeader, _now_ms: i64) -> bool {
        header.attributes.compression().is_ok_and(|codec| codec != Compression::None)
            || self.changes_codec(header)
    }

    /// Whether `compression.type` gives a batch with this header another codec.
    #[must_use]
    pub fn changes_codec(&self, header: &BatchHeader) -> bool {
        validate::changes_codec(header, &self.config.read())
    }

    /// Validates a batch against the topic's settings and applies `compression.type` and
    /// `message.timestamp.type`. Does not lock the log. The size of decompressed records is subtracted from
    /// `budget_bytes`.
    ///
    /// # Errors
    /// [`LogError::CorruptMessage`], [`LogError::InvalidRecord`], [`LogError::RejectedRecords`],
    /// [`LogError::RecordTooLarge`], [`LogError::UnsupportedCompression`];
    /// [`LogError::DecompressedTooLarge`] when the budget is exhausted.
    pub fn validate(
        &self,
        batch: Batch,
        options: &AppendOptions,
        budget_bytes: &mut usize,
    ) -> Result<ValidatedBatch, LogError> {
        let mut budget = DecompressionBudget::new(*budget_bytes, *budget_bytes);
        let validated = self.validate_within(batch, options, &mut budget, None);
        *budget_bytes = budget.total_bytes;
        validated
    }

    /// As [`Log::validate`], with separate budgets for time and memory. `copy` receives the decompressed records of a
    /// compressed batch, unless the topic changes its codec.
    ///
    /// # Errors
    /// As [`Log::validate`].
    pub fn validate_within(
        &self,
        batch: Batch,
        options: &AppendOptions,
        budget: &mut DecompressionBudget,
        copy: Option<&mut Vec<u8>>,
    ) -> Result<ValidatedBatch, LogError> {
        validate::validate(batch, options, &self.config(), budget, copy)
    }

    /// Appends a batch at the end of the log, in `options.leader_epoch`.
    ///
    /// After a failed write the log removes the partial batch and remains usable. If that fails too, the log is
    /// [`LogError::Offline`].
    ///
    /// # Errors
    /// [`LogError::OutOfOrderSequence`], [`LogError::InvalidProducerEpoch`], [`LogError::RecordListTooLarge`],
    /// [`LogError::Storage`], [`LogError::Offline`], [`LogError::Closed`].
    pub fn append_as_leader(
        &self,
        batch: ValidatedBatch,
        options: &AppendOptions,
    ) -> Result<AppendInfo, LogError> {
        self.append_with_guard(batch, options, None)
    }

    /// Call this before asking the coordinator about the transaction of a batch. `bumps_epoch` is whether the
    /// producer gets a new epoch for each transaction.
    ///
    /// # Errors
    /// [`LogError::InvalidProducerEpoch`]; [`LogError::InvalidRecord`] without a producer id.
    pub fn start_verification(
        &self,
        batch: ProducerState,
        bumps_epoch: bool,
        leader_epoch: i32,
    ) -> Result<VerificationGuard, LogError> {
        let mut writer = self.lock_writer();
        let is_ongoing = !writer.producers.start_verification(batch)?;
        // Any marker ends an ongoing transaction.
        let bumps_epoch = bumps_epoch && !is_ongoing;
        Ok(VerificationGuard { leader_epoch, is_ongoing, end_offset: writer.end_offset, bumps_epoch })
    }

    /// As [`Log::append_as_leader`]. A client's batch that starts a transaction needs the `guard` of a successful verification.
    ///
    /// # Errors
    /// [`LogError::NotInTransaction`], [`LogError::VerificationOutdated`], [`LogError::ExpectedTransactional`], and as
    /// [`Log::append_as_leader`].
    pub fn append_with_guard(
        &self,
        batch: ValidatedBatch,
        options: &AppendOptions,
        guard: Option<VerificationGuard>,
    ) -> Result<AppendInfo, LogError> {
        let header = &batch.header;
        let mut writer = self.lock_writer();
        writer.check_running()?;
        let is_transactional = header.attributes.is_transactional();
        let is_from_client = options.origin == AppendOrigin::Client;
        // A coordinator does not number its batches.
        let has_sequence = is_from_client || !is_transactional;
        let first = if has_sequence { writer.producers.check(header).transpose() } else { None };
        if is_transactional && (is_from_client || guard.is_some()) && !matches!(first, Some(Ok(_))) {
            writer.producers.check_verified(header, guard)?;
        }
        if let Some(first) = first {
            let (producer_id, found) = (header.producer_id, header.base_sequence);
            let last = writer.producers.last_sequence(producer_id);
            let older_end = writer.producers.end_offset_of_older(header);
            let reusable = writer.producers.reusable_by(header);
            drop(writer);

            let out_of_order = LogError::OutOfOrderSequence { producer_id, last, found };
            if reusable.is_some_and(|latest| self.has_newer_records(&batch, &latest)) {
                let mut writer = self.lock_writer();
                writer.check_running()?;
                // Another connection may have appended during the comparison.
                if writer.producers.reusable_by(header) != reusable {
                    return Err(out_of_order);
                }
                let appended = self.write_at_end(&mut writer, batch, options);
                drop(writer);
                return appended.inspect(|_| self.warn_of_reuse(producer_id, found, options.now_ms));
            }

            let first = match first {
                Ok(first) if self.contradicts(&batch, &first) => Err(out_of_order),
                Ok(first) => Ok(first),
                Err(error) => older_end.and_then(|end| self.find_equal(&batch, end)).ok_or(error),
            };
            let first = first.inspect_err(|_| self.lock_writer().producers.note_refusal(header))?;
            return Ok(self.duplicate(header, &first));
        }
        if !is_transactional {
            writer.producers.check_no_transaction(header.producer_id)?;
        } else if has_sequence {
            writer.producers.check_first_sequence(header, guard.is_some_and(|guard| guard.bumps_epoch))?;
        }
        self.write_at_end(&mut writer, batch, options)
    }

    /// Appends the marker that ends a transaction, also if the producer has no records here: the marker then rejects a late batch.
    /// The topic's limits do not apply, because the transaction would stay open.
    ///
    /// # Errors
    /// [`LogError::InvalidProducerEpoch`], [`LogError::CoordinatorFenced`], [`LogError::InvalidRecord`] without a producer;
    /// [`LogError::Storage`], [`LogError::Offline`], [`LogError::Closed`].
    pub fn append_marker(
        &self,
        end: &EndTransaction,
        options: &AppendOptions,
    ) -> Result<AppendInfo, LogError> {
        let batch = end.batch(options.now_ms, self.config().message.timestamp_type)?;
        let mut writer = self.lock_writer();
        writer.check_running()?;
        writer.producers.check_marker(end)?;
        self.write_at_end(&mut writer, batch.into(), options)
    }

    fn write_at_end(
        &self,
        writer: &mut Writer,
        mut batch: ValidatedBatch,
        options: &AppendOptions,
    ) -> Result<AppendInfo, LogError> {
        // Only new batches have this limit. One that was stored before the limit was lowered gets a segment of its own on a
        // follower or in a restore, which could otherwise never get past it.
        let (size_bytes, segment_bytes) =
            (batch.header.size_bytes(), self.config.read().segment.bytes as usize);
        if size_bytes > segment_bytes {
            return Err(LogError::RecordListTooLarge { size_bytes, segment_bytes });
        }
        batch.header.base_offset = writer.end_offset;
        batch.header.leader_epoch = options.leader_epoch;
        self.write(writer, &[batch], options.now_ms)
    }

    /// Appends batches fetched from the leader. They keep their offsets and leader epochs, and only their
    /// checksums are verified. Returns `None` if there are no batches.
    ///
    /// # Errors
    /// [`LogError::UnexpectedOffset`] when a batch starts below the end of the log; otherwise as
    /// [`Log::append_as_leader`].
    pub fn append_as_follower(&self, records: Bytes, now_ms: i64) -> Result<Option<AppendInfo>, LogError> {
        let mut batches = Vec::new();
        for batch in Batches::new(records) {
            let batch = batch?;
            batch.validate()?;
            batches.push(ValidatedBatch::from(batch));
        }
        let mut writer = self.lock_writer();
        writer.check_running()?;
        let mut log_end = writer.end_offset;
        for ValidatedBatch { header, .. } in &batches {
            if header.base_offset < log_end {
                return Err(LogError::UnexpectedOffset { base_offset: header.base_offset, log_end });
            }
            log_end = header.next_offset();
        }
        if batches.is_empty() { Ok(None) } else { self.write(&mut writer, &batches, now_ms).map(Some) }
    }

    /// Parses, validates and appends one batch that this process built.
    ///
    /// # Errors
    /// As [`Log::validate`] and [`Log::append_as_leader`].
    pub fn append(&self, batch: Bytes, options: &AppendOptions) -> Result<AppendInfo, LogError> {
        let batch = self.validate(Batch::parse(&batch)?, options, &mut { usize::MAX })?;
        self.append_as_leader(batch, options)
    }

    fn duplicate(&self, header: &BatchHeader, first: &Duplicate) -> AppendInfo {
        let (producer, sequence) = (header.producer_id, header.base_sequence);
        tracing::debug!(partition = %self.partition, producer, sequence, "duplicate batch");
        AppendInfo {
            base_offset: first.base_offset,
            last_offset: first.last_offset,
            log_append_time_ms: first.timestamp_ms,
            log_start_offset: self.tiered_start_offset(),
            duplicate: true,
        }
    }

    /// Writes at least one batch, whose offsets are final, and makes the records visible to readers.
    pub(super) fn write(
        &self,
        writer: &mut Writer,
        batches: &[ValidatedBatch],
        now_ms: i64,
    ) -> Result<AppendInfo, LogError> {
        let config = self.config();
        let (first, last) = (&batches[0].header, &batches[batches.len() - 1].header);
        assert!(
            writer.end_offset <= first.base_offset && first.base_offset <= last.last_offset(),
            "offsets {} to {} do not follow the end of the log, {}",
            first.base_offset,
            last.last_offset(),
            writer.end_offset
        );
        self.roll_if_needed(writer, batches, now_ms, &config)?;
        // Reading the index can fail, so it happens before the write.
        if batches.iter().any(|batch| TransactionMarker::parse_validated(batch).is_some_and(|m| !m.is_commit))
        {
            writer.active.ensure_txn_index().count()?;
        }
        let written = writer.active.write(batches, config.segment.bytes.into());
        written.inspect_err(|error| self.undo_write(writer, error))?;
        for ValidatedBatch { header, .. } in batches {
            self.record_epoch(writer, header.leader_epoch, header.base_offset);
        }
        let is_replicated = self.is_replicated();
        if writer.copy_checked_as.replace(is_replicated) != Some(is_replicated)
            && self.read_epochs().is_copy_behind(is_replicated)
        {
            self.write_epochs()
                .update_copy(self.pool.disk(), &self.dir)
                .inspect_err(|error| writer.stop(error))?;
        }
        // The first records create the checkpoint of the epochs, without which recovery would read all batches.
        if writer.active.size_bytes() == 0 && !self.read_epochs().has_file() {
            // If this fails, the next flush writes it.
            let _ = self.write_epochs().write_checkpoint(self.pool.disk(), &self.dir, false);
        }

        let start_position = writer.active.size_bytes();
        let mut position = start_position;
        let mut completed = Vec::new();
        for batch @ ValidatedBatch { header, .. } in batches {
            let indexed =
                writer.active.index_batch(header, position, config.segment.index_interval_bytes.into());
            if let Err(error) = indexed {
                // The index only speeds up reads, and recovery rebuilds it.
                tracing::warn!(partition = %self.partition, %error, "index entry not written");
            }
            writer.producers.update(header, config.producers.count_max);
            if header.attributes.is_transactional() {
                writer.producers.set_start_time(header, now_ms);
            }
            let marker = TransactionMarker::parse_validated(batch);
            completed.extend(marker.and_then(|marker| writer.producers.end_transaction(header, marker)));
            position += header.size_bytes() as u64;
        }
        for aborted in completed.iter().filter_map(|transaction| transaction.aborted) {
            self.index_aborted(&writer.active, aborted);
        }
        (writer.end_offset, writer.has_appended) = (last.next_offset(), true);
        let log_start_offset = {
            let mut view = self.write_view();
            writer.active.set_size_bytes(position);
            view.end_offset = writer.end_offset;
            let high_watermark = self.high_watermark();
            view.assert_offsets(high_watermark);
            view.unstable.oldest_ongoing = writer.producers.oldest_transaction();
            completed.iter().for_each(|transaction| view.unstable.complete(transaction, high_watermark));
            let segment_base = writer.active.base_offset();
            view.recent_appends
                .put(CachedPosition { offset: first.base_offset, segment_base, position: start_position }, 0);
            view.start_offset.min(self.tier.start_offset())
        };
        let uses_append_time = last.attributes.timestamp_type() == TimestampType::LogAppendTime;
        Ok(AppendInfo {
            base_offset: first.base_offset,
            last_offset: last.last_offset(),
            log_append_time_ms: if uses_append_time { last.max_timestamp } else { -1 },
            log_start_offset,
            duplicate: false,
        })
    }

    /// Adds an entry to `.txnindex`. After an error it stays in memory, where readers find it, and the next flush writes it.
    fn index_aborted(&self, segment: &Segment, aborted: AbortedTransaction) {
        let index = segment.ensure_txn_index();
        if let Err(error) = index.push(aborted).and_then(|()| index.write()) {
            tracing::warn!(partition = %self.partition, %error, "aborted transaction not written to the index yet");
        }
        self.flushed.file_created();
    }

    /// Removes the bytes of a failed write. If that fails too, the log rejects further appends, because recovery
    /// could mistake these bytes for records.
    fn undo_write(&self, writer: &mut Writer, error: &LogError) {
        let (file, end) = (writer.active.log_file(), writer.active.size_bytes());
        let clean = file.len().is_ok_and(|len| len == end) || file.set_len(end).is_ok();
        // The caller logs the error itself: on a full disk every append fails.
        if !clean {
            tracing::error!(partition = %self.partition, %error, "append failed, log is offline");
            writer.stop(error);
        }
    }

    fn roll_if_needed(
        &self,
        writer: &mut Writer,
        batches: &[ValidatedBatch],
        now_ms: i64,
        config: &LogConfig,
    ) -> Result<(), LogError> {
        let size_bytes = batches.iter().map(|batch| batch.header.size_bytes()).sum::<usize>();
        let segment_bytes = config.segment.bytes as usize;
        let last_offset = batches[batches.len() - 1].header.last_offset();
        let max_timestamp_ms = batches.iter().map(|batch| batch.header.max_timestamp).max().unwrap_or(-1);
        let active = &writer.active;
        let is_full = active.size_bytes() + size_bytes as u64 > segment_bytes as u64
            || active.index_bytes()? + 8 > u64::from(config.segment.index_bytes)
            || !active.can_hold(last_offset);
        if is_full
            || (active.size_bytes() > 0 && self.is_expired(active, max_timestamp_ms, now_ms, config)?)
            || self.delays_retention(active, max_timestamp_ms, now_ms, config)?
        {
            // If the leader's log is compacted, the first batch of a follower may be later. Segments without a gap between
            // them let recovery detect lost records.
            let is_near = last_offset - writer.end_offset <= i64::from(i32::MAX);
            let base_offset = if is_near { writer.end_offset } else { batches[0].header.base_offset };
            self.pool.run_blocking(|| self.roll_at(writer, base_offset, now_ms))?;
        }
        Ok(())
    }

    /// Whether `segment.ms` has passed (Kafka's `LogSegment.shouldRoll`).
    fn is_expired(
        &self,
        active: &Segment,
        max_timestamp_ms: i64,
        now_ms: i64,
        config: &LogConfig,
    ) -> Result<bool, LogError> {
        let mut segment_ms = config.segment.ms;
        if config.retention.policy.compact {
            // The active segment is never compacted, so a new one must start before max.compaction.lag.ms ends.
            segment_ms = segment_ms.min(config.compaction.max_lag_ms);
        }
        let jitter_max_ms = config.segment.jitter_ms.min(segment_ms);
        if jitter_max_ms > 0 {
            // The jitter of a segment must be the same each time, so it is a hash with fixed keys.
            let mut hasher = DefaultHasher::new();
            (&self.partition, active.base_offset()).hash(&mut hasher);
            segment_ms -= (hasher.finish() % jitter_max_ms as u64) as i64;
        }
        Ok(active.age_ms(now_ms, max_timestamp_ms)? > segment_ms)
    }

    /// Whether the active segment should roll early, because its age or size exceeds a quarter of the retention. Retention
    /// deletes whole segments, so with Kafka's defaults a slow partition would keep an extra week or GiB. The age counts only
    /// with the default `segment.ms`, and the size only with the default `segment.bytes`. A compacted log never rolls early,
    /// because the cleaner would then remove its records sooner.
    ///
    /// The age is measured as in [`Log::is_expired`], so a follower that copies old records does not roll at each batch.
    fn delays_retention(
        &self,
        active: &Segment,
        max_timestamp_ms: i64,
        now_ms: i64,
        config: &LogConfig,
    ) -> Result<bool, LogError> {
        let (retention, size_bytes) = (&config.retention, active.size_bytes() as i64);
        if !retention.policy.delete || retention.policy.compact || size_bytes < EARLY_ROLL_BYTES_MIN {
            return Ok(false);
        }

        let defaults = SegmentConfig::default();
        let retention_ms = retention.mode.ms().unwrap_or(-1);
        let (limit_ms, limit_bytes) = config
            .tiering
            .map_or((retention_ms, retention.bytes), |local| (local.local_ms, local.local_bytes));
        let is_large =
            config.segment.bytes == defaults.bytes && limit_bytes >= 0 && size_bytes > limit_bytes / 4;
        let is_old = config.segment.ms == defaults.ms
            && limit_ms >= 0
            && active.age_ms(now_ms, max_timestamp_ms)? > limit_ms / 4;
        Ok((is_large || is_old) && self.segment_count() < EARLY_ROLL_SEGMENTS_MAX)
    }

    /// Starts a new segment at the end of the log, unless the active one is empty.
    ///
    /// # Errors
    /// [`LogError::Storage`], [`LogError::Offline`], [`LogError::Closed`].
    pub fn roll(&self, now_ms: i64) -> Result<(), LogError> {
        let mut writer = self.lock_writer();
        writer.check_running()?;
        let end_offset = writer.end_offset;
        if writer.active.size_bytes() == 0 { Ok(()) } else { self.roll_at(&mut writer, end_offset, now_ms) }
    }

    pub(super) fn roll_at(&self, writer: &mut Writer, base_offset: i64, now_ms: i64) -> Result<(), LogError> {
        let old = Arc::clone(&writer.active);
        if old.base_offset() == base_offset {
            return Ok(());
        }
        // Before the next segment exists: recovery would take the zeros for damage, and remove that one.
        old.remove_padding()?;
        old.complete_indexes()?;
        self.leave_journal(writer)?;
        self.sync_rolled(&old, writer.end_offset).inspect_err(|error| {
            if error.is_failed_sync() {
                writer.stop(error);
            }
        })?;
        self.take_snapshot(writer, base_offset)?;
        let new = Arc::new(Segment::create(&self.pool, &self.dir, base_offset, Stage::Live, now_ms)?);
        self.flushed.file_created();
        let replaces_empty = old.size_bytes() == 0;
        {
            let mut view = self.write_view();
            if replaces_empty {
                view.segments.pop();
            }
            view.segments.push(Arc::clone(&new));
        }
        writer.active = new;
        old.forget_recent();
        if replaces_empty {
            remove_segment(&self.pool, &self.dir, old.base_offset(), Stage::Live)?;
        }
        tracing::debug!(partition = %self.partition, base_offset, "new segment");
        Ok(())
    }
}
