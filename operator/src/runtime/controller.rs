//! The framework of the controllers: watches resources, limits concurrent reconciles, retries each resource with
//! its own back-off, and reports errors.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DynamicObject, ListParams, Patch, PatchParams};
use kube::core::ApiResource;
use kube::core::object::HasStatus;
use kube::runtime::controller::{Action, Config, Controller as Runner};
use kube::runtime::events::EventType;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::Event;
use kube::{Api, Resource};
use millrace_client::ClientError;
use millrace_crds::{Condition, ConditionStatus};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::kubernetes::error::{ReconcileError, has_code, ignore_not_found, is_namespace_terminating};
use crate::kubernetes::stored::{Guarded, Stored};
use crate::kubernetes::{events, finalizer, namespaced, watches};
use crate::model::conditions::{
    BROKER_ERROR, CLUSTER_NOT_READY, CLUSTER_RESTORING, PAUSED, READY, condition, find, has_new_reason,
    is_false, is_true, merge_conditions, update_conditions,
};
use crate::model::problem::Problem;
use crate::model::resource::{
    FIELD_MANAGER, ManagedResource, ManagedStatus, ObjectKey, is_deleted, is_paused,
};
use crate::runtime::context::Context;
use crate::runtime::index::ReconcileQueue;
use crate::runtime::metrics::now_seconds;
use crate::runtime::namespace_owner::CHECK_PERIOD;
use crate::runtime::objects::{ObjectState, Source};
use crate::runtime::status;

/// A reconcile that takes longer is aborted and tried again: a response that never comes would block its
/// resource forever.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(180);
/// The longest back-off after [`ReconcileError::Waiting`].
const WAITING_MAX: Duration = Duration::from_secs(15);
/// How long to wait for the initial list of resources in every namespace. A namespace that cannot be listed must not
/// block the others.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a resource checks whether that list is complete.
const LIST_CHECK_PERIOD: Duration = Duration::from_millis(250);
/// Every resource is reconciled at least this often.
pub(crate) const RESYNC_PERIOD: Duration = Duration::from_secs(600);
/// Delay before Topics and ConsumerGroups are reconciled again after their cluster was deleted.
const CLOSED_DELAY: Duration = Duration::from_millis(500);

/// The controller of one kind of resource.
pub(crate) trait Controller: Sized + Send + Sync + 'static {
    type Resource: ManagedResource;
    /// Concurrent reconciles.
    const CONCURRENCY: u16;

    fn context(&self) -> &Context;

    /// Resources to reconcile although they did not change.
    fn queue(&self) -> &ReconcileQueue;

    /// Updates the index. Called for every change of a resource, before the reconcile. `None` for an invalid
    /// resource.
    fn changed(&self, key: &ObjectKey, resource: Option<&Self::Resource>);

    /// Removes everything that is remembered about a deleted resource. May be called twice.
    fn deleted(&self, key: &ObjectKey, resource: Option<&Self::Resource>);

    /// Changes the cluster, topic or group to match the resource.
    fn reconcile(
        reconciler: &mut Reconciler<'_, Self>,
    ) -> impl Future<Output = Result<Action, ReconcileError>> + Send;

    /// Removes from a status what would mislead while the resource is paused or cannot be reconciled.
    fn expire(_: &mut <Self::Resource as HasStatus>::Status) {}

    /// Takes back what must not last while the resource is paused.
    fn pause(_: &mut Reconciler<'_, Self>) -> impl Future<Output = Result<(), ReconcileError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Handles a resource that is being deleted.
    fn cleanup(
        reconciler: &mut Reconciler<'_, Self>,
    ) -> impl Future<Output = Result<Action, ReconcileError>> + Send;

    /// Adds watches of the objects that the controller creates.
    fn watch_children(&self, runner: Runner<Stored<Self::Resource>>) -> Runner<Stored<Self::Resource>> {
        runner
    }
}

/// A controller that was started.
pub(crate) struct Running {
    kind: &'static str,
    unlisted: watch::Receiver<usize>,
    pub task: JoinHandle<()>,
}

impl Running {
    /// Waits until all resources are known, but at most 30 seconds.
    pub(crate) async fn listed(&mut self) {
        let listed = self.unlisted.wait_for(|count| *count == 0);
        if tokio::time::timeout(LIST_TIMEOUT, listed).await.is_err() {
            tracing::error!(
                kind = self.kind,
                "cannot list the resources of some namespaces; continuing without them"
            );
        }
    }
}

