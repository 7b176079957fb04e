//! Kafka's index files: sorted entries of fixed size. `.index` maps offsets to positions, `.timeindex` maps
//! timestamps to offsets, `.txnindex` lists aborted transactions.
//!
//! New entries are collected in memory and written in blocks, so that few appends write to an index; recovery
//! rebuilds entries lost in a crash. Lookups read the file by binary search and cache one block. Unlike in Kafka, index
//! files are not memory-mapped.
//!
//! The format has no checksum. An index therefore keeps the checksum of the entries that its file should have.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use millrace_protocol::records::crc32c;
use parking_lot::Mutex;

use crate::LogError;
use crate::disk::write_file;
use crate::files::LogFile;

/// Entries in a block, the unit of reads and writes.
const BLOCK_ENTRIES: u32 = 512;

/// An entry of fixed size.
pub(crate) trait Entry: Copy {
    const BYTES: usize;
    fn encode(self, out: &mut Vec<u8>);
    /// Decodes exactly [`Entry::BYTES`] bytes.
    fn decode(bytes: &[u8]) -> Self;
}

/// An entry of `.index`: the batch at `position` ends with this offset. Offsets in indexes are relative to the
/// segment's base offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    pub(crate) relative_offset: u32,
    pub(crate) position: u32,
}

impl Entry for OffsetEntry {
    const BYTES: usize = 8;

    fn encode(self, out: &mut Vec<u8>) {
        out.put_u32(self.relative_offset);
        out.put_u32(self.position);
    }

    fn decode(mut bytes: &[u8]) -> Self {
        Self { relative_offset: bytes.get_u32(), position: bytes.get_u32() }
    }
}

/// An entry of `.timeindex`: no record up to this offset has a larger timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    pub(crate) timestamp_ms: i64,
    pub(crate) relative_offset: u32,
}

impl Entry for TimeEntry {
    const BYTES: usize = 12;

    fn encode(self, out: &mut Vec<u8>) {
        out.put_i64(self.timestamp_ms);
        out.put_u32(self.relative_offset);
    }

    fn decode(mut bytes: &[u8]) -> Self {
        Self { timestamp_ms: bytes.get_i64(), relative_offset: bytes.get_u32() }
    }
}

/// What is known about the entries in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trust {
    /// Only the log can show whether they are right.
    Unknown,
    /// They are being written again from the log.
    Rebuilding,
    /// They are right if they match the checksum.
    Expected,
    Verified,
}

/// An index file.
#[derive(Debug)]
pub(crate) struct IndexFile<E> {
    file: Arc<LogFile>,
    state: Mutex<State<E>>,
}

#[derive(Debug)]
struct State<E> {
    /// Number of entries in the file; `None` until the file is opened.
    on_disk: Option<u32>,
    /// Entries that follow those in the file.
    pending: Vec<E>,
    /// A cached block of the file, with its number. It is boxed, because most indexes have none.
    block: Option<Box<(u32, Vec<E>)>>,
    last: Option<E>,
    /// Size of the old contents after [`IndexFile::clear`], until they are replaced.
    stale_bytes: u64,
    /// Incremented by truncations, which invalidate blocks that are being read.
    generation: u32,
    /// The [`checksum`] of the entries that the file should have.
    checksum: u32,
    trust: Trust,
}

impl<E> State<E> {
    fn new(on_disk: Option<u32>, stale_bytes: u64, generation: u32) -> Self {
        let (pending, checksum, trust) = (Vec::new(), 0, Trust::Unknown);
        Self { on_disk, pending, block: None, last: None, stale_bytes, generation, checksum, trust }
    }
}

impl<E: Entry> IndexFile<E> {
    pub(crate) fn existing(file: Arc<LogFile>) -> Self {
        Self { file, state: Mutex::new(State::new(None, 0, 0)) }
    }

    pub(crate) fn file(&self) -> &Arc<LogFile> {
        &self.file
    }

    /// Sets the checksum that the file had when it was last known to be right.
    pub(crate) fn expect_checksum(&self, checksum: u32) {
        let mut state = self.state.lock();
        (state.checksum, state.trust) = (checksum, Trust::Expected);
    }

    /// Trusts an index that has no file yet.
    pub(crate) fn trust_empty(&self) {
        self.state.lock().trust = Trust::Verified;
    }

