//! Creates the status of a BrokerCluster. Has no side effects.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use millrace_crds::{
    BrokerClusterStatus, BrokerStatus, Condition, ConditionStatus, ListenerStatus, PoolStatus,
};

use super::roll::{Step, Upgrade};
use super::security_status::SecurityReport;
use super::volumes::{self, deleted_claims, smallest_size};
use super::{backup, spread};
use crate::controllers::broker_cluster::build::addresses;
use crate::controllers::broker_cluster::build::properties::Advertised;
use crate::controllers::broker_cluster::children::{BrokerPod, Children, Fault, Volume};
use crate::controllers::broker_cluster::{ValidatedCluster, listeners};
use crate::kafka::cluster::{ClusterObservation, ReplicationSummary};
use crate::kafka::monitor::{BrokerFaults, DiskFault, Health};
use crate::kafka::topics::count;
use crate::model::conditions::{
    PERSISTENT_STORAGE, PROGRESSING, RACK_KNOWN, READY, REBALANCING, REPLICATED, RESTORING, STORAGE_RESIZED,
    STORAGE_WRITABLE, UPGRADING, is_false, is_true, is_unknown, set_conditions,
};
use crate::model::names::{KAFKA_PORT, PASSWORDS_PORT, address, listener_service, selector};
use crate::model::problem::Problem;

/// The operator's resolver may remember for 30 seconds that the name of a new broker does not exist.
const DNS_GRACE: SignedDuration = SignedDuration::from_secs(60);
/// The node labels that Kubernetes copies to new pods since 1.35 (KEP-4742).
const COPIED_LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];
const DISK_FULL: &str = "DiskFull";
const DISK_FAILED: &str = "DiskFailed";

#[derive(Debug)]
pub(crate) struct StatusInput<'a> {
    pub cluster: &'a ValidatedCluster,
    pub generation: Option<i64>,
    pub children: &'a Children,
    /// Why Kubernetes does not create a missing pod.
    pub pod_rejection: Option<&'a str>,
    pub upgrade: Option<&'a Upgrade>,
    pub advertised: &'a Advertised,
    pub observation: Option<&'a ClusterObservation>,
    pub faults: &'a BrokerFaults,
    pub health: &'a Health,
    pub roll: &'a Step,
    /// Progress of removing brokers.
    pub removal: &'a Step,
    /// Progress of changing the voters of the metadata quorum.
    pub voters: &'a Step,
    /// While partitions move to new brokers, or back after a cancelled removal.
    pub rebalancing: Option<Condition>,
    /// The brokers rejected a config.
    pub problem: Option<&'a Problem>,
    /// Why dynamic configs are not set.
    pub config: Option<Condition>,
    /// Why evictions are refused.
    pub evictions: Option<Condition>,
    /// `None` without volumes.
    pub storage: Option<Condition>,
    pub security: SecurityReport,
}

