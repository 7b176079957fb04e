//! Opening a log (Kafka's `LogLoader`). After a clean shutdown only the last batches are read. Otherwise recovery reads
//! and validates every batch from the recovery point on.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use millrace_protocol::Uuid;
use parking_lot::{Mutex, RwLock};

use super::flush::FlushState;
use super::maintenance::MaintenanceLock;
use super::producers::{Restored, list_snapshots, restore_producers, snapshot_offsets};
use super::transactions;
use super::view::{PositionCache, View};
use super::{Log, Writer};
use crate::config::LogConfig;
use crate::epochs::LeaderEpochs;
use crate::files::{FilePool, remove_if_exists};
use crate::names::{FileKind, Stage, parse_segment_file, segment_file};
use crate::producers::Producers;
use crate::scan::{FULL_WINDOW_BYTES, LOOKUP_WINDOW_BYTES, Scan, ScanError};
use crate::segment::{Segment, remove_segment};
use crate::transactions::{TransactionMarker, UnstableOffsets};
use crate::{LogError, TopicPartition, identity};

/// Parameters of [`Log::open`]. The offsets come from the data directory's checkpoints.
#[derive(Debug, Clone)]
pub struct OpenLog {
    /// The partition.
    pub partition: TopicPartition,
    /// Its directory, which is created if it does not exist.
    pub dir: Arc<Path>,
    /// The topic's settings.
    pub config: Arc<LogConfig>,
    /// Records below this offset need no recovery.
    pub recovery_point: i64,
    /// First readable offset; at most 0 if there is no checkpoint.
    pub log_start_offset: i64,
    /// High watermark.
    pub high_watermark: i64,
    /// Records below this offset are compacted.
    pub first_dirty_offset: i64,
    /// The last shutdown was clean: [`Log::close`] succeeded.
    pub clean: bool,
    /// The current time in milliseconds since 1970.
    pub now_ms: i64,
}

/// A log that is being opened.
struct Loader<'a> {
    pool: &'a Arc<FilePool>,
    dir: &'a Arc<Path>,
    params: &'a OpenLog,
    /// Names of the files in the directory.
    names: Vec<String>,
    segments: Vec<Arc<Segment>>,
    epochs: LeaderEpochs,
    end_offset: i64,
}

impl Log {
    /// Opens the log of a partition, or creates it. After an unclean shutdown the log ends before the first batch that
    /// is incomplete or damaged.
    ///
    /// # Errors
    /// [`LogError::Storage`], [`LogError::BadFile`], [`LogError::Interrupted`].
    pub fn open(pool: &Arc<FilePool>, params: OpenLog) -> Result<Self, LogError> {
        pool.check_opening()?;
        let (disk, dir) = (pool.disk(), &params.dir);
        let mut is_new_dir = false;
        let names = match disk.list(dir) {
            Ok(entries) => entries.into_iter().map(|entry| entry.name).collect(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                disk.create_dir_all(dir).map_err(LogError::storage("create", dir))?;
                is_new_dir = true;
                Vec::new()
            }
            Err(error) => return Err(LogError::storage("list", dir)(error)),
        };
        let topic_id = identity::read_topic_id(disk, dir)?;
        let epochs = LeaderEpochs::open(disk, dir)?;
        let (segments, end_offset) = (Vec::new(), 0);
        let mut loader = Loader { pool, dir, params: &params, names, segments, epochs, end_offset };
        let restored = loader.load()?;
        let log = loader.into_log(topic_id, is_new_dir);
        if restored.lacks_transactions {
            tracing::info!(partition = %log.partition, "rebuilding the transactions from the log");
            log.rebuild_transactions(&mut log.writer.lock())?;
        } else {
            log.set_producers(&mut log.writer.lock(), restored);
        }
        Ok(log)
    }
}