    /// Forgets the checksum, so that the entries must be compared with the log.
    pub(crate) fn distrust(&self) {
        self.state.lock().trust = Trust::Unknown;
    }

    /// Makes the next [`IndexFile::matches_checksum`] read the file again.
    pub(crate) fn expire_verification(&self) {
        let mut state = self.state.lock();
        if state.trust == Trust::Verified {
            state.trust = Trust::Expected;
        }
    }

    /// Whether the entries are known to be right.
    pub(crate) fn is_verified(&self) -> bool {
        self.state.lock().trust == Trust::Verified
    }

    /// The checksum of the right entries, if it is known.
    pub(crate) fn checksum(&self) -> Option<u32> {
        let state = self.state.lock();
        matches!(state.trust, Trust::Expected | Trust::Verified)
            .then(|| state.checksum.wrapping_add(checksum(state.on_disk.unwrap_or(0), &state.pending)))
    }

    /// Whether the entries are right according to the checksum. Reads the whole file unless it is verified already.
    pub(crate) fn matches_checksum(&self) -> Result<bool, LogError> {
        let mut state = self.state.lock();
        if state.trust == Trust::Expected {
            let is_right = self.checksum_from(0)? == state.checksum;
            state.trust = if is_right { Trust::Verified } else { Trust::Unknown };
        }
        Ok(state.trust == Trust::Verified)
    }

    /// Whether the index has exactly `entries`, which were read from the log. If so, it is verified.
    pub(crate) fn matches_entries(&self, entries: &[E]) -> Result<bool, LogError> {
        let mut state = self.state.lock();
        let on_disk = self.load(&mut state)?;
        let in_file = self.checksum_from(0)?;
        let is_right = on_disk as usize + state.pending.len() == entries.len()
            && in_file.wrapping_add(checksum(on_disk, &state.pending)) == checksum(0, entries);
        if is_right {
            (state.checksum, state.trust, state.last) = (in_file, Trust::Verified, entries.last().copied());
        }
        Ok(is_right)
    }

    /// The checksum of the entries that the file really has, from this number on.
    fn checksum_from(&self, first: u32) -> Result<u32, LogError> {
        let count = self.count_in_file()?;
        (first..count).step_by(BLOCK_ENTRIES as usize).try_fold(0, |sum: u32, from| {
            Ok(sum.wrapping_add(checksum(from, &self.read_entries(from, BLOCK_ENTRIES.min(count - from))?)))
        })
    }

    fn count_in_file(&self) -> Result<u32, LogError> {
        Ok((self.file.len()? / E::BYTES as u64).min(u64::from(u32::MAX)) as u32)
    }

    /// Reads the number of entries and the last entry from the file, unless they are known.
    fn load(&self, state: &mut State<E>) -> Result<u32, LogError> {
        if let Some(on_disk) = state.on_disk {
            return Ok(on_disk);
        }
        let entries = self.count_in_file()?;
        if entries > 0 {
            state.last = self.read_entries(entries - 1, 1)?.first().copied();
        }
        state.on_disk = Some(entries);
        Ok(entries)
    }

    pub(crate) fn count(&self) -> Result<u32, LogError> {
        let mut state = self.state.lock();
        Ok(self.load(&mut state)? + state.pending.len() as u32)
    }

    pub(crate) fn last(&self) -> Result<Option<E>, LogError> {
        let mut state = self.state.lock();
        self.load(&mut state)?;
        Ok(state.last)
    }

    /// Appends an entry, which must not be smaller than the last one.
    pub(crate) fn push(&self, entry: E) -> Result<(), LogError> {
        let mut state = self.state.lock();
        self.load(&mut state)?;
        state.pending.push(entry);
        state.last = Some(entry);
        if state.pending.len() >= BLOCK_ENTRIES as usize { self.write_pending(&mut state) } else { Ok(()) }
    }

    /// Writes the entries that are only in memory, without a sync.
    pub(crate) fn write(&self) -> Result<(), LogError> {
        self.write_pending(&mut self.state.lock())
    }

    /// As [`IndexFile::write`], and creates the file if it has no entries. At the next start a missing file would
    /// be rebuilt.
    pub(crate) fn complete(&self) -> Result<(), LogError> {
        let mut state = self.state.lock();
        if self.is_unchanged(&state)? {
            state.on_disk = Some(state.pending.len() as u32);
            state.checksum = checksum(0, &state.pending);
            state.pending = Vec::new();
            state.stale_bytes = 0;
        }
        self.write_pending(&mut state)?;
        if self.load(&mut state)? == 0 {
            self.file.create()?;
        }
        if state.trust == Trust::Rebuilding {
            state.trust = Trust::Verified;
        }
        Ok(())
    }

