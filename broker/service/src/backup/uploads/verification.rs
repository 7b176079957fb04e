//! Decides when the partitions that this broker leads are verified. One task visits a few of them in each interval, so the number of
//! requests hardly depends on the number of partitions. A visit looks for missing objects, and reads others at a limited rate.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{broker_def, resolve};
use millrace_protocol::messages::backup::BackupStepPartition;
use millrace_storage::StoreError;
use millrace_storage::upload::{UploadError, Verification, Verifier};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, error};

use super::{BackupWriter, Key, Slot, Term};

const RATE: &str = "object.storage.verify.bytes.per.second";
/// The visits in an interval, and the number of partitions for which there is a further one.
const VISITS_MIN: u32 = 2;
const PARTITIONS_PER_VISIT: usize = 1000;
/// A partition with nothing to read is visited at most once in this many intervals.
const VISIT_INTERVALS: u32 = 4;
/// All bytes are read at most once in this many intervals, which is a day by default.
const PASS_INTERVALS: u32 = 288;
const SUSPECTS_MAX: usize = 64;

/// The verification of one partition.
#[derive(Default)]
pub(super) struct Visits {
    /// `None` until it is read from the store. Boxed, because a broker can lead very many partitions.
    pub(super) known: Option<Box<Verification>>,
    visited: Option<Instant>,
    /// The names of objects that cannot wait for the partition's turn.
    suspects: Vec<String>,
    /// Whether the last job has failed because no restore could use the manifest.
    pub(super) is_manifest_unusable: bool,
}

impl Slot {
    fn has_objects(&self) -> bool {
        self.term.is_enabled && self.progress.is_some_and(|progress| progress.bytes > 0)
    }

    /// The records of the partition that are known to be missing from the backup.
    pub(super) fn loss(&self, start_offset: i64) -> Option<String> {
        self.visits.known.as_ref().filter(|_| self.term.is_enabled)?.loss(start_offset)
    }
}

impl BackupWriter {
    /// Runs until it is cancelled.
    pub(in crate::backup) async fn verify_partitions(self: Arc<Self>) {
        let (mut turn_ends, mut next_read) = (Instant::now(), Instant::now());
        loop {
            while let Some(key) = self.least_recent(|slot| !slot.visits.suspects.is_empty()) {
                self.visit(key, None).await;
            }
            if timeout_at(turn_ends, self.uploads.has_suspects.notified()).await.is_ok() {
                continue;
            }
            let further = self.uploads.slots.lock().len() / PARTITIONS_PER_VISIT;
            turn_ends = Instant::now() + self.interval / (VISITS_MIN + further as u32);
            let rested = self.interval * VISIT_INTERVALS;
            let next = self.least_recent(|slot| {
                slot.has_objects() && slot.visits.visited.is_none_or(|time| time.elapsed() >= rested)
            });
            let damaged = self.least_recent(|slot| slot.loss(0).is_some());
            // A large partition gets the time that the small ones leave.
            let unfinished =
                self.least_recent(|slot| slot.visits.known.as_ref().is_some_and(|known| known.is_reading()));
            if let Some(key) = damaged.filter(|_| damaged != next) {
                self.visit(key, None).await;
            }
            if let Some(key) = next {
                self.visit(key, Some((&mut next_read, turn_ends))).await;
            }
            if let Some(key) =
                unfinished.filter(|_| unfinished != next && next_read < turn_ends && self.rate() > 0)
            {
                self.visit(key, Some((&mut next_read, turn_ends))).await;
            }
        }
    }

    /// The times of the cleanups are random, so a broker that restarts often does not always begin with the same partitions.
    fn least_recent(&self, is_wanted: impl Fn(&Slot) -> bool) -> Option<Key> {
        let slots = self.uploads.slots.lock();
        slots
            .iter()
            .filter(|(_, slot)| is_wanted(slot))
            .min_by_key(|(_, slot)| (slot.visits.visited, slot.next_cleanup))
            .map(|(key, _)| *key)
    }

    /// In bytes per second.
    fn rate(&self) -> u64 {
        let (config, image) = (self.service.config.load(), self.service.metadata.load());
        let layers = image.configs.broker_layers(&config.node_id.to_string(), &config.properties);
        broker_def(RATE).and_then(|def| resolve(def, &layers).value?.parse().ok()).unwrap_or(0)
    }

