//! Reads the state of a migration, and the cluster that is taken over.

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client};
use millrace_client::{
    Admin, ClientError, ConfigResource, ConfigSource, DescribeConfigsOptions, ListGroupsOptions, ResourceKind,
};
use millrace_crds::MigrationPhase;
use millrace_metadata::image::STREAMS_VERSION;
use serde_json::{Value, json};

use super::brokers::REQUEST_TIMEOUT;
use super::formats::RecordFormats;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::migration::{AUTHORIZATION_KEY, STATE_KEY};
use crate::controllers::broker_cluster::children::Children;
use crate::controllers::broker_cluster::migration::{Migration, State, object_name, starts_without_kafka};
use crate::controllers::broker_cluster::plan::observed::ClusterResource;
use crate::controllers::broker_cluster::plan::survey::{MixedCluster, Survey};
use crate::controllers::broker_cluster::security::PHASE_ANNOTATION;
use crate::kafka::cluster::{configs, quorum, replica_sets};
use crate::kafka::topics;
use crate::kubernetes::apply::{list, ownership_conflict};
use crate::kubernetes::error::{ReconcileError, ignore_not_found};
use crate::model::problem::{Problem, error_text};

/// Sets the state of the cluster's migration. That of an earlier cluster counts only if its volumes remain.
pub(crate) async fn load_state(
    client: &Client,
    cluster: &mut ValidatedCluster,
    children: &Children,
    resource: ClusterResource<'_>,
) -> Result<(), ReconcileError> {
    let (spec, status) = (&resource.object.spec, resource.status);
    let Some(migration) = &mut cluster.migration else {
        return check_not_inherited(client, resource, children).await;
    };
    let (api, name) = (
        Api::<ConfigMap>::namespaced(client.clone(), &cluster.key.namespace),
        object_name(&cluster.key.name),
    );
    let is_new =
        status.migration.is_none() && children.stateful_set.is_none() && children.claims_with_data.is_empty();
    let stored = api.get_opt(&name).await?.and_then(|map| map.data).filter(|_| !is_new).unwrap_or_default();
    match stored.get(STATE_KEY).map(|text| serde_json::from_str(text)) {
        Some(Ok(State { strimzi, .. })) if strimzi != migration.spec.strimzi => {
            let message = format!(
                "ConfigMap {name} and the volumes belong to the migration of Kafka {strimzi}; use another name"
            );
            return Err(Problem::new("InvalidMigration", message).into());
        }
        Some(Ok(state)) => migration.state = state,
        Some(Err(error)) => {
            return Err(Problem::new("InvalidMigration", format!("ConfigMap {name}: {error}")).into());
        }
        None => match status.migration.as_ref().map(|it| it.phase).unwrap_or_default() {
            phase @ (MigrationPhase::Checking | MigrationPhase::Returned | MigrationPhase::Completed) => {
                migration.state.phase = phase
            }
            _ => {
                let message = format!(
                    "ConfigMap {name} is missing, and only it says which replicas are copies; restore it"
                );
                return Err(Problem::new("InvalidMigration", message).into());
            }
        },
    }
    // Admission cannot compare a new BrokerCluster with its predecessor. Before the confirmation, the checks compare it with Kafka.
    let is_opened = stored.contains_key(AUTHORIZATION_KEY) && migration.spec.authorization.is_none();
    if is_opened && (migration.is_confirmed() || migration.has_joined() && status.cluster_id.is_none()) {
        let field = if spec.inherited.is_some() { "inherited" } else { "migration" };
        let message = format!(
            "the volumes belong to a cluster with authorization, and every client could now do everything; add \
             spec.{field}.authorization"
        );
        return Err(Problem::new("InvalidMigration", message).into());
    }
    if !migration.has_joined() && starts_without_kafka(spec) {
        check_kafka_is_gone(client, resource, migration).await?;
        if !children.claims_with_data.is_empty() && children.secured_volumes.is_empty() {
            let message = format!(
                "the volumes belong to a cluster without security, in which anyone could create users; delete this \
                 BrokerCluster, and first apply it with security only. If that cluster was secured, add the annotation \
                 {PHASE_ANNOTATION}=Secured to its volume claims"
            );
            return Err(Problem::new("InvalidMigration", message).into());
        }
        migration.state = State { phase: MigrationPhase::Completed, ..State::default() };
    }
    if spec.inherited.is_some() && migration.state.phase != MigrationPhase::Completed {
        let message = "inherited: the volumes belong to a migration that is not complete; rename the field to migration";
        return Err(Problem::new("InvalidMigration", message).into());
    }
    let of_kafka = migration.state.kafka_nodes.clone();
    if let Some(id) = of_kafka.into_iter().find(|id| cluster.has_node(*id)) {
        let message = format!(
            "migration: the id {id} belongs to a node of Kafka; take the change of replicas or pools back"
        );
        return Err(Problem::new("InvalidMigration", message).into());
    }
    if cluster.is_migrating() && cluster.object_storage.is_some() {
        let message = "migration: Kafka's controllers write no restore points; add objectStorage when the migration is complete. \
                       To restore a cluster whose migration was complete, set migration.step to Finish, and set objectStorage.restore";
        return Err(Problem::new("InvalidMigration", message).into());
    }
    Ok(())
}

