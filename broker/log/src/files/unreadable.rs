//! Sectors that a disk cannot read. Readers get a filler instead, so that their batches look like any other damage.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::Errno;

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::scan::FULL_WINDOW_BYTES;

/// Linux reads at least a page.
const BLOCK_BYTES: usize = 4096;
/// If a file has more unreadable blocks, the disk has failed.
const BLOCKS_MAX: usize = 1024;
/// Zeros could be the real contents, and then the checksum would not show the damage.
const FILLER: &[u8] = b"\xff<unreadable sector>";
/// How often a start may replace the same segment before its originals are deleted.
const ORIGINALS_MAX: usize = 4;

/// The unreadable parts of a file, in ascending order.
pub(super) type Blocks = Arc<Vec<Range<u64>>>;

/// Reads the first `len` bytes of a file, and returns the blocks that fail with `EIO`.
pub(super) fn find(file: &dyn DiskFile, len: u64) -> io::Result<Vec<Range<u64>>> {
    let (mut buffer, mut blocks) = (vec![0; FULL_WINDOW_BYTES], Vec::new());
    for window in parts(0..len, FULL_WINDOW_BYTES) {
        if can_read(file, &window, &mut buffer)? {
            continue;
        }
        for block in parts(window, BLOCK_BYTES) {
            if !can_read(file, &block, &mut buffer)? {
                blocks.push(block);
            }
            if blocks.len() > BLOCKS_MAX {
                return Err(Errno::IO.into());
            }
        }
    }
    Ok(blocks)
}

/// Whether one of the results of [`find`] can be read now.
pub(super) fn can_read_any(file: &dyn DiskFile, blocks: &[Range<u64>]) -> bool {
    blocks.iter().any(|block| can_read(file, block, &mut [0; BLOCK_BYTES]).unwrap_or(false))
}

fn parts(bytes: Range<u64>, part_bytes: usize) -> impl Iterator<Item = Range<u64>> {
    let end = bytes.end;
    bytes.step_by(part_bytes).map(move |start| start..end.min(start + part_bytes as u64))
}

fn can_read(file: &dyn DiskFile, bytes: &Range<u64>, buffer: &mut [u8]) -> io::Result<bool> {
    match file.read_at(&mut buffer[..(bytes.end - bytes.start) as usize], bytes.start) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => Ok(false),
        read => read.map(|_| true),
    }
}

/// The names under which [`replace_unreadable`] keeps the originals of a segment.
pub(crate) fn original_paths(segment: &Path) -> impl Iterator<Item = PathBuf> {
    (1..=ORIGINALS_MAX).map(move |number| segment.with_extension(format!("{number}.unreadable")))
}

/// Replaces a segment that no log has open with a copy that has the filler. The original gets another name, which is returned,
/// because the error may end and no other replica may have the records. Changes nothing if all of it can be read, or nothing.
pub(crate) fn replace_unreadable(disk: &dyn Disk, path: &Path) -> io::Result<Option<PathBuf>> {
    let (file, len) = (disk.open(path, OpenMode::Read)?, disk.stat(path)?.len);
    let blocks = find(&*file, len)?;
    if blocks.is_empty() || blocks.len() as u64 == len.div_ceil(BLOCK_BYTES as u64) {
        return Ok(None);
    }
    let is_free = |it: &PathBuf| disk.stat(it).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    let original = original_paths(path).find(is_free).ok_or_else(|| {
        io::Error::other(
            "sectors are unreadable, and the segment's `.unreadable` files must be deleted first",
        )
    })?;
    let old = Filled { file: file.into(), blocks: Arc::new(blocks) };
    // A start removes such a file.
    let staged = path.with_extension("log.cleaned");
    let copy = || {
        let (new, mut buffer) = (disk.open(&staged, OpenMode::Truncate)?, vec![0; FULL_WINDOW_BYTES]);
        for window in parts(0..len, FULL_WINDOW_BYTES) {
            let read = old.read_at(&mut buffer, window.start)?;
            new.write_all_at(&mut [IoSlice::new(&buffer[..read])], window.start)?;
        }
        new.sync_data()?;
        // After a crash in between, the segment is missing, which other replicas repair too.
        disk.rename(path, &original)?;
        disk.rename(&staged, path).inspect_err(|_| drop(disk.rename(&original, path)))
    };
    copy().inspect_err(|_| drop(disk.remove_file(&staged)))?;
    path.parent().map_or(Ok(()), |dir| disk.sync_dir(dir)).map(|()| Some(original))
}

/// A file whose unreadable blocks contain the filler.
#[derive(Debug)]
pub(super) struct Filled {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) blocks: Blocks,
}

impl DiskFile for Filled {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let (end, mut done) = (offset + buf.len() as u64, 0);
        let read = |part: &mut [u8], skip: usize| {
            if part.is_empty() { Ok(0) } else { self.file.read_at(part, offset + skip as u64) }
        };
        for block in self.blocks.iter().filter(|block| block.start < end && offset < block.end) {
            let filled = block.start.max(offset)..block.end.min(end);
            let start = (filled.start - offset) as usize;
            read(&mut buf[done..start], done)?;
            done = (filled.end - offset) as usize;
            for (byte, position) in buf[start..done].iter_mut().zip(filled) {
                *byte = FILLER[position as usize % FILLER.len()];
            }
        }
        Ok(done + read(&mut buf[done..], done)?)
    }

    fn write_all_at(&self, bufs: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bufs, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn raw_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
