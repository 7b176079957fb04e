//! The file in which `topics copy` and `topics load` note their progress. It is written before each batch is sent.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::records::position::Ranges;
use crate::terminal::failure::Failure;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The id and epoch with which all runs write, so that the broker rejects late batches of an earlier run.
    pub(super) producer: (i64, i16),
    /// The range of time of the first run. `--from 2h` would mean another one in each run.
    pub(super) times_ms: (Option<i64>, Option<i64>),
    pub(super) partitions: BTreeMap<i32, Progress>,
    /// The start of the last run that read to the end of the source, or else of the first run.
    pub(super) caught_up_ms: Option<i64>,
    /// A run has finished without some records of the source, which were deleted or unreadable.
    #[serde(default)]
    pub(super) has_gaps: bool,
    /// With `--repartition`: the offset at which each partition of the source continues.
    #[serde(default)]
    pub(super) sources: BTreeMap<i32, i64>,
    /// With `--repartition`: the partition of the source whose offsets are the positions in `partitions`.
    pub(super) current_source: Option<i32>,
}

impl Checkpoint {
    /// Whether records of this partition of the source may have been written.
    pub(super) fn has_written(&self, source: i32) -> bool {
        let mut targets = self
            .partitions
            .iter()
            .filter(|(index, _)| **index == source || self.sources.contains_key(&source));
        targets.any(|(_, progress)| progress.written_end.is_some())
    }

    /// Whether the run that stored it has finished. Before that, each stored checkpoint names a batch to send.
    pub(super) fn is_finished(&self) -> bool {
        self.partitions.values().all(|progress| progress.attempts.is_empty())
    }

    /// Whether records were written, and all are before the starts of the target's `logs`.
    pub(super) fn is_deleted(&self, logs: &Ranges) -> bool {
        let are_deleted = Vec::from_iter(logs.iter().filter_map(|(partition, log)| {
            Some(self.partitions.get(&partition.partition)?.written_end? <= log.start)
        }));
        !are_deleted.is_empty() && !are_deleted.contains(&false)
    }
}

/// Positions are offsets of the source topic, or numbers of the records in the file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// All records before this position are written, or not selected.
    pub(super) next: Option<i64>,
    /// The sequence number of the next batch.
    pub(super) sequence: i32,
    /// The next batch is at or after this offset of the target.
    pub(super) target_offset: i64,
    /// The next batch may have been written. For each size that a run has tried: the number of records, and the position after them.
    pub(super) attempts: BTreeMap<i32, i64>,
    /// The offset of the target after the last batch that was written.
    pub(super) written_end: Option<i64>,
    /// Another producer has written to the target's partition since the first run began.
    #[serde(default)]
    pub(super) has_other_producer: bool,
}

/// The place of a checkpoint, which only one process has at a time.
#[derive(Debug)]
pub(super) struct CheckpointFile {
    pub(super) path: PathBuf,
    _lock: File,
}

impl CheckpointFile {
    /// `identity` names the source, the selection and the target.
    pub(super) fn lock(directory: Option<&Path>, identity: &str) -> Result<Self, Failure> {
        let hint = "choose a directory for the progress of the command with --state-dir";
        let variable = |name: &str| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
        let default = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
        let directory = directory.map(Path::to_owned).or_else(|| Some(default?.join("millrace")));
        let directory = directory.ok_or_else(|| Failure::new("HOME is not set").hint(hint))?;
        let name = hex::encode(&digest(&SHA256, identity.as_bytes()).as_ref()[..12]);
        let path = directory.join(format!("copy-{name}.json"));
        let lock = fs::create_dir_all(&directory).and_then(|()| File::create(path.with_extension("lock")));
        let lock = lock.map_err(|error| Failure::file(&directory, &error).hint(hint))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path, _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(Failure::new("the same command is already running")),
            Err(TryLockError::Error(error)) => Err(Failure::file(&directory, &error).hint(hint)),
        }
    }

    pub(super) fn read(&self) -> Result<Option<Checkpoint>, Failure> {
        match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Failure::file(&self.path, &error)),
            Ok(bytes) => {
                serde_json::from_slice(&bytes).map(|stored| Some(self.complete(stored))).map_err(|error| {
                    Failure::new(format!("{} is damaged: {error}", self.path.display()))
                        .hint("to start again, delete the target topic")
                })
            }
        }
    }

    /// Estimates the fields that earlier versions did not store.
    fn complete(&self, mut checkpoint: Checkpoint) -> Checkpoint {
        checkpoint.caught_up_ms = checkpoint.caught_up_ms.or_else(|| {
            let modified = fs::metadata(&self.path).ok()?.modified().ok()?;
            Some(Timestamp::try_from(modified).ok()?.as_millisecond())
        });
        for progress in checkpoint.partitions.values_mut().filter(|progress| progress.sequence > 0) {
            progress.written_end.get_or_insert(progress.target_offset);
        }
        checkpoint
    }

    pub(super) fn write(&self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        let write = || -> io::Result<()> {
            let new = self.path.with_extension("new");
            let mut file = File::create(&new)?;
            file.write_all(&serde_json::to_vec(checkpoint)?)?;
            file.sync_all()?;
            fs::rename(&new, &self.path)?;
            self.path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
        };
        write().map_err(|error| Failure::file(&self.path, &error))
    }
}