    /// Whether the rebuilt entries are equal to the old contents of the file.
    fn is_unchanged(&self, state: &State<E>) -> Result<bool, LogError> {
        let bytes = encode(&state.pending);
        if state.stale_bytes == 0 || state.stale_bytes != bytes.len() as u64 {
            return Ok(false);
        }
        let mut found = vec![0; bytes.len()];
        Ok(self.file.read_at(&mut found, 0)? == bytes.len() && found == bytes)
    }

    fn write_pending(&self, state: &mut State<E>) -> Result<(), LogError> {
        if state.stale_bytes > 0 {
            self.file.set_len(0)?;
            state.stale_bytes = 0;
        }
        if state.pending.is_empty() {
            return Ok(());
        }
        let on_disk = self.load(state)?;
        let position = u64::from(on_disk) * E::BYTES as u64;
        let bytes = encode(&state.pending);
        let written = self.file.writer()?.write_all_at(&mut [IoSlice::new(&bytes)], position);
        written.map_err(self.file.storage_error("write"))?;
        state.on_disk = Some(on_disk + state.pending.len() as u32);
        state.checksum = state.checksum.wrapping_add(checksum(on_disk, &state.pending));
        state.pending = Vec::new();
        // It may be the last block, which has grown.
        state.block = None;
        Ok(())
    }

    /// Writes all entries and makes them durable. Creates no file if there are none.
    pub(crate) fn sync(&self) -> Result<(), LogError> {
        self.write()?;
        if self.count()? > 0 { self.file.sync() } else { Ok(()) }
    }

    /// The last entry that matches. The matching entries must be the first ones of the index.
    pub(crate) fn last_where(&self, matches: impl Fn(&E) -> bool) -> Result<Option<E>, LogError> {
        let (on_disk, generation) = {
            let mut state = self.state.lock();
            let on_disk = self.load(&mut state)?;
            if state.pending.first().is_some_and(&matches) {
                return Ok(last_of(&state.pending, &matches));
            }
            if let Some((number, block)) = state.block.as_deref()
                && block.first().is_some_and(&matches)
                && (block.last().is_some_and(|last| !matches(last))
                    || (number + 1) * BLOCK_ENTRIES >= on_disk)
            {
                return Ok(last_of(block, &matches));
            }
            (on_disk, state.generation)
        };
        // The file is read without the lock, so that appends do not wait for the disk.
        let Some((number, block)) = self.find_block(on_disk, &matches)? else { return Ok(None) };
        let found = last_of(&block, &matches);
        let mut state = self.state.lock();
        if state.generation == generation && state.on_disk == Some(on_disk) {
            state.block = Some(Box::new((number, block)));
        }
        Ok(found)
    }

    /// Skips the first entries, which match `skip`, and passes the others to `visit` until it returns true. A file of one
    /// block is compared with its checksum each time; [`LogError::BadFile`] if it has changed.
    pub(crate) fn visit_after(
        &self,
        skip: impl Fn(&E) -> bool,
        mut visit: impl FnMut(E) -> bool,
    ) -> Result<(), LogError> {
        // Locked throughout, so that no entry is missed while the file changes.
        let mut state = self.state.lock();
        let on_disk = self.load(&mut state)?;
        if state.last.as_ref().is_none_or(&skip) {
            return Ok(());
        }
        let mut visit_all =
            |entries: &[E]| entries.iter().filter(|entry| !skip(entry)).any(|entry| visit(*entry));
        let first = self.find_block(on_disk, &skip)?.map_or(0, |(number, _)| number);
        for from in (first * BLOCK_ENTRIES..on_disk).step_by(BLOCK_ENTRIES as usize) {
            let entries = self.read_entries(from, BLOCK_ENTRIES.min(on_disk - from))?;
            if on_disk <= BLOCK_ENTRIES
                && state.trust != Trust::Unknown
                && checksum(0, &entries) != state.checksum
            {
                state.trust = Trust::Unknown;
                let reason = "the checksum does not match".to_owned();
                return Err(LogError::BadFile { path: self.file.path(), reason });
            }
            if visit_all(&entries) {
                return Ok(());
            }
        }
        visit_all(&state.pending);
        Ok(())
    }