/// Runs until `stop`; reconciles in progress then finish.
pub(crate) fn start<C: Controller>(controller: &Arc<C>, stop: &CancellationToken) -> Running {
    let context = controller.context();
    let observer = Arc::clone(controller);
    let watch =
        watches::resources(namespaced(&context.client, &context.namespaces), move |event| match event {
            Event::Apply(object) => {
                observer.context().objects.received(object, Source::Watch);
                observer.changed(&ObjectKey::of(object), object.parse().0.as_ref().ok());
            }
            Event::Delete(object) => forget(&*observer, object),
            _ => {}
        });
    let queued = controller.queue().stream().map(|key| ObjectRef::new(&key.name).within(&key.namespace));
    let runner = Runner::for_stream(watch.changes, watch.store.clone())
        .with_config(Config::default().concurrency(C::CONCURRENCY))
        .reconcile_on(queued)
        .graceful_shutdown_on(stop.clone().cancelled_owned());
    let (store, unlisted, started) = (watch.store, watch.unlisted.clone(), Instant::now());
    let reconcile = move |object, controller| {
        // The owner of the resource's topic, group or user may be on a later page, or in another namespace.
        if *unlisted.borrow() > 0 && started.elapsed() < LIST_TIMEOUT {
            return std::future::ready(Ok(Action::requeue(LIST_CHECK_PERIOD))).left_future();
        }
        reconcile::<C>(object, controller, store.clone()).right_future()
    };
    let results = controller.watch_children(runner).run(
        reconcile,
        |_, never: &Infallible, _| match *never {},
        Arc::clone(controller),
    );
    let task = tokio::spawn(results.for_each(|result| {
        // Objects that were deleted while they were queued.
        if let Err(error) = result {
            tracing::debug!(%error, kind = C::Resource::KIND, "skipped");
        }
        std::future::ready(())
    }));
    Running { kind: C::Resource::KIND, unlisted: watch.unlisted, task }
}

fn forget<C: Controller>(controller: &C, object: &Stored<C::Resource>) {
    let key = ObjectKey::of(object);
    controller.context().objects.forget(C::Resource::KIND, &key);
    controller.deleted(&key, object.parse().0.as_ref().ok());
}

async fn reconcile<C: Controller>(
    stored: Arc<Stored<C::Resource>>,
    controller: Arc<C>,
    store: Store<Stored<C::Resource>>,
) -> Result<Action, Infallible> {
    let (kind, key, context) = (C::Resource::KIND, ObjectKey::of(&*stored), controller.context());
    let timer = context.metrics.reconcile_started(kind);
    let object = stored.parse();
    let attempt = Reconciler::run(&*controller, &key, &object);
    let result = match tokio::time::timeout(RECONCILE_TIMEOUT, attempt).await {
        // Nothing can be created in a terminating namespace, and the resource will be deleted with it.
        Ok(Err(ReconcileError::Kubernetes(error))) if is_namespace_terminating(&error) => {
            Ok(Action::await_change())
        }
        Ok(result) => result,
        Err(_) => Err(ReconcileError::TimedOut),
    };
    let action = match result {
        Ok(action) => {
            timer.succeeded();
            context.objects.update(kind, &key, |state| state.succeeded(now_seconds()));
            action
        }
        Err(ReconcileError::Postponed(wait)) => Action::requeue(wait),
        Err(error) => {
            timer.failed(error.class());
            let mut wait = context.objects.update(kind, &key, ObjectState::failed);
            if matches!(error, ReconcileError::Waiting(_)) {
                wait = wait.min(WAITING_MAX);
            }
            tracing::warn!(kind, object = %key, %error, wait_seconds = wait.as_secs_f32(), "reconcile failed");
            Action::requeue(wait)
        }
    };
    // The resource was deleted in the meantime. Remove the state that this reconcile has stored.
    if store.get(&ObjectRef::from_obj(&*stored)).is_none() {
        forget(&*controller, &stored.last_seen());
    }
    Ok(action)
}

/// One reconcile of one resource.
pub(crate) struct Reconciler<'a, C: Controller> {
    pub controller: &'a C,
    pub context: &'a Context,
    pub key: ObjectKey,
    pub object: &'a C::Resource,
    /// As last written.
    pub status: <C::Resource as HasStatus>::Status,
}

