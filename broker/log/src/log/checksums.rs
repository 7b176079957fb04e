//! The file `checksums` describes the files of a partition that Kafka's formats do not protect. A file that does not match, or
//! has no checksum here, is compared with the log instead. So this file may be lost or outdated at any time, and is never synced.
//!
//! The file is text. Its first line is the version and the CRC-32C of the rest. The second one is `START_OFFSET DIRTY_OFFSET EPOCHS`.
//! Each further line is `BASE_OFFSET SIZE INDEX TIMEINDEX TXNINDEX SNAPSHOT_OFFSET SNAPSHOT`. An unknown value is `-`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use millrace_protocol::records::crc32c;

use super::Log;
use crate::LogError;
use crate::checkpoint::{checked_lines, read_text, with_checksum};
use crate::disk::{Disk, write_file};
use crate::epochs::LeaderEpochs;
use crate::files::remove_if_exists;
use crate::segment::{SegmentChecksums, SnapshotChecksum};

pub(super) const FILE: &str = "checksums";

#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Checksums {
    pub(super) start_offset: i64,
    pub(super) first_dirty_offset: i64,
    /// See [`epochs_checksum`].
    pub(super) epochs: Option<u32>,
    /// By base offset.
    pub(super) segments: BTreeMap<i64, SegmentChecksums>,
}

/// Hashes of the contents of the file, which show whether it must be written again.
#[derive(Debug, Default)]
pub(super) struct SavedChecksums {
    all: u64,
    /// Without what each append or election changes.
    inactive: u64,
}

impl Checksums {
    /// `None` if the file is missing or damaged.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, LogError> {
        let path = dir.join(FILE);
        let text = match read_text(disk, &path) {
            Err(LogError::BadFile { .. }) => None,
            text => text?,
        };
        let checksums = text.as_deref().and_then(Self::parse);
        if checksums.is_none() {
            tracing::warn!(path = %path.display(), "ignoring damaged checksums");
        }
        Ok(checksums)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = checked_lines(text)?.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let [start, dirty, epochs] = lines.next()?[..] else { return None };
        let segment = |fields: Vec<&str>| {
            let [base_offset, size, index, time_index, txn_index, offset, snapshot] = fields[..] else {
                return None;
            };
            let end_snapshot = offset.parse().ok().zip(snapshot.parse().ok());
            let checksums = SegmentChecksums {
                size_bytes: size.parse().ok()?,
                index: index.parse().ok(),
                time_index: time_index.parse().ok(),
                txn_index: txn_index.parse().ok(),
                end_snapshot: end_snapshot.map(|(offset, checksum)| SnapshotChecksum { offset, checksum }),
            };
            Some((base_offset.parse().ok()?, checksums))
        };
        Some(Self {
            start_offset: start.parse().ok()?,
            first_dirty_offset: dirty.parse().ok()?,
            epochs: epochs.parse().ok(),
            segments: lines.map(segment).collect::<Option<_>>()?,
        })
    }

    fn text(&self) -> String {
        fn field(value: Option<impl Display>) -> String {
            value.map_or_else(|| "-".to_owned(), |value| value.to_string())
        }
        let mut lines = format!("{} {} {}\n", self.start_offset, self.first_dirty_offset, field(self.epochs));
        lines.extend(self.segments.iter().map(|(base_offset, segment)| {
            let indexes = [segment.index, segment.time_index, segment.txn_index].map(field).join(" ");
            let (offset, snapshot) = segment.end_snapshot.map(|it| (it.offset, it.checksum)).unzip();
            format!("{base_offset} {} {indexes} {} {}\n", segment.size_bytes, field(offset), field(snapshot))
        }));
        with_checksum(&lines)
    }

    /// The hashes of these contents, if `active` is the base offset of the active segment.
    pub(super) fn hashes(&self, active: i64) -> SavedChecksums {
        let (mut all, mut inactive) = (DefaultHasher::new(), DefaultHasher::new());
        self.hash(&mut all);
        (self.start_offset, self.first_dirty_offset).hash(&mut inactive);
        self.segments.range(..active).for_each(|segment| segment.hash(&mut inactive));
        SavedChecksums { all: all.finish(), inactive: inactive.finish() }
    }
}

/// The CRC-32C of the epochs that start before `end_offset`; `None` if there are none.
pub(super) fn epochs_checksum(epochs: &LeaderEpochs, end_offset: i64) -> Option<u32> {
    let fields =
        epochs.starting_in(0..end_offset).flat_map(|(epoch, start_offset)| [epoch.into(), start_offset]);
    let bytes: Vec<u8> = fields.flat_map(i64::to_be_bytes).collect();
    (!bytes.is_empty()).then(|| crc32c(&bytes))
}

impl Log {
    /// Writes the file if it has changed. Changes of the active segment and the epochs count only if the log `is_closed`, because
    /// recovery rebuilds them otherwise. The caller holds the maintenance lock.
    pub(super) fn save_checksums(&self, is_closed: bool) {
        let (segments, start_offset, end_offset) = {
            let view = self.view.read();
            (view.segments.clone(), view.start_offset, view.end_offset)
        };
        let known = segments[..segments.len() - usize::from(!is_closed)].iter();
        let mut checksums = Checksums {
            start_offset,
            first_dirty_offset: self.first_dirty_offset(),
            epochs: None,
            segments: known.filter_map(|it| Some((it.base_offset(), it.checksums()?))).collect(),
        };
        let (active, mut saved) = (segments[segments.len() - 1].base_offset(), self.flushed.checksums.lock());
        if !is_closed && checksums.hashes(active).inactive == saved.inactive {
            return;
        }
        checksums.epochs = epochs_checksum(&self.read_epochs(), end_offset);
        let hashes = checksums.hashes(active);
        if hashes.all == saved.all {
            return;
        }
        let (disk, path) = (self.pool.disk(), self.dir.join(FILE));
        match write_file(disk, &path, checksums.text().as_bytes(), false) {
            Ok(()) => *saved = hashes,
            // The next call tries again. A full disk must not stop retention or a shutdown.
            Err(error) => {
                tracing::debug!(path = %path.display(), %error, "cannot write the checksums");
                self.mark_changed();
                let _ = remove_if_exists(disk, &path.with_extension("tmp"));
            }
        }
    }
}
