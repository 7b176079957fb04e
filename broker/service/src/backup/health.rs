//! The active controller finds out whether a restore would work, and notes that in the metadata, so that all views agree.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::net::ConnectionKind;
use millrace_metadata::controller::Decision;
use millrace_protocol::messages::backup::{BackupStepPartition, BackupStepRequest};
use millrace_storage::owner::Note;
use millrace_storage::{Backup, ErrorKind, LATEST, layout};
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::BackupWriter;
use super::cut::leaders;

const POLL_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The search for `latest` reads the root of each backup at the location, once in this many intervals.
const LATEST_INTERVALS: u32 = 3;
/// The number of objects that one request can report.
const SUSPECTS_MAX: usize = 1000;

impl BackupWriter {
    /// Collects what the brokers have verified. Runs until it is cancelled.
    pub(super) async fn watch_verification(&self) {
        loop {
            sleep(POLL_PAUSE_MAX.min(self.interval)).await;
            if self.lease().is_none() {
                continue;
            }
            let reports = self.ask_leaders(&[]).await;
            if let Some(damage) = reports.iter().flatten().find_map(|report| report.error_message.clone()) {
                self.losses_noted.fetch_add(1, Ordering::Relaxed);
                self.note(Note::Damage, Some(damage)).await;
                continue;
            }
            let image = self.service.metadata.load();
            let has_leaders = image
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.values())
                .all(|partition| partition.leader >= 0);
            let verified_ms =
                reports.iter().map(|report| report.as_ref().map_or(-1, |report| report.end_offset)).min();
            let later = Note::VerifiedMs.of::<i64>(&image).unwrap_or(0) + 1..i64::MAX;
            if let Some(time_ms) = verified_ms.filter(|time_ms| has_leaders && later.contains(time_ms)) {
                self.note(Note::VerifiedMs, Some(time_ms.to_string())).await;
            }
        }
    }

    /// Lets the leaders check the objects with the keys `suspects`. Returns the report of each one that answers.
    pub async fn ask_leaders(&self, suspects: &[String]) -> Vec<Option<BackupStepPartition>> {
        let mark = |key: &String| {
            let (topic_id, partition_index) = layout::partition_of(key)?;
            let error_message = Some(layout::name(key).chars().take(100).collect());
            Some(BackupStepPartition {
                topic_id,
                partition_index,
                error_message,
                ..BackupStepPartition::default()
            })
        };
        let partitions = suspects.iter().take(SUSPECTS_MAX).filter_map(mark).collect();
        let request =
            BackupStepRequest { step: BackupStepRequest::VERIFY, partitions, ..BackupStepRequest::default() };
        let image = self.service.metadata.load();
        let call = |id| self.call(&image, id, ConnectionKind::Shared, request.clone());
        let calls: Vec<_> = leaders(&image).into_iter().map(call).collect();
        join_all(calls).await.into_iter().map(|(_, response)| response.ok()?.partitions.pop()).collect()
    }

    /// Checks that `object.storage.restore.from=latest` would select this backup. Runs until it is cancelled.
    pub(super) async fn watch_latest(&self) {
        let (elected_ms, mut due) = (self.service.partitions.clock().now_ms(), Instant::now());
        loop {
            sleep(POLL_PAUSE_MAX.min(self.interval)).await;
            // The first point of a cluster that was replaced changes the answer.
            let newest = self.service.backup.load().cluster.and_then(|cluster| cluster.newest);
            let is_due = Instant::now() >= due && newest.is_some_and(|point| point.time_ms >= elected_ms);
            let Some(lease) = self.lease().filter(|_| is_due) else { continue };
            due = Instant::now() + self.interval * LATEST_INTERVALS;
            let reason = match Backup::find(&self.root, LATEST).await {
                Ok(Some(backup)) if backup.name == lease.backup => None,
                Ok(Some(other)) => Some(format!("it selects {}", other.name)),
                Ok(None) => Some("it finds no backup".to_owned()),
                Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::NoBucket) => continue,
                Err(error) => Some(error.to_string()),
            };
            let own = &lease.backup;
            let warning = reason.map(|reason| {
                format!("a restore from latest would not select this cluster's backup {own}: {reason}")
            });
            self.note(Note::NotLatest, warning).await;
        }
    }

    pub(super) async fn note(&self, note: Note, value: Option<String>) {
        let Some(record) = note.change(&self.service.metadata.load(), value.clone()) else { return };
        if let Some(problem) = value.filter(|_| note != Note::VerifiedMs) {
            warn!("{problem}");
        }
        if let Err(error) = self.decide(|_| Decision { records: vec![record], reply: () }).await {
            debug!("cannot note the state of the backup: {error}");
        }
    }
}
