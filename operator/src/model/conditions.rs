//! Status conditions. As with `meta.SetStatusCondition` in Kubernetes' own code, the transition time changes
//! only with the status of a condition.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use millrace_crds::{Condition, ConditionStatus};

use crate::model::resource::ManagedStatus;

// Types.
pub(crate) const READY: &str = "Ready";
pub(crate) const PAUSED: &str = "Paused";
pub(crate) const PROGRESSING: &str = "Progressing";
pub(crate) const UPGRADING: &str = "Upgrading";
pub(crate) const LAGGING: &str = "Lagging";
pub(crate) const DEAD_LETTERS_READY: &str = "DeadLettersReady";
pub(crate) const OFFSETS_RESET: &str = "OffsetsReset";
pub(crate) const STORAGE_RESIZED: &str = "StorageResized";
pub(crate) const PERSISTENT_STORAGE: &str = "PersistentStorage";
pub(crate) const RACK_KNOWN: &str = "RackKnown";
pub(crate) const SPREAD: &str = "Spread";
pub(crate) const REPLICATED: &str = "Replicated";
pub(crate) const REBALANCING: &str = "Rebalancing";
pub(crate) const INSECURE_LISTENERS: &str = "InsecureListeners";
pub(crate) const STORAGE_WRITABLE: &str = "StorageWritable";
pub(crate) const CONFIG_APPLIED: &str = "ConfigApplied";
pub(crate) const EVICTABLE: &str = "Evictable";
pub(crate) const SECURED: &str = "Secured";
pub(crate) const NAMESPACES_ISOLATED: &str = "NamespacesIsolated";
pub(crate) const CERTIFICATES_READY: &str = "CertificatesReady";
pub(crate) const REPLACING_CA: &str = "ReplacingCA";
pub(crate) const ROUTES_ACCEPTED: &str = "RoutesAccepted";
pub(crate) const FAULT_TOLERANT: &str = "FaultTolerant";
pub(crate) const HANGING_TRANSACTION: &str = "HangingTransaction";
pub(crate) const BACKED_UP: &str = "BackedUp";
pub(crate) const RESTORED: &str = "Restored";
pub(crate) const MIGRATED: &str = "Migrated";
pub(crate) const CONSUMER_REFUSED: &str = "ConsumerRefused";
pub(crate) const KEEPING_UP: &str = "KeepingUp";
pub(crate) const START_KNOWN: &str = "StartKnown";
pub(crate) const STALLED: &str = "Stalled";
/// Replaces [`STALLED`] in resources of Helm and Flux.
pub(crate) const PARTITION_STALLED: &str = "PartitionStalled";
pub(crate) const RECORDS_AT_RISK: &str = "RecordsAtRisk";
pub(crate) const RECORDS_LOST: &str = "RecordsLost";
pub(crate) const AUTOSCALING_BLOCKED: &str = "AutoscalingBlocked";
pub(crate) const GROWTH_PLANNED: &str = "GrowthPlanned";
pub(crate) const SCALING_LIMITED: &str = "ScalingLimited";
pub(crate) const TARGET_POLLED: &str = "TargetPolled";
pub(crate) const TOO_FEW_PARTITIONS: &str = "TooFewPartitions";
pub(crate) const GROWTH_REFUSED: &str = "GrowthRefused";
pub(crate) const MIRRORING: &str = "Mirroring";
pub(crate) const MOVED: &str = "Moved";

// Reasons that several modules use.
pub(crate) const BROKER_ERROR: &str = "BrokerError";
pub(crate) const CLUSTER_NOT_READY: &str = "ClusterNotReady";
pub(crate) const CLUSTER_RESTORING: &str = "ClusterRestoring";
pub(crate) const RESTORING: &str = "Restoring";
pub(crate) const CLAIM_DELETED: &str = "VolumeClaimDeleted";
pub(crate) const RESOURCE_CONFLICT: &str = "ResourceConflict";

/// The API server rejects longer messages.
const MESSAGE_BYTES_MAX: usize = 1024;

/// A condition without its times, which [`set_conditions`] adds.
pub(crate) fn condition(
    type_: &str,
    status: ConditionStatus,
    reason: impl Into<String>,
    message: impl Into<String>,
) -> Condition {
    Condition {
        type_: type_.to_owned(),
        status,
        reason: reason.into(),
        message: message.into(),
        last_transition_time: String::new(),
        observed_generation: None,
    }
}

pub(crate) fn is_true(type_: &str, reason: &str, message: impl Into<String>) -> Condition {
    condition(type_, ConditionStatus::True, reason, message)
}

pub(crate) fn is_false(type_: &str, reason: &str, message: impl Into<String>) -> Condition {
    condition(type_, ConditionStatus::False, reason, message)
}

pub(crate) fn is_unknown(type_: &str, reason: &str, message: impl Into<String>) -> Condition {
    condition(type_, ConditionStatus::Unknown, reason, message)
}

