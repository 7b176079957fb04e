//! The leader epochs of a partition and their first offsets (Kafka's `LeaderEpochFileCache`).
//!
//! No checksum covers Kafka's checkpoint, or the epoch of a batch. So a replicated log also has a [`copy`] with a checksum.

pub(crate) mod copy;

use std::ops::Range;
use std::path::Path;

use millrace_protocol::records::BatchHeader;

use crate::LogError;
use crate::checkpoint::{read_epochs, write_epochs};
use crate::disk::Disk;
use crate::error::SYNC;

const FILE: &str = "leader-epoch-checkpoint";
const NO_EPOCH: i32 = -1;

/// A leader epoch and the offset at which it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The requested epoch, or the largest smaller one in the log.
    pub epoch: i32,
    /// First offset of the next epoch, or the end of the log for the latest epoch.
    pub end_offset: i64,
}

/// The leader epochs of a partition, as pairs of epoch and first offset. Both are ascending.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaderEpochs {
    entries: Vec<(i32, i64)>,
    /// Contents of the checkpoint file; `None` if it is missing, empty or damaged.
    saved: Option<Box<[(i32, i64)]>>,
    /// Contents of the copy, or `None` if the log keeps none. Empty if the file is missing or damaged.
    copied: Option<Box<[(i32, i64)]>>,
    /// The copy may not have reached the disk.
    is_copy_dirty: bool,
}