impl<'a, C: Controller> Reconciler<'a, C> {
    pub(crate) async fn run(
        controller: &'a C,
        key: &ObjectKey,
        object: &'a Guarded<C::Resource>,
    ) -> Result<Action, ReconcileError> {
        let context = controller.context();
        if let Some(owner) = context.namespace_owners.other(&key.namespace).await? {
            let note = context.namespace_owners.explain(&key.namespace, &owner);
            warn_once::<C>(context, key, &object.meta().clone(), "ManagedByAnother", note).await;
            return Ok(Action::requeue(CHECK_PERIOD));
        }
        let object = match &object.0 {
            Ok(object) => object,
            Err(invalid) => return report_invalid::<C>(context, key, object, &invalid.error).await,
        };
        let status = context.objects.current_status(object);
        let mut reconciler = Self { controller, context, key: key.clone(), object, status };
        let result = if is_deleted(object) {
            C::cleanup(&mut reconciler).await
        } else if is_paused(object) {
            reconciler.report_paused().await
        } else {
            C::reconcile(&mut reconciler).await
        };
        match result {
            Err(ReconcileError::Kafka(ClientError::Closed)) => Ok(Action::requeue(CLOSED_DELAY)),
            Err(error) => {
                if let Some(problem) = error.problem() {
                    reconciler.report(problem).await?;
                }
                match error {
                    ReconcileError::Rejected(_) => Ok(Action::requeue(RESYNC_PERIOD)),
                    error => Err(error),
                }
            }
            result => result,
        }
    }

    /// Sets `Ready` to false. Emits an Event if the reason is new, except for errors that pass or concern a
    /// whole cluster.
    pub(crate) async fn report(&mut self, problem: Problem) -> Result<(), ReconcileError> {
        let ready = is_false(READY, problem.reason, problem.message);
        if has_new_reason(self.status.conditions(), &ready)
            && ![CLUSTER_NOT_READY, CLUSTER_RESTORING, BROKER_ERROR].contains(&problem.reason)
        {
            self.warn(problem.reason, ready.message.clone()).await;
        }
        self.update_conditions(vec![ready]).await
    }

    /// `Ready` keeps its status while the resource is paused.
    async fn report_paused(&mut self) -> Result<Action, ReconcileError> {
        let message = format!(
            "the {} is not changed while the annotation millrace.dev/pause is set",
            C::Resource::NOUN
        );
        let ready = find(self.status.conditions(), READY).map(|ready| ready.status);
        let ready = ready.map(|status| condition(READY, status, "Paused", &message));
        let paused = is_true(PAUSED, "Annotated", &message);
        self.update_conditions(ready.into_iter().chain([paused]).collect()).await?;
        C::pause(self).await?;
        Ok(Action::requeue(RESYNC_PERIOD))
    }

    pub(crate) async fn update_conditions(&mut self, new: Vec<Condition>) -> Result<(), ReconcileError> {
        let mut status = update_conditions(&self.status, new, self.generation(), Timestamp::now());
        C::expire(&mut status);
        self.update_status(status).await
    }

    /// Writes the status if it has changed.
    pub(crate) async fn update_status(
        &mut self,
        status: <C::Resource as HasStatus>::Status,
    ) -> Result<(), ReconcileError> {
        let (context, kind) = (self.context, C::Resource::KIND);
        context.objects.update(kind, &self.key, |state| state.set_conditions(status.conditions()));
        status::apply::<C::Resource>(&context.client, &context.objects, &self.key, &self.status, &status)
            .await?;
        self.status = status;
        Ok(())
    }

    pub(crate) fn generation(&self) -> Option<i64> {
        self.object.meta().generation
    }

    /// Adds or removes the finalizer. Returns `false` if the resource does not exist any more.
    pub(crate) async fn set_finalizer(&self, wanted: bool) -> Result<bool, ReconcileError> {
        if finalizer::is_set(self.object) == wanted {
            return Ok(true);
        }
        match finalizer::set::<C::Resource>(&self.context.client, self.object, wanted).await {
            // The finalizers were changed at the same time.
            Err(error) if has_code(&error, 422) => Err(ReconcileError::busy()),
            result => Ok(result?),
        }
    }

    pub(crate) async fn event(&self, reason: &str, note: String) {
        self.context.events.publish(EventType::Normal, &self.reference(), reason, note).await;
    }

    pub(crate) async fn warn(&self, reason: &str, note: String) {
        self.context.events.publish(EventType::Warning, &self.reference(), reason, note).await;
    }

    pub(crate) async fn publish(&self, events: Vec<events::Event>) {
        for events::Event { is_warning, reason, note } in events {
            let type_ = if is_warning { EventType::Warning } else { EventType::Normal };
            self.context.events.publish(type_, &self.reference(), &reason, note).await;
        }
    }

