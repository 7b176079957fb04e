//! What the operator remembers about each resource while it runs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kube::Resource;
use millrace_client::Backoff;
use millrace_crds::{Condition, ConditionStatus};
use parking_lot::Mutex;

use crate::conditions::{
    AUTOSCALING_BLOCKED, CLAIM_DELETED, KEY_ORDER_KEPT, LAGGING, PERSISTENT_STORAGE, READY, RECORDS_AT_RISK,
    RECORDS_LOST, SCALING_LIMITED, SPREAD, STALLED, START_KNOWN, find, find_warning, has,
};
use crate::resource::{ManagedResource, ObjectKey};

/// Limits of the back-off after failures, in milliseconds.
const RETRY_MS: (u64, u64) = (1_000, 300_000);
/// Kubernetes deletes Events after an hour.
const REPEAT_WARNING_AFTER: Duration = Duration::from_secs(55 * 60);

/// The conditions that need attention although the resource is Ready, each with its good status.
const WARNINGS: [(&str, ConditionStatus); 8] = [
    (AUTOSCALING_BLOCKED, ConditionStatus::False),
    (KEY_ORDER_KEPT, ConditionStatus::True),
    (RECORDS_AT_RISK, ConditionStatus::False),
    (RECORDS_LOST, ConditionStatus::False),
    (SCALING_LIMITED, ConditionStatus::False),
    (SPREAD, ConditionStatus::True),
    (STALLED, ConditionStatus::False),
    (START_KNOWN, ConditionStatus::True),
];