pub(crate) fn status(
    before: &BrokerClusterStatus,
    input: &StatusInput<'_>,
    now: Timestamp,
) -> BrokerClusterStatus {
    let cluster = input.cluster;
    let brokers: Vec<BrokerStatus> =
        cluster.nodes().map(|broker| broker_status(before, input, broker)).collect();
    let listeners = listeners::statuses(cluster, input.children, input.advertised);
    let ready_replicas =
        brokers.iter().filter(|broker| broker.ready && cluster.has_broker(broker.id)).count();
    let ready =
        quorum_lost(before, input, &brokers).unwrap_or_else(|| ready(input, &brokers, &listeners, now));
    let upgrading = upgrading(input, &ready);
    let mut conditions = vec![ready, progressing(input, &brokers)];
    conditions.extend(upgrading);
    conditions.extend(match input.removal {
        // If the removal is cancelled, partitions move back.
        Step::Wait(reason) | Step::Blocked(reason) => Some(is_true(REBALANCING, "RemovingBrokers", reason)),
        _ => input.rebalancing.clone(),
    });
    if cluster.broker_count() > 1 {
        conditions.extend(input.observation.map(|seen| replicated(&seen.replication)));
    }
    conditions.extend([&input.config, &input.evictions, &input.storage].into_iter().flatten().cloned());
    conditions.extend(storage_writable(input));
    if cluster.storage.is_none() {
        let message = "without spec.storage, all records are lost when a broker's pod is replaced: after an upgrade, a config \
                       change, or when its node is drained. To keep records, create a new BrokerCluster with spec.storage";
        conditions.push(is_false(PERSISTENT_STORAGE, "NoVolume", message));
    }
    conditions.extend(deleted_claims(input.children));
    let current = input.observation.filter(|_| *input.health == Health::Reachable);
    let backup = current.and_then(|seen| seen.backup.as_ref());
    if let Some(store) = &cluster.object_storage {
        let is_pending = *input.health == Health::Unknown;
        conditions.extend(backup::conditions(&before.conditions, store, backup, is_pending));
    }
    conditions.extend(listeners::insecure(cluster));
    conditions.extend(input.security.conditions.iter().cloned());
    let needed_rack = cluster.rack_key.as_ref().filter(|_| cluster.needs_rack);
    conditions.extend(needed_rack.map(|key| rack_known(input, key)));
    conditions.extend(spread::condition(&before.conditions, cluster, input.children));
    let labels = selector(&cluster.key.name);
    let with_default_storage =
        cluster.node_sets().filter(|set| set.pool.is_none_or(|pool| pool.storage.is_none()));
    let volumes = Vec::from_iter(with_default_storage.flat_map(|set| volumes::of(set, input.children)));
    BrokerClusterStatus {
        observed_generation: input.generation,
        replicas: Some(cluster.broker_count()),
        ready_replicas: Some(i32::try_from(ready_replicas).unwrap_or(i32::MAX)),
        joined_replicas: joined_replicas(before, input, &brokers),
        selector: Some(
            Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value}"))).join(","),
        ),
        quorum: current.and_then(|seen| quorum(input, seen)).or_else(|| unknown_quorum(before)),
        under_replicated_partitions: input.observation.map(|seen| seen.replication.under_replicated),
        cluster_id: input.observation.map(|seen| seen.id.clone()).or_else(|| before.cluster_id.clone()),
        bootstrap: Some(address(
            &cluster.key,
            if cluster.has_plaintext() { KAFKA_PORT } else { PASSWORDS_PORT },
        )),
        http_url: cluster.http_url(),
        backup_url: match backup {
            Some(backup) => backup.location.clone(),
            None => before.backup_url.clone().filter(|_| cluster.object_storage.is_some()),
        },
        image: Some(cluster.image.clone()),
        volume_size: smallest_bound(volumes),
        pools: pools(input),
        unused_claims: Vec::new(),
        listeners,
        security: input.security.status.clone(),
        migration: before.migration.clone(),
        brokers,
        conditions: set_conditions(&before.conditions, conditions, input.generation, now),
    }
}

fn smallest_bound(mut volumes: Vec<Volume>) -> Option<String> {
    volumes.retain(|volume| volume.capacity.is_some());
    smallest_size(&volumes)
}

fn pools(input: &StatusInput<'_>) -> Vec<PoolStatus> {
    let pools = input.cluster.pools.iter().filter(|pool| !pool.is_removed && pool.spec.storage.is_some());
    let sizes = pools.map(|pool| {
        let volumes = volumes::of(input.cluster.set_of(pool.spec.first_id), input.children);
        PoolStatus::new(pool.spec.name.clone(), smallest_bound(volumes).unwrap_or_else(|| "0".to_owned()))
    });
    sizes.collect()
}

