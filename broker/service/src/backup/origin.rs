//! Tells a restart from the start of a copy. A node that belongs to the owner of the backup leaves a file with the identity of
//! that very file in this boot of the machine. No copy of it has the same one. Without this proof, a cluster only waits longer.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use millrace_log::disk::{Disk as _, OpenMode, OsDisk};

const FILE: &str = ".backup-owner";

/// The file in a data directory. Its methods block on the disk.
#[derive(Debug, Clone)]
pub(super) struct OriginFile(PathBuf);

impl OriginFile {
    pub(super) fn in_directory(directory: &Path) -> Self {
        Self(directory.join(FILE))
    }

    /// Whether this is the file that an earlier process has written, and not a copy.
    pub(super) fn is_original(&self) -> bool {
        let (Some(identity), Ok(file)) = (self.identity(), OsDisk.open(&self.0, OpenMode::Read)) else {
            return false;
        };
        let mut stored = [0; 256];
        file.read_at(&mut stored, 0).is_ok_and(|length| stored[..length] == *identity.as_bytes())
    }

    pub(super) fn write(&self) -> std::io::Result<()> {
        OsDisk.open(&self.0, OpenMode::Truncate)?;
        fs::write(&self.0, self.identity().unwrap_or_default())
    }

    fn identity(&self) -> Option<String> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        // A copy with hard links has the same inode.
        let file = fs::metadata(&self.0).ok().filter(|file| file.nlink() == 1)?;
        Some(format!("{} {} {boot}", file.dev(), file.ino()))
    }
}
