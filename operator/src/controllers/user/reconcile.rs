//! Reconciles Users.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::runtime::controller::{Action, Controller as Runner};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Resource, ResourceExt};
use millrace_client::{Admin, ClientError, QuotaMatch};
use millrace_crds::{ConditionStatus, User, UserLogin, UserStatus};
use millrace_metadata::acls::AclFilter;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::apply::{self, observe};
use super::leftovers;
use super::plan::{UserChange, restrictions};
use super::polling::PolledSecrets;
use super::secret::{ClientSettings, Credential, Files, KEYS, chosen_secret_name};
use super::source;
use super::validate::{COMMON_NAME, Quotas, ValidatedUser, entity, principal, validate};
use crate::certificates::ClientAccess;
use crate::kafka::acls;
use crate::kubernetes::apply::ownership_conflict;
use crate::kubernetes::error::{ReconcileError, ignore_not_found};
use crate::kubernetes::finalizer;
use crate::kubernetes::stored::Stored;
use crate::model::conditions::{CLUSTER_NOT_READY, READY, find, has, is_true, rfc3339, update_conditions};
use crate::model::names::is_of_cluster;
use crate::model::problem::Problem;
use crate::model::resource::{FIELD_MANAGER, MANAGED_BY, ManagedResource, ObjectKey, is_deleted};
use crate::model::scope::{Scope, prefixes};
use crate::runtime::cluster_access::invalid_cluster;
use crate::runtime::context::Context;
use crate::runtime::controller::{Controller, RESYNC_PERIOD, Reconciler};
use crate::runtime::deletion::Kept;
use crate::runtime::index::{Claim, ClusterEntry, KafkaEntity, ReconcileQueue};

/// How long after the start Users wait silently for the first reconcile of their cluster.
const STARTUP_WAIT: Duration = Duration::from_secs(60);
const SECRET_CONFLICT: &str = "SecretConflict";

type UserReconciler<'a> = Reconciler<'a, UserController>;

pub(crate) struct UserController {
    context: Arc<Context>,
    started: Instant,
    /// The Users that have set the rights of their principal, and will remove them.
    applied: Mutex<HashSet<ObjectKey>>,
    secrets: PolledSecrets,
}

impl UserController {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            started: Instant::now(),
            applied: Mutex::default(),
            secrets: PolledSecrets::default(),
        }
    }
}

impl Controller for UserController {
    type Resource = User;
    const CONCURRENCY: u16 = 64;

    fn context(&self) -> &Context {
        &self.context
    }

    fn queue(&self) -> &ReconcileQueue {
        &self.context.index.user_queue
    }

    fn changed(&self, key: &ObjectKey, user: Option<&User>) {
        let Some(user) = user else { return };
        let has_principal = user.status.as_ref().is_some_and(|status| status.principal.is_some());
        if has_principal && finalizer::is_set(user) && !is_deleted(user) {
            self.applied.lock().insert(key.clone());
        } else {
            self.applied.lock().remove(key);
        }
        if let Ok(entity) = entity(user) {
            self.context.index.users.set(key, Claim::new(entity, user, finalizer::is_set(user)));
        }
        // From the status, so that the metric also exists for a User that is paused or cannot be reconciled.
        let expiry =
            user.status.as_ref().and_then(|it| it.certificate_expiry.as_ref()?.parse::<Timestamp>().ok());
        let expiry = expiry.map(|time| time.as_second() as f64);
        self.context.objects.update(User::KIND, key, |state| state.certificate_expiry = expiry);
    }

    fn deleted(&self, key: &ObjectKey, _: Option<&User>) {
        self.applied.lock().remove(key);
        self.secrets.forget(key);
        self.context.index.users.remove(key);
    }

