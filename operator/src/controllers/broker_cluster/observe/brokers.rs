//! Requests to the brokers that change nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::{Admin, AlterConfigOp, AlterOp, BrokerNode, ClientError, LogDir, Move, Sizes};
use millrace_metadata::config::MIN_INSYNC_REPLICAS;
use millrace_protocol::ErrorCode;

use crate::certificates::authority::Ca;
use crate::certificates::reports::Report;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::children::BrokerPod;
use crate::controllers::broker_cluster::plan::replicas::Replicas;
use crate::controllers::broker_cluster::plan::roll::{
    ClusterState, MinInsyncReplicas, remove_copies, replicated_topics,
};
use crate::kafka::cluster::{self, ReplicaSet, alter_configs, configs, replica_sets};
use crate::kafka::throughput::MetricsClient;
use crate::kafka::topics;
use crate::model::problem::Problem;

/// For the sizes of all partitions, and for elections.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// For a change of the voters. A new one may have to copy the last metadata.
pub(crate) const VOTERS_TIMEOUT: Duration = Duration::from_secs(5);
/// For requests while brokers are missing, which must not delay the status for long.
const DEGRADED_TIMEOUT: Duration = Duration::from_secs(3);
/// Nodes fetch the metadata twice a second.
const SILENCE_MAX_MS: i64 = 2000;
/// For the metrics of one broker.
const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

/// The client with which dynamic configs are read and set.
pub(crate) fn for_configs(admin: &Admin, are_all_running: bool) -> Admin {
    if are_all_running { admin.clone() } else { admin.within(DEGRADED_TIMEOUT) }
}

pub(super) async fn all_replicas(admin: &Admin) -> Result<Replicas, ClientError> {
    let reassignments = admin.list_partition_reassignments(None).await?;
    Ok(Replicas::new(replica_sets(admin).await?, &reassignments))
}

/// The data directories of the brokers that respond, by broker.
pub(super) async fn disks(admin: &Admin) -> BTreeMap<i32, Vec<LogDir>> {
    let described = admin.within(DEGRADED_TIMEOUT).describe_disks().await;
    let described =
        described.inspect_err(|error| tracing::warn!(%error, "cannot read the free space of the brokers"));
    described.into_iter().flatten().filter_map(|(broker, dirs)| Some((broker, dirs.ok()?))).collect()
}

/// In another thread, because a plan for many partitions takes long.
pub(super) async fn balancing_moves(
    replicas: Replicas,
    brokers: Vec<BrokerNode>,
    sizes: Sizes,
) -> Result<Vec<Move>, ClientError> {
    let plan = tokio::task::spawn_blocking(move || replicas.plan(&brokers, &sizes)).await;
    plan.unwrap_or(Err(ClientError::Closed))
}

/// What the brokers report now. The monitor's observation can be too old for a restart.
pub(super) async fn cluster_state(
    cluster: &ValidatedCluster,
    admin: &Admin,
) -> Result<ClusterState, ClientError> {
    let observation = cluster::observe(admin).await?;
    let (mut partitions, default) = (replica_sets(admin).await?, cluster.min_insync_replicas());
    // Only the active controller lists them, and no broker restarts without one.
    if observation.quorum.leader.is_some() && partitions.iter().any(|one| one.isr.len() < one.replicas.len())
    {
        remove_copies(&mut partitions, &admin.list_partition_reassignments(None).await?);
    }
    // Nodes that are only controllers do not register as brokers. Those of Kafka have no pod of this cluster either.
    let is_controller =
        |id: &i32| if cluster.has_node(*id) { !cluster.has_broker(*id) } else { cluster.is_migrating() };
    let has_controllers = observation.quorum.leader.is_some()
        && observation.quorum.voters.keys().chain(observation.quorum.directories.keys()).any(is_controller);
    let running = if has_controllers { running_nodes(admin).await? } else { Vec::new() };
    Ok(ClusterState {
        registered: observation
            .brokers
            .iter()
            .map(|it| it.id)
            .chain(running.into_iter().filter(is_controller))
            .collect(),
        quorum: observation.quorum,
        min_insync_replicas: min_insync_replicas(admin, &partitions, default).await?,
        partitions,
    })
}

/// The active controller, and the nodes that fetch from it.
async fn running_nodes(admin: &Admin) -> Result<Vec<i32>, ClientError> {
    let quorum = admin.describe_quorum().await?;
    let nodes = || quorum.voters.iter().chain(&quorum.observers);
    let newest = nodes().filter_map(|node| node.last_fetch_ms).max().unwrap_or(0);
    let fetching = nodes().filter(|node| node.last_fetch_ms.is_some_and(|at| newest - at <= SILENCE_MAX_MS));
    Ok(fetching.map(|node| node.id).chain(quorum.leader).collect())
}

/// Returns the problem if the brokers do not know one of these static configs. Brokers would not start with
/// it.
pub(crate) async fn unknown_config(
    admin: &Admin,
    configs: &BTreeMap<String, String>,
) -> Result<Option<Problem>, ClientError> {
    let operations = configs.iter().map(|(name, value)| AlterConfigOp {
        name: name.clone(),
        op: AlterOp::Set,
        value: Some(value.clone()),
    });
    // All static configs are rejected, but unknown ones with this error.
    match alter_configs(admin, operations.collect(), true).await {
        Err(error) if error.code() == Some(ErrorCode::INVALID_CONFIG) => {
            Problem::from_rejection(error).map(Some)
        }
        Err(error) if error.code().is_none() => Err(error),
        _ => Ok(None),
    }
}

/// `min.insync.replicas` of all topics with several replicas. `wanted` is the brokers' default in the spec, which they get after
/// the restart.
pub(crate) async fn min_insync_replicas(
    admin: &Admin,
    partitions: &[ReplicaSet],
    wanted: usize,
) -> Result<MinInsyncReplicas, ClientError> {
    let default =
        configs(admin).await?.remove(MIN_INSYNC_REPLICAS).and_then(|config| config.value?.parse().ok());
    let default = wanted.min(default.unwrap_or(1));
    let names: Vec<String> = replicated_topics(partitions).into_iter().map(str::to_owned).collect();
    let mut by_topic = BTreeMap::new();
    for (topic, configs) in topics::configs(admin, names).await {
        let own = configs?.and_then(|mut configs| configs.remove(MIN_INSYNC_REPLICAS)?.value?.parse().ok());
        by_topic.extend(own.map(|own| (topic, own)));
    }
    Ok(MinInsyncReplicas { default, by_topic })
}

/// The first broker that does not report what the next step needs.
pub(super) async fn late_broker(
    metrics: &MetricsClient,
    cluster: &ValidatedCluster,
    pods: &[BrokerPod],
    ca: &Ca,
    is_of_users: bool,
) -> Option<i32> {
    // Controllers have no listener for users.
    for broker in cluster.nodes().filter(|id| !is_of_users || cluster.has_broker(*id)) {
        let pod = pods.iter().find(|pod| pod.state.broker == broker);
        let Some(host) = pod.and_then(|pod| Some(pod.ip?.to_string())) else { return Some(broker) };
        let report = tokio::time::timeout(METRICS_TIMEOUT, Report::read(metrics, &host)).await;
        if !matches!(report, Ok(Ok(report)) if ca.is_followed_by(&report)) {
            return Some(broker);
        }
    }
    None
}