    /// Replaces all entries, atomically and durably. The index is verified then.
    pub(crate) fn replace(&self, entries: &[E]) -> Result<(), LogError> {
        let mut state = self.state.lock();
        let written = write_file(self.file.disk(), &self.file.path(), &encode(entries), true);
        self.file.close();
        written.map_err(self.file.storage_error("write"))?;
        *state = State::new(None, 0, state.generation.wrapping_add(1));
        (state.checksum, state.trust) = (checksum(0, entries), Trust::Verified);
        Ok(())
    }

    /// The last block whose first entry matches.
    fn find_block(
        &self,
        on_disk: u32,
        matches: impl Fn(&E) -> bool,
    ) -> Result<Option<(u32, Vec<E>)>, LogError> {
        let (mut low, mut high) = (0, on_disk.div_ceil(BLOCK_ENTRIES));
        while low < high {
            let middle = low + (high - low) / 2;
            let first = self.read_entries(middle * BLOCK_ENTRIES, 1)?;
            if first.first().is_some_and(&matches) { low = middle + 1 } else { high = middle }
        }
        let Some(number) = low.checked_sub(1) else { return Ok(None) };
        let from = number * BLOCK_ENTRIES;
        Ok(Some((number, self.read_entries(from, BLOCK_ENTRIES.min(on_disk - from))?)))
    }

    fn read_entries(&self, from: u32, count: u32) -> Result<Vec<E>, LogError> {
        let mut bytes = vec![0; count as usize * E::BYTES];
        let read = self.file.read_at(&mut bytes, u64::from(from) * E::BYTES as u64)?;
        Ok(bytes[..read].chunks_exact(E::BYTES).map(E::decode).collect())
    }

    /// Removes all entries after the last one that matches.
    pub(crate) fn truncate_where(&self, matches: impl Fn(&E) -> bool) -> Result<(), LogError> {
        // Locked throughout, so that no pending entries are written to the file in the meantime.
        let mut state = self.state.lock();
        let on_disk = self.load(&mut state)?;
        let kept_on_disk = match self.find_block(on_disk, &matches)? {
            Some((number, block)) => number * BLOCK_ENTRIES + block.partition_point(&matches) as u32,
            None => 0,
        };
        let kept_pending = if kept_on_disk < on_disk { 0 } else { state.pending.partition_point(&matches) };
        state.pending.truncate(kept_pending);
        if kept_on_disk < on_disk {
            // If these entries are damaged, the result does not match the others, which are then compared with the log.
            state.checksum = state.checksum.wrapping_sub(self.checksum_from(kept_on_disk)?);
            self.file.set_len(u64::from(kept_on_disk) * E::BYTES as u64)?;
            state.on_disk = Some(kept_on_disk);
        }
        state.generation = state.generation.wrapping_add(1);
        state.block = None;
        state.last = state.pending.last().copied();
        if state.last.is_none() && kept_on_disk > 0 {
            state.last = self.read_entries(kept_on_disk - 1, 1)?.first().copied();
        }
        Ok(())
    }

    /// Removes all entries before they are rebuilt. The file is replaced with the first write, and kept if
    /// [`IndexFile::complete`] finds it unchanged: truncating a file and writing it again makes some file systems
    /// flush it.
    pub(crate) fn clear(&self) -> Result<(), LogError> {
        let stale_bytes = self.file.len()?;
        let mut state = self.state.lock();
        *state = State::new(Some(0), stale_bytes, state.generation.wrapping_add(1));
        state.trust = Trust::Rebuilding;
        Ok(())
    }

    /// Frees the cached block.
    pub(crate) fn drop_cache(&self) {
        self.state.lock().block = None;
    }
}

fn encode<E: Entry>(entries: &[E]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * E::BYTES);
    entries.iter().for_each(|entry| entry.encode(&mut bytes));
    bytes
}

/// The sum of the CRC-32C of each entry with its number, which starts at `first`. A sum can follow appends and truncations
/// without reading the other entries.
fn checksum<E: Entry>(first: u32, entries: &[E]) -> u32 {
    let mut bytes = Vec::new();
    entries.iter().zip(first..).fold(0, |sum, (entry, number)| {
        bytes.clear();
        bytes.put_u32(number);
        entry.encode(&mut bytes);
        sum.wrapping_add(crc32c(&bytes))
    })
}

