//! Metrics of the backup and of restores. A node without an object store has none.

use std::collections::BTreeMap;

use millrace_service::Service;
use millrace_service::backup::Note;

use super::exposition::{Exposition, Labels};

pub(super) fn write_metrics(exposition: &mut Exposition, service: &Service, now_ms: i64) {
    let config = &service.settings().object_storage;
    if config.store.is_none() && config.restore.is_none() {
        return;
    }
    let mut requests = BTreeMap::<_, u64>::new();
    for it in service.store_request_counts() {
        *requests.entry((it.operation, it.result)).or_default() += it.count;
    }
    exposition.start_counter("millrace_object_storage_requests_total", "Requests to the object store.");
    for ((operation, result), count) in requests {
        exposition.write_sample(&Labels::new(&[("operation", &operation), ("result", &result)]), count);
    }
    exposition.write_gauge(
        "millrace_restore_remaining_bytes",
        "What this broker still has to download for restores, in bytes.",
        service.restore_bytes_remaining(),
    );
    exposition.write_gauge(
        "millrace_restore_stalled",
        "1 while a restore on this node repeats a step that has failed, or waits for brokers.",
        i32::from(service.restore_error().is_some()),
    );
    // A cluster that is being restored has the metrics too, because it accepts records and has no restore point yet.
    if !config.has_backup {
        return;
    }
    let state = service.backup_state();
    let image = service.image();
    let complete_ms = state.complete_point_ms().filter(|_| Note::Damage.of::<String>(&image).is_none());
    let created_ms =
        state.cluster.as_ref().map_or(service.counters().started_ms, |cluster| cluster.created_ms);
    exposition.write_gauge(
        "millrace_backup_point_age_seconds",
        "Age of the newest complete restore point. While there is none, the age of the backup or of this process.",
        (now_ms - complete_ms.unwrap_or(created_ms)).max(0) as f64 / 1000.0,
    );
    exposition.write_gauge(
        "millrace_backup_verified_age_seconds",
        "The brokers have read back all records that were in the backup this long ago. Until then, the age of the backup.",
        (now_ms - Note::VerifiedMs.of::<i64>(&image).unwrap_or(created_ms)).max(0) as f64 / 1000.0,
    );
    exposition.write_gauge(
        "millrace_backup_interval_seconds",
        "Configured time between two restore points.",
        config.interval.as_secs_f64(),
    );
    exposition.write_gauge(
        "millrace_backup_fenced",
        "1 while another copy of the cluster owns the backup.",
        i32::from(state.is_fenced),
    );
    exposition.write_gauge(
        "millrace_backup_not_latest",
        "1 while a restore from latest would not select this cluster's backup.",
        i32::from(Note::NotLatest.of::<String>(&image).is_some()),
    );
    exposition.write_gauge(
        "millrace_backup_lag_bytes",
        "Estimated size of the committed records that this broker leads and has not uploaded.",
        state.lag_bytes,
    );
    exposition.write_gauge(
        "millrace_backup_commit_hold_seconds",
        "How long this broker has held the commits of transactions for the last restore point.",
        state.last_hold.as_secs_f64(),
    );
    exposition.write_counter(
        "millrace_backup_lost_objects_total",
        "Objects of the backup that were missing from the store, or damaged.",
        state.lost_objects,
    );
    exposition.write_counter(
        "millrace_backup_diverged_partitions_total",
        "How often a log lacked records that the backup has.",
        state.diverged_partitions,
    );
    exposition.write_counter(
        "millrace_tiering_failures_total",
        "How often a tiered partition kept records beyond its retention, because the object store failed or lacked them.",
        state.tiering_failures,
    );
    exposition.write_gauge(
        "millrace_tiering_cache_bytes",
        "Memory that holds records of tiered topics from the object store.",
        service.replicas().remote_cache().used_bytes(),
    );
}
