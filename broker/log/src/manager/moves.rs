//! Moves logs between data directories, one at a time (KIP-113).
//!
//! A request only sets the target of a partition; [`LogManager::continue_moves`] does all work on the disk:
//!
//! 1. It copies the log to `topic-0.ID-future` in the target directory. After a restart, the copy starts again.
//! 2. It renames the log to `topic-0.ID-moved`, and then the copy to `topic-0`. A start that finds both names finishes this.
//! 3. `topic-0.ID-moved` stays until the metadata names the new directory. If that is missing, it shows that the log is not new.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::directory::CheckedDir;
use super::partitions::{LogState, LogStates};
use super::{LogManager, LogSpec, clean_shutdown};
use crate::disk::Disk;
use crate::error::SYNC;
use crate::identity::{random_id, read_topic_id};
use crate::log::{FutureLog, rename_durably};
use crate::names::{DELETE_DIR_SUFFIX, FUTURE_DIR_SUFFIX, MOVED_DIR_SUFFIX, STRAY_DIR_SUFFIX};
use crate::{Log, LogError, TopicPartition};

/// Limits the targets of partitions that this broker does not have.
const TARGETS_MAX: usize = 100_000;

/// Why a move does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum MoveError {
    #[error("the directory is not in log.dirs")]
    UnknownDir,
    #[error("the directory is offline")]
    OfflineDir,
    #[error("the name of the topic is invalid, or too long for the name of the copy")]
    InvalidName,
    #[error("too many moves are waiting")]
    TooMany,
}

/// A log that was asked to move. It may have arrived already.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogMove {
    /// Its partition.
    pub partition: TopicPartition,
    /// The data directory that it moves to.
    pub target: PathBuf,
    /// The size of the copy.
    pub copied_bytes: u64,
    /// The number of offsets in the segments that are not copied completely.
    pub offset_lag: i64,
}

/// What [`LogManager::continue_moves`] has done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveStep {
    /// No log can move now.
    Idle,
    /// It has copied this many bytes.
    Copied(u64),
    /// This log is in its new directory now.
    Moved(TopicPartition),
}

/// The data directory that a log should be in. The log may not exist yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Target {
    pub(super) dir_index: usize,
    copied_bytes: u64,
    copied_offset: i64,
}

impl Target {
    fn new(dir_index: usize) -> Self {
        Self { dir_index, copied_bytes: 0, copied_offset: i64::MIN }
    }
}

/// A directory named `-future` or `-moved`.
#[derive(Debug, Clone, Copy)]
pub(super) struct RenamedDir {
    dir_index: usize,
    unique: u128,
}

#[derive(Debug, Default)]
pub(super) struct Moves {
    /// Locked during a whole step.
    futures: Mutex<BTreeMap<TopicPartition, (RenamedDir, FutureLog)>>,
    /// The `-moved` directories of logs whose new data directory was removed or replaced.
    orphans: Mutex<BTreeMap<TopicPartition, RenamedDir>>,
    /// Whether the logs are closed. Locked while a log changes its directory, or is deleted.
    pub(super) is_closed: Mutex<bool>,
}

/// Directories named `-future` and `-moved` that a start has found.
#[derive(Debug, Default)]
pub(super) struct Found {
    futures: Vec<(TopicPartition, RenamedDir)>,
    moved: Vec<(TopicPartition, RenamedDir)>,
}

impl LogStates {
    fn move_to(&mut self, to: usize, from: usize, log: &Arc<Log>) {
        self.by_partition.insert(log.partition().clone(), LogState::Open(to, Arc::clone(log)));
        self.counts[from] -= 1;
        self.counts[to] += 1;
        log.mark_changed();
    }

    pub(super) fn is_moving(&self, partition: &TopicPartition) -> bool {
        let Some(target) = self.targets.get(partition) else { return false };
        matches!(self.by_partition.get(partition), Some(LogState::Open(at, _)) if *at != target.dir_index)
    }
}

