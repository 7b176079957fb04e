//! `millrace recover-quorum`: continues with the metadata of one node after a majority of the controllers was lost for good.

use std::fmt::Write as _;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use jiff::Timestamp;
use millrace_log::MetaProperties;
use millrace_log::disk::{Disk, OsDisk};
use millrace_metadata::image::CLUSTER_METADATA_TOPIC;
use millrace_quorum::{RecoveryReport, recover_quorum};
use millrace_replication::raft::ReplicaKey;
use millrace_service::config::{Inputs, LiveConfig, ServerConfig};

use super::{environment, usage_error};
use crate::startup::directories::check_dirs;

/// Enough for the metadata log. The command opens no partitions.
const OPEN_FILES_MAX: usize = 16;

/// What the metadata of a node lacks if the node has missed changes.
const LOST_CHANGES: &str = "\
Later changes are lost: topics, settings, and the leaders of partitions. Check these before clients connect:
  Access: old passwords work again, deleted users and removed ACLs return, and new users and ACLs are gone.
  Topics: new topics and partitions are gone, and deleted ones return. Moved partitions return to their old brokers.
  Settings: topics, brokers, groups, quotas and features have their old values. An old, shorter retention deletes records.
";

#[derive(Debug, Args)]
pub(super) struct RecoverQuorum {
    /// Path to the node's server.properties file
    #[arg(env = "MILLRACE_PROPERTIES")]
    properties: Option<PathBuf>,
    /// Data directory; short for --override log.dirs=DIR
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Override a setting; takes precedence over file and environment; can be repeated
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Make this node the only controller; without this option, nothing is changed
    #[arg(long)]
    yes: bool,
}

impl RecoverQuorum {
    pub(super) fn run(self) -> ExitCode {
        let mut overrides = self.overrides;
        overrides.extend(self.data_dir.map(|dir| format!("log.dirs={dir}")));
        let inputs =
            Inputs { file: self.properties, environment: environment(), overrides, ..Inputs::default() };
        let config = match LiveConfig::load_from(inputs) {
            Ok((config, _)) => config,
            Err(errors) => return usage_error(&errors),
        };
        match recover(&config.load(), self.yes) {
            Ok(text) => {
                println!("{text}");
                ExitCode::SUCCESS
            }
            Err(error) => {
                eprintln!("error: {error:#}");
                ExitCode::FAILURE
            }
        }
    }
}

/// Gives the files that root has created in `dir` to the owner of `dir`. Otherwise the broker cannot read them after `sudo`.
fn restore_owner(dir: &Path) -> std::io::Result<()> {
    let owner = std::fs::metadata(dir)?;
    if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let file = entry.metadata()?;
        if file.is_file() && file.uid() == 0 && file.nlink() == 1 {
            lchown(entry.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

/// Returns a description of the node's metadata, and of what may be lost.
fn recover(settings: &ServerConfig, is_confirmed: bool) -> anyhow::Result<String> {
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    // The directories are locked until the end, so that the node cannot start.
    let _checked = check_dirs(Arc::clone(&disk), settings, OPEN_FILES_MAX)?;
    let dir = &settings.log.metadata.dir;
    let properties = MetaProperties::read(&*disk, dir)?;
    let properties =
        properties.with_context(|| format!("{}: no meta.properties found; set --data-dir", dir.display()))?;
    let replica = ReplicaKey { id: settings.node_id, directory_id: properties.directory_id };
    let report =
        recover_quorum(disk, &settings.cluster.quorum, &settings.log.metadata, replica, is_confirmed);
    let log_dir = dir.join(format!("{CLUSTER_METADATA_TOPIC}-0"));
    let restored = restore_owner(&log_dir);
    let RecoveryReport { end, written_at_ms, others, only_on_others } = report?;
    if let Err(error) = restored {
        eprintln!("warning: cannot give the files in {} to the broker's user: {error}", log_dir.display());
    }
    let (id, cluster) = (properties.node_id, properties.cluster_id);
    let written_at = Timestamp::from_millisecond(written_at_ms)?;
    let mut text = format!(
        "Node {id} has the metadata of cluster {cluster} up to epoch {}, offset {}, written at {written_at:.0}.\n",
        end.epoch, end.offset
    );
    if others.is_empty() {
        text.push_str("It is the only controller already. ");
        if is_confirmed {
            write!(
                text,
                "Its producer ids and epochs have skipped ahead.\n{LOST_CHANGES}Start it, and restart the other brokers."
            )?;
        } else {
            text.push_str(
                "Start it. If it was restored from a backup, or if controllers have joined since that time, first repeat the \
                 command with --yes, so that no producer id is assigned twice.",
            );
        }
        return Ok(text);
    }
    let others = others.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
    text.push_str(LOST_CHANGES);
    if !only_on_others.is_empty() {
        let partitions = only_on_others.join(", ");
        writeln!(
            text,
            "If all of the nodes {others} have lost their data, these partitions lose records: {partitions}"
        )?;
    }
    if is_confirmed {
        write!(
            text,
            "It is the only controller now. Start it, and then the other brokers that have data.\n\
             Controllers {others} join it again. Start those that have lost their data with empty data directories, never with \
             old data."
        )?;
    } else {
        text.push_str(
            "If a majority of the controllers is lost for good, this node can continue alone. Of the controllers that \
             are left, use the one with the highest epoch, and of these the one with the highest offset. Use another broker only \
             if no controller is left.\n\
             Nothing has been changed. To make this node the only controller, repeat the command with --yes.",
        );
    }
    Ok(text)
}