    async fn reconcile(reconciler: &mut UserReconciler<'_>) -> Result<Action, ReconcileError> {
        let entity = entity(reconciler.object).map_err(|Problem { reason, message }| {
            Problem::new(
                reason,
                format!("{message}. The name cannot change, so delete this User before you apply it again"),
            )
        })?;
        let cluster = reconciler.secured_cluster(&entity).await?;
        let access = reconciler.client_access(&entity.cluster, &cluster)?;
        let monitor = reconciler.reachable(&entity.cluster, &cluster)?;
        let _permit = monitor.user_permits.try_acquire().map_err(|_| ReconcileError::busy())?;
        if !reconciler.set_finalizer(true).await? {
            return Ok(Action::await_change());
        }
        monitor.while_open(reconciler.apply_user(monitor.admin(), &entity, &cluster, &access)).await
    }

    /// Otherwise a namespace could keep rights that the cluster has taken away.
    async fn pause(reconciler: &mut UserReconciler<'_>) -> Result<(), ReconcileError> {
        let revoked = async {
            let entity = entity(reconciler.object)?;
            let cluster = reconciler.secured_cluster(&entity).await?;
            let monitor = reconciler.reachable(&entity.cluster, &cluster)?;
            monitor.while_open(reconciler.revoke_refused(monitor.admin(), &entity, &cluster)).await
        };
        match revoked.await {
            Err(ReconcileError::Rejected(_)) => Ok(()),
            result => result,
        }
    }

    async fn cleanup(reconciler: &mut UserReconciler<'_>) -> Result<Action, ReconcileError> {
        // Such a User has written nothing. Its principal may be in use, as after a takeover or a restore.
        let status = &reconciler.status;
        let is_refused = status.principal.is_none()
            && find(&status.conditions, READY).is_some_and(|ready| ready.reason == SECRET_CONFLICT);
        if let (true, Ok(entity)) =
            (finalizer::is_set(reconciler.object) && !is_refused, entity(reconciler.object))
            && let Err(error) = reconciler.remove_user(&entity).await
        {
            let Some(problem) = error.problem() else { return Err(error) };
            if !reconciler.abandons_cleanup().await? {
                let message = format!("the user cannot be removed from the brokers: {}", problem.message);
                return reconciler.wait_for(Problem::new("DeletionBlocked", message)).await;
            }
            tracing::warn!(user = %reconciler.key, "the user stays on the brokers: {}", problem.message);
        }
        reconciler.delete_secret().await?;
        reconciler.set_finalizer(false).await?;
        Ok(Action::await_change())
    }

    fn watch_children(&self, runner: Runner<Stored<User>>) -> Runner<Stored<User>> {
        let changes = self.secrets.clone().changes(self.context.client.clone());
        runner.reconcile_on(changes.map(|user| ObjectRef::new(&user.name).within(&user.namespace)))
    }
}

