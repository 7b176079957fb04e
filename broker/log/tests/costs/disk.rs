//! The system's disk with a list of calls.

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use millrace_log::disk::{DirEntry, Disk, DiskFile, FileStat, OpenMode, OsDisk};

/// Records all calls. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(crate) struct CountingDisk {
    calls: Arc<Mutex<Vec<&'static str>>>,
    open_files: Arc<AtomicUsize>,
    /// Blocks syncs while it is locked.
    gate: Arc<Mutex<()>>,
    /// The positions in each file that are not in the page cache.
    evicted: Arc<Mutex<Range<u64>>>,
}

impl CountingDisk {
    /// Returns and clears the list of calls.
    pub(crate) fn take_calls(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.calls.lock().unwrap())
    }

    /// Clears the list of calls, so that the next few need no allocation.
    pub(crate) fn clear_calls(&self) {
        *self.calls.lock().unwrap() = Vec::with_capacity(64);
    }

    /// Number of open files.
    pub(crate) fn open_files(&self) -> usize {
        self.open_files.load(Ordering::Relaxed)
    }

    /// Blocks syncs until the guard is dropped.
    pub(crate) fn hold_syncs(&self) -> std::sync::MutexGuard<'_, ()> {
        self.gate.lock().unwrap()
    }

    /// Pretends that all but these positions are in the page cache.
    pub(crate) fn evict(&self, positions: Range<u64>) {
        *self.evicted.lock().unwrap() = positions;
    }

    /// Number of calls with this name in the list.
    pub(crate) fn count_of(&self, call: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|made| **made == call).count()
    }

    fn count(&self, call: &'static str) {
        self.calls.lock().unwrap().push(call);
    }
}

impl Disk for CountingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        self.count("open");
        let file = OsDisk.open(path, mode)?;
        self.open_files.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(CountingFile { disk: self.clone(), file }))
    }

    fn stat(&self, path: &Path) -> io::Result<FileStat> {
        self.count("stat");
        OsDisk.stat(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.count("list");
        OsDisk.list(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.count("create_dir");
        OsDisk.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.count("rename");
        OsDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.count("remove");
        OsDisk.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.count("remove");
        OsDisk.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.count("sync");
        OsDisk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Debug + Send + Sync>> {
        self.count("lock");
        OsDisk.lock(path)
    }

    fn run_blocking(&self, work: &mut dyn FnMut()) {
        self.count("blocking");
        work();
    }
}

#[derive(Debug)]
struct CountingFile {
    disk: CountingDisk,
    file: Box<dyn DiskFile>,
}

impl Drop for CountingFile {
    fn drop(&mut self) {
        self.disk.open_files.fetch_sub(1, Ordering::Relaxed);
    }
}

impl DiskFile for CountingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let is_evicted = self.disk.evicted.lock().unwrap().contains(&offset);
        self.disk.count(if is_evicted { "read_uncached" } else { "read" });
        self.file.read_at(buf, offset)
    }

    fn write_all_at(&self, bufs: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.disk.count("write");
        self.file.write_all_at(bufs, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.count("set_len");
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.count("sync");
        drop(self.disk.gate.lock().unwrap());
        self.file.sync_data()
    }

    fn raw_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.raw_fd()
    }

    fn read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.disk.count("read_cached");
        if self.disk.evicted.lock().unwrap().contains(&offset) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.file.read_at(buf, offset).map(drop)
    }

    fn has_large_folios(&self) -> bool {
        true
    }
}