/// Finishes the moves that a crash has interrupted between their two renames. Returns the remaining directories.
pub(super) fn finish_interrupted(
    disk: &dyn Disk,
    dirs: &[CheckedDir],
    states: &mut LogStates,
) -> Result<Found, LogError> {
    let find = |suffix: &str| {
        let mut found = Vec::new();
        for (dir_index, dir) in dirs.iter().enumerate() {
            let names = dir.contents.iter().flat_map(|contents| &contents.moving);
            let parsed = names.filter_map(|name| TopicPartition::from_renamed_dir_name(name, suffix));
            found.extend(parsed.map(|(partition, unique)| (partition, RenamedDir { dir_index, unique })));
        }
        found
    };
    let mut found = Found { futures: Vec::new(), moved: find(MOVED_DIR_SUFFIX) };
    for (partition, future) in find(FUTURE_DIR_SUFFIX) {
        let is_committed = found.moved.iter().any(|(_, moved)| moved.unique == future.unique);
        if !is_committed || states.by_partition.contains_key(&partition) {
            found.futures.push((partition, future));
            continue;
        }
        let dir = &dirs[future.dir_index].path;
        // The log was not closed.
        clean_shutdown::remove(disk, dir)?;
        let from = dir.join(partition.renamed_dir_name(future.unique, FUTURE_DIR_SUFFIX));
        rename_durably(disk, &from, &dir.join(partition.dir_name()))?;
        tracing::info!(%partition, dir = %dir.display(), "finished an interrupted move");
        states.counts[future.dir_index] += 1;
        states.by_partition.insert(partition, LogState::Unopened(future.dir_index));
    }
    Ok(found)
}

impl LogManager {
    /// Continues with what a start has found.
    pub(super) fn resume_moves(&self, found: Found, now_ms: i64) {
        let is_data_dir = |(_, it): &(_, RenamedDir)| it.dir_index < self.directories.len();
        let is_lost = |partition: &TopicPartition| {
            self.are_all_online() && !self.states.lock().by_partition.contains_key(partition)
        };
        for (partition, renamed) in found.futures.into_iter().filter(is_data_dir) {
            if is_lost(&partition) {
                // It may be incomplete, so it cannot replace the log.
                if let Err(error) = self.keep_as_stray(&partition, renamed, FUTURE_DIR_SUFFIX) {
                    tracing::error!(%partition, %error, "cannot rename the copy of a missing log");
                }
                continue;
            }
            self.states.lock().targets.insert(partition.clone(), Target::new(renamed.dir_index));
            let future = FutureLog::new(self.path_of(&partition, renamed, FUTURE_DIR_SUFFIX));
            let replaced = self.moves.futures.lock().insert(partition.clone(), (renamed, future));
            if let Some((other, _)) = replaced {
                self.discard(&partition, other, FUTURE_DIR_SUFFIX, now_ms);
            }
        }
        for (partition, renamed) in found.moved.into_iter().filter(is_data_dir) {
            if is_lost(&partition) {
                self.moves.orphans.lock().insert(partition, renamed);
            } else {
                self.forget_offsets(renamed.dir_index, &partition);
                self.states.lock().moved.insert(partition, renamed);
            }
        }
    }

    /// Fails if the log has moved to a data directory that is gone, and an empty log would hide the loss of its records.
    /// Otherwise renames the old directory of such a log to `-stray`.
    pub(super) fn resolve_orphan(&self, spec: &LogSpec, is_dispensable: bool) -> Result<(), LogError> {
        let (partition, mut orphans) = (&spec.partition, self.moves.orphans.lock());
        let Some(&renamed) = orphans.get(partition) else { return Ok(()) };
        let old = self.path_of(partition, renamed, MOVED_DIR_SUFFIX);
        if !is_dispensable && read_topic_id(self.pool.disk(), &old)?.is_none_or(|id| id == spec.topic_id) {
            return Err(LogError::Offline(format!(
                "{partition} has moved to a data directory that this broker no longer has; add it to log.dirs again, or, if \
                 the records since the move may be lost, stop the broker, rename {} to {partition}, and delete \
                 .kafka_cleanshutdown beside it",
                old.display()
            )));
        }
        self.keep_as_stray(partition, renamed, MOVED_DIR_SUFFIX)?;
        orphans.remove(partition);
        Ok(())
    }

