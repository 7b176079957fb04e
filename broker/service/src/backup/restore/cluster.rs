//! The active controller's part of a restore: it creates the cluster from a restore point, creates the topics when the brokers
//! have registered, and notes when their records are complete.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use millrace_metadata::MetadataRecord;
use millrace_metadata::config::{BACKUP_ENABLE, is_disabled};
use millrace_metadata::controller::{
    Decision, check_restored_retention, finish_restores, intended_replicas, restorable_topics,
    restore_cluster, restore_requirements, restore_topics, usable_brokers,
};
use millrace_metadata::image::{ClusterImage, ClusterRestore, ResourceType, TopicImage, Unsupported};
use millrace_quorum::ControllerError;
use millrace_runtime::clock::now_ms;
use millrace_storage::layout::as_name;
use millrace_storage::point::Point;
use millrace_storage::{Backup, Store};
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use super::Restorer;
use super::survey::range_in;
use crate::backup::progress::RestoreTask;
use crate::config::RestoreConfig;
use crate::node::metadata::wait_until_caught_up;
use crate::service::Service;

/// The shortest and the longest time between two checks of a restore.
const CHECK_MIN: Duration = Duration::from_millis(200);
const CHECK_MAX: Duration = Duration::from_secs(2);
/// With fewer brokers than the old cluster had, the topics are created when no broker has registered for this long.
const LATE_BROKER_MAX: Duration = Duration::from_secs(30);
/// How many partial restore points are passed over for a complete one. Brokers often fail one after another.
const SKIPPED_POINTS_MAX: u64 = 2;

/// What the controller knows while it waits for the brokers.
struct Pending {
    point: Point,
    old: ClusterImage,
    /// The number of usable brokers, and since when it is unchanged.
    brokers: (usize, Instant),
}

impl Restorer {
    /// With `object.storage.restore.from`, waits until the cluster exists, and creates it if this node is the active controller.
    ///
    /// # Errors
    /// The backup cannot be read, or does not suit this node. The cluster is not created then.
    pub async fn create_cluster(&self) -> anyhow::Result<()> {
        let Service { config, quorum, metadata, .. } = &*self.service;
        let Some(restore) = config.load().object_storage.restore.clone() else { return Ok(()) };
        loop {
            wait_until_caught_up(quorum, metadata).await?;
            let image = metadata.load();
            if !image.features.is_empty() {
                let checked = self.check_was_restored(&image, &restore.from).await;
                return checked
                    .and_then(|()| self.check_broker(&image))
                    .context("cannot restore the cluster");
            }
            // A new leader may not have applied the records of its predecessor yet.
            if quorum.is_active() && metadata.end_offset() >= quorum.status().high_watermark {
                let records = self.first_records(&restore).await.context("cannot restore the cluster")?;
                match self.controller.local.create_cluster(records).await {
                    Err(ControllerError::NotController) => {}
                    created => return Ok(created?),
                }
            }
            sleep(CHECK_MIN).await;
        }
    }