/// Replaces all conditions.
pub(crate) fn set_conditions(
    before: &[Condition],
    new: Vec<Condition>,
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let with_times = new.into_iter().map(|condition| {
        let same = find(before, &condition.type_).filter(|old| old.status == condition.status);
        Condition {
            message: truncated(condition.message),
            last_transition_time: same.map_or_else(|| rfc3339(now), |old| old.last_transition_time.clone()),
            observed_generation: generation,
            ..condition
        }
    });
    with_times.collect()
}

/// Replaces some conditions. The others remain, except `Paused`: a resource that is reconciled is not paused.
pub(crate) fn merge_conditions(
    before: &[Condition],
    new: Vec<Condition>,
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let mut after = set_conditions(before, new, generation, now);
    let others = before.iter().filter(|old| old.type_ != PAUSED && find(&after, &old.type_).is_none());
    after.extend(Vec::from_iter(others.cloned()));
    after
}

/// Replaces, appends or removes one condition, and keeps the order of the others. `before` has its last transition.
pub(crate) fn replace_condition(
    conditions: &mut Vec<Condition>,
    before: &[Condition],
    type_: &str,
    new: Option<Condition>,
    generation: Option<i64>,
    now: Timestamp,
) {
    let index = conditions.iter().position(|condition| condition.type_ == type_);
    let range = index.map_or(conditions.len()..conditions.len(), |index| index..index + 1);
    conditions.splice(range, set_conditions(before, Vec::from_iter(new), generation, now));
}

/// Replaces some conditions of a status, as [`merge_conditions`].
pub(crate) fn update_conditions<S: ManagedStatus>(
    before: &S,
    new: Vec<Condition>,
    generation: Option<i64>,
    now: Timestamp,
) -> S {
    let conditions = merge_conditions(before.conditions(), new, generation, now);
    before.clone().with_conditions(conditions, generation)
}

pub(crate) fn find<'a>(conditions: &'a [Condition], type_: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == type_)
}

/// Like [`find`], but finds [`STALLED`] under both of its names. Events and metrics use only the first.
pub(crate) fn find_warning<'a>(conditions: &'a [Condition], type_: &str) -> Option<&'a Condition> {
    find(conditions, type_).or_else(|| find(conditions, PARTITION_STALLED).filter(|_| type_ == STALLED))
}

pub(crate) fn has(conditions: &[Condition], type_: &str, status: ConditionStatus) -> bool {
    find(conditions, type_).is_some_and(|condition| condition.status == status)
}

/// Whether a condition has another reason than before, or is new.
pub(crate) fn has_new_reason(before: &[Condition], condition: &Condition) -> bool {
    find(before, &condition.type_).is_none_or(|old| old.reason != condition.reason)
}

/// The time since the last transition.
pub(crate) fn age(condition: &Condition, now: Timestamp) -> Option<Duration> {
    let since: Timestamp = condition.last_transition_time.parse().ok()?;
    Some(Duration::try_from(now.duration_since(since)).unwrap_or_default())
}

/// In whole seconds, as Kubernetes writes times.
pub(crate) fn rfc3339(time: Timestamp) -> String {
    Timestamp::from_second(time.as_second()).unwrap_or(time).to_string()
}

fn truncated(mut message: String) -> String {
    if message.len() > MESSAGE_BYTES_MAX {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX - 4));
        message.push_str(" ...");
    }
    message
}

#[cfg(test)]
mod tests {
    use millrace_crds::ConsumerGroupStatus;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn the_transition_time_changes_only_with_the_status() {
        let first = set_conditions(&[], vec![is_false(READY, "Creating", "")], Some(1), at(100));
        let second = set_conditions(&first, vec![is_false(READY, "Rejected", "")], Some(2), at(200));
        assert_eq!(second[0].last_transition_time, first[0].last_transition_time);
        assert_eq!((second[0].reason.as_str(), second[0].observed_generation), ("Rejected", Some(2)));
        let ready = set_conditions(&second, vec![is_true(READY, "Ready", "")], Some(2), at(300));
        assert_eq!(ready[0].last_transition_time, "1970-01-01T00:05:00Z");
        assert_eq!(set_conditions(&ready, vec![is_true(READY, "Ready", "")], Some(2), at(400)), ready);
    }

    #[test]
    fn other_conditions_remain_except_paused() {
        let all = vec![
            is_true(READY, "Paused", ""),
            is_true(LAGGING, "RecordsBehind", ""),
            is_true(PAUSED, "", ""),
        ];
        let before = update_conditions(&ConsumerGroupStatus::default(), all, Some(1), at(100));
        let after = update_conditions(&before, vec![is_false(READY, BROKER_ERROR, "")], Some(2), at(200));
        let types: Vec<&str> = after.conditions.iter().map(|condition| condition.type_.as_str()).collect();
        assert_eq!(types, [READY, LAGGING]);
        assert_eq!(after.conditions[1], before.conditions[1], "with its time and generation");
    }

    #[test]
    fn a_long_message_is_cut_between_characters() {
        let long = "ä".repeat(MESSAGE_BYTES_MAX);
        let cut = set_conditions(&[], vec![is_false(READY, "Rejected", long)], None, at(0));
        assert!(cut[0].message.len() <= MESSAGE_BYTES_MAX && cut[0].message.ends_with("ä ..."));
    }
}
