//! Chooses the next broker of a rolling restart. Brokers restart one at a time, the controller last, and only
//! while the replicas of the others are in sync and every partition keeps `min.insync.replicas` without the broker. The restart
//! stops at the first broker that does not serve clients with the new spec.

use std::collections::{BTreeMap, BTreeSet};

use crate::controllers::broker_cluster::children::{Fault, PodState};
use crate::kafka::cluster::{Quorum, ReplicaSet};
use crate::kafka::topics::Reassignments;
use crate::model::resource::ObjectKey;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterState {
    pub registered: BTreeSet<i32>,
    pub quorum: Quorum,
    pub partitions: Vec<ReplicaSet>,
    pub min_insync_replicas: MinInsyncReplicas,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MinInsyncReplicas {
    pub default: usize,
    /// Of topics with a value of their own.
    pub by_topic: BTreeMap<String, usize>,
}

impl MinInsyncReplicas {
    fn of(&self, partition: &ReplicaSet) -> usize {
        self.by_topic.get(&*partition.partition.topic).copied().unwrap_or(self.default)
    }
}

pub(crate) fn replicated_topics(partitions: &[ReplicaSet]) -> BTreeSet<&str> {
    partitions.iter().filter(|one| one.replicas.len() > 1).map(|one| &*one.partition.topic).collect()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// All pods are current.
    Done,
    Restart(i32),
    /// With the reason.
    Wait(String),
    /// Impossible until a user changes something; with the reason.
    Blocked(String),
}

/// The state of a restart that a new release of the operator causes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Upgrade {
    InProgress,
    WaitingFor(ObjectKey),
    /// The cluster works, but its topics do not allow a restart. Other clusters do not wait for it.
    Blocked,
}

/// The number of pods for a cluster that has `existing` ones and should have `wanted`. New brokers are added when the
/// existing ones have the current spec: a single broker has to open the listener on which the others join. It may need them to
/// become ready.
pub(crate) fn pod_count(wanted: i32, existing: i32, pods: &[PodState]) -> i32 {
    if existing < wanted && !pods.iter().all(|pod| pod.is_current) { existing } else { wanted }
}

/// The number of partitions that are unavailable while the broker restarts, because they have no other replica.
pub(crate) fn unavailable_without(broker: i32, partitions: &[ReplicaSet]) -> usize {
    partitions.iter().filter(|one| one.replicas == [broker]).count()
}

/// Whether [`next`] needs the state of the cluster, because the pods are not enough to decide.
pub(crate) fn needs_cluster_state(pods: &[PodState]) -> bool {
    let is_up = |pod: &PodState| pod.is_ready && !pod.is_deleted && (pod.fault.is_none() || !pod.is_current);
    pods.iter().all(is_up) && matches!(next(pods, None), Step::Wait(_))
}

/// `cluster` is `None` if the brokers have not been asked or do not respond.
pub(crate) fn next(pods: &[PodState], cluster: Option<&ClusterState>) -> Step {
    let outdated: Vec<&PodState> = pods.iter().filter(|pod| !pod.is_current).collect();
    if outdated.is_empty() {
        return Step::Done;
    }
    if let Some(stopping) = pods.iter().find(|pod| pod.is_deleted) {
        return Step::Wait(format!("broker {} is stopping", stopping.broker));
    }
    let starting = pods.iter().find(|pod| !pod.is_serving() && pod.is_current);
    // A restart costs nothing if the broker is not ready, and the new config may repair it. But if it became
    // ready in the meantime, while another broker is starting, two brokers would be down.
    let failing = outdated.iter().find(|pod| !pod.is_ready);
    let are_down = pods.iter().all(|pod| !pod.is_ready && !pod.waits_for_sidecar);
    if let Some(failing) = failing.filter(|_| starting.is_none() || are_down) {
        return Step::Restart(failing.broker);
    }
    let mut faults =
        pods.iter().filter(|pod| pod.is_current).filter_map(|pod| Some((pod.broker, pod.fault?)));
    match faults.next() {
        Some((broker, fault @ Fault::RejectsRequests)) => {
            return Step::Blocked(format!("no other broker restarts, because broker {broker} {fault}"));
        }
        Some((broker, fault)) => return Step::Wait(format!("broker {broker} {fault}")),
        None => {}
    }
    // Such a broker may be the reason why replicas are behind, or why another broker has been starting for long.
    let rejecting = outdated.iter().find(|pod| pod.fault == Some(Fault::RejectsRequests));
    if let Some(rejecting) = rejecting.filter(|_| pods.iter().all(|pod| pod.is_ready || !pod.is_new)) {
        return Step::Restart(rejecting.broker);
    }
    if let Some(starting) = starting {
        return Step::Wait(format!("broker {} was restarted and is not ready yet", starting.broker));
    }
    let silent: Vec<&PodState> = outdated.iter().copied().filter(|pod| pod.fault.is_some()).collect();
    if let ([only], [_]) = (&silent[..], pods) {
        return Step::Restart(only.broker);
    }
    match cluster.filter(|_| silent.len() <= 1) {
        None => {
            Step::Wait("the brokers do not respond, so that it is unknown which one can restart".to_owned())
        }
        Some(cluster) if silent.is_empty() => next_ready(pods, &outdated, cluster),
        Some(cluster) => next_ready(pods, &silent, cluster),
    }
}