    /// `None` if `latest` finds no backup.
    async fn first_records(&self, restore: &RestoreConfig) -> anyhow::Result<Option<Vec<MetadataRecord>>> {
        let store = self.source.as_ref().context("object.storage.url is not set")?;
        let Some(backup) = Backup::find(store, &restore.from).await? else {
            let url = &restore.store.url;
            ensure!(restore.time_ms.is_none(), "object.storage.restore.time is set, but {url} has no backup");
            if let Some(own) = self.written_store()
                && let Some(found) = Backup::find(own, &restore.from).await?
            {
                bail!(
                    "{url} has no backup, but object.storage.url has {}; remove object.storage.restore.url to restore \
                     it, or all object.storage.restore settings to start empty",
                    found.name
                );
            }
            warn!(
                "{url} has no backup to restore, so the cluster starts empty; if you expected one, stop the nodes, correct \
                 the location and start them with empty data directories"
            );
            return Ok(None);
        };
        let point = choose_point(&backup, restore.time_ms).await?;
        self.check_is_current(&backup, &point, restore).await?;
        let old = backup.image(&point).await?;
        let (config, cluster_id) = (Arc::clone(&self.service.config.load()), self.cluster_id());
        // If the backup's description was lost, its id comes from its name.
        ensure!(
            as_name(&backup.cluster.cluster_id) != as_name(&cluster_id),
            "this cluster has the id {cluster_id} of the one in the backup, whose nodes could join it; empty the data \
             directories, and remove or change --cluster-id or the variable CLUSTER_ID"
        );
        match old.unsupported(config.authorizer.is_some()).first() {
            None => {}
            Some(Unsupported::Feature { name, level }) => {
                bail!("the backup has {name}={level}, which needs a newer Millrace")
            }
            Some(_) => bail!(
                "the backup has ACLs, which this node would not enforce; set authorizer.class.name and super.users on all \
                 nodes"
            ),
        }
        let old_default = |key: &str| point.topic_defaults.get(key).map(String::as_str);
        check_restored_retention(&old, old_default, &config.controller_settings())
            .map_err(|it| anyhow!(it))?;
        let broker_bytes = self.check_objects(&backup, &point, &old, restore).await?;
        let (name, time) = (&backup.name, show_time(point.time_ms));
        info!("restoring the cluster from restore point {} of backup {name}, taken at {time}", point.number);
        point.shortcomings().for_each(|shortcoming| warn!("the restore point is partial: {shortcoming}"));
        if !old.acls.is_empty() || old.users.iter().next().is_some() {
            warn!(
                "users, passwords and ACLs that were revoked after {time} are valid again; revoke them again"
            );
        }
        for topic in restorable_topics(&old) {
            let setting = old.configs.of(ResourceType::Topic, &topic.name).get(BACKUP_ENABLE);
            if setting.is_some_and(|value| is_disabled(value)) {
                warn!(
                    "topic {} is restored without records, because it has {BACKUP_ENABLE}=false",
                    topic.name
                );
            }
        }
        let origin = ClusterRestore { backup: name.clone(), point: point.number, point_ms: point.time_ms };
        let mut records = restore_cluster(&old, &origin);
        records.extend(restore_requirements(&old, old_default, broker_bytes));
        self.check_broker(&ClusterImage::new(&cluster_id).apply(&records)?.0)?;
        Ok(Some(records))
    }

    /// Checks that the objects of a point exist, and returns the disk space that each broker needs for them.
    async fn check_objects(
        &self,
        backup: &Backup,
        point: &Point,
        old: &ClusterImage,
        restore: &RestoreConfig,
    ) -> anyhow::Result<u64> {
        let topics = restorable_topics(old).collect();
        let partitions = self.survey(backup, (old, topics), Some(point), None).await?;
        for gap in partitions.iter().flat_map(|partition| &partition.gaps) {
            ensure!(
                restore.allows_damaged || self.skips_damaged(),
                "{gap}; millrace backup verify lists all damage; to restore all other records, set \
                 object.storage.restore.skip.damaged=true; to keep such partitions unavailable until their objects are \
                 back, set object.storage.restore.allow.damaged=true"
            );
            warn!("{gap}");
        }
        let brokers = self.known_broker_count().unwrap_or(old.brokers.len()).max(1);
        let sizes = partitions.iter().map(|partition| {
            let replicas = old.topics.by_id(partition.topic_id).map_or(1, |topic| intended_replicas(topic));
            partition.local_bytes * replicas.min(brokers) as u64
        });
        Ok(sizes.sum::<u64>() / brokers as u64)
    }

    /// The number of brokers of the new cluster, if the settings tell it. No other node can join without a listener for that.
    fn known_broker_count(&self) -> Option<usize> {
        let config = self.service.config.load();
        let is_alone = config.listeners.iter().all(|listener| !listener.is_for_controller);
        config.object_storage.restore.as_ref().and_then(|restore| restore.brokers).or(is_alone.then_some(1))
    }

    /// The store to which this cluster will write its backup, as the earlier ones with the same settings have.
    fn written_store(&self) -> Option<&Store> {
        self.own.as_ref().filter(|_| self.service.config.load().object_storage.has_backup)
    }

