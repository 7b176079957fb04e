//! The leader epochs of a partition and their first offsets (Kafka's `LeaderEpochFileCache`).

use std::path::Path;

use crate::LogError;
use crate::checkpoint::{read_epochs, write_epochs};
use crate::disk::Disk;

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
    saved: Option<Vec<(i32, i64)>>,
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
        epochs.saved = (!entries.is_empty()).then_some(entries);
        Ok(epochs)
    }

    /// Writes the checkpoint.
    pub(crate) fn save(&mut self, disk: &dyn Disk, dir: &Path, durably: bool) -> Result<(), LogError> {
        write_epochs(disk, &dir.join(FILE), &self.entries, durably)?;
        self.saved = Some(self.entries.clone());
        Ok(())
    }

    /// Makes the epochs of all records below `log_end` durable. Does nothing if the checkpoint contains them.
    ///
    /// An epoch without records is not written: a start of the broker can begin a new epoch in every partition, and
    /// replacing thousands of files is slow. Recovery reads the epochs above the recovery point from the batches.
    pub(crate) fn save_below(&mut self, disk: &dyn Disk, dir: &Path, log_end: i64) -> Result<(), LogError> {
        if self.is_saved_below(log_end) { Ok(()) } else { self.save(disk, dir, true) }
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

    /// Adds an epoch and removes entries that contradict it. Returns whether anything changed.
    pub(crate) fn assign(&mut self, epoch: i32, start_offset: i64) -> bool {
        if epoch < 0 || start_offset < 0 || epoch == self.latest() {
            return false;
        }
        self.entries.retain(|&(known, start)| known < epoch && start < start_offset);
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

    fn assert_ascending(&self) {
        let is_ascending = self.entries.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1);
        assert!(is_ascending, "leader epochs and their offsets must increase: {:?}", self.entries);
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
    pub(crate) fn starting_in(&self, offsets: std::ops::Range<i64>) -> impl Iterator<Item = (i32, i64)> {
        self.entries.iter().copied().filter(move |(_, start)| offsets.contains(start))
    }

    /// The epoch of the record at `offset`, or -1.
    pub(crate) fn epoch_at(&self, offset: i64) -> i32 {
        let above = self.entries.partition_point(|&(_, start)| start <= offset);
        above.checked_sub(1).map_or(NO_EPOCH, |at| self.entries[at].0)
    }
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
