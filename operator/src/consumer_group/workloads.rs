//! Remembers the size and the pods of each scaled workload until a watch reports a change, so that an idle group causes no
//! request. The scale subresource cannot be watched, so the watches follow the metadata of workloads and pods.
//!
//! While a watch does not work, nothing is remembered, and each reconcile reads the workload.

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::TryStreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DynamicObject, ListParams, ObjectMeta, WatchEvent, WatchParams};
use kube::{Api, Client};
use millrace_client::Backoff;
use millrace_crds::ScaleTargetKind;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::pods::{self, Pods};
use super::scale::{self, SCALE_FORBIDDEN, Size, Workload};
use crate::api::error::ReconcileError;
use crate::index::ResourceIndex;
use crate::problem::Problem;

/// The API server ends each watch after this time. It is short, so that a dead connection is noticed within the minute in which
/// autoscaling confirms the number of members in a pod.
const WATCH_SECONDS: u32 = 40;
const EVENT_TIMEOUT: Duration = Duration::from_secs(45);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Keeps a proxy that ends each watch at once from causing a busy loop.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);
/// Limits of the back-off of a watch that has failed, in milliseconds.
const RETRY_MS: (u64, u64) = (1_000, 30_000);

/// What was read about a workload since its last change.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    size: OnceLock<Result<Size, Problem>>,
    pods: OnceLock<Pods>,
}

impl Snapshot {
    pub(super) async fn size(&self, client: &Client, workload: &Workload) -> Result<Size, ReconcileError> {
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

    pub(super) async fn pods(&self, client: &Client, workload: &Workload, size: &Size) -> Option<Pods> {
        if let Some(known) = self.pods.get() {
            return Some(known.clone());
        }
        let pods = pods::observe(client, workload, size).await?;
        Some(self.pods.get_or_init(|| pods).clone())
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
    /// A change removes the snapshot, so a response that was on its way ends in a snapshot that is not used again.
    snapshots: HashMap<Workload, Arc<Snapshot>>,
}

impl State {
    /// An empty snapshot, unless all `watches` would have reported a change.
    fn snapshot(&mut self, workload: &Workload, watches: &[Watch]) -> Arc<Snapshot> {
        let is_working =
            |watch: &Watch| matches!(self.watches.get(watch), Some(Health::Up | Health::NotServed));
        if !watches.iter().all(is_working) {
            return Arc::default();
        }
        Arc::clone(self.snapshots.entry(workload.clone()).or_default())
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
            let namespace = watch.namespace.as_ref();
            self.snapshots.retain(|workload, _| namespace.is_some_and(|own| *own != workload.namespace));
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

/// All groups share one watch for each kind. It starts when the first group needs it. Clones share the content.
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
    pub(super) fn snapshot(&self, workload: &Workload, with_pods: bool) -> (Arc<Snapshot>, Option<String>) {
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
        (state.snapshot(workload, &watches), state.refusal(&watches))
    }

    pub(super) fn forget(&self, workload: &Workload) {
        self.state.lock().snapshots.remove(workload);
    }

    async fn run(self, watch: Watch) {
        let mut failures = 0_u32;
        loop {
            let Err(error) = self.follow(&watch, &mut failures).await;
            let health = health_after(&error);
            if health != Health::NotServed {
                tracing::warn!(?watch, %error, "a watch has failed, so autoscaling polls its workloads");
            }
            self.state.lock().set_health(&watch, health);

            failures = failures.saturating_add(1);
            sleep(Backoff::from_ms(RETRY_MS.0, RETRY_MS.1).wait(failures, fastrand::f64())).await;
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

        let params = WatchParams::default().timeout(WATCH_SECONDS);
        loop {
            let events = within(REQUEST_TIMEOUT, api.watch_metadata(&params, &version)).await?;
            let mut events = pin!(events);
            self.state.lock().set_health(watch, Health::Up);
            while let Some(event) = within(EVENT_TIMEOUT, events.try_next()).await? {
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
            self.state.lock().snapshots.retain(|workload, _| self.index.scale_targets.is_claimed(workload));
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
    use super::*;

    const DEPLOYMENTS: Source = Source::Workloads(ScaleTargetKind::Deployment);

    fn watches() -> [Watch; 2] {
        [DEPLOYMENTS, Source::Pods].map(|source| Watch { source, namespace: Some("shop".into()) })
    }

    /// Whether the snapshot of the Deployment `shop/my-app` is used again after `happen`.
    fn survives(happen: impl FnOnce(&mut State)) -> bool {
        let app =
            Workload { kind: ScaleTargetKind::Deployment, namespace: "shop".into(), name: "my-app".into() };
        let mut state = State::default();
        for watch in watches() {
            state.set_health(&watch, Health::Up);
        }
        let before = state.snapshot(&app, &watches());
        happen(&mut state);
        Arc::ptr_eq(&before, &state.snapshot(&app, &watches()))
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
    fn nothing_is_remembered_while_a_watch_fails_or_from_before_that() {
        let app =
            Workload { kind: ScaleTargetKind::Deployment, namespace: "shop".into(), name: "my-app".into() };
        for watch in watches() {
            assert!(survives(|state| state.set_health(&watch, Health::Up)), "a renewal misses nothing");
            for health in [Health::Down, Health::Forbidden("no".into())] {
                assert!(!survives(|state| {
                    state.set_health(&watch, health.clone());
                    assert!(!Arc::ptr_eq(
                        &state.snapshot(&app, &watches()),
                        &state.snapshot(&app, &watches())
                    ));
                    assert_eq!(state.refusal(&watches()).is_some(), health != Health::Down);
                    state.set_health(&watch, Health::Up);
                }));
            }
        }

        let elsewhere = Watch { source: DEPLOYMENTS, namespace: Some("bank".into()) };
        assert!(survives(|state| state.set_health(&elsewhere, Health::Down)));
    }
}