/// The number of brokers up to the last one that has ever joined. `None` until an active controller has listed the voters, because
/// the volumes may belong to a larger cluster.
fn joined_replicas(
    before: &BrokerClusterStatus,
    input: &StatusInput<'_>,
    brokers: &[BrokerStatus],
) -> Option<i32> {
    let cluster = input.cluster;
    let up_to = |node: i32| count(cluster.brokers().filter(|id| *id <= node).count());
    let voters = input.observation.into_iter().flat_map(|seen| seen.quorum.voters.keys());
    let up_to_voter = voters.map(|id| if cluster.set_of(*id).are_brokers() { up_to(*id) } else { 0 });
    let known = before.joined_replicas.max(up_to_voter.max())?;
    let joined = brokers.iter().filter(|broker| broker.registered || broker.directory_id.is_some());
    Some(joined.map(|broker| up_to(broker.id)).fold(known, i32::max).min(cluster.broker_count()))
}

/// Ready, if a cluster of several brokers had an active controller and has none now.
fn quorum_lost(
    before: &BrokerClusterStatus,
    input: &StatusInput<'_>,
    brokers: &[BrokerStatus],
) -> Option<Condition> {
    let voters: usize = before.quorum.as_ref()?.split_once('/')?.1.parse().ok()?;
    let of_spec = input.cluster.voters();
    let candidates =
        brokers.iter().filter(|broker| input.cluster.pools.is_empty() || of_spec.contains(&broker.id));
    let down: Vec<&BrokerStatus> = candidates.take(voters).filter(|broker| !broker.ready).collect();
    let majority = voters / 2 + 1;
    let is_lost = match input.health {
        Health::Unknown => false,
        Health::Reachable => brokers.len() > 1 && input.observation?.quorum.leader.is_none(),
        Health::Unreachable(_) => voters > 1 && voters - down.len() < majority,
    };
    let causes = down.iter().map(|broker| {
        let cause = broker.message.as_deref().unwrap_or("not ready");
        format!("; broker {} ({}): {cause}", broker.id, broker.pod)
    });
    let message = format!(
        "no controller is active, so leaders, topics and configs cannot change: {majority} of the {voters} controllers must \
         run and reach each other{}. If they have lost their volumes, follow MillraceNoActiveController in the runbook",
        String::from_iter(causes)
    );
    is_lost.then(|| is_false(READY, "QuorumLost", message))
}

/// The warning about disks that reject writes.
fn storage_writable(input: &StatusInput<'_>) -> Option<Condition> {
    let disks = input.faults.disks.iter().filter(|(broker, _)| input.cluster.has_broker(**broker));
    let brokers = |fault: DiskFault| {
        let ids = disks.clone().filter(|(_, one)| **one == fault).map(|(broker, _)| broker.to_string());
        Some(Vec::from_iter(ids).join(", ")).filter(|ids| !ids.is_empty())
    };
    let first_full = disks.clone().find(|(_, fault)| **fault == DiskFault::Full);
    let remedy = match first_full.and_then(|(broker, _)| input.cluster.set_of(*broker).size_limit_field()) {
        Some(field) => format!("Raise {field}, or shorten"),
        None => "Shorten".to_owned(),
    };
    let full = brokers(DiskFault::Full)
        .map(|ids| format!("the disks of these brokers are full: {ids}. {remedy} the retention of topics"));
    let failed = brokers(DiskFault::Failed)
        .map(|ids| format!("the disks of these brokers have failed: {ids}. Their logs contain the errors"));
    let reason = if failed.is_some() { DISK_FAILED } else { DISK_FULL };
    let message = failed.into_iter().chain(full).reduce(|failed, full| format!("{failed}; {full}"))?;
    Some(is_false(STORAGE_WRITABLE, reason, message))
}

/// Whether the condition Ready says that all brokers run with the current spec, although their disks may reject writes.
pub(crate) fn runs_current_spec(ready: &Condition) -> bool {
    ready.status == ConditionStatus::True || [DISK_FULL, DISK_FAILED].contains(&ready.reason.as_str())
}