/// By kind and key.
#[derive(Debug, Default)]
pub(crate) struct ObjectStates(Mutex<BTreeMap<(&'static str, ObjectKey), ObjectState>>);

#[derive(Debug, Clone, Default)]
pub(crate) struct ObjectState {
    /// In a row.
    failures: u32,
    /// The last status that was written, as JSON, and the resource version afterwards. The watch may not have
    /// returned it yet.
    written: Option<(u64, String)>,
    warning: Option<(String, Instant)>,
    /// With the uid, because an interrupted watch does not report that another resource has got the name.
    cleanup_started: Option<(Option<String>, Instant)>,
    /// The type and reason of each condition that needs attention.
    pub(crate) warnings: Vec<(&'static str, String)>,
    /// `None` unless the resource is a ConsumerGroup with autoscaling.
    pub(crate) scaling: Option<GroupScaling>,
    /// Whether the resource is Ready.
    pub is_ready: Option<bool>,
    /// Whether the group is behind its `maxLag`; `None` without a limit.
    pub is_lagging: Option<bool>,
    /// Whether a running broker of the cluster has a volume claim that was deleted.
    pub has_deleted_claim: bool,
    /// The end of the last successful reconcile, in seconds since 1970.
    pub last_success: Option<f64>,
    /// When the certificate of a User expires, in seconds since 1970.
    pub certificate_expiry: Option<f64>,
}

/// The figures of a ConsumerGroup's autoscaling, for the metrics.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct GroupScaling {
    pub desired_replicas: Option<i32>,
    pub max_replicas: i32,
    pub member_capacity: Option<f64>,
    pub target_seconds: Option<i32>,
}

impl ObjectState {
    pub(crate) fn succeeded(&mut self, now: f64) {
        (self.failures, self.last_success) = (0, Some(now));
    }

    /// Returns how long to wait before the next attempt.
    pub(crate) fn failed(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        Backoff::from_ms(RETRY_MS.0, RETRY_MS.1).wait(self.failures, fastrand::f64())
    }

    pub(crate) fn set_conditions(&mut self, conditions: &[Condition]) {
        let is_true = |type_| has(conditions, type_, ConditionStatus::True);
        self.is_ready = Some(is_true(READY));
        self.is_lagging = find(conditions, LAGGING).map(|_| is_true(LAGGING));
        let warnings = WARNINGS.into_iter().filter_map(|(type_, good)| {
            Some((
                type_,
                find_warning(conditions, type_).filter(|condition| condition.status != good)?.reason.clone(),
            ))
        });
        self.warnings = warnings.collect();
        self.has_deleted_claim =
            find(conditions, PERSISTENT_STORAGE).is_some_and(|it| it.reason == CLAIM_DELETED);
    }

    /// Whether a warning is new or was emitted long ago.
    pub(crate) fn is_due(&mut self, warning: &str) -> bool {
        let known = self
            .warning
            .as_ref()
            .is_some_and(|(text, at)| text == warning && at.elapsed() < REPEAT_WARNING_AFTER);
        if !known {
            self.warning = Some((warning.to_owned(), Instant::now()));
        }
        !known
    }

    /// The time since the first call for `uid`. The deletion timestamp would also count the time in which the operator
    /// was away.
    pub(crate) fn time_in_cleanup(&mut self, uid: Option<String>, now: Instant) -> Duration {
        self.cleanup_started.take_if(|(known, _)| *known != uid);
        now - self.cleanup_started.get_or_insert((uid, now)).1
    }
}

impl ObjectStates {
    pub(crate) fn update<T>(
        &self,
        kind: &'static str,
        key: &ObjectKey,
        update: impl FnOnce(&mut ObjectState) -> T,
    ) -> T {
        update(self.0.lock().entry((kind, key.clone())).or_default())
    }

    pub(crate) fn forget(&self, kind: &'static str, key: &ObjectKey) {
        self.0.lock().remove(&(kind, key.clone()));
    }

    pub(crate) fn get(&self, kind: &'static str, key: &ObjectKey) -> ObjectState {
        self.0.lock().get(&(kind, key.clone())).cloned().unwrap_or_default()
    }

    /// The states are locked meanwhile.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&'static str, &ObjectKey, &ObjectState)) {
        for ((kind, key), state) in self.0.lock().iter() {
            visit(kind, key, state);
        }
    }

    pub(crate) fn status_written<K: ManagedResource>(&self, written: &K, status: &K::Status) {
        if let (Some(version), Ok(json)) = (version(written), serde_json::to_string(status)) {
            let key = ObjectKey::of(written);
            self.update(K::KIND, &key, |state| state.written = Some((version, json)));
        }
    }

    /// The newest status: the one that was written last, or that of the watched object if it is newer.
    pub(crate) fn current_status<K: ManagedResource>(&self, watched: &K) -> K::Status {
        let written = self.get(K::KIND, &ObjectKey::of(watched)).written;
        let newer = written.filter(|(written, _)| Some(*written) > version(watched));
        let newer = newer.and_then(|(_, json)| serde_json::from_str(&json).ok());
        newer.unwrap_or_else(|| watched.status().cloned().unwrap_or_default())
    }
}

/// Resource versions are numbers that can be compared (KEP-5504).
fn version<K: Resource>(object: &K) -> Option<u64> {
    object.meta().resource_version.as_ref()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use millrace_crds::{Topic, TopicSpec, TopicStatus};

    use super::*;

    #[test]
    fn the_back_off_grows_for_each_object_until_it_succeeds() {
        let states = ObjectStates::default();
        let fail = |name: &str| states.update("Topic", &ObjectKey::new("n", name), ObjectState::failed);
        let waits: Vec<Duration> = (0..20).map(|_| fail("broken")).collect();
        assert!(waits[..6].is_sorted() && waits[0] <= Duration::from_millis(1_200), "{waits:?}");
        assert!((Duration::from_secs(240)..=Duration::from_secs(360)).contains(&waits[19]), "{waits:?}");
        assert!(fail("healthy") <= Duration::from_millis(1_200));
        states.update("Topic", &ObjectKey::new("n", "broken"), |state| state.succeeded(0.0));
        assert!(fail("broken") <= Duration::from_millis(1_200));
    }

    #[test]
    fn a_resource_does_not_inherit_the_cleanup_time_of_an_earlier_one_with_its_name() {
        let (mut state, start) = (ObjectState::default(), Instant::now());
        let calls = [("old", 0), ("old", 5), ("new", 60), ("new", 62)];
        let seconds = calls.map(|(uid, at)| {
            state.time_in_cleanup(Some(uid.to_owned()), start + Duration::from_secs(at)).as_secs()
        });
        assert_eq!(seconds, [0, 5, 0, 2]);
    }

    #[test]
    fn a_written_status_is_current_until_the_watch_returns_a_newer_object() {
        let states = ObjectStates::default();
        let status = |partitions| TopicStatus { partitions: Some(partitions), ..TopicStatus::default() };
        let topic = |version: &str| {
            let mut topic = Topic::new("orders", TopicSpec::default());
            topic.metadata.resource_version = Some(version.to_owned());
            topic.status = Some(status(0));
            topic
        };
        let current = |version| states.current_status(&topic(version)).partitions;
        assert_eq!(current("9"), Some(0));
        states.status_written(&topic("11"), &status(1));
        assert_eq!((current("9"), current("10")), (Some(1), Some(1)));
        assert_eq!(current("11"), Some(0), "the watched object has the written status");
    }
}
