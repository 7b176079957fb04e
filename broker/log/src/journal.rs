//! [`Journal`]: one sync for the new records of all logs in a data directory. It has copies of their bytes until a checkpoint has
//! flushed those logs, and is read only after a crash.

mod format;
mod pace;
mod replay;

use std::collections::{BTreeMap, VecDeque};
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use self::format::RoundBuilder;
pub(crate) use self::pace::Pace;
pub(crate) use self::replay::{Unreplayed, replay};
use crate::disk::{DiskFile, DiskSpace, OpenMode, zeros};
use crate::error::SYNC;
use crate::files::remove_if_exists;
use crate::log::NewBytes;
use crate::{FilePool, Log, LogError};

/// A directory gets a journal if this many flushes are requested within a second. For fewer, the journal would save no sync.
const BUSY_FLUSHES: u32 = 10;
/// A larger flush is direct. A sync costs a volume about as much as writing this many bytes a second time.
const ENTRY_BYTES_MAX: u64 = 128 << 10;
/// A round takes no further log beyond this size.
const ROUND_BYTES_MAX: usize = 2 << 20;
/// A smaller round that extends the file adds zeros, so that the syncs of the next ones write no metadata.
const PADDED_ROUND_BYTES_MAX: usize = 64 << 10;
const PADDING_BYTES: u64 = 1 << 20;
const FILE_BYTES_MAX: u64 = 128 << 20;
/// The active file, and one whose logs are being flushed.
const FILES_MAX: usize = 2;
/// When the checkpoint of a file begins.
const FILE_AGE_MAX_MS: i64 = 25_000;
/// The flushes of a checkpoint are spread over this time, so that rounds keep most of the volume.
const CHECKPOINT_MS: i64 = 20_000;
const CHECKPOINT_PAUSE_MAX: Duration = Duration::from_millis(100);
/// How long flushes are direct if there is no space for a file.
const RETRY_MS: i64 = 1_000;

/// How a log makes its new records durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// With [`Log::flush`].
    Direct,
    /// With a round, after [`Log::join_journal`].
    Join,
    /// With [`Journal::write_round`].
    Round,
}

/// The journal of a data directory. It has files only while the directory is busy. Times are in milliseconds of a steady clock.
#[derive(Debug)]
pub struct Journal {
    pool: Arc<FilePool>,
    dir: PathBuf,
    demand: Mutex<Demand>,
    /// Locked during a round.
    active: Mutex<Option<ActiveFile>>,
    /// Lock `active` first.
    sealed: Mutex<VecDeque<SealedFile>>,
}

/// Whether the journal should be used.
#[derive(Debug, Default)]
struct Demand {
    /// When the counting of `flushes` began.
    counted_from_ms: i64,
    flushes: u32,
    busy_until_ms: i64,
    paused_until_ms: i64,
}

impl Demand {
    /// Counts a flush, and returns whether it should use the journal.
    fn admit(&mut self, now_ms: i64) -> bool {
        if now_ms - self.counted_from_ms >= 1_000 {
            (self.counted_from_ms, self.flushes) = (now_ms, 0);
        }
        self.flushes = self.flushes.saturating_add(1);
        if self.flushes >= BUSY_FLUSHES {
            self.busy_until_ms = now_ms + FILE_AGE_MAX_MS;
        }
        (self.paused_until_ms..self.busy_until_ms).contains(&now_ms)
    }
}

/// A log with entries in a file.
#[derive(Debug)]
struct Member {
    log: Arc<Log>,
    token: i64,
    /// Where its last entry ends.
    end_offset: i64,
    /// Whether a flush of the checkpoint has failed.
    has_failed: bool,
}

impl Member {
    /// Whether the file may have the only durable copy of some records.
    fn needs_journal(&self) -> bool {
        self.log.recovery_point() < self.end_offset && self.log.has_marker(self.token)
    }
}

/// The file that receives rounds.
#[derive(Debug)]
struct ActiveFile {
    id: u64,
    file: Box<dyn DiskFile>,
    created_ms: i64,
    /// Where the next round begins.
    position: u64,
    /// Including the zeros after the last round.
    size_bytes: u64,
    bytes_max: u64,
    /// By token.
    members: BTreeMap<i64, Member>,
}

/// A file that is removed when its logs are flushed.
#[derive(Debug)]
struct SealedFile {
    id: u64,
    sealed_ms: i64,
    members: VecDeque<Member>,
    /// A sync of a member has failed, so only the next start can replace the file.
    is_needed: bool,
}