/// Running voters and all voters.
fn quorum(input: &StatusInput<'_>, seen: &ClusterObservation) -> Option<String> {
    let (cluster, voters) = (input.cluster, &seen.quorum.voters);
    if cluster.is_migrating() {
        // The operator does not watch the pods of Kafka's controllers.
        return None;
    }
    let is_running = |id: &&i32| {
        let is_up = match cluster.set_of(**id).are_brokers() {
            true => seen.brokers.iter().any(|broker| broker.id == **id),
            false => input.children.is_ready(**id),
        };
        is_up && seen.quorum.can_vote(**id)
    };
    (!voters.is_empty()).then(|| format!("{}/{}", voters.keys().filter(is_running).count(), voters.len()))
}

/// The number of voters as last seen, while it is unknown how many are running, because no controller is active.
fn unknown_quorum(before: &BrokerClusterStatus) -> Option<String> {
    let (_, voters) = before.quorum.as_ref()?.split_once('/')?;
    Some(format!("?/{voters}"))
}

fn replicated(replication: &ReplicationSummary) -> Condition {
    let ReplicationSummary { single_replica_topics: count, first_single_replica_topic: first, .. } =
        replication;
    let Some(first) = first else {
        return is_true(REPLICATED, "SeveralReplicas", "all topics have several replicas");
    };
    let message = format!(
        "{count} topics have partitions with a single replica, among them {first}: these partitions are unavailable while \
         their broker restarts, and lost with its volume. Set replicationFactor of their Topics"
    );
    is_false(REPLICATED, "SingleReplica", message)
}

/// `rejection` is the error of the request to resize a volume.
pub(crate) fn storage_resized(resizing: &[String], rejection: Option<&str>) -> Condition {
    match rejection {
        Some(error) => is_false(
            STORAGE_RESIZED,
            "ResizeRejected",
            format!(
                "the volumes cannot grow: {error}. You can take the size back to the volumeSize in the status"
            ),
        ),
        None if resizing.is_empty() => {
            is_true(STORAGE_RESIZED, "Resized", "the volumes have at least the size of the spec")
        }
        None => is_false(STORAGE_RESIZED, "Growing", format!("resizing {}", resizing.join(", "))),
    }
}

fn broker_status(before: &BrokerClusterStatus, input: &StatusInput<'_>, broker: i32) -> BrokerStatus {
    let found = input.children.pods.iter().find(|pod| pod.state.broker == broker);
    let observation = input.observation;
    let directory =
        observation.and_then(|seen| seen.quorum.directories.get(&broker)).map(ToString::to_string);
    BrokerStatus {
        id: broker,
        pod: input.cluster.pod_name(broker),
        ready: found.is_some_and(|pod| pod.state.is_ready && !pod.state.is_deleted),
        registered: observation.is_some_and(|seen| seen.brokers.iter().any(|one| one.id == broker)),
        directory_id: directory.or_else(|| last_directory(before, broker)),
        node: found.and_then(|pod| pod.node.clone()),
        message: match found {
            Some(pod) => pod.problem.clone(),
            None => input.pod_rejection.map(|error| format!("Kubernetes cannot create the pod: {error}")),
        },
    }
}

fn last_directory(before: &BrokerClusterStatus, broker: i32) -> Option<String> {
    before.brokers.iter().find(|one| one.id == broker)?.directory_id.clone()
}

/// Describes the loss of data: of the whole cluster, or of single brokers.
pub(crate) fn data_losses(before: &BrokerClusterStatus, after: &BrokerClusterStatus) -> Vec<String> {
    if let (Some(old), Some(new)) = (&before.cluster_id, &after.cluster_id)
        && old != new
    {
        let effect = match backup::is_from_backup(&after.conditions) {
            true => "Records that were written after the restore point are lost",
            false => "Topics are created again without records",
        };
        return vec![format!(
            "the data of all brokers was replaced: the cluster id changed from {old} to {new}. {effect}"
        )];
    }
    let losses = after.brokers.iter().filter_map(|broker| {
        let (old, new) = (last_directory(before, broker.id)?, broker.directory_id.as_ref()?);
        let note = format!(
            "broker {} has an empty disk: its data directory changed from {old} to {new}. Records without another replica \
             are lost, unless its log says that it has only copied damaged metadata again",
            broker.id
        );
        (old != *new).then_some(note)
    });
    losses.collect()
}