/// Chooses one of the `outdated` brokers if all are ready. A broker that does not respond need not be registered or in sync.
fn next_ready(pods: &[PodState], outdated: &[&PodState], cluster: &ClusterState) -> Step {
    let silent = outdated.iter().find(|pod| pod.fault.is_some()).map(|pod| pod.broker);
    // A voter may have no pod.
    let mut needed = pods.iter().map(|pod| pod.broker).chain(cluster.quorum.voters.keys().copied());
    if let Some(missing) =
        needed.find(|broker| !cluster.registered.contains(broker) && Some(*broker) != silent)
    {
        return Step::Wait(format!("broker {missing} is not registered yet"));
    }
    // The state of the partitions may be old, and a broker that restarts could not join.
    if cluster.quorum.leader.is_none() {
        return Step::Wait("no controller is active".to_owned());
    }
    let voters = cluster.quorum.voters.len();
    if cluster.quorum.replaced().next().is_some() || voters > 0 && voters.is_multiple_of(2) {
        return Step::Wait("waiting until the change of the controllers is complete".to_owned());
    }
    // The spec may be the reason why a single broker is behind, so it restarts first.
    let lagging: BTreeSet<i32> = cluster.partitions.iter().flat_map(out_of_sync).collect();
    let is_only_lagging = |broker: &i32| lagging.len() == 1 && lagging.contains(broker);
    let exempt = silent.or_else(|| outdated.iter().map(|pod| pod.broker).find(is_only_lagging));
    let mut behind =
        cluster.partitions.iter().filter(|one| out_of_sync(one).any(|broker| Some(broker) != exempt));
    if let Some(first) = behind.next() {
        let (first, others) = (&first.partition, behind.count());
        return Step::Wait(format!("replicas of {first} and {others} other partitions are not in sync yet"));
    }
    let mut candidates: Vec<i32> = outdated.iter().map(|pod| pod.broker).collect();
    candidates.retain(|broker| exempt.is_none_or(|exempt| exempt == *broker));
    let leader = cluster.quorum.leader;
    candidates.sort_by_key(|broker| (leader == Some(*broker), *broker));
    let mut reasons = Vec::new();
    for broker in &candidates {
        match blocking_reason(*broker, cluster) {
            None if leader == Some(*broker) && candidates.len() > 1 => {}
            None => return Step::Restart(*broker),
            Some(reason) => reasons.push(reason),
        }
    }
    Step::Blocked(reasons.join("; "))
}

fn out_of_sync(partition: &ReplicaSet) -> impl Iterator<Item = i32> {
    partition.replicas.iter().copied().filter(|broker| !partition.isr.contains(broker))
}

/// Removes the replicas that reassignments are still copying. Their partitions have all earlier replicas meanwhile, and a copy may
/// never end, so a restart does not wait for them.
pub(crate) fn remove_copies(partitions: &mut [ReplicaSet], reassignments: &Reassignments) {
    for ReplicaSet { partition, replicas, isr } in partitions {
        if let Some(moving) = reassignments.get(partition) {
            replicas.retain(|broker| isr.contains(broker) || !moving.adding.contains(broker));
        }
    }
}

/// Why a broker cannot restart now. Partitions with a single replica do not prevent it: they are unavailable in any case.
fn blocking_reason(broker: i32, cluster: &ClusterState) -> Option<String> {
    let short = cluster.partitions.iter().find(|one| {
        let left = one.isr.iter().filter(|other| **other != broker).count();
        one.replicas.len() > 1 && one.isr.contains(&broker) && left < cluster.min_insync_replicas.of(one)
    })?;
    Some(format!(
        "without broker {broker}, {} would have fewer replicas in sync than min.insync.replicas ({}); add replicas, or \
         lower the config",
        short.partition,
        cluster.min_insync_replicas.of(short)
    ))
}