    /// Settings that remain from an earlier restore would bring back the cluster before the last one. A time confirms that,
    /// and a rehearsal only warns.
    async fn check_is_current(
        &self,
        backup: &Backup,
        point: &Point,
        restore: &RestoreConfig,
    ) -> anyhow::Result<()> {
        let (Some(own), name) = (self.written_store().or(self.source.as_ref()), &backup.name) else {
            return Ok(());
        };
        let problem = match backup.successor(own).await {
            Ok(None) => return Ok(()),
            Ok(Some(other))
                if backup.cluster.newest.is_some_and(|last| last.time_ms > other.cluster.created_ms) =>
            {
                format!(
                    "a cluster was restored from backup {name} at {}, and both clusters have run since, so each may have records \
                 that the other lacks; for the restored cluster's, set object.storage.restore.from={} instead",
                    show_time(other.cluster.created_ms),
                    other.name
                )
            }
            Ok(Some(Backup { name: newer, .. })) => format!(
                "backup {name} is outdated, because a cluster was restored from it and has continued; for the newer \
                 records, set object.storage.restore.from={newer} and remove any object.storage.restore.url"
            ),
            Err(error) => format!("cannot check whether a newer backup continues {name}: {error}"),
        };
        ensure!(
            restore.time_ms.is_some() || self.written_store().is_none(),
            "{problem}; set object.storage.restore.time={} to restore {name} nevertheless",
            show_time(point.time_ms)
        );
        warn!("{problem}");
        Ok(())
    }

    fn cluster_id(&self) -> String {
        self.service.metadata.load().cluster_id.to_string()
    }

    /// Waits until a restore of the cluster, if any, has created all topics.
    pub async fn wait_for_topics(&self) {
        let metadata = &self.service.metadata;
        if metadata.load().lacks_restored_topics() {
            info!("clients must wait until the active controller has created the topics of the backup");
            metadata.wait_until(|| !metadata.load().lacks_restored_topics()).await;
        }
    }

    /// Takes the next steps of restores while this node is the active controller. Runs until it is cancelled.
    pub(super) async fn advance_restores(self) {
        let Service { quorum, metadata, restores, .. } = &*self.service;
        let mut pending = None;
        loop {
            metadata.wait_until(|| metadata.load().has_recent_restores()).await;
            let applied = metadata.end_offset();
            if quorum.is_active() && metadata.load().lacks_restored_topics() {
                match self.create_topics(&mut pending).await {
                    Ok(None) => {}
                    Ok(Some(awaited)) if restores.set_error(RestoreTask::Topics, &awaited) => {
                        info!("{awaited}")
                    }
                    Ok(Some(_)) => {}
                    Err(error) => {
                        let error = format!("cannot create the topics of the backup yet: {error:#}");
                        if restores.set_error(RestoreTask::Topics, &error) {
                            error!("{error}");
                        }
                    }
                }
            } else {
                pending = None;
                restores.remove(RestoreTask::Topics);
                if quorum.is_active() {
                    self.note_finished().await;
                }
            }
            sleep(CHECK_MIN).await;
            let _elapsed = timeout(CHECK_MAX, metadata.wait_until_applied(applied + 1)).await.is_err();
        }
    }