    /// `reading` has the time at which the rate allows the next download, and the end of the turn.
    async fn visit(&self, key: Key, reading: Option<(&mut Instant, Instant)>) {
        let begun = self.uploads.slots.lock().get_mut(&key).map(|slot| {
            slot.visits.visited = Some(Instant::now());
            (slot.term.clone(), std::mem::take(&mut slot.visits.suspects))
        });
        let Some((term, suspects)) = begun.filter(|(term, _)| self.is_current(term)) else { return };
        if let Err(error) = Box::pin(self.verify(key, &term, &suspects, reading)).await {
            debug!(partition = %term.partition.log().partition(), "cannot verify the backup: {error}");
            if error.is_manifest_unusable() {
                self.request_cleanup(&term.partition);
            }
        }
    }

    async fn verify(
        &self,
        key: Key,
        term: &Term,
        suspects: &[String],
        reading: Option<(&mut Instant, Instant)>,
    ) -> Result<(), UploadError> {
        let (may_write, rate) = (|| self.is_current(term), self.rate());
        let upload = self.upload_of(&term.lease, key.0, term.partition.log(), term.leader_epoch, &may_write);
        let now_ms = self.service.partitions.clock().now_ms();
        let mut verifier = Verifier::begin(&upload, suspects).await?;
        let mut result = Ok(());
        if let Some((next_read, turn_ends)) = reading.filter(|_| rate > 0) {
            verifier.begin_pass(
                now_ms,
                i64::try_from((self.interval * PASS_INTERVALS).as_millis()).unwrap_or(i64::MAX),
            );
            // A finding is reported at once, and a suspect does not wait for the end of the turn.
            while let Some(bytes) = verifier.next_bytes()
                && result.is_ok()
                && verifier.found.is_empty()
                && *next_read < turn_ends
                && timeout_at(*next_read, self.uploads.has_suspects.notified()).await.is_err()
            {
                *next_read = Instant::now() + Duration::from_secs_f64(bytes as f64 / rate as f64);
                result = verifier.read_next().await;
            }
        }
        let state = verifier.state();
        self.report_lost(&verifier.found, state.lost.is_empty());
        if state.loss(term.partition.log().start_offset()).is_some() {
            self.request_cleanup(&term.partition);
        }
        if let Some(slot) = self.uploads.slots.lock().get_mut(&key).filter(|slot| slot.term.continues(term)) {
            slot.visits.known = Some(Box::new(state));
        }
        verifier.save().await.and(result)
    }

    pub(in crate::backup) fn report_lost(&self, found: &[StoreError], is_uploaded_again: bool) {
        if let Some(first) = found.first() {
            self.service.backup.update(|state| state.lost_objects += found.len() as u64);
            error!(
                count = found.len(),
                is_uploaded_again, "the store has lost objects of the backup: {first}"
            );
        }
    }

    /// Checks an object soon, if this broker leads its partition.
    pub(in crate::backup) fn suspect(&self, key: Key, name: &str) {
        if let Some(slot) =
            self.uploads.slots.lock().get_mut(&key).filter(|slot| slot.visits.suspects.len() < SUSPECTS_MAX)
        {
            slot.visits.suspects.push(name.to_owned());
            self.uploads.has_suspects.notify_one();
        }
    }

    /// Handles the step `VERIFY`. The time is -1 if a partition is not verified yet, and `i64::MAX` if none has records.
    pub(in crate::backup) fn verification_report(
        &self,
        suspects: &[BackupStepPartition],
    ) -> BackupStepPartition {
        for mark in suspects {
            self.suspect(
                (mark.topic_id, mark.partition_index),
                mark.error_message.as_deref().unwrap_or_default(),
            );
        }
        let slots = self.uploads.slots.lock();
        let verified_ms = |slot: &Slot| match &slot.visits.known {
            Some(known) if slot.has_objects() => known.verified_ms.unwrap_or(-1),
            _ if slot.has_objects()
                || slot.term.is_enabled
                    && slot.progress.is_none()
                    && slot.log.end_offset() > slot.log.tiered_start_offset() =>
            {
                -1
            }
            _ => i64::MAX,
        };
        let damage = |slot: &Slot| {
            let failure = slot.failure.as_ref().filter(|_| slot.visits.is_manifest_unusable);
            let loss = || slot.loss(0).and_then(|_| slot.loss(slot.log.tiered_start_offset()));
            let cause = failure.map(|(error, _)| error.clone()).or_else(loss)?;
            Some(format!("{} cannot be restored: {cause}", slot.log.partition()))
        };
        BackupStepPartition {
            end_offset: slots
                .values()
                .map(verified_ms)
                .fold(if self.lease().is_some() { i64::MAX } else { -1 }, i64::min),
            error_message: slots.values().find_map(damage),
            ..BackupStepPartition::default()
        }
    }
}
