//! Moves replicas between the data directories of this broker (KIP-113).

use std::path::Path;
use std::sync::Arc;

use millrace_log::{MoveError, MoveStep, TopicPartition};
use millrace_protocol::ErrorCode;
use millrace_runtime::clock::now_ms;

use crate::Partitions;
use crate::data_dir::DataDir;

impl Partitions {
    /// Asks for a replica to be in the data directory `path` (`ReplicaManager.alterReplicaLogDirs`).
    ///
    /// # Errors
    /// `REPLICA_NOT_AVAILABLE` if this broker has no such replica; a later one will be created in `path`. `LOG_DIR_NOT_FOUND`.
    /// `INVALID_REPLICA_ASSIGNMENT` if the directory is cordoned, `KAFKA_STORAGE_ERROR` if it has failed or is too full.
    pub fn move_replica(&self, topic: &str, index: i32, path: &Path) -> Result<(), ErrorCode> {
        let data_dir = self.data_dir(path).ok_or(ErrorCode::LOG_DIR_NOT_FOUND)?;
        let replica = self.replica(topic, index);
        let is_there = replica.as_ref().is_ok_and(|partition| Arc::ptr_eq(partition.data_dir(), data_dir));
        let bytes = replica.as_ref().map_or(0, |partition| partition.size_bytes());
        if !is_there && self.logs().is_cordoned(path) {
            return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
        }
        // A repeated request needs space only for what is not copied yet, which each step checks.
        let partition = TopicPartition::new(topic, index);
        let is_moving =
            || self.logs().moves().iter().any(|it| it.partition == partition && it.target == path);
        let is_offline = matches!(replica, Err(ErrorCode::KAFKA_STORAGE_ERROR));
        if is_offline || !is_there && !self.has_space(path, bytes) && !is_moving() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        self.logs().move_log(&partition, path).map_err(|error| match error {
            MoveError::UnknownDir => ErrorCode::LOG_DIR_NOT_FOUND,
            MoveError::OfflineDir => ErrorCode::KAFKA_STORAGE_ERROR,
            MoveError::InvalidName => ErrorCode::INVALID_TOPIC_EXCEPTION,
            MoveError::TooMany => ErrorCode::POLICY_VIOLATION,
        })?;
        replica.map(drop).map_err(|_| ErrorCode::REPLICA_NOT_AVAILABLE)
    }

    /// See [`millrace_log::LogManager::continue_moves`]. Blocks on the disk.
    pub fn continue_moves(&self, max_bytes: u64) -> MoveStep {
        let has_space = |path: &Path, bytes: u64| {
            self.has_space(path, bytes.saturating_sub(self.freed_bytes(path).unwrap_or(0)))
        };
        let step = self.logs().continue_moves(max_bytes, has_space, now_ms());
        if let MoveStep::Moved(moved) = &step {
            // The log may be open before its partition is in the table.
            self.wait_for_changes();
            if let Ok(partition) = self.replica(&moved.topic, moved.partition)
                && let Some(data_dir) = partition.log().dir().parent().and_then(|path| self.data_dir(path))
            {
                partition.set_data_dir(Arc::clone(data_dir));
                // The old directory may be full, in which case the partition was not copied from its leader.
                self.update_fetchers();
            }
        }
        step
    }

    fn data_dir(&self, path: &Path) -> Option<&Arc<DataDir>> {
        self.data_dirs().iter().find(|data_dir| data_dir.path() == path)
    }

    /// The space that was freed since the last check of a directory, as by a copy that starts again. Blocks on the disk.
    fn freed_bytes(&self, path: &Path) -> Option<u64> {
        let checked = self.data_dir(path)?.space()?.free_bytes.unsigned_abs();
        self.logs().pool().disk().space(path).ok()?.free_bytes.checked_sub(checked)
    }

    fn has_space(&self, path: &Path, bytes: u64) -> bool {
        self.data_dir(path).is_some_and(|data_dir| {
            let fits = data_dir.space().is_none_or(|space| space.usable_bytes().unsigned_abs() > bytes);
            fits && self.disk_error(data_dir).is_none()
        })
    }
}