    /// Creates some of the topics, or says for which brokers it waits.
    async fn create_topics(&self, pending: &mut Option<Pending>) -> anyhow::Result<Option<String>> {
        let pending = match pending {
            Some(pending) => pending,
            None => {
                let origin = self.service.metadata.load().cluster_restore();
                let origin = origin.context("the metadata names no restore point")?;
                let backup = self.open(&origin.backup, true).await?;
                let point = backup.point(origin.point).await?;
                pending.insert(Pending {
                    old: backup.image(&point).await?,
                    point,
                    brokers: (0, Instant::now()),
                })
            }
        };
        let Pending { point, old, brokers } = pending;
        let usable = usable_brokers(&self.service.metadata.load());
        if brokers.0 != usable {
            *brokers = (usable, Instant::now());
        }
        let replicas = restorable_topics(old).map(intended_replicas).max().unwrap_or(1);
        let awaited = match self.known_broker_count() {
            Some(count) => count,
            None if brokers.1.elapsed() >= LATE_BROKER_MAX => replicas,
            None => replicas.max(old.brokers.len()),
        };
        if usable < awaited {
            return Ok(Some(format!(
                "the restore waits for {awaited} brokers and has {usable}; to restore onto fewer, set \
                 object.storage.restore.brokers on the controllers"
            )));
        }
        let is_empty = |topic: &TopicImage, index: i32| range_in(point, topic.id, index).end == 0;
        let decided = self.controller.local.decide(|image, _| {
            // A broker may have been fenced meanwhile.
            let created = (usable_brokers(image) >= awaited)
                .then(|| restore_topics(image, old, is_empty, &mut fastrand::Rng::new()));
            match created.unwrap_or(Ok(Vec::new())) {
                Ok(records) => Decision { records, reply: Ok(()) },
                Err(reason) => Decision::unchanged(Err(reason)),
            }
        });
        let (created, has_changed) = match decided.await {
            Err(ControllerError::NotController) => return Ok(None),
            decided => decided?,
        };
        created.map_err(|reason| anyhow!(reason))?;
        if has_changed && !self.service.metadata.load().lacks_restored_topics() {
            info!(
                topics = restorable_topics(old).count(),
                brokers = usable,
                "created the topics of the backup"
            );
            if usable < replicas {
                warn!("topics that had up to {replicas} replicas have only {usable}, one on each broker");
            }
            for topic in old.topics.iter().filter(|topic| topic.is_restoring()) {
                warn!("topic {} is left out, because it was itself being restored at that time", topic.name);
            }
        }
        Ok(None)
    }

    async fn note_finished(&self) {
        let Service { config, metadata, .. } = &*self.service;
        let pause = config.load().object_storage.retention_pause;
        let pause_ms = i64::try_from(pause.as_millis()).unwrap_or(i64::MAX);
        let before = metadata.load();
        if finish_restores(&before, now_ms(), pause_ms).is_empty() {
            return;
        }
        let decide = |image: &ClusterImage, _| Decision {
            records: finish_restores(image, now_ms(), pause_ms),
            reply: (),
        };
        match self.controller.local.decide(decide).await {
            Ok(_) if before.is_restoring_cluster() && !metadata.load().is_restoring_cluster() => {
                let until = show_time(now_ms().saturating_add(pause_ms));
                info!(
                    "the cluster is restored; its records and group offsets do not expire by age until {until}"
                );
            }
            Ok(_) => {}
            Err(error) => error.log("cannot note the end of a restore"),
        }
    }
}

/// The last restore point up to `time_ms`, or else the newest complete one. The user must choose between torn transactions and
/// the loss of more than a few intervals.
async fn choose_point(backup: &Backup, time_ms: Option<i64>) -> anyhow::Result<Point> {
    let point = backup.point_at(time_ms).await?;
    backup.warnings(&point, time_ms).await.iter().for_each(|warning| warn!("{warning}"));
    // An earlier point would lack the same lost objects.
    if time_ms.is_some() || point.is_consistent() {
        return Ok(point);
    }
    let reason = point.shortcomings().next().unwrap_or_default();
    let alternative = match backup.cluster.kept_complete() {
        Some(complete) if point.number.saturating_sub(complete.number) <= SKIPPED_POINTS_MAX => {
            warn!("passing over restore point {}, which is partial: {reason}", point.number);
            return Ok(backup.point(complete.number).await?);
        }
        Some(complete) => format!(", or to {} for the newest complete one", show_time(complete.time_ms)),
        // A restored cluster uploads all its records again, which can take hours.
        None => backup.cluster.restored_from.as_ref().map_or_else(String::new, |origin| {
            format!(
                ", which may lack most records, or set object.storage.restore.from={} for the backup from which that \
                 cluster was restored",
                origin.backup
            )
        }),
    };
    bail!(
        "the newest restore points of backup {} are partial ({reason}); set object.storage.restore.time to {} for the \
         newest one{alternative}",
        backup.name,
        show_time(point.time_ms)
    )
}

/// A time in milliseconds since 1970, as `object.storage.restore.time` accepts it.
pub(super) fn show_time(time_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(time_ms).map_or_else(|_| time_ms.to_string(), |time| time.to_string())
}