#[cfg(test)]
mod tests {
    use millrace_client::{Reassignment, TopicPartition};
    use millrace_protocol::Uuid;

    use super::*;

    fn pod(broker: i32, is_current: bool, is_ready: bool) -> PodState {
        PodState { broker, is_current, is_ready, is_new: is_current, ..PodState::default() }
    }

    fn faulty(broker: i32, is_current: bool, fault: Fault) -> PodState {
        PodState { fault: Some(fault), ..pod(broker, is_current, true) }
    }

    fn cluster(controller: i32, partitions: &[(&[i32], &[i32])], min: usize) -> ClusterState {
        let partitions = (0..).zip(partitions).map(|(number, (replicas, isr))| ReplicaSet {
            partition: TopicPartition::new("t", number),
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
        });
        ClusterState {
            registered: [0, 1, 2].into(),
            quorum: led_by(controller),
            partitions: partitions.collect(),
            min_insync_replicas: MinInsyncReplicas { default: min, by_topic: BTreeMap::new() },
        }
    }

    fn led_by(controller: i32) -> Quorum {
        Quorum { leader: Some(controller), ..Quorum::default() }
    }

    const ALL: &[i32] = &[0, 1, 2];

    /// The order in which three outdated brokers restart.
    fn order(controller: i32, cluster: &ClusterState) -> Vec<i32> {
        let mut pods: Vec<PodState> = (0..3).map(|broker| pod(broker, false, true)).collect();
        let cluster = ClusterState { quorum: led_by(controller), ..cluster.clone() };
        let mut restarted = Vec::new();
        while let Step::Restart(broker) = next(&pods, Some(&cluster)) {
            restarted.push(broker);
            pods[usize::try_from(broker).unwrap()].is_current = true;
        }
        assert_eq!(next(&pods, Some(&cluster)), Step::Done);
        restarted
    }

    #[test]
    fn brokers_with_a_failing_sidecar_restart_one_at_a_time() {
        let failing = |broker| PodState { waits_for_sidecar: true, ..pod(broker, false, false) };
        assert_eq!(next(&[failing(0), failing(1), failing(2)], None), Step::Restart(0));
        assert!(matches!(next(&[pod(0, true, false), failing(1), failing(2)], None), Step::Wait(_)));
        assert_eq!(next(&[pod(0, true, true), failing(1), failing(2)], None), Step::Restart(1));
    }

    #[test]
    fn the_controller_restarts_last() {
        let safe = cluster(0, &[(ALL, ALL)], 2);
        assert_eq!(order(0, &safe), [1, 2, 0]);
        assert_eq!(order(1, &safe), [0, 2, 1]);
    }

    #[test]
    fn brokers_are_added_when_the_existing_ones_are_current() {
        let ready = [pod(0, true, true)];
        assert_eq!(pod_count(3, 1, &ready), 3);
        assert_eq!(pod_count(3, 1, &[pod(0, false, true)]), 1);
        assert_eq!(pod_count(3, 1, &[pod(0, true, false)]), 3, "a new cluster needs all");
        assert_eq!(pod_count(3, 3, &[pod(0, false, true)]), 3);
        assert_eq!(pod_count(3, 0, &[]), 3, "someone has scaled the StatefulSet");
    }

    #[test]
    fn partitions_with_a_single_replica_are_unavailable_during_a_restart() {
        let partitions = cluster(0, &[(&[1], &[1]), (&[0], &[0]), (ALL, ALL), (&[1], &[])], 1).partitions;
        assert_eq!([0, 1, 2].map(|broker| unavailable_without(broker, &partitions)), [1, 2, 0]);
    }

    #[test]
    fn a_single_broker_is_restarted() {
        let alone = ClusterState {
            registered: [0].into(),
            quorum: led_by(0),
            partitions: vec![ReplicaSet {
                partition: TopicPartition::new("t", 0),
                replicas: vec![0],
                isr: vec![0],
            }],
            min_insync_replicas: MinInsyncReplicas { default: 1, by_topic: BTreeMap::new() },
        };
        assert_eq!(next(&[pod(0, false, true)], Some(&alone)), Step::Restart(0));
        assert_eq!(next(&[pod(0, true, true)], None), Step::Done);
    }