/// Refuses a new BrokerCluster that has dropped Strimzi's names, although its volumes come from a migration.
async fn check_not_inherited(
    client: &Client,
    resource: ClusterResource<'_>,
    children: &Children,
) -> Result<(), ReconcileError> {
    if children.stateful_set.is_some() || children.claims_with_data.is_empty() {
        return Ok(());
    }
    let name = object_name(&resource.key.name);
    let map = Api::<ConfigMap>::namespaced(client.clone(), &resource.key.namespace).get_opt(&name).await?;
    let stored = map.and_then(|map| serde_json::from_str::<State>(&map.data?.remove(STATE_KEY)?).ok());
    let Some(state) = stored.filter(|state| state.phase != MigrationPhase::Checking) else { return Ok(()) };
    let field = if state.phase == MigrationPhase::Completed { "inherited" } else { "migration" };
    Err(ReconcileError::NameConflict(format!(
        "the volumes belong to the cluster of Kafka {}, whose clients would lose their address and principals; delete this \
         BrokerCluster, and apply it with spec.{field}. If the volumes are those of a later cluster, delete ConfigMap {name}",
        state.strimzi
    )))
}

/// A cluster that starts on its own must not take the clients of a running one.
async fn check_kafka_is_gone(
    client: &Client,
    resource: ClusterResource<'_>,
    migration: &Migration,
) -> Result<(), ReconcileError> {
    let (namespace, name, service) =
        (&resource.key.namespace, &migration.spec.strimzi, migration.bootstrap_service());
    if kafka(client, namespace, name).await?.is_some() {
        return Err(ReconcileError::NameConflict(format!(
            "Kafka {name} exists, and this cluster would take its clients without its records; to take it over, use \
             spec.migration without objectStorage. If it was created again by mistake, delete it, also in Git"
        )));
    }
    let found = Api::<Service>::namespaced(client.clone(), namespace).get_metadata_opt(&service).await?;
    if found.is_some_and(|found| ownership_conflict(&found.metadata, &resource.owner().uid).is_some()) {
        return Err(ReconcileError::NameConflict(format!(
            "Service {service} leads to another cluster; use another namespace, or delete the Service if that cluster is gone"
        )));
    }
    Ok(())
}

/// Strimzi's resource.
async fn kafka(client: &Client, namespace: &str, name: &str) -> Result<Option<Value>, ReconcileError> {
    for version in ["v1", "v1beta2"] {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("kafka.strimzi.io", version, "Kafka"));
        let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
        if let Some(object) = ignore_not_found(api.get(name).await)? {
            return Ok(Some(json!(object)));
        }
    }
    Ok(None)
}

/// An error does not end the pass, because the nodes may need the rest of it.
pub(super) async fn survey(
    client: &Client,
    cluster: &ValidatedCluster,
    admin: &Admin,
    formats: &RecordFormats,
) -> Result<Survey, String> {
    let migration = cluster.migration.as_ref().ok_or("the spec has no migration")?;
    let admin = admin.within(REQUEST_TIMEOUT);
    let mut mixed = mixed_cluster(cluster, &admin).await;
    if migration.has_joined() {
        formats.forget(&cluster.key);
    } else if let Ok(mixed) = &mut mixed {
        formats.read(&cluster.key, &admin, mixed).await;
    }
    let mixed =
        mixed.map_err(|error| format!("the operator cannot reach the brokers: {}", error_text(&error)));
    with_objects(client, &cluster.key.namespace, migration, mixed)
        .await
        .map_err(|error| format!("cannot read Strimzi's objects: {error}"))
}

