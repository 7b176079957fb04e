//! Checks the metadata log before a node starts.

use millrace_log::disk::Disk;
use millrace_metadata::image::ClusterImage;

use crate::config::ServerConfig;
use crate::controller::{Controller, ControllerError, read_image};

/// The result of [`Controller::check_log`].
#[derive(Debug)]
pub(crate) struct CheckedLog {
    /// The metadata on this node, committed or not.
    pub(crate) image: ClusterImage,
}

impl Controller {
    /// Reads the metadata on this node. Changes nothing on disk.
    pub(crate) fn check_log(disk: &dyn Disk, settings: &ServerConfig) -> Result<CheckedLog, ControllerError> {
        Ok(CheckedLog { image: read_image(disk, &settings.log.metadata.dir)? })
    }
}

impl CheckedLog {
    /// Prepares the log for [`Controller::open`].
    pub(crate) fn repair(self, _disk: &dyn Disk) -> Result<(), ControllerError> {
        Ok(())
    }
}