    /// Renames a directory that may have the only copy of some records, so that it is never deleted.
    fn keep_as_stray(
        &self,
        partition: &TopicPartition,
        renamed: RenamedDir,
        suffix: &str,
    ) -> Result<(), LogError> {
        self.forget_offsets(renamed.dir_index, partition);
        let stray_dir = self.path_of(partition, renamed, STRAY_DIR_SUFFIX);
        rename_durably(self.pool.disk(), &self.path_of(partition, renamed, suffix), &stray_dir)?;
        tracing::warn!(%partition, stray_dir = %stray_dir.display(), "kept the copy of a missing log that was being moved");
        Ok(())
    }

    pub(super) fn are_all_online(&self) -> bool {
        self.directories.iter().all(|directory| directory.is_online())
    }

    fn path_of(&self, partition: &TopicPartition, renamed: RenamedDir, suffix: &str) -> Arc<Path> {
        let name = partition.renamed_dir_name(renamed.unique, suffix);
        self.directories[renamed.dir_index].path().join(name).into()
    }

    fn forget_offsets(&self, dir_index: usize, partition: &TopicPartition) {
        let is_there = matches!(
            self.states.lock().by_partition.get(partition),
            Some(LogState::Unopened(at) | LogState::Failed(at)) if *at == dir_index
        );
        if let Some(checkpoints) = self.directories[dir_index].checkpoints().filter(|_| !is_there) {
            checkpoints.lock().deleted(partition);
        }
    }

    /// Deletes a directory that no log uses. After an error, the next start finds it again.
    fn discard(&self, partition: &TopicPartition, renamed: RenamedDir, suffix: &str, now_ms: i64) {
        self.forget_offsets(renamed.dir_index, partition);
        let to = self.path_of(partition, renamed, DELETE_DIR_SUFFIX);
        match rename_durably(self.pool.disk(), &self.path_of(partition, renamed, suffix), &to) {
            Ok(()) => self.deleted_dirs.lock().push((to.to_path_buf(), now_ms)),
            Err(error) => tracing::warn!(%partition, %error, "cannot delete what a move has left"),
        }
    }

    /// Asks for the log of a partition to be in the data directory `path`, instead of any earlier target. A log that does not
    /// exist yet will be created there. Does not use the disk.
    ///
    /// # Errors
    /// [`MoveError`].
    pub fn move_log(&self, partition: &TopicPartition, path: &Path) -> Result<(), MoveError> {
        let name = partition.renamed_dir_name(0, FUTURE_DIR_SUFFIX);
        let parsed = TopicPartition::from_renamed_dir_name(&name, FUTURE_DIR_SUFFIX);
        if parsed.is_none_or(|(parsed, _)| parsed != *partition) {
            return Err(MoveError::InvalidName);
        }
        let dir_index = self.directories.iter().position(|directory| directory.path() == path);
        let dir_index = dir_index.ok_or(MoveError::UnknownDir)?;
        if !self.directories[dir_index].is_online() {
            return Err(MoveError::OfflineDir);
        }
        let mut states = self.states.lock();
        if states.targets.len() >= TARGETS_MAX && !states.by_partition.contains_key(partition) {
            return Err(MoveError::TooMany);
        }
        if states.targets.get(partition).is_none_or(|target| target.dir_index != dir_index) {
            states.targets.insert(partition.clone(), Target::new(dir_index));
        }
        Ok(())
    }