fn last_of<E: Copy>(entries: &[E], matches: impl Fn(&E) -> bool) -> Option<E> {
    entries.partition_point(matches).checked_sub(1).map(|at| entries[at])
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::Disk;
    use crate::disk::sim::SimDisk;
    use crate::files::FilePool;
    use crate::names::{FileKind, Stage};

    fn index(disk: &SimDisk) -> IndexFile<OffsetEntry> {
        IndexFile::existing(FilePool::new(Arc::new(disk.clone()), 8).file(
            &Path::new("/d").into(),
            0,
            FileKind::Index,
            Stage::Live,
        ))
    }

    fn filled(disk: &SimDisk, entries: u32) -> IndexFile<OffsetEntry> {
        disk.create_dir_all(Path::new("/d")).unwrap();
        let index = index(disk);
        for n in 0..entries {
            index.push(OffsetEntry { relative_offset: n * 10, position: n * 100 }).unwrap();
        }
        index
    }

    #[test]
    fn lookups_find_the_last_matching_entry() {
        for entries in [0, 1, 511, 512, 513, 2000] {
            let disk = SimDisk::new();
            let fresh = filled(&disk, entries);
            fresh.write().unwrap();
            let partly = filled(&SimDisk::new(), entries);
            let reopened = index(&disk);
            for index in [&fresh, &partly, &reopened] {
                assert_eq!(index.count().unwrap(), entries);
                for target in (0..entries * 10 + 20).step_by(7) {
                    let expected = (entries > 0).then(|| (target / 10).min(entries - 1) * 100);
                    let found = index.last_where(|entry| entry.relative_offset <= target).unwrap();
                    assert_eq!(found.map(|entry| entry.position), expected, "{target} of {entries}");
                }
                assert_eq!(index.last_where(|_| false).unwrap(), None);
            }
        }
    }

    #[test]
    fn truncation_removes_the_last_entries() {
        for keep in [0, 1, 500, 512, 700, 1000, 1200] {
            let disk = SimDisk::new();
            let index = filled(&disk, 1200);
            index.last_where(|entry| entry.relative_offset <= 9000).unwrap();
            index.truncate_where(|entry| entry.relative_offset < keep * 10).unwrap();
            assert_eq!(index.count().unwrap(), keep);
            assert_eq!(index.last().unwrap().map(|entry| entry.relative_offset), (keep * 10).checked_sub(10));
            index.push(OffsetEntry { relative_offset: 99_999, position: 1 }).unwrap();
            let found = index.last_where(|entry| entry.relative_offset <= 99_998).unwrap();
            assert_eq!(found.map(|entry| entry.relative_offset), (keep * 10).checked_sub(10));
            index.clear().unwrap();
            assert_eq!(index.last().unwrap(), None);
        }
    }

    #[test]
    fn rebuilt_entries_replace_those_in_the_file() {
        for before in [0, 1, 3, 600] {
            for after in [0, 1, 3, 600, 1200] {
                for differs in [false, true] {
                    let disk = SimDisk::new();
                    filled(&disk, before).write().unwrap();
                    let rebuilt = index(&disk);
                    rebuilt.clear().unwrap();
                    assert_eq!((rebuilt.count().unwrap(), rebuilt.last().unwrap()), (0, None));
                    let position = |n: u32| n * 100 + u32::from(differs);
                    for n in 0..after {
                        rebuilt.push(OffsetEntry { relative_offset: n * 10, position: position(n) }).unwrap();
                    }
                    rebuilt.complete().unwrap();
                    for index in [&rebuilt, &index(&disk)] {
                        assert_eq!(index.count().unwrap(), after, "{before} before");
                        let last = index.last_where(|_| true).unwrap().map(|entry| entry.position);
                        assert_eq!(last, after.checked_sub(1).map(position), "{before} before");
                    }
                }
            }
        }
    }

    #[test]
    fn entries_have_kafkas_format() {
        let mut out = Vec::new();
        OffsetEntry { relative_offset: 1, position: 2 }.encode(&mut out);
        let time = TimeEntry { timestamp_ms: -3, relative_offset: 4 };
        time.encode(&mut out);
        assert_eq!(out, [0, 0, 0, 1, 0, 0, 0, 2, 255, 255, 255, 255, 255, 255, 255, 253, 0, 0, 0, 4]);
        assert_eq!(TimeEntry::decode(&out[8..]), time);
    }
}