impl UserReconciler<'_> {
    /// The cluster, if the User may use it. If its namespace is no longer allowed, the user is removed from the brokers.
    async fn secured_cluster(&mut self, entity: &KafkaEntity) -> Result<ClusterEntry, ReconcileError> {
        let context = self.context;
        let (index, key) = (&context.index, &entity.cluster);
        // The namespace can remove the finalizer, but cannot change the status.
        if (finalizer::is_set(self.object) || self.status.principal.is_some())
            && index.cluster(key).is_some_and(|cluster| !cluster.allows(key, &self.key.namespace))
        {
            self.remove_user(entity).await?;
            let status = UserStatus { principal: None, ..self.status.clone() };
            self.update_status(status).await?;
            self.set_finalizer(false).await?;
        }
        let cluster = self.cluster_of_owner(&index.users, entity)?;
        if cluster.security.is_none() {
            let message =
                format!("BrokerCluster {key} has no logins; set spec.security: {{plaintext: false}} there");
            return Err(Problem::new("SecurityDisabled", message).into());
        }
        Ok(cluster)
    }

    fn client_access(
        &self,
        key: &ObjectKey,
        cluster: &ClusterEntry,
    ) -> Result<Arc<ClientAccess>, ReconcileError> {
        self.context.certificates.client_access(key, &cluster.uid).ok_or_else(|| {
            let is_ready = has(&self.status.conditions, READY, ConditionStatus::True);
            match STARTUP_WAIT.checked_sub(self.controller.started.elapsed()) {
                Some(wait) if is_ready => ReconcileError::Postponed(wait),
                _ => {
                    let message =
                        format!("BrokerCluster {key} is paused or not secured yet; see its conditions");
                    Problem::new(CLUSTER_NOT_READY, message).into()
                }
            }
        })
    }

    /// Calls `decide` with what the namespace may grant. `None` in the namespace of the cluster, which may grant everything.
    fn with_scope<T>(
        &self,
        key: &ObjectKey,
        cluster: &ClusterEntry,
        decide: impl FnOnce(&Scope<'_>) -> T,
    ) -> Option<T> {
        let namespace = &self.key.namespace;
        let assigned = cluster.security.as_ref().map(prefixes).unwrap_or_default();
        let has_created = |name: &str| {
            self.context
                .index
                .has_created(namespace, &KafkaEntity { cluster: key.clone(), name: name.to_owned() })
        };
        (*namespace != key.namespace)
            .then(|| decide(&Scope { namespace, prefixes: &assigned, has_created: &has_created }))
    }

    /// The user's name in ACLs and quotas.
    fn name_in(&self, cluster: &ClusterEntry, entity: &KafkaEntity) -> String {
        let is_subject = cluster.keeps_subjects && self.object.spec.login == Some(UserLogin::Certificate);
        if is_subject { format!("{COMMON_NAME}{}", entity.name) } else { entity.name.clone() }
    }

    /// Another login can change that name, and the earlier credential must not keep its rights.
    async fn remove_earlier_name(
        &self,
        admin: &Admin,
        cluster: &ClusterEntry,
        name: &str,
    ) -> Result<(), ClientError> {
        let earlier = self.status.principal.as_deref().and_then(|principal| principal.strip_prefix("User:"));
        match earlier.filter(|earlier| cluster.keeps_subjects && *earlier != name) {
            Some(earlier) => apply::remove(admin, earlier).await,
            None => Ok(()),
        }
    }

    /// Deletes the ACLs that the namespace may not grant, whatever the spec says.
    async fn revoke_refused(
        &self,
        admin: &Admin,
        entity: &KafkaEntity,
        cluster: &ClusterEntry,
    ) -> Result<(), ReconcileError> {
        if self.key.namespace == entity.cluster.namespace {
            return Ok(());
        }
        let existing =
            acls::describe(admin, &acls::of_principal(principal(&self.name_in(cluster, entity)))).await?;
        let refused = self.with_scope(&entity.cluster, cluster, |scope| {
            Vec::from_iter(existing.into_iter().filter(|acl| scope.refusal(acl).is_some()))
        });
        if let Some(refused) = refused.filter(|refused| !refused.is_empty()) {
            acls::delete(admin, &Vec::from_iter(refused.iter().cloned().map(AclFilter::from))).await?;
            self.warn("AclsRevoked", UserChange::DeleteAcls(refused).to_string()).await;
        }
        Ok(())
    }

    /// Takes away the rights that the spec no longer gives, for a User whose Secret prevents other changes.
    async fn apply_restrictions(&self, admin: &Admin, user: &ValidatedUser) -> Result<(), ReconcileError> {
        if self.status.principal.is_none() {
            return Ok(());
        }
        let existing = acls::describe(admin, &acls::of_principal(principal(&user.name))).await?;
        for change in restrictions(&user.acls, &existing) {
            apply::execute(admin, &user.name, &Credential::External, &change, false).await?;
            self.event(change.reason(), change.to_string()).await;
        }
        Ok(())
    }

    async fn apply_user(
        &mut self,
        admin: &Admin,
        entity: &KafkaEntity,
        cluster: &ClusterEntry,
        access: &ClientAccess,
    ) -> Result<Action, ReconcileError> {
        // First, so that an invalid spec or Secret does not keep them.
        self.revoke_refused(admin, entity, cluster).await?;
        let mut user = validate(&self.key, &self.object.spec)?.renamed(self.name_in(cluster, entity));
        self.remove_earlier_name(admin, cluster, &user.name).await?;
        let has_tokens = cluster.security.as_ref().is_some_and(|it| it.service_account_tokens != Some(false));
        if user.login == UserLogin::ServiceAccount && !has_tokens {
            let message =
                format!("BrokerCluster {} has spec.security.serviceAccountTokens: false", entity.cluster);
            return Err(Problem::new("TokensDisabled", message).into());
        }
        let (name, now) = (chosen_secret_name(&self.key.name, &self.object.spec), Timestamp::now());
        let (polled, client) = (&self.controller.secrets, &self.context.client);
        polled.forget(&self.key);
        let secret = polled.read(client, &self.key, &name).await?;
        let uid = self.object.uid().unwrap_or_default();
        if let Some(message) = secret.as_ref().and_then(|secret| secret_conflict(secret, &uid)) {
            self.apply_restrictions(admin, &user).await?;
            return self.wait_for(Problem::new(SECRET_CONFLICT, message)).await;
        }
        let mut current = secret.as_ref().map(files).unwrap_or_default();
        let mut unlabelled = String::new();
        let supplied = match &self.object.spec.password_from {
            Some(from) => {
                let found = polled.read(client, &self.key, &from.name).await?;
                let supplied = source::password(from, found.as_ref(), &self.status, current.get("password"));
                supplied.map(|supplied| {
                    current.insert("password".to_owned(), supplied.password);
                    unlabelled = supplied.unlabelled;
                })
            }
            None => Ok(()),
        };
        let seconds = now.as_second().unsigned_abs();
        let settings = match supplied.and_then(|()| ClientSettings::new(&user, access, &current, seconds)) {
            Ok(settings) => settings,
            Err(problem) => {
                self.apply_restrictions(admin, &user).await?;
                return self.wait_for(problem).await;
            }
        };

        let observed = observe(admin, &user.name).await?;
        // A password that works is replaced only if the new one can be stored.
        if settings.is_new && !observed.passwords.is_empty() {
            let checked = self.write_secret(secret.clone(), &settings.files(), true).await;
            if checked.is_err() {
                self.apply_restrictions(admin, &user).await?;
            }
            checked?;
        }
        let needs_defaults = self.key.namespace != entity.cluster.namespace && !user.quotas.is_empty();
        let defaults =
            if needs_defaults { apply::quotas(admin, QuotaMatch::Default).await? } else { Quotas::new() };
        let refusal = self.with_scope(&entity.cluster, cluster, |scope| {
            scope.restrict(&mut user, &observed.acls, &defaults)
        });
        // A generated password changes only when somebody deletes its Secret, which is how a leak is answered.
        let spec = &self.object.spec;
        let closes_connections = spec.close_connections_on_rotation.unwrap_or(spec.password_from.is_none());
        let outcome = apply::apply(admin, &user, &settings, observed, closes_connections).await;
        // Last, so that a pod that waits for the Secret can log in at once.
        let written = self.write_secret(secret, &settings.files(), false).await;
        for change in &outcome.applied {
            self.event(change.reason(), change.to_string()).await;
        }
        written?;

        let certificate_expiry = match settings.credential {
            Credential::Certificate(_, expiry) => {
                Timestamp::from_second(expiry.cast_signed()).ok().map(rfc3339)
            }
            _ => None,
        };
        if let (true, Some(expiry)) = (settings.is_new, &certificate_expiry) {
            self.event(
                "CertificateIssued",
                format!("the certificate in Secret {name} is valid until {expiry}"),
            )
            .await;
        }
        if certificate_expiry.is_none() {
            self.warn_of(leftovers::certificate(&self.status)).await;
        }
        let ready = is_true(READY, "Ready", format!("Secret {name} has the settings for clients"));
        let (principal, secret_name) = (Some(principal(&user.name)), Some(name));
        let status = UserStatus {
            principal,
            secret_name,
            certificate_expiry,
            unlabelled_password_source: Some(unlabelled),
            ..self.status.clone()
        };
        if let Some(error) = outcome.error.map(ReconcileError::from).or(refusal.flatten().map(Into::into)) {
            self.update_status(status).await?;
            return Err(error);
        }
        self.update_status(update_conditions(&status, vec![ready], self.generation(), now)).await?;
        Ok(Action::requeue(RESYNC_PERIOD))
    }

    /// Reports a problem whose end no watch reports, such as one of the Secret.
    async fn wait_for(&mut self, problem: Problem) -> Result<Action, ReconcileError> {
        self.report(problem.clone()).await?;
        Err(ReconcileError::Waiting(problem.message))
    }

    async fn warn_of(&self, leftover: Option<Problem>) {
        if let Some(Problem { reason, message }) = leftover {
            self.warn(reason, message).await;
        }
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.context.client.clone(), &self.key.namespace)
    }

    /// Fails with a conflict if the Secret is no longer `read`, so that one of another application is never overwritten.
    async fn write_secret(&self, read: Option<Secret>, wanted: &Files, dry_run: bool) -> kube::Result<()> {
        let owner = self.object.controller_owner_ref(&()).unwrap_or_default();
        let encode = |(name, text): (&String, &millrace_security::Secret)| {
            (name.clone(), ByteString(text.expose().into()))
        };
        let data: BTreeMap<String, ByteString> = wanted.iter().map(encode).collect();
        let field_manager = Some(FIELD_MANAGER.to_owned());
        let labels = BTreeMap::from([(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned())]);
        let remember = |written: Secret| {
            if !dry_run {
                self.controller.secrets.remember(&self.key, &written.name_any(), Some(&written));
            }
        };
        let Some(read) = read else {
            let metadata = ObjectMeta {
                name: Some(chosen_secret_name(&self.key.name, &self.object.spec)),
                labels: Some(labels),
                owner_references: Some(vec![owner]),
                ..ObjectMeta::default()
            };
            let secret = Secret { metadata, data: Some(data), ..Secret::default() };
            return self
                .secrets()
                .create(&PostParams { field_manager, dry_run }, &secret)
                .await
                .map(remember);
        };
        let is_labelled = read.labels().get(MANAGED_BY.0) == labels.get(MANAGED_BY.0);
        let mut owners = read.owner_references().to_vec();
        if owners.iter().all(|other| other.uid != owner.uid) {
            owners.push(owner);
        } else if is_labelled && files(&read) == *wanted {
            return Ok(());
        }
        let mut changes = Value::from_iter(files(&read).into_keys().map(|name| (name, Value::Null)));
        for (name, bytes) in data {
            changes[name] = json!(bytes);
        }
        let metadata = json!({ "resourceVersion": read.resource_version(), "ownerReferences": owners, "labels": labels });
        let patch = Patch::Merge(json!({ "metadata": metadata, "data": changes }));
        let params = PatchParams { field_manager, dry_run, ..PatchParams::default() };
        self.secrets().patch(&read.name_any(), &params, &patch).await.map(remember)
    }

    /// Lets the Secret outlive the User, so that the returning User has the password that clients use.
    async fn release_secret(&self) -> kube::Result<()> {
        let name = chosen_secret_name(&self.key.name, &self.object.spec);
        let own = json!({ "$patch": "delete", "uid": self.object.uid() });
        let patch = Patch::Strategic(json!({ "metadata": { "ownerReferences": [own] } }));
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        ignore_not_found(self.secrets().patch_metadata(&name, &params, &patch).await).map(drop)
    }

    /// Kubernetes would delete it only later, and a new User of this name would have to wait for that.
    async fn delete_secret(&self) -> kube::Result<()> {
        let name = chosen_secret_name(&self.key.name, &self.object.spec);
        let Some(secret) = self.secrets().get_metadata_opt(&name).await? else { return Ok(()) };
        // An adopted Secret may still have its first owner.
        let is_own = matches!(secret.owner_references(), [owner] if Some(&owner.uid) == self.object.meta().uid.as_ref());
        // kubectl delete --cascade=orphan.
        if is_own && !self.object.finalizers().iter().any(|finalizer| finalizer == "orphan") {
            ignore_not_found(self.secrets().delete(&name, &DeleteParams::default()).await)?;
        }
        Ok(())
    }

    /// Removes the user from the brokers, unless another User has taken over its principal, or it is [`Kept`].
    async fn remove_user(&self, entity: &KafkaEntity) -> Result<(), ReconcileError> {
        let (index, key) = (&self.context.index, &entity.cluster);
        let successor = index.owner(&index.users, entity).filter(|owner| *owner != self.key);
        let is_taken_over = successor.as_ref().is_some_and(|it| self.controller.applied.lock().contains(it));
        if is_taken_over {
            return Ok(());
        }
        // A successor that takes longer than this waits is queued when this User goes, and creates its ACLs then.
        if let Some(reason) = self.why_kept(key).await? {
            if reason == Kept::DefinitionDeleted {
                self.release_secret().await?;
            }
            self.warn_of(leftovers::rights(&self.status, reason)).await;
            self.warn_of(leftovers::certificate(&self.status)).await;
            return Ok(());
        }
        let cluster =
            index.cluster(key).ok_or_else(|| Problem::new("ClusterUnreadable", invalid_cluster(key)))?;
        if cluster.security.is_some() {
            let monitor = self.reachable(key, &cluster)?;
            let _permit = monitor.user_permits.try_acquire().map_err(|_| ReconcileError::busy())?;
            let name = self.name_in(&cluster, entity);
            monitor.while_open(self.remove_earlier_name(monitor.admin(), &cluster, &name)).await?;
            monitor.while_open(apply::remove(monitor.admin(), &name)).await?;
            let note = format!("deleted the passwords, ACLs and quotas of {}", principal(&name));
            self.event("Deleted", note).await;
            self.warn_of(leftovers::certificate(&self.status)).await;
        }
        Ok(())
    }
}

