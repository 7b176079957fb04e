//! Remembers the size and the pods of each scaled workload until a watch reports a change, so that an idle group causes no
//! request. The scale subresource cannot be watched, so the watches follow the metadata of workloads and pods.
//!
//! While a watch does not work, each reconcile reads the size, and lists the pods if they may have changed.

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::TryStreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DynamicObject, ListParams, ObjectMeta, WatchEvent, WatchParams};
use kube::{Api, Client};
use millrace_client::Backoff;
use millrace_crds::ScaleTargetKind;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::kubernetes::error::ReconcileError;
use crate::kubernetes::pods::{self, Pods};
use crate::kubernetes::scale::{self, SCALE_FORBIDDEN, Size, Workload};
use crate::model::problem::Problem;
use crate::runtime::index::ResourceIndex;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Keeps a proxy that ends each watch at once from causing a busy loop.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);
const FIRST_RETRY_MS: u64 = 1_000;
/// A watch stops if no group has needed it for this time.
const UNUSED_LIMIT: Duration = Duration::from_secs(300);
const CLEANUP_PERIOD: Duration = Duration::from_secs(60);
/// No watch reports a lost event or a removed permission, so the oldest snapshot is discarded once it has this age.
const REFRESH_AGE: Duration = Duration::from_secs(300);
/// A snapshot takes up to two requests, so refreshes take up to 20 in a minute.
const REFRESH_PAUSE: Duration = Duration::from_secs(6);
/// How often pods are listed without a watch while some start or stop, which need not change their workload.
const UNSETTLED_PERIOD: Duration = Duration::from_secs(15);

/// How long each of this many watches lasts, and its longest back-off. With up to ten, a dead connection is noticed within the minute
/// in which autoscaling confirms the number of members in a pod. More watches share 15 renewals in a minute, up to the limit of kube.
fn watch_seconds(watches: usize) -> u32 {
    u32::try_from(watches).unwrap_or(u32::MAX).saturating_mul(4).clamp(40, 290)
}

#[derive(Debug, Clone)]
struct PodList {
    pods: Pods,
    /// The resource version of the workload before the pods were listed.
    version: Option<String>,
    listed_at: Instant,
}

impl PodList {
    fn is_current(&self, size: &Size, now: Instant) -> bool {
        let Pods { template, running } = &self.pods;
        let is_settled = *running == size.replicas && (template.is_some() || *running == 0);
        self.version == size.version && (is_settled || now < self.listed_at + UNSETTLED_PERIOD)
    }
}

/// What was read about a workload since its last change.
#[derive(Debug)]
pub(crate) struct Snapshot {
    created_at: Instant,
    /// The watches that report its changes.
    watches: Vec<Watch>,
    size: OnceLock<Result<Size, Problem>>,
    pods: OnceLock<PodList>,
    /// The pods of the snapshot that this one has replaced.
    earlier_pods: Option<PodList>,
}

impl Snapshot {
    pub(crate) async fn size(&self, client: &Client, workload: &Workload) -> Result<Size, ReconcileError> {
        if let Some(known) = self.size.get() {
            return Ok(known.clone()?);
        }
        let size = match scale::size(client, workload).await {
            // No watch reports a new permission.
            Err(ReconcileError::Rejected(problem)) if problem.reason != SCALE_FORBIDDEN => Err(problem),
            size => Ok(size?),
        };
        Ok(self.size.get_or_init(|| size).clone()?)
    }

