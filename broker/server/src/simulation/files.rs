//! The files of simulated brokers: reads them, and damages them as disks and people do.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_log::disk::sim::Backup;
use millrace_log::disk::{Disk as _, read_file};
use millrace_protocol::records::{Batch, Batches};

use super::cluster::{Cluster, DATA_DIRS};
use super::network::HostId;

/// A part of a batch. The checksum covers only the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    BaseOffset,
    Length,
    LeaderEpoch,
    Magic,
    Records,
}

impl Field {
    pub(super) const ALL: [Self; 5] =
        [Self::BaseOffset, Self::Length, Self::LeaderEpoch, Self::Magic, Self::Records];

    /// The positions of the field in a batch of this size.
    pub(super) fn bytes(self, batch_bytes: usize) -> std::ops::Range<usize> {
        match self {
            Self::BaseOffset => 0..8,
            Self::Length => 8..12,
            Self::LeaderEpoch => 12..16,
            Self::Magic => 16..17,
            Self::Records => 17..batch_bytes,
        }
    }
}

/// A batch and its place on a disk.
#[derive(Debug, Clone)]
pub(super) struct StoredBatch {
    pub(super) segment: PathBuf,
    pub(super) position: usize,
    pub(super) batch: Batch,
}

impl Cluster {
    /// The directory of a partition such as `t-0`; `None` if the broker has no replica.
    pub(super) fn partition_dir(&self, id: HostId, partition: &str) -> Option<PathBuf> {
        DATA_DIRS.iter().map(|dir| Path::new(dir).join(partition)).find(|dir| self.disk(id).list(dir).is_ok())
    }

    /// The files in a directory whose names end with `suffix`, sorted.
    pub(super) fn files(&self, id: HostId, dir: &Path, suffix: &str) -> Vec<PathBuf> {
        let mut entries = self.disk(id).list(dir).unwrap_or_default();
        entries.retain(|entry| !entry.is_dir && entry.name.ends_with(suffix));
        entries.sort();
        entries.into_iter().map(|entry| dir.join(entry.name)).collect()
    }

    /// The segments of a partition, oldest first.
    pub(super) fn segments(&self, id: HostId, partition: &str) -> Vec<PathBuf> {
        self.partition_dir(id, partition).map_or_else(Vec::new, |dir| self.files(id, &dir, ".log"))
    }

    pub(super) fn read(&self, id: HostId, path: &Path) -> Bytes {
        read_file(self.disk(id), path).unwrap().into()
    }

    /// The batches of a partition on the disk of a broker; `None` if it has no replica.
    pub(super) fn batches(&self, id: HostId, partition: &str) -> Option<Vec<Batch>> {
        self.partition_dir(id, partition)?;
        let segments = self.segments(id, partition).into_iter().map(|path| self.read(id, &path));
        Some(segments.flat_map(Batches::new).map(Result::unwrap).collect())
    }

    /// The batches of each segment, up to the first one whose header is invalid.
    pub(super) fn stored_batches(&self, id: HostId, partition: &str) -> Vec<StoredBatch> {
        let mut stored = Vec::new();
        for segment in self.segments(id, partition) {
            let mut position = 0;
            for batch in Batches::new(self.read(id, &segment)).map_while(Result::ok) {
                let size = batch.bytes.len();
                stored.push(StoredBatch { segment: segment.clone(), position, batch });
                position += size;
            }
        }
        stored
    }

    /// Flips a bit, counted from the start of the file. The broker may be running.
    pub(super) fn flip_bit(&self, id: HostId, path: &Path, bit: usize) {
        self.network.log(&format!("flip bit {} of byte {} in {} on {id}", bit % 8, bit / 8, path.display()));
        self.disk(id).damage(path, |contents| contents[bit / 8] ^= 1 << (bit % 8)).unwrap();
    }

    /// Flips the lowest bit in a field of a batch, which changes a number least.
    pub(super) fn flip_field(&self, id: HostId, stored: &StoredBatch, field: Field) {
        let byte = stored.position + field.bytes(stored.batch.bytes.len()).end - 1;
        self.flip_bit(id, &stored.segment, byte * 8);
    }

    /// Removes the end of a file of a stopped broker.
    pub(super) fn shorten(&self, id: HostId, path: &Path, length: usize) {
        assert!(!self.is_running(id));
        self.network.log(&format!("shorten {} on {id} to {length}", path.display()));
        self.disk(id).damage(path, |contents| contents.truncate(length)).unwrap();
    }

    /// Removes a file or a directory of a stopped broker.
    pub(super) fn remove(&self, id: HostId, path: &Path) {
        assert!(!self.is_running(id));
        self.network.log(&format!("remove {} on {id}", path.display()));
        self.disk(id).remove_all(path);
    }

    /// Removes a segment of a stopped broker together with its indexes.
    pub(super) fn remove_segment(&self, id: HostId, segment: &Path) {
        ["log", "index", "timeindex"].iter().for_each(|kind| self.remove(id, &segment.with_extension(kind)));
    }

    /// Copies a directory; `/` is the whole disk. The copy of a running broker is like a snapshot of its volume.
    pub(super) fn backup(&self, id: HostId, dir: &Path) -> Backup {
        self.network.log(&format!("back up {} on {id}", dir.display()));
        self.disk(id).backup(dir)
    }

    /// Replaces a directory of a stopped broker with an earlier copy.
    pub(super) fn restore(&self, id: HostId, backup: &Backup) {
        assert!(!self.is_running(id));
        self.network.log(&format!("restore a backup on {id}"));
        self.disk(id).restore(backup);
    }
}
