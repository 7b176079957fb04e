//! Checks and opens the data directories. A check that fails changes nothing on disk.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use millrace_log::disk::Disk;
use millrace_log::{CheckedDirs, Intervals, LogManager, ManagerConfig};
use millrace_runtime::clock::now_ms;
use millrace_service::config::ServerConfig;

const CANNOT_OPEN_DIRS: &str = "cannot open the data directories (log.dirs)";

pub(crate) fn check_dirs(
    disk: Arc<dyn Disk>,
    settings: &ServerConfig,
    open_files_max: usize,
) -> anyhow::Result<CheckedDirs> {
    let log = &settings.log;
    let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let manager = ManagerConfig {
        dirs: settings.log_dirs.clone(),
        metadata_dir: log.metadata.dir.clone(),
        format_new_dirs: log.format_new_dirs,
        node_id: settings.node_id,
        cluster_id: settings.cluster_id.clone(),
        open_files_max,
        threads_per_dir: log.recovery_threads_per_dir,
        dedupe_bytes_max: log.cleaner.dedupe_bytes_max,
        intervals: Intervals {
            retention_ms: ms(log.retention_check_interval),
            recovery_checkpoint_ms: ms(log.recovery_checkpoint_interval),
            start_checkpoint_ms: ms(log.start_checkpoint_interval),
            high_watermark_checkpoint_ms: ms(log.high_watermark_checkpoint_interval),
            producer_expiry_ms: ms(log.producer_id_check_interval),
        },
    };
    LogManager::check(disk, manager).context(CANNOT_OPEN_DIRS)
}

/// Rejects a node of an existing cluster, and partitions on disk, which would belong to no topic of a new cluster.
pub(super) fn check_new_cluster(settings: &ServerConfig, checked: &CheckedDirs) -> anyhow::Result<()> {
    if let Some(id) = settings.existing_cluster_id() {
        anyhow::bail!(
            "neither {} nor a configured controller has the metadata of cluster {id} (existing.cluster.id): mount the disk, list \
             all controllers, or see millrace recover-quorum --help. For a new, empty cluster, remove the setting",
            settings.log.metadata.dir.display()
        );
    }
    if let Some(partition) = checked.any_partition() {
        anyhow::bail!(
            "{}: no metadata found, although there is {}: set metadata.log.dir to the directory that has \
             __cluster_metadata-0, or, if Apache Kafka wrote this data, start with empty directories and copy the \
             topics with MirrorMaker 2",
            settings.log.metadata.dir.display(),
            partition.display()
        );
    }
    Ok(())
}

/// Whether this node has to ask the controllers for their cluster. If its configuration names no voters, or an existing cluster,
/// it also does so until it has metadata, because `cluster.id` may be configured.
pub(super) fn lacks_cluster(checked: &CheckedDirs, settings: &ServerConfig) -> anyhow::Result<bool> {
    let must_ask =
        settings.cluster.quorum.has_bootstrap_servers() || settings.existing_cluster_id().is_some();
    Ok(checked.cluster_id().is_none()
        || must_ask && !millrace_quorum::has_records(checked.disk(), &settings.log.metadata.dir)?)
}

/// Checks the metadata log, and then opens the directories and repairs that log. Opens no partition.
pub(super) fn open(checked: CheckedDirs, settings: &ServerConfig) -> anyhow::Result<Arc<LogManager>> {
    let metadata_dir = settings.log.metadata.dir.display();
    let metadata_log = millrace_quorum::check_log(
        checked.disk(),
        &settings.log.metadata.dir,
        &settings.cluster.quorum,
        settings.node_id,
    )
    .with_context(|| format!("cannot read the cluster's metadata in {metadata_dir}"))?;
    // An image without features is empty.
    if metadata_log.image.features.is_empty() && settings.cluster.quorum.is_only_voter() {
        check_new_cluster(settings, &checked)?;
    }

    let topic_id = |name: &str| metadata_log.image.topics.by_name(name).map(|topic| topic.id);
    // All checks have passed. No file is changed before this point.
    let logs = LogManager::open(checked, topic_id, now_ms()).context(CANNOT_OPEN_DIRS)?;
    let logs = Arc::new(logs);
    metadata_log
        .repair(logs.pool().disk())
        .with_context(|| format!("cannot repair the cluster's metadata in {metadata_dir}"))?;
    Ok(logs)
}