    /// Whether [`LogManager::continue_moves`] may have work.
    #[must_use]
    pub fn has_moves(&self) -> bool {
        let has_targets = !self.states.lock().targets.is_empty();
        has_targets || self.moves.futures.try_lock().is_none_or(|futures| !futures.is_empty())
    }

    /// The open logs that have a target.
    #[must_use]
    pub fn moves(&self) -> Vec<LogMove> {
        let moves = self.open_targets().into_iter().map(|(log, _, target)| LogMove {
            partition: log.partition().clone(),
            target: self.directories[target.dir_index].path().to_owned(),
            copied_bytes: target.copied_bytes,
            offset_lag: (log.end_offset() - target.copied_offset.max(log.start_offset())).max(0),
        });
        moves.collect()
    }

    /// The open logs that have a target, with their current directory.
    fn open_targets(&self) -> Vec<(Arc<Log>, usize, Target)> {
        let states = self.states.lock();
        let open = states.targets.iter().filter_map(|(partition, target)| {
            let LogState::Open(dir_index, log) = states.by_partition.get(partition)? else { return None };
            Some((Arc::clone(log), *dir_index, *target))
        });
        open.collect()
    }

    /// Removes a target, unless a request has changed it.
    fn remove_target(&self, partition: &TopicPartition, dir_index: usize) {
        let mut states = self.states.lock();
        if states.targets.get(partition).is_some_and(|target| target.dir_index == dir_index) {
            states.targets.remove(partition);
        }
    }

    /// Copies about `max_bytes` of one log, or finishes its move. `has_space` says whether a data directory can take some bytes. A
    /// move that fails is logged and cancelled. Blocks on the disk.
    pub fn continue_moves(
        &self,
        max_bytes: u64,
        has_space: impl Fn(&Path, u64) -> bool,
        now_ms: i64,
    ) -> MoveStep {
        let mut futures = self.moves.futures.lock();
        let (arrived, waiting): (Vec<_>, Vec<_>) = self
            .open_targets()
            .into_iter()
            .partition(|(_, dir_index, target)| *dir_index == target.dir_index);
        arrived.iter().for_each(|(log, dir_index, _)| self.remove_target(log.partition(), *dir_index));
        futures.retain(|partition, (renamed, _)| {
            let states = self.states.lock();
            let is_wanted = states.targets.get(partition).is_some_and(|it| it.dir_index == renamed.dir_index);
            let state = states.by_partition.get(partition).cloned();
            drop(states);
            let is_kept = match state {
                // Only the next start can tell whether the copy has replaced the log.
                None => !self.are_all_online(),
                Some(LogState::Open(_, log)) => is_wanted || log.stopped().is_some(),
                Some(_) => is_wanted,
            };
            if !is_kept {
                self.discard(partition, *renamed, FUTURE_DIR_SUFFIX, now_ms);
            }
            is_kept
        });
        let cancel = |partition: &TopicPartition, target: &Target, error: &LogError| {
            let dir = self.directories[target.dir_index].path().display();
            tracing::error!(%partition, %dir, %error, "cannot move the log");
            self.remove_target(partition, target.dir_index);
        };
        // All copies are created at once, so that a restart finds all moves.
        for (log, _, target) in &waiting {
            if !futures.contains_key(log.partition()) {
                match self.create_future(log.partition(), target.dir_index) {
                    Ok(future) => drop(futures.insert(log.partition().clone(), future)),
                    Err(error) => cancel(log.partition(), target, &error),
                }
            }
        }
        for (log, from, target) in &waiting {
            let partition = log.partition();
            let Some((renamed, future)) = futures.get_mut(partition) else { continue };
            if log.needs_repair() || self.states.lock().moved.contains_key(partition) {
                continue;
            }
            let dir = self.directories[renamed.dir_index].path();
            let remaining_bytes = future.remaining_bytes(log);
            let step =
                if let Some(error) = log.stopped().or_else(|| future.remove_outdated_batches(log).err()) {
                    Err(error)
                } else if has_space(dir, remaining_bytes) {
                    self.continue_move(log, *from, *renamed, future, max_bytes)
                } else {
                    Err(LogError::storage("fill", dir)(std::io::ErrorKind::StorageFull.into()))
                };
            match step {
                Ok(step) => {
                    if matches!(step, MoveStep::Moved(_)) {
                        futures.remove(partition);
                    }
                    return step;
                }
                // The log was deleted, or the broker stops.
                Err(LogError::Closed) => {}
                Err(error) => cancel(partition, target, &error),
            }
        }
        MoveStep::Idle
    }