impl Loader<'_> {
    fn load(&mut self) -> Result<Restored, LogError> {
        self.finish_deletions_and_swaps()?;
        let without_index = self.find_segments()?;
        self.rebuild_lost_epochs();
        let mut snapshots = snapshot_offsets(self.names.iter().map(String::as_str));
        let is_rebuilt = self.rebuild_missing_indexes(&without_index)?;
        if is_rebuilt {
            snapshots = list_snapshots(self.pool.disk(), self.dir)?;
        }
        let start_offset = self.params.log_start_offset;
        if self.segments.is_empty() {
            return self.create_at(start_offset.max(0), &snapshots);
        }
        // Recovery rebuilds the indexes of the active segment.
        let has_indexes = without_index.last() != Some(&(self.segments.len() - 1));
        let restored = match self.end_after_clean_shutdown()?.filter(|_| has_indexes) {
            Some(end_offset) => {
                self.end_offset = end_offset;
                // Without snapshots the log has no idempotent producers, because a clean shutdown writes one.
                match snapshots[..] {
                    [] if !is_rebuilt => self.no_producers(),
                    _ => self.restore_producers(&snapshots, &self.segments, end_offset)?,
                }
            }
            None => self.recover(&snapshots)?,
        };
        if start_offset <= self.end_offset {
            return Ok(restored);
        }
        tracing::warn!(
            partition = %self.params.partition,
            log_end = self.end_offset,
            log_start = start_offset,
            "the log ends before its start offset, creating an empty log"
        );
        for segment in std::mem::take(&mut self.segments) {
            remove_segment(self.pool, self.dir, segment.base_offset(), Stage::Live)?;
        }
        self.create_at(start_offset, &snapshots)
    }

    /// Creates the first segment of an empty log.
    fn create_at(&mut self, base_offset: i64, snapshots: &[i64]) -> Result<Restored, LogError> {
        let segment = Segment::create(self.pool, self.dir, base_offset, Stage::Live, self.params.now_ms)?;
        self.segments = vec![Arc::new(segment)];
        self.end_offset = base_offset;
        self.restore_producers(snapshots, &[], -1)
    }

    fn restore_producers(
        &self,
        snapshots: &[i64],
        segments: &[Arc<Segment>],
        end_offset: i64,
    ) -> Result<Restored, LogError> {
        restore_producers(self.pool.disk(), self.dir, snapshots, segments, end_offset, self.no_producers())
    }

    fn no_producers(&self) -> Restored {
        Restored::new(self.params.config.producers.count_max, self.params.high_watermark)
    }

    /// Removes the files of deleted segments and of incomplete compactions, and finishes compactions whose result is
    /// complete.
    fn finish_deletions_and_swaps(&mut self) -> Result<(), LogError> {
        let files: Vec<_> = self.names.iter().filter_map(|name| parse_segment_file(name)).collect();
        let swaps: Vec<i64> = files
            .iter()
            .filter(|(_, kind, stage)| (*kind, *stage) == (FileKind::Log, Stage::Swap))
            .map(|(base_offset, ..)| *base_offset)
            .collect();
        let obsolete = files.iter().filter(|(base_offset, _, stage)| match stage {
            Stage::Live => false,
            Stage::Deleted | Stage::Cleaned => true,
            // The log file is renamed after its indexes. Without it the compaction is incomplete.
            Stage::Swap => !swaps.contains(base_offset),
        });
        let mut changed = !swaps.is_empty();
        for &(base_offset, kind, stage) in obsolete {
            remove_if_exists(self.pool.disk(), &segment_file(self.dir, base_offset, kind, stage))?;
            changed = true;
        }
        for &base_offset in &swaps {
            self.finish_swap(base_offset, &files)?;
        }
        if changed {
            let entries = self.pool.disk().list(self.dir).map_err(LogError::storage("list", self.dir))?;
            self.names = entries.into_iter().map(|entry| entry.name).collect();
        }
        Ok(())
    }

    /// Replaces the segments that were compacted with the result.
    fn finish_swap(&self, base_offset: i64, files: &[(i64, FileKind, Stage)]) -> Result<(), LogError> {
        let result = Segment::existing(self.pool, self.dir, base_offset, Stage::Swap, 0, self.params.now_ms);
        let file = result.log_file();
        let mut end_offset = base_offset + 1;
        let mut scan = Scan::new(file, 0, file.len()?, LOOKUP_WINDOW_BYTES)?;
        while let Some((_, header)) = scan.next_header()? {
            end_offset = end_offset.max(header.next_offset());
        }
        // The indexes of the result may have their final names already. They are removed too and rebuilt later,
        // except for `.txnindex`: that file is the result's, or it is empty, or the rename replaces it.
        for &(base, kind, stage) in files {
            let is_replaced = stage == Stage::Live && (base_offset..end_offset).contains(&base);
            if is_replaced && base > base_offset {
                remove_segment(self.pool, self.dir, base, Stage::Live)?;
            } else if is_replaced && ![FileKind::TxnIndex, FileKind::Snapshot].contains(&kind) {
                remove_if_exists(self.pool.disk(), &segment_file(self.dir, base, kind, stage))?;
            }
        }
        if files.contains(&(base_offset, FileKind::TxnIndex, Stage::Swap)) {
            result.ensure_txn_index();
        }
        tracing::info!(partition = %self.params.partition, base_offset, "finished an interrupted compaction");
        result.rename(Stage::Live)?;
        result.close_files();
        Ok(())
    }

    /// Lists the segments without opening their files. Returns the positions of those that lack an index.
    fn find_segments(&mut self) -> Result<Vec<usize>, LogError> {
        let mut found: BTreeMap<i64, Vec<FileKind>> = BTreeMap::new();
        for name in &self.names {
            if let Some((base_offset, kind, Stage::Live)) = parse_segment_file(name) {
                found.entry(base_offset).or_default().push(kind);
            }
        }
        let mut without_index = Vec::new();
        for (base_offset, kinds) in found {
            let path = |kind| segment_file(self.dir, base_offset, kind, Stage::Live);
            if !kinds.contains(&FileKind::Log) {
                for kind in kinds.into_iter().filter(|kind| *kind != FileKind::Snapshot) {
                    remove_if_exists(self.pool.disk(), &path(kind))?;
                }
                continue;
            }
            let path = path(FileKind::Log);
            let size = self.pool.disk().stat(&path).map_err(LogError::storage("stat", &path))?.len;
            let segment =
                Segment::existing(self.pool, self.dir, base_offset, Stage::Live, size, self.params.now_ms);
            if kinds.contains(&FileKind::TxnIndex) {
                segment.ensure_txn_index();
            }
            let has_indexes = kinds.contains(&FileKind::Index) && kinds.contains(&FileKind::TimeIndex);
            if size > 0 && !has_indexes {
                without_index.push(self.segments.len());
            }
            self.segments.push(Arc::new(segment));
        }
        Ok(without_index)
    }

    /// Rebuilds the indexes of these segments, except the active one, which may have no index files yet. Returns whether
    /// there were any.
    fn rebuild_missing_indexes(&self, positions: &[usize]) -> Result<bool, LogError> {
        let inactive = &positions[..positions.partition_point(|at| at + 1 < self.segments.len())];
        if inactive.is_empty() {
            return Ok(false);
        }
        // `.txnindex` files may be lost too. They come first, so that the next start repeats this after a crash.
        transactions::rebuild(self.pool, self.dir, &self.segments, self.no_producers())?;
        inactive.iter().try_for_each(|&at| self.rebuild_indexes(&self.segments[at]))?;
        Ok(true)
    }

    fn rebuild_indexes(&self, segment: &Segment) -> Result<(), LogError> {
        tracing::info!(partition = %self.params.partition, segment = segment.base_offset(), "rebuilding missing indexes");
        segment.clear_indexes()?;
        let mut scan = Scan::new(segment.log_file(), 0, segment.size_bytes(), FULL_WINDOW_BYTES)?;
        loop {
            match scan.try_next_header() {
                Ok(Some((position, header))) => {
                    let interval = self.params.config.segment.index_interval_bytes.into();
                    segment.index_batch(&header, position, interval)?;
                }
                // Above the recovery point a segment may be damaged. Recovery handles that.
                Ok(None) | Err(ScanError::Invalid { .. }) => break,
                Err(ScanError::Disk(error)) => return Err(error),
            }
        }
        segment.complete_indexes()?;
        segment.close_files();
        Ok(())
    }

    /// Reads the leader epochs from the batches if the checkpoint is missing or damaged. Recovery does not do that for
    /// batches below the recovery point.
    fn rebuild_lost_epochs(&mut self) {
        if self.epochs.latest() >= 0 || self.segments.iter().all(|segment| segment.size_bytes() == 0) {
            return;
        }
        tracing::info!(partition = %self.params.partition, "rebuilding leader epochs from the log");
        for segment in &self.segments {
            // Recovery handles segments that cannot be read.
            if let Ok(mut scan) = Scan::new(segment.log_file(), 0, segment.size_bytes(), FULL_WINDOW_BYTES) {
                while let Ok(Some((_, header))) = scan.try_next_header() {
                    if header.leader_epoch > self.epochs.latest() {
                        self.epochs.assign(header.leader_epoch, header.base_offset);
                    }
                }
            }
            segment.close_files();
        }
    }

    /// The end of the log after a clean shutdown, or `None` if the log needs recovery.
    fn end_after_clean_shutdown(&self) -> Result<Option<i64>, LogError> {
        let Some(active) = self.segments.last().filter(|_| self.params.clean) else { return Ok(None) };
        let size = active.size_bytes();
        let mut end_offset = active.base_offset();
        if size == 0 {
            return Ok(Some(end_offset));
        }
        let entry = active.last_index_entry()?;
        let from = entry.map_or(0, |entry| u64::from(entry.position));
        // The first batch must be the one in the index. Otherwise the index is stale or damaged.
        let mut expected = entry.map(|entry| active.base_offset() + i64::from(entry.relative_offset));
        let mut scan = Scan::new(active.log_file(), from.min(size), size, LOOKUP_WINDOW_BYTES)?;
        let reason = loop {
            match scan.try_next_header() {
                Ok(Some((_, header))) if expected.take().is_none_or(|last| last == header.last_offset()) => {
                    end_offset = header.next_offset();
                }
                Ok(None) if end_offset > active.base_offset() => return Ok(Some(end_offset)),
                Ok(_) => break "the index does not match the log".to_owned(),
                Err(ScanError::Disk(error)) => return Err(error),
                Err(ScanError::Invalid { position, error }) => {
                    break format!("no batch at {position}: {error}");
                }
            }
        };
        tracing::warn!(partition = %self.params.partition, reason, "the log needs recovery after a clean shutdown");
        Ok(None)
    }

    /// Validates all batches from the segment with the recovery point on and rebuilds indexes, leader epochs and
    /// producers. Removes everything after the first invalid batch.
    fn recover(&mut self, snapshots: &[i64]) -> Result<Restored, LogError> {
        // After a clean shutdown only the active segment is recovered.
        let recovery_point = if self.params.clean { i64::MAX } else { self.params.recovery_point };
        let first = self.segments.partition_point(|segment| segment.base_offset() <= recovery_point);
        let first = first.saturating_sub(1);
        let base_offset = self.segments[first].base_offset();
        let mut restored = self.restore_producers(snapshots, &self.segments[..first], base_offset)?;
        self.epochs.truncate_from_end(base_offset);
        self.end_offset = base_offset;
        for at in first..self.segments.len() {
            let segment = Arc::clone(&self.segments[at]);
            // A gap between segments means that records were lost, unless compaction removed them. `cleanup.policy` may
            // have changed since then. Compaction stays below the recovery point, whose checkpoint may be damaged.
            let gap = segment.base_offset() - self.end_offset;
            let is_lost =
                gap > 0 && segment.base_offset() > recovery_point.max(self.params.first_dirty_offset);
            if gap < 0 || (is_lost && !self.params.config.retention.policy.compact) {
                self.remove_segments_from(at)?;
                break;
            }
            if !self.recover_segment(at, &segment, &mut restored)? {
                break;
            }
        }
        self.epochs.save_below(self.pool.disk(), self.dir, self.end_offset)?;
        Ok(restored)
    }

    fn remove_segments_from(&mut self, at: usize) -> Result<(), LogError> {
        // The newest one first, so that a crash leaves no gap.
        for segment in self.segments.drain(at..).rev() {
            tracing::warn!(
                partition = %self.params.partition,
                base_offset = segment.base_offset(),
                "removing a segment that does not follow the previous one"
            );
            segment.close_files();
            remove_segment(self.pool, self.dir, segment.base_offset(), Stage::Live)?;
        }
        Ok(())
    }

    /// Validates the segment at position `at`. If it has an invalid batch, removes the later segments, truncates this one,
    /// and returns `false`.
    fn recover_segment(
        &mut self,
        at: usize,
        segment: &Segment,
        restored: &mut Restored,
    ) -> Result<bool, LogError> {
        let config = Arc::clone(&self.params.config);
        let size = segment.size_bytes();
        segment.clear_indexes()?;
        self.end_offset = segment.base_offset();
        let mut scan = Scan::new(segment.log_file(), 0, size, FULL_WINDOW_BYTES)?;
        let mut aborted = Vec::new();
        let (valid, reason) = loop {
            self.pool.check_opening()?;
            let (position, batch) = match scan.try_next_batch() {
                Ok(Some(found)) => found,
                Ok(None) => break (size, None),
                Err(ScanError::Disk(error)) => return Err(error),
                Err(ScanError::Invalid { position, error }) => break (position, Some(error.to_string())),
            };
            if let Err(error) = batch.validate() {
                break (position, Some(error.to_string()));
            }
            let header = &batch.header;
            if header.base_offset < self.end_offset || !segment.can_hold(header.last_offset()) {
                let reason = format!("offset {} does not follow {}", header.base_offset, self.end_offset);
                break (position, Some(reason));
            }
            segment.index_batch(header, position, config.segment.index_interval_bytes.into())?;
            self.epochs.assign(header.leader_epoch.max(self.epochs.latest()), header.base_offset);
            aborted.extend(restored.apply(header, TransactionMarker::parse(&batch)));
            self.end_offset = header.next_offset();
        };
        segment.replace_txn_index(&aborted)?;
        if let Some(reason) = &reason {
            tracing::warn!(
                partition = %self.params.partition,
                segment = segment.base_offset(),
                position = valid,
                removed_bytes = size - valid,
                reason,
                "truncating the log at an invalid batch"
            );
            // Before the truncation: after a crash in between, the next recovery must find the invalid batch again.
            self.remove_segments_from(at + 1)?;
            segment.log_file().set_len(valid)?;
            segment.set_size_bytes(valid);
            segment.sync_log()?;
        }
        segment.complete_indexes()?;
        segment.close_files();
        Ok(reason.is_none())
    }

    fn into_log(self, topic_id: Option<Uuid>, is_new_dir: bool) -> Log {
        let Self { params, end_offset, segments, mut epochs, .. } = self;
        let active = Arc::clone(&segments[segments.len() - 1]);
        // An idle log keeps no files open.
        active.close_files();
        let start_offset = params.log_start_offset.max(segments[0].base_offset()).min(end_offset);
        epochs.truncate_from_end(end_offset);
        epochs.truncate_from_start(start_offset);
        let recovery_point =
            if params.clean { end_offset } else { params.recovery_point.clamp(0, end_offset) };
        let high_watermark = params.high_watermark.clamp(start_offset, end_offset);
        let latest_epoch = epochs.latest();
        let (producers, snapshot_offset) = (Producers::default(), -1);
        let writer = Writer { active, end_offset, latest_epoch, producers, snapshot_offset, stopped: None };
        let recent_appends = PositionCache::default();
        let unstable = UnstableOffsets::default();
        let view = View { segments, start_offset, end_offset, unstable, recent_appends, generation: 0 };
        view.assert_offsets(high_watermark);
        Log {
            partition: params.partition.clone(),
            dir: params.dir.clone(),
            pool: Arc::clone(self.pool),
            config: RwLock::new(Arc::clone(&params.config)),
            topic_id: Mutex::new(topic_id),
            maintenance: MaintenanceLock::new(params.first_dirty_offset),
            writer: Mutex::new(writer),
            epochs: RwLock::new(epochs),
            view: RwLock::new(view),
            position_cache: Mutex::default(),
            flushed: FlushState::new(recovery_point, is_new_dir, params.now_ms),
            high_watermark: AtomicI64::new(high_watermark),
            replicated_offset: AtomicI64::new(i64::MAX),
        }
    }
}