/// Why the User with this uid may not write the Secret. No remedy deletes it, because clients may use its password.
fn secret_conflict(secret: &Secret, uid: &str) -> Option<String> {
    const OTHER_NAME: &str = "delete this User, and apply it with another secretName";
    let name = secret.name_any();
    // The Secrets of CAs may have no owner.
    if is_of_cluster(secret.labels()) {
        return Some(format!("Secret {name} belongs to a BrokerCluster; {OTHER_NAME}"));
    }
    let reason = ownership_conflict(&secret.metadata, uid)?;
    if secret.owner_references().iter().any(|owner| owner.controller == Some(true)) {
        return Some(format!(
            "Secret {name} cannot be written, because {reason}; {OTHER_NAME}. To keep the password, name {name} in passwordFrom"
        ));
    }
    Some(format!(
        "Secret {name} does not belong to this User. If it has another purpose, {OTHER_NAME}. To hand it over with its \
         password, stop the program that writes it, and run: kubectl -n {} label --overwrite secret {name} {}={}",
        secret.namespace().unwrap_or_default(),
        MANAGED_BY.0,
        MANAGED_BY.1
    ))
}

/// The operator's keys of a Secret.
fn files(secret: &Secret) -> Files {
    let text = |bytes: &ByteString| millrace_security::Secret::new(String::from_utf8_lossy(&bytes.0));
    let own = secret.data.iter().flatten().filter(|(name, _)| KEYS.contains(&name.as_str()));
    own.map(|(name, bytes)| (name.clone(), text(bytes))).collect()
}