async fn with_objects(
    client: &Client,
    namespace: &str,
    migration: &Migration,
    cluster: Result<MixedCluster, String>,
) -> Result<Survey, ReconcileError> {
    let name = &migration.spec.strimzi;
    let kafka = kafka(client, namespace, name).await?;
    let labels = Vec::from_iter(
        migration.selector("entity-operator").iter().map(|(name, value)| format!("{name}={value}")),
    );
    let operators: Vec<Pod> = list(client, namespace, &labels.join(",")).await?;
    let has_ended = |pod: &Pod| {
        pod.status
            .as_ref()
            .and_then(|it| it.phase.as_deref())
            .is_some_and(|it| ["Failed", "Succeeded"].contains(&it))
    };
    let policies: Api<NetworkPolicy> = Api::namespaced(client.clone(), namespace);
    let policy = policies.get_metadata_opt(&format!("{name}-network-policy-kafka")).await?;
    Ok(Survey {
        kafka,
        has_entity_operator: !operators.iter().all(has_ended),
        has_network_policy: policy.is_some(),
        cluster,
    })
}

async fn mixed_cluster(cluster: &ValidatedCluster, admin: &Admin) -> Result<MixedCluster, ClientError> {
    let mut mixed = MixedCluster {
        brokers: admin.registered_brokers().await?,
        quorum: quorum(admin).await?,
        moving: admin.list_partition_reassignments(None).await?,
        partitions: replica_sets(admin).await?,
        ..MixedCluster::default()
    };
    if cluster.migration.as_ref().is_some_and(Migration::is_confirmed) {
        return Ok(mixed);
    }
    (mixed.features, mixed.dynamic_configs) = (admin.describe_features().await?.0, configs(admin).await?);
    let of_kafka = mixed.brokers.iter().filter(|it| !it.is_fenced).map(|it| it.node.id);
    // An id of the spec is Kafka's as long as no node has joined.
    let has_joined = cluster.migration.as_ref().is_some_and(Migration::has_joined);
    let of_kafka = Vec::from_iter(of_kafka.filter(|id| !has_joined || !cluster.has_node(*id)));
    let resources =
        of_kafka.iter().map(|id| ConfigResource { kind: ResourceKind::Broker, name: id.to_string() });
    let described = admin.describe_configs(resources.collect(), DescribeConfigsOptions::default()).await?;
    for (id, (_, entries)) in of_kafka.into_iter().zip(described) {
        let configs = mixed.configs.entry(id).or_default();
        for entry in entries? {
            let value = entry.value.as_deref().unwrap_or_default().trim();
            if entry.source != ConfigSource::Default && (entry.sensitive || !value.is_empty()) {
                mixed.kafka.settings.insert((entry.name.clone(), value.to_owned()));
            }
            configs.extend(entry.value.map(|value| (entry.name, value)));
        }
    }
    mixed.kafka.levels = mixed.features.iter().map(|feature| (feature.name.clone(), feature.level)).collect();
    let has_tiering = mixed
        .kafka
        .settings
        .iter()
        .any(|(name, value)| name == "remote.log.storage.system.enable" && value == "true");
    if has_tiering {
        mixed.kafka.tiered_topics = topics::tiered(admin).await?;
    }
    if mixed.features.iter().any(|feature| feature.name == STREAMS_VERSION && feature.level > 0) {
        let options = ListGroupsOptions { types: vec!["streams".to_owned()], ..ListGroupsOptions::default() };
        let mut listed = admin.list_groups(options).await?;
        listed.errors.pop().map_or(Ok(()), Err)?;
        listed.groups.retain(|group| !["Empty", "Dead"].contains(&group.state.as_str()));
        mixed.kafka.streams_groups = listed.groups.into_iter().map(|group| group.group).collect();
    }
    Ok(mixed)
}
