//! The file that a clean shutdown leaves in each data directory (Kafka's `CleanShutdownFileHandler`).

use std::io;
use std::path::Path;

use crate::LogError;
use crate::disk::{Disk, read_file, write_file};
use crate::files::remove_if_exists;

const FILE: &str = ".kafka_cleanshutdown";
const BEFORE_EPOCH: &str = r#"{"version":0,"brokerEpoch":"#;

/// The broker epoch at the last shutdown, or -1 if the file has none. `None` if the shutdown did not close all logs.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<i64>, LogError> {
    let path = dir.join(FILE);
    let text = match read_file(disk, &path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text.map_err(LogError::storage("read", &path))?,
    };
    let text = String::from_utf8_lossy(&text);
    let epoch = text.strip_prefix(BEFORE_EPOCH).and_then(|rest| rest.strip_suffix('}')?.parse().ok());
    Ok(Some(epoch.unwrap_or(-1)))
}

/// Removes the file durably.
pub(super) fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    remove_if_exists(disk, &dir.join(FILE))?;
    disk.sync_dir(dir).map_err(LogError::storage("sync", dir))
}

/// Writes the file durably.
pub(super) fn write(disk: &dyn Disk, dir: &Path, broker_epoch: i64) -> Result<(), LogError> {
    let (path, text) = (dir.join(FILE), format!("{BEFORE_EPOCH}{broker_epoch}}}"));
    write_file(disk, &path, text.as_bytes(), true).map_err(LogError::storage("write", &path))
}
