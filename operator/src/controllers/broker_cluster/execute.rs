//! Executes the planned actions. No other module writes to Kubernetes or to the brokers.

mod acls;
pub(crate) mod brokers;
mod certificates;
mod migration;
mod optional_api;
mod pods;
pub(super) mod volumes;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use millrace_client::ClientError;
use millrace_crds::{BrokerCluster, SecurityPhase};
use serde_json::json;

use super::plan::action::{Action, Outcome};
use super::plan::objects::{Change, Kind};
use super::security::PHASE_ANNOTATION;
use super::upgrades::Upgrades;
use crate::kafka::monitor::ClusterMonitor;
use crate::kubernetes::apply::{AppliedObjects, Child, apply, delete_own};
use crate::kubernetes::error::{ReconcileError, has_code, ignore_not_found};
use crate::model::resource::ObjectKey;
use crate::runtime::controller::{Controller, Reconciler};

pub(super) struct Executor<'a, 'r, C: Controller> {
    pub(super) reconciler: &'a mut Reconciler<'r, C>,
    pub(super) applied: &'a AppliedObjects,
    pub(super) upgrades: &'a Upgrades,
    /// `None` outside the stages of a pass, where no action needs the brokers.
    pub(super) monitor: Option<&'a ClusterMonitor>,
}

impl<C: Controller<Resource = BrokerCluster>> Executor<'_, '_, C> {
    pub(super) async fn execute(mut self, actions: Vec<Action>) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        for action in actions {
            self.execute_one(action, &mut outcome).await?;
        }
        Ok(outcome)
    }

    async fn execute_one(&mut self, action: Action, outcome: &mut Outcome) -> Result<(), ReconcileError> {
        let (context, key) = (self.reconciler.context, &self.reconciler.key);
        let (client, owner) = (&context.client, self.reconciler.object.uid().unwrap_or_default());
        let monitor = self.monitor.ok_or(ClientError::Closed);
        let claims = || volumes::ClaimDeleter { context, cluster: key, uid: Some(owner.clone()) };
        match action {
            Action::Fail(error) => return Err(error),

            Action::Object(change) => outcome.has_changed |= self.change(&change).await?,
            Action::ApplySecret(secret) => {
                _ = apply::<Secret>(client, self.applied, &owner, &secret.0).await?
            }
            Action::Release { service, secret, trusted } => {
                migration::release_secret(client, key, &secret, &trusted, &service).await?;
                migration::release_service(client, key, &service).await?;
            }
            Action::StoreState(map) => {
                _ = apply::<ConfigMap>(client, &AppliedObjects::default(), &owner, &map).await?
            }
            Action::ApplyOptional { group, kind, wanted } => {
                outcome.optional_objects =
                    optional_api::apply_all(client, key, &owner, group, kind, wanted).await?;
            }
            Action::Restart { pod, uid, note, is_repair } => {
                let monitor = monitor?;
                match pods::stop(client, key, &pod, &uid, is_repair).await {
                    Ok(Ok(())) => {
                        self.reconciler.event("Restarting", note).await;
                        monitor.poll_now();
                    }
                    Ok(Err(reason)) => outcome.eviction_refusal = Some(reason),
                    Err(error) if has_code(&error, 404) || has_code(&error, 409) => {
                        outcome.was_pod_replaced = true
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            Action::DeleteUnboundClaims(unused) => claims().delete_unbound(&unused).await?,
            Action::DeleteClaim(name) => claims().delete_drained(&name).await?,
            Action::AnnotateClaim(claim) => {
                ignore_not_found(volumes::patch(client, key, &claim.name, claim.patch()).await.map(drop))?;
            }
            Action::MarkClaim { name, is_secured } => {
                let phase = is_secured.then_some(SecurityPhase::Secured);
                let patch = json!({ "metadata": { "annotations": { PHASE_ANNOTATION: phase } } });
                ignore_not_found(volumes::patch(client, key, &name, patch).await.map(drop))?;
            }
            Action::ModifyClaim { name, class } => {
                match volumes::set_attributes_class(client, key, &name, &class).await? {
                    Ok(()) => outcome.resized_claims.push(name),
                    Err(rejection) => outcome.class_rejection = Some(rejection),
                }
            }
            Action::ResizeClaim { name, size } => {
                let patch = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
                match volumes::patch(client, key, &name, patch).await {
                    Ok(_) => {
                        self.reconciler
                            .event("VolumeGrowing", format!("requested {size} for volume {name}"))
                            .await;
                        outcome.resized_claims.push(name);
                    }
                    // The storage class or a quota does not allow it, or the claim was deleted.
                    Err(kube::Error::Api(status)) if [403, 404, 422].contains(&status.code) => {
                        outcome.resize_rejection = Some(status.message);
                    }
                    Err(error) => return Err(error.into()),
                }
            }

            Action::Brokers(request) => {
                for (reason, note) in brokers::send(monitor?, key, request, outcome).await? {
                    self.reconciler.event(reason, note).await;
                }
            }

            Action::Event(reason, note) => self.reconciler.event(reason, note).await,
            Action::Warning(reason, note) => self.reconciler.warn(&reason, note).await,
            Action::Log(message, error) => tracing::warn!(cluster = %key, %error, "{message}"),
            Action::Report(problem) => self.reconciler.report(problem).await?,
            Action::SetConditions(conditions) => self.reconciler.update_conditions(conditions).await?,
            Action::SetStatus(status) => self.reconciler.update_status(*status).await?,

            Action::PublishCertificates(current) => {
                certificates::publish(context, key, self.reconciler.object, &current.0)?
            }
            Action::ForgetCertificates => context.certificates.remove(key),
            Action::BeginUpgrade { is_ready } => outcome.upgrade = self.upgrades.begin(key, is_ready)?,
            Action::FollowRoll { mut upgrade, mut step, is_ready } => {
                let released = self.upgrades.follow_roll(key, &mut upgrade, &mut step, is_ready)?;
                self.reconciler.controller.queue().add(released);
                (outcome.upgrade, outcome.step) = (upgrade, Some(step));
            }
            Action::FinishUpgrade => self.reconciler.controller.queue().add(self.upgrades.finish(key)),
        }
        Ok(())
    }

    /// Returns whether the object changed.
    async fn change(&self, change: &Change) -> Result<bool, ReconcileError> {
        match change {
            Change::Apply(kind, _) | Change::Delete(kind, _) => match kind {
                Kind::ServiceAccount => self.write::<ServiceAccount>(change).await,
                Kind::Service => self.write::<Service>(change).await,
                Kind::PodDisruptionBudget => self.write::<PodDisruptionBudget>(change).await,
                Kind::NetworkPolicy => self.write::<NetworkPolicy>(change).await,
                Kind::ConfigMap => self.write::<ConfigMap>(change).await,
                Kind::StatefulSet => self.write::<StatefulSet>(change).await,
            },
            Change::Event(reason, note) => {
                self.reconciler.event(reason, note.clone()).await;
                Ok(false)
            }
        }
    }

    async fn write<K: Child>(&self, change: &Change) -> Result<bool, ReconcileError> {
        let (client, owner) =
            (&self.reconciler.context.client, self.reconciler.object.uid().unwrap_or_default());
        match change {
            Change::Apply(_, object) => apply::<K>(client, self.applied, &owner, object).await,
            Change::Delete(_, name) => {
                let key = ObjectKey::new(&self.reconciler.key.namespace, name);
                delete_own::<K>(client, &key, &owner).await
            }
            Change::Event(..) => Ok(false),
        }
    }
}