fn ready(
    input: &StatusInput<'_>,
    brokers: &[BrokerStatus],
    listeners: &[ListenerStatus],
    now: Timestamp,
) -> Condition {
    let starting = |message: String| is_false(READY, "BrokersStarting", message);
    if let Some((broker, problem)) = brokers.iter().find_map(|one| Some((one, one.message.as_ref()?))) {
        let message = format!("broker {} ({}): {problem}", broker.id, broker.pod);
        return is_false(READY, "BrokerFailing", message);
    }
    if let Some(stuck) = input.children.stuck_pods() {
        return is_false(READY, "BrokerFailing", stuck);
    }
    let with_fault = |fault| input.children.pods.iter().find(|pod| pod.state.fault == Some(fault));
    let not_serving = |pod: &BrokerPod, fault: Fault| {
        is_false(READY, "BrokerNotServing", format!("broker {} ({}) {fault}", pod.state.broker, pod.name))
    };
    if let Some(pod) = with_fault(Fault::RejectsRequests) {
        return not_serving(pod, Fault::RejectsRequests);
    }
    let awaited = |set| addresses::awaited(set, input.advertised, input.children.pod_count_of(set)?);
    if let Some((listener, broker)) = input.cluster.node_sets().find_map(awaited) {
        let service = listener_service(&input.cluster.key.name, &listener.name, broker);
        let message = format!("new brokers start when Service {service} has an address; see its Events");
        return is_false(READY, "ListenerPending", message);
    }
    if let Some(broker) = brokers.iter().find(|one| !one.ready) {
        return starting(format!("broker {} ({}) is not ready yet", broker.id, broker.pod));
    }
    let is_new = |pod: &BrokerPod| pod.ready_since.is_some_and(|since| now.duration_since(since) < DNS_GRACE);
    if let Health::Unreachable(error) = input.health
        && !input.children.pods.iter().any(is_new)
    {
        let message = format!("the operator cannot reach the brokers: {error}");
        return is_false(READY, "BrokersUnreachable", message);
    }
    if matches!(input.health, Health::Unreachable(_)) || input.observation.is_none() {
        return starting("the brokers have not responded yet".to_owned());
    }
    match with_fault(Fault::NoResponse) {
        Some(pod) if is_new(pod) => {
            return starting(format!("broker {} has not responded yet", pod.state.broker));
        }
        Some(pod) => return not_serving(pod, Fault::NoResponse),
        None => {}
    }
    if let Some(broker) = brokers.iter().find(|one| !one.registered && input.cluster.has_broker(one.id)) {
        return starting(format!("broker {} is not registered yet", broker.id));
    }
    if input.observation.is_some_and(ClusterObservation::is_restoring) {
        return is_false(
            READY,
            RESTORING,
            "the cluster is being restored from a backup; see the condition Restored",
        );
    }
    if input.cluster.object_storage.is_some() && input.observation.is_some_and(|seen| seen.backup.is_none()) {
        return starting("the brokers have not reported their backup yet".to_owned());
    }
    if let Some(problem) = input.problem {
        return is_false(READY, problem.reason, &problem.message);
    }
    if let Step::Blocked(reason) = input.roll {
        return is_false(
            READY,
            "Blocked",
            format!("the brokers cannot restart with the current spec: {reason}"),
        );
    }
    if *input.roll != Step::Done {
        return is_false(READY, "Rolling", "some brokers do not run with the current spec yet");
    }
    if *input.removal != Step::Done {
        let message =
            "the cluster still has brokers that the spec does not have; see the condition Progressing";
        return is_false(READY, "RemovingBrokers", message);
    }
    if *input.voters != Step::Done {
        return is_false(
            READY,
            "ChangingControllers",
            "the controllers are changing; see the condition Progressing",
        );
    }
    if let Some(listener) = listeners.iter().find(|listener| listener.bootstrap.is_empty()) {
        return is_false(READY, "ListenerPending", format!("listener {} has no address yet", listener.name));
    }
    // Otherwise other brokers lead the partitions, and enough replicas are left for writes.
    let writable = count(input.cluster.brokers().filter(|id| !input.faults.disks.contains_key(id)).count());
    let are_too_few = writable < count(input.cluster.min_insync_replicas().max(1));
    if let Some(storage) = storage_writable(input).filter(|_| are_too_few) {
        return is_false(READY, &storage.reason, storage.message);
    }
    is_true(READY, "Ready", "all brokers run with the current spec")
}