impl Journal {
    /// The journal of a data directory whose earlier journal was replayed. Creates no file.
    #[must_use]
    pub fn new(pool: Arc<FilePool>, dir: PathBuf) -> Self {
        Self { pool, dir, demand: Mutex::default(), active: Mutex::default(), sealed: Mutex::default() }
    }

    /// The data directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The open files of its logs.
    #[must_use]
    pub fn pool(&self) -> &Arc<FilePool> {
        &self.pool
    }

    /// Decides how a requested flush of `log` runs. Never blocks on the disk.
    #[must_use]
    pub fn route(&self, log: &Log, now_ms: i64) -> Route {
        match self.new_bytes(log).filter(|new| !log.pace().is_fast(new.positions.end, now_ms)) {
            Some(new) if self.demand.lock().admit(now_ms) => new.token.map_or(Route::Join, |_| Route::Round),
            _ => Route::Direct,
        }
    }

    /// The bytes of `log` that are not durable, if they suit this journal.
    fn new_bytes(&self, log: &Log) -> Option<NewBytes> {
        log.new_bytes(&self.dir).filter(|new| new.len() <= ENTRY_BYTES_MAX)
    }

    /// Makes the new records of the first of `logs` durable with one sync, and raises their [`Log::durable_offset`]. Returns for
    /// each of them whether that has succeeded; if not, it needs [`Log::flush`]. The logs that do not fit have no result, and
    /// belong in the next round. Blocks on the disk.
    #[must_use]
    pub fn write_round<'a>(&self, logs: impl Iterator<Item = &'a Arc<Log>>, now_ms: i64) -> Vec<bool> {
        let (mut round, mut copied) = (RoundBuilder::new(), Vec::new());
        for log in logs {
            let new = self.new_bytes(log).filter(|new| new.len() == 0 || round.add(log.partition(), new));
            copied.push(new.map(|new| (log, new)));
            if round.len() >= ROUND_BYTES_MAX {
                break;
            }
        }

        let mut active = self.active.lock();
        let is_durable = round.is_empty() || self.write(&mut active, round, now_ms);
        for (log, new) in copied.iter().flatten().filter(|_| is_durable) {
            if let (Some(file), Some(token)) = (&mut *active, new.token.filter(|_| new.len() > 0)) {
                file.members.insert(
                    token,
                    Member { log: Arc::clone(log), token, end_offset: new.end_offset, has_failed: false },
                );
            }
            log.set_journaled(new);
        }
        copied.iter().map(|entry| is_durable && entry.is_some()).collect()
    }

    /// Returns whether the round is durable. Nothing waits for space, and a file gets no round after one that has failed.
    fn write(&self, active: &mut Option<ActiveFile>, round: RoundBuilder, now_ms: i64) -> bool {
        if active.as_ref().is_some_and(|file| file.position >= file.bytes_max) {
            self.seal(active, now_ms);
        }
        let pause_ms = match self.write_to_active(active, round, now_ms) {
            Ok(true) => return true,
            Ok(false) => RETRY_MS,
            Err(error) => {
                tracing::warn!(%error, "the journal cannot be written, so each partition syncs its own file for now");
                self.seal(active, now_ms);
                FILE_AGE_MAX_MS
            }
        };
        self.demand.lock().paused_until_ms = now_ms + pause_ms;
        false
    }

    /// Returns false if there is no space for a file.
    fn write_to_active(
        &self,
        active: &mut Option<ActiveFile>,
        round: RoundBuilder,
        now_ms: i64,
    ) -> Result<bool, LogError> {
        let disk = self.pool.disk();
        if active.is_none() {
            let space = disk.space(&self.dir).map_err(LogError::storage("stat", &self.dir))?;
            let bytes_max = file_bytes_max(space).filter(|_| self.sealed.lock().len() < FILES_MAX);
            let Some(bytes_max) = bytes_max else { return Ok(false) };
            let id = fastrand::u64(1..);
            let path = self.path(id);
            let file = disk.open(&path, OpenMode::Truncate).map_err(LogError::storage("create", &path))?;
            let members = BTreeMap::new();
            *active = Some(ActiveFile {
                id,
                file,
                created_ms: now_ms,
                position: 0,
                size_bytes: 0,
                bytes_max,
                members,
            });
            disk.sync_dir(&self.dir).map_err(LogError::storage(SYNC, &self.dir))?;
        }

        let Some(file) = active else { return Ok(false) };
        let bytes = round.finish(file.id);
        let end = file.position + bytes.len() as u64;
        let is_padded = end > file.size_bytes && bytes.len() <= PADDED_ROUND_BYTES_MAX;
        let padded_end = if is_padded { end.next_multiple_of(PADDING_BYTES) } else { end };
        let mut slices: Vec<_> = [IoSlice::new(&bytes)].into_iter().chain(zeros(end..padded_end)).collect();
        let synced = file.file.write_all_at(&mut slices, file.position).and_then(|()| file.file.sync_data());
        synced.map_err(|error| LogError::storage("write", &self.path(file.id))(error))?;
        file.size_bytes = file.size_bytes.max(padded_end);
        file.position = end;
        Ok(true)
    }

    fn seal(&self, active: &mut Option<ActiveFile>, now_ms: i64) {
        if let Some(ActiveFile { id, members, .. }) = active.take() {
            let members = members.into_values().collect();
            self.sealed.lock().push_back(SealedFile { id, sealed_ms: now_ms, members, is_needed: false });
        }
    }

    fn path(&self, id: u64) -> PathBuf {
        self.dir.join(format::file_name(id))
    }

    /// Does one step of the checkpoints: flushes a log, or removes a file whose logs are flushed. Returns the time until the next
    /// step, or `None` if the journal has no file. Only one thread may call this. Blocks on the disk.
    #[must_use]
    pub fn checkpoint(&self, now_ms: i64) -> Option<Duration> {
        let mut active = self.active.lock();
        if self.sealed.lock().is_empty() {
            if now_ms - active.as_ref()?.created_ms < FILE_AGE_MAX_MS {
                return Some(CHECKPOINT_PAUSE_MAX);
            }
            self.seal(&mut active, now_ms);
        }
        let active_used = active.as_ref().map_or(0.0, |file| file.position as f64 / file.bytes_max as f64);
        drop(active);

        let mut sealed = self.sealed.lock();
        let file = sealed.front_mut()?;
        let Some(mut member) = std::iter::from_fn(|| file.members.pop_front()).find(Member::needs_journal)
        else {
            let SealedFile { id, is_needed, .. } = sealed.pop_front()?;
            drop(sealed);
            if !is_needed {
                // If this fails, the next start removes the file.
                let _ = remove_if_exists(self.pool.disk(), &self.path(id));
            }
            return Some(Duration::ZERO);
        };
        let pause = checkpoint_pause(now_ms - file.sealed_ms, active_used, file.members.len());
        drop(sealed);

        let flushed = member.log.checkpoint(member.end_offset);
        if !member.needs_journal() {
            return Some(pause);
        }
        if let Err(error) = flushed
            && !std::mem::replace(&mut member.has_failed, true)
        {
            let partition = member.log.partition();
            tracing::warn!(%partition, %error, "the journal keeps a file until this partition can be flushed");
        }
        let mut sealed = self.sealed.lock();
        let file = sealed.front_mut()?;
        if member.log.has_failed_sync() {
            file.is_needed = true;
        } else {
            file.members.push_back(member);
        }
        Some(CHECKPOINT_PAUSE_MAX)
    }

    /// Removes the files, after all logs were closed.
    pub(crate) fn remove(&self) -> Result<(), LogError> {
        self.seal(&mut self.active.lock(), 0);
        let files = std::mem::take(&mut *self.sealed.lock());
        files.iter().try_for_each(|file| remove_if_exists(self.pool.disk(), &self.path(file.id)))
    }
}

/// The size at which a new file is full. `None` if the volume is too small or too full for a journal.
fn file_bytes_max(space: DiskSpace) -> Option<u64> {
    let bytes_max = FILE_BYTES_MAX.min(space.size_bytes / 32);
    (bytes_max >= PADDING_BYTES && space.free_bytes >= 4 * bytes_max).then_some(bytes_max)
}

/// The pause between two flushes of a checkpoint that has run for `elapsed_ms`, in which rounds have used this share of the active
/// file. The checkpoint should end in time, and before they have used half of it.
fn checkpoint_pause(elapsed_ms: i64, active_used: f64, logs_left: usize) -> Duration {
    let half_full_ms = (elapsed_ms.max(1) as f64 / (2.0 * active_used)) as i64;
    let left_ms = u64::try_from(CHECKPOINT_MS.min(half_full_ms) - elapsed_ms).unwrap_or(0);
    Duration::from_millis(left_ms / (logs_left as u64 + 1)).min(CHECKPOINT_PAUSE_MAX)
}
