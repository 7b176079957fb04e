//! Damage to the files of a stopped broker.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use fastrand::Rng;

use super::network::run;
use super::replicas::segments;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    /// A bit of a partition's file changes.
    FlipBit,
    /// A partition's file loses its end.
    ShortenFile,
    RemoveFile,
    RemovePartition,
    /// The directory of a partition is replaced by an earlier copy.
    RestorePartition,
    /// The data directory is replaced by an earlier copy.
    RestoreAll,
    /// The disk is replaced by an empty one.
    RemoveAll,
}

impl Damage {
    pub(super) const ALL: [Self; 7] = [
        Self::FlipBit,
        Self::ShortenFile,
        Self::RemoveFile,
        Self::RemovePartition,
        Self::RestorePartition,
        Self::RestoreAll,
        Self::RemoveAll,
    ];

    /// Damages the directory `data`, of which `backup` is an earlier copy. Damage to partitions hits one of each topic.
    pub(super) fn apply(self, rng: &mut Rng, data: &Path, backup: &Path, topics: &[&str]) {
        match self {
            Self::RestoreAll => copy_directory(backup, data),
            Self::RemoveAll => empty(data),
            _ => {
                for topic in topics {
                    let mut partitions = entries(data);
                    partitions.retain(|path| is_partition_of(path, topic));
                    if let Some(partition) = rng.choice(partitions) {
                        self.apply_to_partition(
                            rng,
                            &partition,
                            &backup.join(partition.file_name().unwrap()),
                        );
                    }
                }
            }
        }
    }

    fn apply_to_partition(self, rng: &mut Rng, partition: &Path, backup: &Path) {
        // Most damage hits segments, the rest also indexes, snapshots and checkpoints.
        let mut files = if rng.u8(0..3) > 0 { segments(partition) } else { entries(partition) };
        files.retain(|path| path.is_file() && path.metadata().unwrap().len() > 0);
        let Some(file) = rng.choice(files) else { return };
        let position = rng.u64(..file.metadata().unwrap().len());
        match self {
            Self::FlipBit => {
                let mut bytes = fs::read(&file).unwrap();
                bytes[usize::try_from(position).unwrap()] ^= 1 << rng.u8(0..8);
                fs::write(&file, bytes).unwrap();
                println!("  flipped a bit of byte {position} in {}", file.display());
            }
            Self::ShortenFile => {
                File::options().write(true).open(&file).unwrap().set_len(position).unwrap();
                println!("  shortened {} to {position} bytes", file.display());
            }
            Self::RemoveFile => {
                fs::remove_file(&file).unwrap();
                println!("  removed {}", file.display());
            }
            Self::RestorePartition if backup.exists() => {
                copy_directory(backup, partition);
                println!("  restored {}", partition.display());
            }
            _ => {
                fs::remove_dir_all(partition).unwrap();
                println!("  removed {}", partition.display());
            }
        }
    }
}

/// Replaces the content of the directory `to`.
pub(super) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    empty(to);
    run("cp", &["--archive", "--no-target-directory", from.to_str().unwrap(), to.to_str().unwrap()]);
}

fn empty(directory: &Path) {
    for path in entries(directory) {
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
    }
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn is_partition_of(path: &Path, topic: &str) -> bool {
    let name = path.file_name().unwrap().to_str().unwrap();
    name.rsplit_once('-').is_some_and(|(name, index)| name == topic && index.parse::<u32>().is_ok())
}