fn progressing(input: &StatusInput<'_>, brokers: &[BrokerStatus]) -> Condition {
    let mut steps = [input.removal, input.roll, input.voters].into_iter();
    let step = match input.roll {
        Step::Restart(_) => input.roll,
        _ => steps.find(|step| **step != Step::Done).unwrap_or(input.roll),
    };
    match step {
        Step::Restart(broker) => is_true(PROGRESSING, "Restarting", format!("broker {broker} is restarting")),
        Step::Wait(reason) => is_true(PROGRESSING, "Waiting", reason),
        Step::Blocked(reason) => is_false(PROGRESSING, "Blocked", reason),
        Step::Done if brokers.iter().any(|broker| !broker.ready) => {
            is_true(PROGRESSING, "Starting", "brokers are starting")
        }
        Step::Done => is_false(PROGRESSING, "Settled", "no change is in progress"),
    }
}

fn upgrading(input: &StatusInput<'_>, ready: &Condition) -> Option<Condition> {
    match input.upgrade? {
        Upgrade::InProgress if runs_current_spec(ready) => None,
        Upgrade::InProgress => Some(upgrade_in_progress()),
        Upgrade::Blocked => {
            let message = "other clusters are upgraded first; see the condition Progressing";
            Some(is_true(UPGRADING, "Blocked", message))
        }
        Upgrade::WaitingFor(other) => {
            let message = format!("the upgrade starts when BrokerCluster {other} is ready after its upgrade");
            Some(is_true(UPGRADING, "Waiting", message))
        }
    }
}

pub(crate) fn upgrade_in_progress() -> Condition {
    let message =
        "a new release of the operator restarts the brokers; other clusters follow when this one is ready";
    is_true(UPGRADING, "InProgress", message)
}

fn rack_known(input: &StatusInput<'_>, key: &str) -> Condition {
    let pods = input.children.pods.iter().filter(|pod| pod.node.is_some() && !pod.state.is_deleted);
    let (with_rack, without): (Vec<&BrokerPod>, Vec<_>) = pods.partition(|pod| pod.rack.is_some());
    if let Some(pod) = without.first() {
        let reason = if COPIED_LABELS.contains(&key) {
            "Kubernetes copies it from the node since 1.35, if the node has it".to_owned()
        } else {
            format!("Kubernetes copies only {} from the node", COPIED_LABELS.join(" and "))
        };
        let message =
            format!("broker {} has no rack: its pod has no label {key}. {reason}", pod.state.broker);
        return is_false(RACK_KNOWN, "LabelMissing", message);
    }
    if with_rack.len() < input.cluster.nodes().count() {
        return is_unknown(RACK_KNOWN, "BrokersStarting", "some brokers are not scheduled yet");
    }
    is_true(RACK_KNOWN, "LabelFound", format!("all brokers have the rack of their node's label {key}"))
}

#[cfg(test)]
mod tests;