    #[test]
    fn the_next_restart_waits_until_all_brokers_and_replicas_are_back() {
        let safe = cluster(0, &[(ALL, ALL)], 2);
        let pods = [pod(0, false, true), pod(1, true, false), pod(2, false, true)];
        assert!(matches!(next(&pods, Some(&safe)), Step::Wait(why) if why.contains("broker 1")));
        let behind = cluster(0, &[(ALL, ALL), (ALL, &[0, 2])], 1);
        let pods = [pod(0, false, true), pod(1, true, true), pod(2, false, true)];
        assert!(matches!(next(&pods, Some(&behind)), Step::Wait(why) if why.contains("t-1")));
        assert!(matches!(next(&pods, None), Step::Wait(_)));
        let mut leaving = pods;
        leaving[1].is_deleted = true;
        assert!(matches!(next(&leaving, Some(&safe)), Step::Wait(why) if why.contains("stopping")));
        let directories = |number| (0..3).map(|broker| (broker, Uuid([number; 16]))).collect();
        let replaced = Quorum { voters: directories(1), directories: directories(2), ..led_by(0) };
        let even = Quorum { voters: [0, 1].map(|broker| (broker, Uuid([1; 16]))).into(), ..led_by(0) };
        let pods = [pod(0, true, true), pod(1, false, true), pod(2, false, true)];
        for quorum in [replaced, even] {
            let changing = ClusterState { quorum, ..safe.clone() };
            assert!(matches!(next(&pods, Some(&changing)), Step::Wait(why) if why.contains("controllers")));
        }
        let without_controller = ClusterState { quorum: Quorum::default(), ..safe.clone() };
        assert_eq!(next(&pods, Some(&without_controller)), Step::Wait("no controller is active".to_owned()));
        let unregistered = ClusterState { registered: [0, 2].into(), ..safe };
        let pods = [pod(0, false, true), pod(1, true, true), pod(2, false, true)];
        assert!(matches!(next(&pods, Some(&unregistered)), Step::Wait(why) if why.contains("registered")));
    }

    #[test]
    fn the_only_broker_that_is_behind_restarts_first() {
        let outdated = [0, 1, 2].map(|broker| pod(broker, false, true));
        let behind = cluster(2, &[(ALL, ALL), (ALL, &[0, 1])], 2);
        assert_eq!(next(&outdated, Some(&behind)), Step::Restart(2));
        let reverted = [pod(0, true, true), pod(1, true, true), pod(2, false, true)];
        assert_eq!(next(&reverted, Some(&behind)), Step::Restart(2));
        let two_behind = cluster(0, &[(ALL, &[0, 2]), (ALL, &[0, 1])], 2);
        assert!(matches!(next(&outdated, Some(&two_behind)), Step::Wait(_)));
        let needed = cluster(0, &[(&[0, 2], &[0, 2]), (ALL, &[0, 1])], 2);
        assert!(matches!(next(&outdated, Some(&needed)), Step::Blocked(_)));
    }

    #[test]
    fn a_restart_does_not_wait_for_replicas_that_are_being_copied() {
        let mut moving = cluster(0, &[(&[3, 0, 1, 2], ALL), (&[4, 1], &[1])], 2);
        let reassignments = moving.partitions.iter().map(|one| {
            let (replicas, adding) = (one.replicas.clone(), vec![one.replicas[0]]);
            (one.partition.clone(), Reassignment { replicas, adding, removing: vec![1] })
        });
        let reassignments = reassignments.collect();
        remove_copies(&mut moving.partitions, &reassignments);
        assert_eq!(order(0, &moving), [1, 2, 0]);
    }

    #[test]
    fn a_broker_that_is_not_ready_restarts_first() {
        let pods = [pod(0, false, true), pod(1, false, false), pod(2, false, true)];
        assert_eq!(next(&pods, None), Step::Restart(1));
        // Without a quorum, no broker becomes ready.
        let pods = [pod(0, true, false), pod(1, false, false), pod(2, false, false)];
        assert_eq!(next(&pods, None), Step::Restart(1));
        let pods = [pod(0, true, false), pod(1, false, false), pod(2, false, true)];
        assert!(matches!(next(&pods, None), Step::Wait(why) if why.contains("broker 0")));
    }

    #[test]
    fn a_restart_stops_at_a_broker_that_rejects_requests_and_the_revert_restarts_it() {
        let safe = cluster(0, &[(ALL, ALL)], 2);
        let mut pods = [pod(0, false, true), faulty(1, true, Fault::RejectsRequests), pod(2, false, true)];
        assert!(matches!(next(&pods, Some(&safe)), Step::Blocked(why) if why.contains("broker 1 closes")));
        pods[2].is_ready = false;
        assert!(matches!(next(&pods, None), Step::Blocked(_)), "broker 2 would get the same config");
        let reverted = [pod(0, true, true), faulty(1, false, Fault::RejectsRequests), pod(2, true, true)];
        assert_eq!((next(&reverted, None), needs_cluster_state(&reverted)), (Step::Restart(1), false));
    }

