//! What the operator remembers about each resource while it runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::Resource;
use millrace_client::Backoff;
use millrace_crds::{Condition, ConditionStatus};
use parking_lot::Mutex;

use crate::kubernetes::stored::Stored;
use crate::model::conditions::{
    AUTOSCALING_BLOCKED, CLAIM_DELETED, GROWTH_REFUSED, LAGGING, PERSISTENT_STORAGE, READY, RECORDS_AT_RISK,
    RECORDS_LOST, SCALING_LIMITED, SPREAD, STALLED, START_KNOWN, TOO_FEW_PARTITIONS, find, find_warning, has,
};
use crate::model::resource::{ManagedResource, ObjectKey};

/// Limits of the back-off after failures, in milliseconds.
const RETRY_MS: (u64, u64) = (1_000, 300_000);
/// Kubernetes deletes Events after an hour.
const REPEAT_WARNING_AFTER: Duration = Duration::from_secs(55 * 60);

/// The conditions that need attention although the resource is Ready, each with its good status.
const WARNINGS: [(&str, ConditionStatus); 9] = [
    (AUTOSCALING_BLOCKED, ConditionStatus::False),
    (GROWTH_REFUSED, ConditionStatus::False),
    (RECORDS_AT_RISK, ConditionStatus::False),
    (RECORDS_LOST, ConditionStatus::False),
    (SCALING_LIMITED, ConditionStatus::False),
    (SPREAD, ConditionStatus::True),
    (STALLED, ConditionStatus::False),
    (START_KNOWN, ConditionStatus::True),
    (TOO_FEW_PARTITIONS, ConditionStatus::False),
];

/// By kind and key. The states are boxed, because about half of the slots of a map are empty.
#[derive(Debug, Default)]
pub(crate) struct ObjectStates(Mutex<BTreeMap<(&'static str, ObjectKey), Box<ObjectState>>>);

#[derive(Debug, Clone, Default)]
pub(crate) struct ObjectState {
    /// In a row.
    failures: u32,
    /// The watch may not have returned the last status that was written yet.
    newest: Option<Received>,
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

/// How the operator has received a resource. If the versions are equal, the watch comes last: its text is in the store anyway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// The response to a write of the status.
    Write,
    Watch,
}

#[derive(Debug, Clone)]
struct Received {
    version: u64,
    source: Source,
    json: Arc<str>,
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
        self.0.lock().get(&(kind, key.clone())).map(|state| ObjectState::clone(state)).unwrap_or_default()
    }

    /// The states are locked meanwhile.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&'static str, &ObjectKey, &ObjectState)) {
        for ((kind, key), state) in self.0.lock().iter() {
            visit(kind, key, state);
        }
    }

    /// Each source delivers its versions in order, but one can overtake the other.
    pub(crate) fn received<K: ManagedResource>(&self, object: &Stored<K>, source: Source) {
        let Some(version) = version(object) else { return };
        let is_older =
            |known: &Received| known.source == source || (known.version, known.source) < (version, source);
        self.update(K::KIND, &ObjectKey::of(object), |state| {
            if state.newest.as_ref().is_none_or(is_older) {
                state.newest = Some(Received { version, source, json: Arc::clone(&object.json) });
            }
        });
    }

    /// The status of `watched`, or that of a newer version of the resource.
    pub(crate) fn current_status<K: ManagedResource>(&self, watched: &K) -> K::Status {
        let newest = self.get(K::KIND, &ObjectKey::of(watched)).newest;
        let newer = newest.filter(|newest| Some(newest.version) > version(watched));
        let newer: Option<K> = newer.and_then(|newer| serde_json::from_str(&newer.json).ok());
        let newer = newer.filter(|newer| newer.meta().uid == watched.meta().uid);
        newer.as_ref().unwrap_or(watched).status().cloned().unwrap_or_default()
    }
}

/// Resource versions are numbers that can be compared (KEP-5504).
fn version<K: Resource>(object: &K) -> Option<u64> {
    object.meta().resource_version.as_ref()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use millrace_crds::Topic;
    use serde_json::json;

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

    fn topic(version: u64, partitions: i32) -> Stored<Topic> {
        let metadata = json!({ "name": "orders", "resourceVersion": version.to_string() });
        let (spec, status) =
            (json!({ "clusterRef": { "name": "main" } }), json!({ "partitions": partitions }));
        serde_json::from_value(json!({ "metadata": metadata, "spec": spec, "status": status })).unwrap()
    }

    #[test]
    fn a_written_status_is_current_until_the_watch_returns_a_newer_object() {
        let states = ObjectStates::default();
        let current = |version| states.current_status(&topic(version, 0).parse().0.unwrap()).partitions;
        assert_eq!(current(9), Some(0));
        states.received(&topic(11, 1), Source::Write);
        states.received(&topic(10, 0), Source::Watch);
        assert_eq!((current(9), current(10)), (Some(1), Some(1)));
        assert_eq!(current(11), Some(0), "the watched object has the written status");

        states.received(&topic(13, 3), Source::Watch);
        states.received(&topic(12, 2), Source::Write);
        assert_eq!(current(11), Some(3));

        let mut predecessor = topic(9, 0).parse().0.unwrap();
        predecessor.metadata.uid = Some("deleted".into());
        assert_eq!(states.current_status(&predecessor).partitions, Some(0));
    }

    #[test]
    fn a_written_status_takes_no_memory_once_the_watch_has_returned_it() {
        for sources in [[Source::Write, Source::Watch], [Source::Watch, Source::Write]] {
            let (states, written, watched) = (ObjectStates::default(), topic(11, 1), topic(11, 1));
            for source in sources {
                states.received(if source == Source::Write { &written } else { &watched }, source);
            }
            assert_eq!(Arc::strong_count(&written.json), 1, "{sources:?}");
        }
    }
}