impl LeaderEpochs {
    /// Reads the checkpoint of a partition. If it is damaged, the result is empty and the caller rebuilds it from the
    /// batches.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> Result<Self, LogError> {
        let entries = match read_epochs(disk, &dir.join(FILE)) {
            Err(LogError::BadFile { path, reason }) => {
                tracing::warn!(path = %path.display(), reason, "damaged leader epoch checkpoint");
                Vec::new()
            }
            entries => entries?,
        };
        let mut epochs = Self::default();
        for &(epoch, start_offset) in &entries {
            epochs.assign(epoch, start_offset);
        }
        epochs.saved = (!entries.is_empty()).then(|| entries.into());
        Ok(epochs)
    }

    /// Reads the copy, which is at least as new as the checkpoint. Returns false if the two contradict each other: the
    /// checkpoint is damaged, or a program has changed it that does not know the copy.
    pub(crate) fn read_copy(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        recovery_point: i64,
    ) -> Result<bool, LogError> {
        let copied = self.copied.insert(copy::read(disk, dir)?.into());
        // A flush writes the epochs of its records to the checkpoint.
        let is_newer = |more: &[(i32, i64)]| more.iter().all(|(_, start)| *start >= recovery_point);
        let agrees =
            self.saved.as_deref().is_none_or(|saved| copied.strip_prefix(saved).is_some_and(is_newer));
        if agrees {
            self.entries = copied.to_vec();
        }
        Ok(agrees || copied.is_empty())
    }

    /// Whether the copy has these epochs.
    pub(crate) fn is_copied(&self) -> bool {
        !self.entries.is_empty() && self.copied.as_deref() == Some(&self.entries)
    }

    /// Whether [`Self::update_copy`] has to follow an append.
    pub(crate) fn is_copy_behind(&self, is_replicated: bool) -> bool {
        self.copied.as_ref().map_or(is_replicated, |copied| copied.last() != self.entries.last())
    }

    /// Writes the copy if it differs, without a sync. After an error it may lack an epoch.
    pub(crate) fn update_copy(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
        if **self.copied.get_or_insert_default() == self.entries {
            return Ok(());
        }
        self.write_copy(disk, dir, copy::Write::InPlace)?;
        if !self.entries.starts_with(self.saved.as_deref().unwrap_or_default()) {
            // If this fails, the next flush writes it, or the next start rebuilds it.
            let _ = self.write_checkpoint(disk, dir, false);
        }
        Ok(())
    }

    /// Makes the next [`Self::save_below`] sync the copy, which an earlier process has written.
    pub(crate) fn mark_copy_dirty(&mut self) {
        self.is_copy_dirty = self.copied.is_some();
    }

    /// Removes the copy if it cannot be written, because an outdated one would make the last batch look damaged.
    fn write_copy(&mut self, disk: &dyn Disk, dir: &Path, how: copy::Write) -> Result<(), LogError> {
        let Some(copied) = &mut self.copied else { return Ok(()) };
        self.is_copy_dirty = true;
        *copied = Box::default();
        if copy::write(disk, dir, &self.entries, how).is_err() {
            return copy::remove(disk, dir);
        }
        *copied = self.entries.as_slice().into();
        Ok(())
    }

    /// Writes the copy, if there is one, and the checkpoint.
    pub(crate) fn save(&mut self, disk: &dyn Disk, dir: &Path, durably: bool) -> Result<(), LogError> {
        self.write_copy(disk, dir, if durably { copy::Write::Sync } else { copy::Write::Rename })?;
        self.write_checkpoint(disk, dir, durably)?;
        self.is_copy_dirty &= !durably;
        Ok(())
    }

    /// Writes only the checkpoint.
    pub(crate) fn write_checkpoint(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        durably: bool,
    ) -> Result<(), LogError> {
        write_epochs(disk, &dir.join(FILE), &self.entries, durably)?;
        self.saved = Some(self.entries.as_slice().into());
        Ok(())
    }

    /// Makes the epochs of all records below `log_end` durable. Does nothing if the checkpoint contains them.
    ///
    /// An epoch without records is not written: a start of the broker can begin a new epoch in every partition, and
    /// replacing thousands of files is slow. Recovery reads the epochs above the recovery point from the batches.
    pub(crate) fn save_below(&mut self, disk: &dyn Disk, dir: &Path, log_end: i64) -> Result<(), LogError> {
        if !self.is_saved_below(log_end) {
            return self.save(disk, dir, true);
        }
        if self.is_copy_dirty {
            self.update_copy(disk, dir)?;
            self.write_copy(disk, dir, copy::Write::Sync)?;
            disk.sync_dir(dir).map_err(LogError::storage(SYNC, dir))?;
            self.is_copy_dirty = false;
        }
        Ok(())
    }

    /// Whether [`Self::save_below`] has nothing to do.
    pub(crate) fn is_durable_below(&self, log_end: i64) -> bool {
        self.is_saved_below(log_end) && !self.is_copy_dirty
    }

    /// Whether the checkpoint has the epochs of all records below `log_end`.
    fn is_saved_below(&self, log_end: i64) -> bool {
        let below = |&&(_, start): &&(i32, i64)| start < log_end;
        let saved = self.saved.as_deref().unwrap_or_default();
        saved.iter().filter(below).eq(self.entries.iter().filter(below))
    }

    pub(crate) fn has_file(&self) -> bool {
        self.saved.is_some()
    }

    /// The latest epoch, or -1.
    pub(crate) fn latest(&self) -> i32 {
        self.entries.last().map_or(NO_EPOCH, |&(epoch, _)| epoch)
    }

    /// Whether neither `epoch` nor an earlier one is known.
    pub(crate) fn starts_after(&self, epoch: i32) -> bool {
        self.entries.first().is_none_or(|&(first, _)| first > epoch)
    }

    /// These epochs after those of `earlier` records, without files.
    pub(crate) fn preceded_by(&self, earlier: &[(i32, i64)]) -> Self {
        let mut all = Self::default();
        for &(epoch, start_offset) in earlier.iter().chain(&self.entries) {
            if epoch > all.latest() && all.entries.last().is_none_or(|&(_, last)| last < start_offset) {
                all.entries.push((epoch, start_offset));
            }
        }
        all
    }

    /// Adds an epoch and removes entries that contradict it. Returns whether anything changed.
    pub(crate) fn assign(&mut self, epoch: i32, start_offset: i64) -> bool {
        if epoch < 0 || start_offset < 0 || epoch == self.latest() {
            return false;
        }
        self.entries.retain(|&(known, start)| known < epoch && start < start_offset);
        // Most partitions have few epochs, and a broker has thousands of partitions.
        self.entries.reserve_exact(1);
        self.entries.push((epoch, start_offset));
        self.assert_ascending();
        true
    }

    /// Removes epochs that start at or after `end_offset`. Returns whether anything changed.
    pub(crate) fn truncate_from_end(&mut self, end_offset: i64) -> bool {
        let before = self.entries.len();
        self.entries.retain(|&(_, start)| start < end_offset);
        self.entries.len() != before
    }

    /// Removes epochs that end at or before `start_offset`, and moves the start of the first remaining epoch to it.
    /// Returns whether anything changed.
    pub(crate) fn truncate_from_start(&mut self, start_offset: i64) -> bool {
        let started = self.entries.partition_point(|&(_, start)| start <= start_offset);
        let Some(at) = started.checked_sub(1) else { return false };
        if at == 0 && self.entries[0].1 == start_offset {
            return false;
        }
        self.entries.drain(..at);
        self.entries[0].1 = start_offset;
        self.assert_ascending();
        true
    }

    /// Moves the start of `epoch`, or of the next one, so that `offsets` belong to it: the batches may have been damaged or
    /// missing when the epochs were read from the log. Returns whether anything changed.
    pub(crate) fn include(&mut self, epoch: i32, offsets: Range<i64>) -> bool {
        let mut entries = self.entries.clone();
        let Some(at) = entries.iter().position(|&(known, _)| known >= epoch) else { return false };
        if entries[at].0 > epoch {
            entries.insert(at, (epoch, offsets.start));
        }
        entries[at].1 = entries[at].1.min(offsets.start);
        if let Some((_, next)) = entries.get_mut(at + 1) {
            // Epochs can decrease for good after `recover-quorum`.
            if *next < offsets.start {
                return false;
            }
            *next = offsets.end.max(*next);
        }
        let is_changed = epoch >= 0 && is_ascending(&entries) && entries != self.entries;
        if is_changed {
            self.entries = entries;
        }
        is_changed
    }

    fn assert_ascending(&self) {
        assert!(
            is_ascending(&self.entries),
            "leader epochs and their offsets must increase: {:?}",
            self.entries
        );
    }

    /// The end of `epoch`, or of the largest smaller epoch. `None` if `epoch` is negative or above the latest epoch.
    pub(crate) fn end_offset_for(&self, epoch: i32, log_end: i64) -> Option<EpochEnd> {
        if epoch < 0 || epoch > self.latest() {
            return None;
        }
        let next = self.entries.partition_point(|&(known, _)| known <= epoch);
        let floor = next.checked_sub(1).map_or(epoch, |at| self.entries[at].0);
        let end_offset = self.entries.get(next).map_or(log_end, |&(_, start)| start);
        Some(EpochEnd { epoch: floor, end_offset })
    }

    /// The epochs that start within `offsets`, with their first offsets.
    pub(crate) fn starting_in(&self, offsets: Range<i64>) -> impl Iterator<Item = (i32, i64)> {
        self.entries.iter().copied().filter(move |(_, start)| offsets.contains(start))
    }

    /// Whether a batch has the epoch of its offset, or is before the first epoch.
    pub(crate) fn agrees_with(&self, header: &BatchHeader) -> bool {
        [header.leader_epoch, NO_EPOCH].contains(&self.epoch_at(header.base_offset))
    }

    /// The epoch of the record at `offset`, or -1.
    pub(crate) fn epoch_at(&self, offset: i64) -> i32 {
        let above = self.entries.partition_point(|&(_, start)| start <= offset);
        above.checked_sub(1).map_or(NO_EPOCH, |at| self.entries[at].0)
    }
}