    fn create_future(
        &self,
        partition: &TopicPartition,
        dir_index: usize,
    ) -> Result<(RenamedDir, FutureLog), LogError> {
        let (directory, disk) = (&self.directories[dir_index], self.pool.disk());
        directory.check_mounted(disk)?;
        let renamed = RenamedDir { dir_index, unique: u128::from_be_bytes(random_id().0) };
        let path = self.path_of(partition, renamed, FUTURE_DIR_SUFFIX);
        disk.create_dir_all(&path).map_err(LogError::storage("create", &path))?;
        disk.sync_dir(directory.path()).map_err(LogError::storage(SYNC, directory.path()))?;
        Ok((renamed, FutureLog::new(path)))
    }

    fn continue_move(
        &self,
        log: &Arc<Log>,
        from: usize,
        to: RenamedDir,
        future: &mut FutureLog,
        max_bytes: u64,
    ) -> Result<MoveStep, LogError> {
        let partition = log.partition();
        let copied = future.copy_batches(log, max_bytes)?;
        let copied_bytes = log.size_bytes().saturating_sub(future.remaining_bytes(log));
        if let Some(target) = self.states.lock().targets.get_mut(partition) {
            (target.copied_bytes, target.copied_offset) = (copied_bytes, future.segment_offset());
        }
        if copied == max_bytes {
            return Ok(MoveStep::Copied(copied));
        }
        future.copy_inactive_files(log)?;

        let is_closed = self.moves.is_closed.lock();
        if *is_closed || matches!(log.stopped(), Some(LogError::Closed)) {
            return Err(LogError::Closed);
        }
        let directory = &self.directories[to.dir_index];
        directory.remove_clean_shutdown_file(self.pool.disk())?;
        self.add_to_checkpoints(to.dir_index, log)?;
        let moved = RenamedDir { dir_index: from, ..to };
        let old = self.path_of(partition, moved, MOVED_DIR_SUFFIX);
        let new: Arc<Path> = directory.path().join(partition.dir_name()).into();
        let replaced = future.replace(log, &old, &new);
        if !future.is_committed {
            return replaced.map(|()| MoveStep::Copied(copied));
        }
        // Also after an error, so that the next start recovers the log in its new directory.
        self.states.lock().move_to(to.dir_index, from, log);
        replaced?;
        self.states.lock().moved.insert(partition.clone(), moved);
        self.forget_offsets(from, partition);
        if let Some(checkpoints) = directory.checkpoints() {
            checkpoints.lock().opened(partition);
        }
        tracing::info!(%partition, dir = %directory.path().display(), "moved the log");
        Ok(MoveStep::Moved(partition.clone()))
    }

    /// The partitions whose old directory is kept until [`LogManager::confirm_move`].
    #[must_use]
    pub fn unconfirmed_moves(&self) -> Vec<TopicPartition> {
        self.states.lock().moved.keys().cloned().collect()
    }

    /// Deletes the old directory of a log, because the metadata names the new one. Blocks on the disk.
    pub fn confirm_move(&self, partition: &TopicPartition, now_ms: i64) {
        let moved = self.states.lock().moved.remove(partition);
        moved.into_iter().for_each(|moved| self.discard(partition, moved, MOVED_DIR_SUFFIX, now_ms));
    }
}
