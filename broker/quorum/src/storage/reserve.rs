//! Space that the metadata log reserves on its disk. When other files have filled the disk, a node can still vote, start, and
//! copy the change that frees space, such as the deletion of a topic.

use std::fmt::Debug;
use std::io::{self, ErrorKind, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millrace_log::disk::{DirEntry, Disk, DiskFile, DiskSpace, FileStat, OpenMode};
use parking_lot::Mutex;

use super::{SEGMENT_SUFFIX, SNAPSHOT_SUFFIX};

/// The file in `metadata.log.dir` that occupies the space.
const FILE: &str = "metadata-reserve";
pub(super) const RESERVE_BYTES: u64 = 1024 * 1024;
/// File systems allocate whole blocks.
const BLOCK_BYTES: u64 = 4096;

pub(super) fn is_full(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// A disk that shortens the reserve if a write finds no space, and writes again.
#[derive(Debug, Clone)]
pub(super) struct ReservingDisk {
    disk: Arc<dyn Disk>,
    /// Locked while the size of the file changes.
    path: Arc<Mutex<PathBuf>>,
}

impl ReservingDisk {
    pub(super) fn new(disk: Arc<dyn Disk>, metadata_dir: &Path) -> Self {
        Self { disk, path: Arc::new(Mutex::new(metadata_dir.join(FILE))) }
    }

    /// Creates or completes the reserve, if the disk has space to spare.
    pub(super) fn refill(&self) -> io::Result<()> {
        let path = self.path.lock();
        let size = self.disk.stat(&path).map_or(0, |file| file.len);
        if size >= RESERVE_BYTES
            || self.disk.space(path.parent().unwrap_or(&path))?.free_bytes < 2 * RESERVE_BYTES
        {
            return Ok(());
        }
        // Zeros would occupy nothing on a file system that compresses.
        let mut bytes = vec![0; usize::try_from(RESERVE_BYTES - size).unwrap_or_default()];
        fastrand::Rng::with_seed(size).fill(&mut bytes);
        self.disk.open(&path, OpenMode::Create)?.write_all_at(&mut [IoSlice::new(&bytes)], size)
    }

    /// Frees space for a write, unless the reserve would become smaller than `kept_bytes`.
    fn release(&self, write_bytes: u64, kept_bytes: u64) -> Option<()> {
        let path = self.path.lock();
        let size = self.disk.stat(&path).ok()?.len;
        let rest = size.checked_sub(write_bytes.next_multiple_of(BLOCK_BYTES))?;
        (rest >= kept_bytes).then_some(())?;
        let file = self.disk.open(&path, OpenMode::ReadWrite).ok()?;
        // Some file systems reuse blocks only after their journal has been written.
        file.set_len(rest).and_then(|()| file.sync_data()).ok()
    }
}

impl Disk for ReservingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let file = match self.disk.open(path, mode) {
            Err(error) if is_full(error.kind()) && self.release(BLOCK_BYTES, 0).is_some() => {
                self.disk.open(path, mode)
            }
            opened => opened,
        }?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // Snapshots can wait, and records must leave space for votes and for the files that a start writes.
        let kept_bytes = match name {
            name if name.contains(SNAPSHOT_SUFFIX) => RESERVE_BYTES,
            name if name.ends_with(SEGMENT_SUFFIX) => RESERVE_BYTES / 2,
            _ => 0,
        };
        Ok(Box::new(ReservingFile { file, disk: self.clone(), kept_bytes }))
    }

    fn stat(&self, path: &Path) -> io::Result<FileStat> {
        self.disk.stat(path)
    }

    fn set_modified(&self, path: &Path, modified_ms: i64) -> io::Result<()> {
        self.disk.set_modified(path, modified_ms)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Debug + Send + Sync>> {
        self.disk.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.disk.space(path)
    }

    fn write_pending_for(&self, dir: &Path) -> Duration {
        self.disk.write_pending_for(dir)
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        self.disk.run_blocking(work);
    }
}

#[derive(Debug)]
struct ReservingFile {
    file: Box<dyn DiskFile>,
    disk: ReservingDisk,
    /// The part of the reserve that this file must not use.
    kept_bytes: u64,
}

impl DiskFile for ReservingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_all_at(&self, bufs: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        let size = bufs.iter().map(|buf| buf.len() as u64).sum();
        // A write advances the slices.
        match self.file.write_all_at(&mut bufs.to_vec(), offset) {
            Err(error) if is_full(error.kind()) && self.disk.release(size, self.kept_bytes).is_some() => {
                self.file.write_all_at(bufs, offset)
            }
            written => written,
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn raw_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.raw_fd()
    }
}