    pub(crate) async fn pods(&self, client: &Client, workload: &Workload, size: &Size) -> Option<Pods> {
        let listed_at = Instant::now();
        let earlier = self.earlier_pods.as_ref().filter(|list| list.is_current(size, listed_at));
        let list = if let Some(known) = self.pods.get().or(earlier) {
            known.clone()
        } else {
            let pods = pods::observe(client, workload, size).await?;
            PodList { pods, version: size.version.clone(), listed_at }
        };
        Some(self.pods.get_or_init(|| list).pods.clone())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Source {
    Workloads(ScaleTargetKind),
    Pods,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Watch {
    source: Source,
    /// `None` for all namespaces.
    namespace: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Health {
    /// The watch is starting, or has failed.
    Down,
    /// With the message of the API server.
    Forbidden(String),
    /// The kind has no definition, so there is no such workload.
    NotServed,
    Up,
}

/// Has no side effects.
#[derive(Debug, Default)]
struct State {
    watches: HashMap<Watch, Health>,
    /// When a group last needed each running watch.
    used_at: HashMap<Watch, Instant>,
    refreshed_at: Option<Instant>,
    /// A change removes the snapshot, so a response that was on its way ends in a snapshot that is not used again.
    snapshots: HashMap<Workload, Arc<Snapshot>>,
}

impl State {
    /// A new snapshot, unless all `watches` would have reported a change.
    fn snapshot(&mut self, workload: &Workload, watches: &[Watch], now: Instant) -> Arc<Snapshot> {
        self.used_at.extend(watches.iter().map(|watch| (watch.clone(), now)));
        self.refresh_oldest(now);

        let is_working =
            |watch: &Watch| matches!(self.watches.get(watch), Some(Health::Up | Health::NotServed));
        let known = self.snapshots.get(workload).filter(|known| known.watches == watches);
        if let Some(known) = known.filter(|_| watches.iter().all(is_working)) {
            return Arc::clone(known);
        }
        let snapshot = Arc::new(Snapshot {
            created_at: now,
            watches: watches.to_vec(),
            size: OnceLock::new(),
            pods: OnceLock::new(),
            earlier_pods: known.and_then(|known| known.pods.get().cloned()),
        });
        self.snapshots.insert(workload.clone(), Arc::clone(&snapshot));
        snapshot
    }

    fn refresh_oldest(&mut self, now: Instant) {
        if self.refreshed_at.is_some_and(|at| now < at + REFRESH_PAUSE) {
            return;
        }
        self.refreshed_at = Some(now);
        let old = self.snapshots.iter().filter(|(_, snapshot)| now >= snapshot.created_at + REFRESH_AGE);
        let oldest =
            old.min_by_key(|(_, snapshot)| snapshot.created_at).map(|(workload, _)| workload.clone());
        if let Some(workload) = oldest {
            self.snapshots.remove(&workload);
        }
    }

    /// Returns whether the watch must stop.
    fn remove_if_unused(&mut self, watch: &Watch, now: Instant) -> bool {
        let is_unused = self.used_at.get(watch).is_none_or(|at| now >= *at + UNUSED_LIMIT);
        if is_unused {
            self.set_health(watch, Health::Down);
            self.watches.remove(watch);
            self.used_at.remove(watch);
        }
        is_unused
    }

    fn refusal(&self, watches: &[Watch]) -> Option<String> {
        watches.iter().find_map(|watch| match self.watches.get(watch)? {
            Health::Forbidden(message) => Some(message.clone()),
            _ => None,
        })
    }

    /// A watch that starts again has missed changes.
    fn set_health(&mut self, watch: &Watch, health: Health) {
        if self.watches.insert(watch.clone(), health.clone()) != Some(health) {
            self.snapshots.retain(|_, snapshot| !snapshot.watches.contains(watch));
        }
    }

    fn changed(&mut self, source: Source, object: ObjectMeta) {
        let namespace = object.namespace.unwrap_or_default();
        let affected = match source {
            Source::Workloads(kind) => vec![(kind, object.name.as_deref().unwrap_or_default())],
            Source::Pods => {
                let owners = object.owner_references.iter().flatten();
                owners.flat_map(|owner| pods::workloads_of(&owner.name)).collect()
            }
        };
        for (kind, name) in affected {
            self.snapshots.remove(&Workload { kind, namespace: namespace.clone(), name: name.to_owned() });
        }
    }
}

/// All groups share one watch for each kind. It runs while a group needs it. Clones share the content.
#[derive(Clone)]
pub(crate) struct Workloads {
    client: Client,
    index: Arc<ResourceIndex>,
    /// Otherwise the operator has permissions only in some namespaces, and each gets its own watches.
    is_cluster_wide: bool,
    state: Arc<Mutex<State>>,
}

impl Workloads {
    /// `namespaces` are those that the operator watches.
    pub(crate) fn new(client: Client, index: Arc<ResourceIndex>, namespaces: &[String]) -> Self {
        let is_cluster_wide = namespaces.iter().all(|name| name.trim().is_empty());
        Self { client, index, is_cluster_wide, state: Arc::default() }
    }

    /// Also returns the message of the API server if it forbids a watch.
    pub(crate) fn snapshot(&self, workload: &Workload, with_pods: bool) -> (Arc<Snapshot>, Option<String>) {
        let namespace = (!self.is_cluster_wide).then(|| workload.namespace.clone());
        let sources = [Source::Workloads(workload.kind)].into_iter().chain(with_pods.then_some(Source::Pods));
        let watches = Vec::from_iter(sources.map(|source| Watch { source, namespace: namespace.clone() }));

        let mut state = self.state.lock();
        for watch in &watches {
            state.watches.entry(watch.clone()).or_insert_with(|| {
                tokio::spawn(self.clone().run(watch.clone()));
                Health::Down
            });
        }
        (state.snapshot(workload, &watches, Instant::now()), state.refusal(&watches))
    }

    pub(crate) fn forget(&self, workload: &Workload) {
        self.state.lock().snapshots.remove(workload);
    }

    pub(crate) fn was_read_since(&self, workload: &Workload, since: Instant) -> bool {
        self.state.lock().snapshots.get(workload).is_some_and(|snapshot| snapshot.created_at >= since)
    }

    async fn run(self, watch: Watch) {
        tokio::select! {
            never = self.follow_with_retries(&watch) => match never {},
            () = self.until_unused(&watch) => {}
        }
    }

    async fn until_unused(&self, watch: &Watch) {
        loop {
            sleep(CLEANUP_PERIOD).await;
            let mut state = self.state.lock();
            state.snapshots.retain(|workload, _| self.index.scale_targets.is_claimed(workload));
            if state.remove_if_unused(watch, Instant::now()) {
                return;
            }
        }
    }

    fn watch_seconds(&self) -> u32 {
        watch_seconds(self.state.lock().watches.len())
    }

    async fn follow_with_retries(&self, watch: &Watch) -> Infallible {
        let mut failures = 0_u32;
        loop {
            let Err(error) = self.follow(watch, &mut failures).await;
            let health = health_after(&error);
            if health != Health::NotServed {
                tracing::warn!(?watch, %error, "a watch has failed, so autoscaling polls its workloads");
            }
            self.state.lock().set_health(watch, health);

            failures = failures.saturating_add(1);
            let backoff = Backoff::from_ms(FIRST_RETRY_MS, u64::from(self.watch_seconds()) * 1_000);
            sleep(backoff.wait(failures, fastrand::f64())).await;
        }
    }

    /// The `watcher` of kube would list all pods of the cluster first, and does not report that it works again after an error.
    async fn follow(&self, watch: &Watch, failures: &mut u32) -> Result<Infallible, ReconcileError> {
        let resource = match watch.source {
            Source::Workloads(kind) => scale::resource(kind),
            Source::Pods => ApiResource::erase::<Pod>(&()),
        };
        let api: Api<DynamicObject> = match &watch.namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &resource),
            None => Api::all_with(self.client.clone(), &resource),
        };
        let list = within(REQUEST_TIMEOUT, api.list_metadata(&ListParams::default().limit(1))).await?;
        let mut version = list.metadata.resource_version.unwrap_or_default();

        loop {
            let seconds = self.watch_seconds();
            let params = WatchParams::default().timeout(seconds);
            let event_timeout = Duration::from_secs(seconds.into()) + REQUEST_TIMEOUT;
            let events = within(REQUEST_TIMEOUT, api.watch_metadata(&params, &version)).await?;
            let mut events = pin!(events);
            self.state.lock().set_health(watch, Health::Up);
            while let Some(event) = within(event_timeout, events.try_next()).await? {
                match event {
                    WatchEvent::Added(object)
                    | WatchEvent::Modified(object)
                    | WatchEvent::Deleted(object) => {
                        version = object.metadata.resource_version.clone().unwrap_or_default();
                        self.state.lock().changed(watch.source, object.metadata);
                    }
                    WatchEvent::Bookmark(bookmark) => version = bookmark.metadata.resource_version,
                    WatchEvent::Error(status) => return Err(kube::Error::Api(status).into()),
                }
            }

            *failures = 0;
            sleep(RENEWAL_PAUSE).await;
        }
    }
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = kube::Result<T>>,
) -> Result<T, ReconcileError> {
    Ok(timeout(limit, request).await.map_err(|_| ReconcileError::TimedOut)??)
}

fn health_after(error: &ReconcileError) -> Health {
    let ReconcileError::Kubernetes(error) = error else { return Health::Down };
    match error.as_ref() {
        kube::Error::Api(status) if status.code == 403 => Health::Forbidden(status.message.clone()),
        kube::Error::Api(status) if status.code == 404 => Health::NotServed,
        _ => Health::Down,
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    const DEPLOYMENTS: Source = Source::Workloads(ScaleTargetKind::Deployment);

    fn watches() -> [Watch; 2] {
        [DEPLOYMENTS, Source::Pods].map(|source| Watch { source, namespace: Some("shop".into()) })
    }

    fn deployment(name: &str) -> Workload {
        Workload { kind: ScaleTargetKind::Deployment, namespace: "shop".into(), name: name.into() }
    }

    fn working() -> State {
        State { watches: watches().map(|watch| (watch, Health::Up)).into(), ..State::default() }
    }

    /// Whether the snapshot of the Deployment `shop/my-app` is used again after `happen`.
    fn survives(happen: impl FnOnce(&mut State)) -> bool {
        let (app, now) = (deployment("my-app"), Instant::now());
        let mut state = working();
        let before = state.snapshot(&app, &watches(), now);
        happen(&mut state);
        Arc::ptr_eq(&before, &state.snapshot(&app, &watches(), now))
    }

    #[test]
    fn only_a_change_of_the_workload_or_its_pods_discards_its_snapshot() {
        let after = |source, metadata: &str| {
            survives(|state| state.changed(source, serde_yaml::from_str(metadata).unwrap()))
        };
        let pod = |owner: &str| {
            format!(
                "{{namespace: shop, ownerReferences: [{{apiVersion: v1, kind: Set, name: {owner}, uid: u}}]}}"
            )
        };
        assert!(!after(DEPLOYMENTS, "{namespace: shop, name: my-app}"));
        assert!(!after(Source::Pods, &pod("my-app-5d4f")));

        assert!(after(DEPLOYMENTS, "{namespace: bank, name: my-app}"));
        assert!(after(Source::Workloads(ScaleTargetKind::Rollout), "{namespace: shop, name: my-app}"));
        assert!(after(Source::Pods, &pod("my-app-canary-5d4f")));
    }

    #[test]
    fn no_snapshot_is_reused_while_a_watch_fails_or_from_before_that() {
        let (app, now) = (deployment("my-app"), Instant::now());
        for watch in watches() {
            assert!(survives(|state| state.set_health(&watch, Health::Up)), "a renewal misses nothing");
            for health in [Health::Down, Health::Forbidden("no".into())] {
                assert!(!survives(|state| {
                    state.set_health(&watch, health.clone());
                    assert!(!Arc::ptr_eq(
                        &state.snapshot(&app, &watches(), now),
                        &state.snapshot(&app, &watches(), now)
                    ));
                    assert_eq!(state.refusal(&watches()).is_some(), health != Health::Down);
                    state.set_health(&watch, Health::Up);
                }));
            }
        }

        let elsewhere = Watch { source: DEPLOYMENTS, namespace: Some("bank".into()) };
        assert!(survives(|state| state.set_health(&elsewhere, Health::Down)));
        let rollouts =
            Watch { source: Source::Workloads(ScaleTargetKind::Rollout), namespace: Some("shop".into()) };
        assert!(survives(|state| state.set_health(&rollouts, Health::NotServed)));
    }

    #[test]
    fn ten_old_snapshots_are_refreshed_in_a_minute_until_all_are_new() {
        let (mut state, start) = (working(), Instant::now());
        let apps = Vec::from_iter((0..30).map(|number| deployment(&format!("app-{number}"))));
        let refreshed = [0, 1, 2, 3, 4, 5, 6, 7].map(|minute| {
            for second in 0..60 {
                for app in &apps {
                    state.snapshot(app, &watches(), start + Duration::from_secs(minute * 60 + second));
                }
            }
            state.snapshots.values().filter(|snapshot| snapshot.created_at > start).count()
        });
        assert_eq!(refreshed, [0, 0, 0, 0, 0, 10, 20, 30]);
    }

    #[test]
    fn a_watch_stops_when_no_group_needs_it() {
        let (mut state, start, app) = (working(), Instant::now(), deployment("my-app"));
        state.snapshot(&app, &watches(), start);
        state.snapshot(&deployment("other"), &watches()[..1], start + CLEANUP_PERIOD);
        let stopped = watches().map(|watch| state.remove_if_unused(&watch, start + UNUSED_LIMIT));
        assert_eq!(stopped, [false, true]);
        assert_eq!(Vec::from_iter(state.watches.into_keys()), watches()[..1]);
        assert_eq!(Vec::from_iter(state.snapshots.into_keys()), [deployment("other")]);
    }

    #[test]
    fn many_watches_are_renewed_less_often() {
        assert_eq!([1, 10, 70, 1000].map(watch_seconds), [40, 40, 280, 290]);
    }

    #[test]
    fn without_a_watch_pods_are_listed_after_a_change_of_the_workload_or_while_they_are_unsettled() {
        let (mut state, start, app) = (State::default(), Instant::now(), deployment("my-app"));
        let pods = Pods { template: Some("5d4f".into()), running: 2 };
        let list = PodList { pods, version: Some("7".into()), listed_at: start };
        state.snapshot(&app, &watches(), start).pods.set(list).unwrap();
        let earlier = state.snapshot(&app, &watches(), start).earlier_pods.clone().unwrap();

        let is_current = |version: &str, replicas, seconds| {
            let size = Size { version: Some(version.into()), replicas, ..Size::default() };
            earlier.is_current(&size, start + Duration::from_secs(seconds))
        };
        assert!(is_current("7", 2, 3600) && !is_current("8", 2, 0));
        assert!(is_current("7", 3, 10) && !is_current("7", 3, 20));
    }

    #[test]
    fn the_status_code_decides_the_health_of_a_failed_watch() {
        let healths = [403, 404, 410].map(|code| {
            let status = Status::failure("no", "Reason").with_code(code);
            health_after(&kube::Error::Api(Box::new(status)).into())
        });
        assert_eq!(healths, [Health::Forbidden("no".into()), Health::NotServed, Health::Down]);
        assert_eq!(health_after(&ReconcileError::TimedOut), Health::Down);
    }
}