    #[test]
    fn brokers_that_all_reject_requests_restart_one_after_another() {
        let rejecting = |broker| faulty(broker, false, Fault::RejectsRequests);
        let mut pods = [pod(0, true, false), rejecting(1), rejecting(2)];
        assert!(matches!(next(&pods, None), Step::Wait(why) if why.contains("broker 0")));
        pods[0].is_new = false;
        assert_eq!(next(&pods, None), Step::Restart(1), "broker 0 cannot fetch from the others");
    }

    #[test]
    fn a_broker_that_does_not_respond_restarts_only_if_the_partitions_do_not_need_it() {
        let silent = |broker, is_current| faulty(broker, is_current, Fault::NoResponse);
        let with_isr = |isr| cluster(0, &[(ALL, isr)], 2);
        let pods = [pod(0, false, true), pod(1, false, true), silent(2, false)];
        assert!(needs_cluster_state(&pods) && matches!(next(&pods, None), Step::Wait(_)));
        assert_eq!(next(&pods, Some(&with_isr(&[0, 1]))), Step::Restart(2));
        assert!(matches!(next(&pods, Some(&with_isr(&[0, 2]))), Step::Wait(_)));
        let restarted = [pod(0, false, true), pod(1, false, true), silent(2, true)];
        let cut_off = [silent(0, false), silent(1, false), silent(2, false)];
        for pods in [restarted, cut_off] {
            assert!(matches!(next(&pods, Some(&with_isr(ALL))), Step::Wait(why) if why.contains("respond")));
        }
        assert_eq!(next(&[silent(0, false)], None), Step::Restart(0));
    }

    #[test]
    fn no_broker_restarts_while_a_voter_has_no_pod() {
        let quorum = Quorum { voters: (0..3).map(|broker| (broker, Uuid([1; 16]))).collect(), ..led_by(0) };
        let two = ClusterState { registered: [0, 1].into(), quorum, ..cluster(0, &[], 2) };
        let step = next(&[pod(0, false, true), pod(1, false, true)], Some(&two));
        assert_eq!(step, Step::Wait("broker 2 is not registered yet".to_owned()));
    }

    #[test]
    fn a_restart_that_would_stop_writes_is_blocked() {
        let tight = cluster(0, &[(&[0, 1], &[0, 1])], 2);
        let pods = [pod(0, false, true), pod(1, false, true), pod(2, true, true)];
        let Step::Blocked(why) = next(&pods, Some(&tight)) else { panic!("not blocked") };
        assert!(why.contains("without broker 0, t-0") && why.contains("without broker 1"), "{why}");
        let pods = [pod(0, false, true), pod(1, false, true), pod(2, false, true)];
        assert_eq!(next(&pods, Some(&tight)), Step::Restart(2), "no partition needs it");
    }

    #[test]
    fn the_config_of_a_topic_has_precedence() {
        let pods = [pod(0, false, true), pod(1, true, true), pod(2, true, true)];
        let with_own = |min: usize, own: usize| {
            let mut cluster = cluster(2, &[(&[0, 1], &[0, 1])], min);
            cluster.min_insync_replicas.by_topic = [("t".to_owned(), own), ("other".to_owned(), 9)].into();
            next(&pods, Some(&cluster))
        };
        assert_eq!(with_own(2, 1), Step::Restart(0));
        let Step::Blocked(why) = with_own(1, 2) else { panic!("not blocked") };
        assert!(why.contains("t-0") && why.contains("min.insync.replicas (2)"), "{why}");
    }

    #[test]
    fn replicated_topics_have_several_replicas() {
        let set = |topic: &str, partition: i32, replicas: &[i32]| ReplicaSet {
            partition: TopicPartition::new(topic, partition),
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
        };
        let partitions = [set("several", 0, &[0, 1]), set("several", 1, &[1, 0]), set("single", 0, &[0])];
        assert_eq!(replicated_topics(&partitions), ["several"].into());
    }

    #[test]
    fn the_controller_waits_for_blocked_brokers() {
        let tight = cluster(2, &[(&[0, 1], &[0, 1])], 2);
        let pods = [pod(0, false, true), pod(1, true, true), pod(2, false, true)];
        assert!(matches!(next(&pods, Some(&tight)), Step::Blocked(_)));
    }
}