    fn reference(&self) -> ObjectReference {
        reference(C::Resource::KIND, &self.key, self.object.meta().uid.clone())
    }

    /// Emits a warning for a condition that is not True and has a new reason.
    pub(crate) async fn warn_if_new(&self, condition: Option<&Condition>) {
        if let Some(condition) = condition.filter(|condition| condition.status != ConditionStatus::True)
            && has_new_reason(self.status.conditions(), condition)
        {
            self.warn(&condition.reason, condition.message.clone()).await;
        }
    }
}

/// For a warning that no condition records. It is repeated only when Kubernetes is about to delete its Event.
pub(crate) async fn warn_once<C: Controller>(
    context: &Context,
    key: &ObjectKey,
    meta: &ObjectMeta,
    reason: &str,
    note: String,
) {
    if context.objects.update(C::Resource::KIND, key, |state| state.is_due(&note)) {
        let regarding = reference(C::Resource::KIND, key, meta.uid.clone());
        context.events.publish(EventType::Warning, &regarding, reason, note).await;
    }
}

/// The resource that an Event is about.
pub(crate) fn reference(kind: &str, key: &ObjectKey, uid: Option<String>) -> ObjectReference {
    ObjectReference {
        api_version: Some(millrace_crds::API_VERSION.to_owned()),
        kind: Some(kind.to_owned()),
        namespace: Some(key.namespace.clone()),
        name: Some(key.name.clone()),
        uid,
        ..ObjectReference::default()
    }
}

/// Reports a resource that does not match its type, for example after a downgrade of the
/// CustomResourceDefinitions. If it is being deleted, removes only the finalizer.
async fn report_invalid<C: Controller>(
    context: &Context,
    key: &ObjectKey,
    object: &Guarded<C::Resource>,
    error: &str,
) -> Result<Action, ReconcileError> {
    let (meta, kind) = (object.meta(), C::Resource::KIND);
    if is_deleted(object) {
        if finalizer::is_set(object) {
            finalizer::remove_from_invalid::<C::Resource>(&context.client, object).await?;
        }
        return Ok(Action::await_change());
    }
    tracing::warn!(kind, object = %key, error, "invalid resource");
    let resource = ApiResource::erase::<C::Resource>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), &key.namespace, &resource);
    // The operator has no permission for `get`.
    let by_name = ListParams::default().fields(&format!("metadata.name={}", key.name));
    let Some(current) = api.list(&by_name).await?.items.into_iter().next() else {
        return Ok(Action::await_change());
    };
    let message = format!("invalid resource: {error}");
    let conditions = conditions_of_invalid(&current, &message, Timestamp::now());
    context.objects.update(kind, key, |state| state.set_conditions(&conditions));
    // Server-side apply cannot merge into an object that does not match its schema.
    let patch = json!({ "status": { "conditions": conditions } });
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    let written = ignore_not_found(api.patch_status(&key.name, &params, &Patch::Merge(&patch)).await);
    if written.as_ref().is_err_and(|error| has_code(error, 422)) {
        // If a validation rule fails, the API server rejects every change until the spec is valid.
        warn_once::<C>(context, key, meta, UNREADABLE, message).await;
    }
    written?;
    Ok(Action::await_change())
}

const UNREADABLE: &str = "Unreadable";

/// The conditions of a resource that does not match its type.
fn conditions_of_invalid(object: &DynamicObject, message: &str, now: Timestamp) -> Vec<Condition> {
    let before: Vec<Condition> = Vec::deserialize(&object.data["status"]["conditions"]).unwrap_or_default();
    merge_conditions(&before, vec![is_false(READY, UNREADABLE, message)], object.metadata.generation, now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_resource_keeps_its_other_conditions() {
        let condition = |type_: &str| json!({ "type": type_, "status": "True", "reason": "", "message": "", "lastTransitionTime": "" });
        let object = json!({
            "metadata": { "name": "main", "generation": 2 },
            "spec": { "replicas": "many" },
            "status": { "conditions": [condition(READY), condition("InsecureListeners")] },
        });
        let object: DynamicObject = serde_json::from_value(object).unwrap();
        let conditions = conditions_of_invalid(&object, "invalid resource", Timestamp::UNIX_EPOCH);
        let shown = conditions.iter().map(|one| (one.type_.as_str(), one.status)).collect::<Vec<_>>();
        assert_eq!(shown, [(READY, ConditionStatus::False), ("InsecureListeners", ConditionStatus::True)]);
    }
}
