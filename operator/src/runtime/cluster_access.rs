//! Decides whether a resource may use its cluster now.

use std::sync::Arc;
use std::time::Duration;

use crate::kafka::cluster::ClusterObservation;
use crate::kafka::monitor::{ClusterMonitor, Health};
use crate::kubernetes::error::ReconcileError;
use crate::model::conditions::{CLUSTER_NOT_READY, CLUSTER_RESTORING, RESOURCE_CONFLICT};
use crate::model::problem::Problem;
use crate::model::resource::{ManagedResource, ObjectKey};
use crate::runtime::controller::{Controller, Reconciler};
use crate::runtime::index::{Claims, ClusterEntry, KafkaEntity};

/// Requeue delay while a cluster has not responded yet. Its first response queues the resource earlier.
pub(super) const FIRST_RESPONSE_WAIT: Duration = Duration::from_secs(60);
/// Requeue delay while it is unknown whether a cluster is being restored.
const BACKUP_WAIT: Duration = Duration::from_secs(5);

impl<C: Controller> Reconciler<'_, C> {
    /// The cluster, if the resource may use it and owns its entity.
    pub(crate) fn cluster_of_owner(
        &self,
        claims: &Claims<KafkaEntity>,
        entity: &KafkaEntity,
    ) -> Result<ClusterEntry, Problem> {
        let (index, key) = (&self.context.index, &entity.cluster);
        if index.is_invalid_cluster(key) {
            return Err(Problem::new("ClusterUnreadable", invalid_cluster(key)));
        }
        let found = index.cluster(key).ok_or_else(|| not_found(key, index.cluster_with_name(&key.name)))?;
        let cluster = accessible(found, key, &self.key.namespace)?;
        if let Some(owner) = index.owner(claims, entity).filter(|owner| *owner != self.key) {
            let message = format!(
                "{} {owner} already manages {:?}; delete one of the two resources",
                C::Resource::KIND,
                entity.name
            );
            return Err(Problem::new(RESOURCE_CONFLICT, message));
        }
        Ok(cluster)
    }

    /// The monitor of the cluster, if the brokers respond and the cluster is not being restored.
    pub(crate) fn reachable(
        &self,
        key: &ObjectKey,
        cluster: &ClusterEntry,
    ) -> Result<Arc<ClusterMonitor>, ReconcileError> {
        let monitor = self.context.monitors.get(key, cluster)?;
        match monitor.health() {
            Health::Reachable => check_restore(key, cluster, monitor.cluster().as_deref()).map(|()| monitor),
            // The status stays as it is: otherwise, a restart of the operator would change every status
            // twice.
            Health::Unknown => Err(ReconcileError::Postponed(FIRST_RESPONSE_WAIT)),
            Health::Unreachable(reason) => Err(Problem::new(CLUSTER_NOT_READY, reason).into()),
        }
    }
}

/// Topics, groups and users do not change while their cluster is being migrated or restored, or while it may be.
pub(super) fn check_restore(
    key: &ObjectKey,
    cluster: &ClusterEntry,
    seen: Option<&ClusterObservation>,
) -> Result<(), ReconcileError> {
    if cluster.is_migrating {
        let message = format!("BrokerCluster {key} has not taken Kafka over yet; see its condition Migrated");
        return Err(Problem::new(CLUSTER_NOT_READY, message).into());
    }
    match seen.and_then(|seen| seen.backup.as_ref()) {
        Some(backup) if backup.restore.is_some() => {
            let message =
                format!("BrokerCluster {key} is being restored from a backup; see its condition Restored");
            Err(Problem::new(CLUSTER_RESTORING, message).into())
        }
        None if cluster.has_object_storage => Err(ReconcileError::Postponed(BACKUP_WAIT)),
        _ => Ok(()),
    }
}

pub(crate) fn invalid_cluster(cluster: &ObjectKey) -> String {
    format!("BrokerCluster {cluster} is invalid; its status contains the error")
}

/// `elsewhere` is a cluster with the same name in another namespace.
fn not_found(key: &ObjectKey, elsewhere: Option<ObjectKey>) -> Problem {
    let message = match elsewhere {
        None => format!("BrokerCluster {key} does not exist in the namespaces that the operator watches"),
        Some(ObjectKey { namespace, name }) => format!(
            "BrokerCluster {key} does not exist, but {namespace}/{name} does; to use that cluster, create this resource again, \
             either in namespace {namespace}, or with clusterRef: {{name: {name}, namespace: {namespace}}} if the cluster's \
             spec.allowedNamespaces has this namespace"
        ),
    };
    Problem::new("ClusterNotFound", message)
}

/// The cluster, if resources of `namespace` may use it.
fn accessible(cluster: ClusterEntry, key: &ObjectKey, namespace: &str) -> Result<ClusterEntry, Problem> {
    let problem = |reason, message| Err(Problem::new(reason, format!("BrokerCluster {key} {message}")));
    if !cluster.allows(key, namespace) {
        let message =
            format!("does not allow namespace {namespace}; add it to the cluster's spec.allowedNamespaces");
        return problem("NamespaceNotAllowed", message);
    }
    if cluster.is_deleted {
        return problem("ClusterDeleting", "is being deleted".to_owned());
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_cluster_names_one_with_its_name_in_another_namespace() {
        let key = ObjectKey::new("shop", "main");
        assert!(not_found(&key, None).message.ends_with("in the namespaces that the operator watches"));
        let message = not_found(&key, Some(ObjectKey::new("infra", "main"))).message;
        assert!(
            message.starts_with("BrokerCluster shop/main does not exist, but infra/main does"),
            "{message}"
        );
        assert!(message.contains("clusterRef: {name: main, namespace: infra}"), "{message}");
    }

    #[test]
    fn a_resource_can_use_a_cluster_that_allows_its_namespace_and_is_not_deleted() {
        let key = ObjectKey::new("infra", "main");
        let cluster = |is_deleted, allowed: &str| {
            let allowed_namespaces = vec![allowed.to_owned()];
            ClusterEntry { is_deleted, allowed_namespaces, ..ClusterEntry::default() }
        };
        let reason = |cluster| accessible(cluster, &key, "shop").map_err(|problem| problem.reason).err();
        assert_eq!(reason(cluster(false, "billing")), Some("NamespaceNotAllowed"));
        assert_eq!(reason(cluster(true, "shop")), Some("ClusterDeleting"));
        assert_eq!(reason(cluster(false, "shop")), None);
    }

    #[test]
    fn nothing_changes_while_a_cluster_is_or_may_be_restored() {
        use crate::kafka::backup::{BackupObservation, RestoreProgress};
        let check = |has_object_storage, backup| {
            let (quorum, replication) = Default::default();
            let seen =
                ClusterObservation { id: "id".into(), brokers: Vec::new(), quorum, replication, backup };
            let cluster = ClusterEntry { has_object_storage, ..ClusterEntry::default() };
            check_restore(&ObjectKey::new("shop", "main"), &cluster, Some(&seen))
        };
        let restoring = BackupObservation { restore: Some(RestoreProgress::default()), ..Default::default() };
        assert_eq!(check(true, Some(restoring)).unwrap_err().problem().unwrap().reason, CLUSTER_RESTORING);
        assert!(matches!(check(true, None), Err(ReconcileError::Postponed(_))));
        assert!(check(true, Some(BackupObservation::default())).is_ok() && check(false, None).is_ok());
    }
}