fn is_ascending(entries: &[(i32, i64)]) -> bool {
    entries.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    fn epochs(entries: &[(i32, i64)]) -> LeaderEpochs {
        let mut epochs = LeaderEpochs::default();
        entries.iter().for_each(|&(epoch, start)| {
            epochs.assign(epoch, start);
        });
        epochs
    }

    fn end(epoch: i32, end_offset: i64) -> Option<EpochEnd> {
        Some(EpochEnd { epoch, end_offset })
    }

    #[test]
    fn an_epoch_ends_where_the_next_one_starts() {
        let epochs = epochs(&[(2, 10), (4, 20), (7, 30)]);
        let cases = [(-1, None), (1, end(1, 10)), (2, end(2, 20)), (3, end(2, 20)), (5, end(4, 30))];
        for (epoch, expected) in cases.into_iter().chain([(7, end(7, 44)), (8, None)]) {
            assert_eq!(epochs.end_offset_for(epoch, 44), expected, "{epoch}");
        }
        assert_eq!((epochs.epoch_at(9), epochs.epoch_at(10), epochs.epoch_at(29)), (-1, 2, 4));
    }

    #[test]
    fn a_new_epoch_replaces_contradicting_ones() {
        let mut epochs = epochs(&[(2, 10), (4, 20), (7, 30)]);
        assert!(!epochs.assign(7, 99));
        assert!(epochs.assign(8, 15));
        assert_eq!(epochs.entries, [(2, 10), (8, 15)]);
        assert!(epochs.assign(3, 12));
        assert_eq!(epochs.entries, [(2, 10), (3, 12)]);
    }

    #[test]
    fn an_epoch_without_records_is_not_written() {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("/d")).unwrap();
        let mut saved = LeaderEpochs::open(&disk, Path::new("/d")).unwrap();
        assert!(!saved.has_file() && saved.is_saved_below(0));
        saved.assign(2, 0);
        saved.save_below(&disk, Path::new("/d"), 10).unwrap();
        let mut epochs = LeaderEpochs::open(&disk, Path::new("/d")).unwrap();
        assert!(epochs.has_file());
        epochs.assign(3, 10);
        assert!(epochs.is_saved_below(10) && !epochs.is_saved_below(11));
        epochs.save_below(&disk, Path::new("/d"), 10).unwrap();
        assert_eq!(LeaderEpochs::open(&disk, Path::new("/d")).unwrap().entries, [(2, 0)]);
        epochs.save_below(&disk, Path::new("/d"), 11).unwrap();
        assert_eq!(LeaderEpochs::open(&disk, Path::new("/d")).unwrap().entries, [(2, 0), (3, 10)]);
    }

    #[test]
    fn epochs_are_truncated_with_the_log() {
        let mut both = epochs(&[(2, 10), (4, 20), (7, 30)]);
        assert!(both.truncate_from_end(30));
        assert!(!both.truncate_from_end(30));
        assert!(both.truncate_from_start(25));
        assert_eq!(both.entries, [(4, 25)]);
        assert!(!both.truncate_from_start(25));
        assert!(!both.truncate_from_start(5));
    }
}
