//! Statuses of clusters.

use expect_test::expect;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use millrace_client::BrokerNode;
use millrace_protocol::Uuid;

use super::*;
use crate::controllers::broker_cluster::build::properties::Address;
use crate::controllers::broker_cluster::children::PodState;
use crate::controllers::broker_cluster::validate::validate;
use crate::kafka::cluster::Quorum;
use crate::model::resource::ObjectKey;

/// A cluster and what was observed.
struct Fixture {
    cluster: ValidatedCluster,
    children: Children,
    advertised: Advertised,
    observation: Option<ClusterObservation>,
    faults: BrokerFaults,
    health: Health,
}

/// Brokers that are voters.
fn quorum(brokers: std::ops::Range<i32>) -> Quorum {
    let directories = || brokers.clone().map(|id| (id, Uuid([7; 16]))).collect();
    Quorum { leader: Some(0), voters: directories(), directories: directories() }
}

impl Fixture {
    /// With a broker that is ready and responds.
    fn ready(yaml: &str) -> Self {
        let (key, spec) = (ObjectKey::new("shop", "main"), serde_yaml::from_str(yaml).unwrap());
        let cluster = validate(key, OwnerReference::default(), &spec, "millrace:1").unwrap();
        let broker = BrokerNode { id: 0, host: "h".into(), port: 9092, rack: None };
        let observation = ClusterObservation {
            id: "abc".into(),
            brokers: vec![broker],
            quorum: quorum(0..1),
            replication: ReplicationSummary::default(),
            backup: None,
        };
        let pod = BrokerPod {
            state: PodState { broker: 0, is_current: true, is_ready: true, ..PodState::default() },
            ip: None,
            name: "main-broker-0".into(),
            uid: "u".into(),
            node: Some("node-1".into()),
            rack: None,
            ready_since: Some(Timestamp::UNIX_EPOCH),
            problem: None,
        };
        Self {
            cluster,
            children: Children { pods: vec![pod], ..Children::default() },
            advertised: Advertised::new(),
            observation: Some(observation),
            faults: BrokerFaults::default(),
            health: Health::Reachable,
        }
    }

    /// With three such brokers.
    fn three() -> Self {
        let mut fixture = Self::ready("{replicas: 3, storage: {size: 1Gi}}");
        let (first, seen) = (fixture.children.pods[0].clone(), fixture.observation.as_mut().unwrap());
        seen.quorum = quorum(0..3);
        for id in 1..3 {
            seen.brokers.push(BrokerNode { id, ..seen.brokers[0].clone() });
            let state = PodState { broker: id, ..first.state.clone() };
            fixture.children.pods.push(BrokerPod {
                state,
                name: crate::model::names::pod("main", id),
                ..first.clone()
            });
        }
        fixture
    }

    fn input(&self) -> StatusInput<'_> {
        StatusInput {
            cluster: &self.cluster,
            generation: Some(2),
            children: &self.children,
            pod_rejection: None,
            upgrade: None,
            advertised: &self.advertised,
            observation: self.observation.as_ref(),
            faults: &self.faults,
            health: &self.health,
            roll: &Step::Done,
            removal: &Step::Done,
            voters: &Step::Done,
            rebalancing: None,
            problem: None,
            config: None,
            evictions: None,
            storage: None,
            security: SecurityReport::default(),
        }
    }

    fn status(&self) -> BrokerClusterStatus {
        first(&self.input())
    }
}

fn first(input: &StatusInput<'_>) -> BrokerClusterStatus {
    status(&BrokerClusterStatus::default(), input, Timestamp::UNIX_EPOCH)
}

/// Reason and message of `Ready`.
fn ready_reason(status: &BrokerClusterStatus) -> (&str, &str) {
    (status.conditions[0].reason.as_str(), status.conditions[0].message.as_str())
}

/// All conditions except `Ready` and `Progressing`.
fn others(status: &BrokerClusterStatus) -> String {
    let others = status.conditions.iter().skip(2);
    others.map(|one| format!("{} {:?} {}: {}\n", one.type_, one.status, one.reason, one.message)).collect()
}

#[test]
fn new_brokers_wait_for_their_load_balancer() {
    let listener = "{name: cloud, type: LoadBalancer, port: 9094, insecure: true}";
    let mut fixture =
        Fixture::ready(&format!("{{replicas: 3, storage: {{size: 1Gi}}, listeners: [{listener}]}}"));
    fixture.children.stateful_set = serde_yaml::from_str("spec: {replicas: 1}").unwrap();
    fixture.advertised = [(("cloud".to_owned(), 0), Address { host: "h".into(), port: 9094 })].into();
    let message = "new brokers start when Service main-cloud-1 has an address; see its Events";
    assert_eq!(ready_reason(&fixture.status()), ("ListenerPending", message));
}

#[test]
fn a_ready_cluster() {
    let mut fixture = Fixture::ready(
        "storage: {size: 1Gi}\nlisteners: [{name: out, type: NodePort, port: 9094, advertisedHost: h, insecure: true}]",
    );
    fixture.advertised = [(("out".to_owned(), 0), Address { host: "h".into(), port: 30092 })].into();
    let input = StatusInput { storage: Some(storage_resized(&[], None)), ..fixture.input() };
    expect![[r#"
        observedGeneration: 2
        replicas: 1
        readyReplicas: 1
        joinedReplicas: 1
        selector: app.kubernetes.io/component=broker,app.kubernetes.io/instance=main,app.kubernetes.io/name=millrace
        quorum: 1/1
        underReplicatedPartitions: 0
        clusterId: abc
        bootstrap: main-bootstrap.shop.svc:9092
        image: millrace:1
        listeners:
        - name: out
          bootstrap: h:30092
        brokers:
        - id: 0
          pod: main-broker-0
          ready: true
          registered: true
          directoryId: BwcHBwcHBwcHBwcHBwcHBw
          node: node-1
        conditions:
        - type: Ready
          status: 'True'
          reason: Ready
          message: all brokers run with the current spec
          lastTransitionTime: 1970-01-01T00:00:00Z
          observedGeneration: 2
        - type: Progressing
          status: 'False'
          reason: Settled
          message: no change is in progress
          lastTransitionTime: 1970-01-01T00:00:00Z
          observedGeneration: 2
        - type: StorageResized
          status: 'True'
          reason: Resized
          message: the volumes have at least the size of the spec
          lastTransitionTime: 1970-01-01T00:00:00Z
          observedGeneration: 2
        - type: InsecureListeners
          status: 'True'
          reason: NoAuthentication
          message: anyone who can reach out can read, write and delete all topics, because connections are neither encrypted nor authenticated
          lastTransitionTime: 1970-01-01T00:00:00Z
          observedGeneration: 2
    "#]]
    .assert_eq(&serde_yaml::to_string(&first(&input)).unwrap());
}

#[test]
fn a_failing_broker_is_reported_with_its_error() {
    let mut fixture = Fixture::ready("{}");
    fixture.children.pods[0].problem = Some("exit code 1: unknown config".into());
    let failing = fixture.status();
    assert_eq!(
        ready_reason(&failing),
        ("BrokerFailing", "broker 0 (main-broker-0): exit code 1: unknown config")
    );
    fixture.children.pods.clear();
    let rejected = first(&StatusInput { pod_rejection: Some("exceeded quota"), ..fixture.input() });
    let message = "broker 0 (main-broker-0): Kubernetes cannot create the pod: exceeded quota";
    assert_eq!(ready_reason(&rejected), ("BrokerFailing", message));
}

#[test]
fn a_cluster_is_ready_when_brokers_respond_are_current_and_have_addresses() {
    let reason = |change: fn(&mut Fixture)| {
        let mut fixture =
            Fixture::ready("listeners: [{name: out, type: LoadBalancer, port: 9094, insecure: true}]");
        change(&mut fixture);
        ready_reason(&fixture.status()).0.to_owned()
    };
    assert_eq!(reason(|fixture| fixture.children.pods.clear()), "BrokersStarting");
    assert_eq!(reason(|fixture| fixture.observation = None), "BrokersStarting");
    assert_eq!(reason(|_| {}), "ListenerPending");
    let fixture = Fixture::ready("{}");
    assert_eq!(ready_reason(&fixture.status()).0, "Ready");
    let waiting = Step::Wait("replicas".into());
    assert_eq!(ready_reason(&first(&StatusInput { roll: &waiting, ..fixture.input() })).0, "Rolling");
    let removing = first(&StatusInput { removal: &waiting, ..fixture.input() });
    assert_eq!(
        (ready_reason(&removing).0, &*removing.conditions[1].message),
        ("RemovingBrokers", "replicas")
    );
    assert!(
        others(&removing).contains("Rebalancing True RemovingBrokers: replicas"),
        "so that it can be undone"
    );
    let changing = first(&StatusInput { voters: &waiting, ..fixture.input() });
    assert_eq!(
        (ready_reason(&changing).0, &*changing.conditions[1].message),
        ("ChangingControllers", "replicas")
    );
}

#[test]
fn new_brokers_may_be_unreachable_for_a_minute() {
    let mut fixture = Fixture::ready("{}");
    fixture.health = Health::Unreachable("no such host".into());
    let reason = |second: i64| {
        let now = Timestamp::from_second(second).unwrap();
        ready_reason(&status(&BrokerClusterStatus::default(), &fixture.input(), now)).0.to_owned()
    };
    assert_eq!((reason(59).as_str(), reason(60).as_str()), ("BrokersStarting", "BrokersUnreachable"));
}

#[test]
fn lost_data_is_reported_once() {
    let mut fixture = Fixture::ready("{}");
    let before = fixture.status();
    assert_eq!(data_losses(&BrokerClusterStatus::default(), &before), [""; 0]);
    let observation = fixture.observation.take();
    let unreachable = status(&before, &fixture.input(), Timestamp::UNIX_EPOCH);
    assert_eq!(unreachable.brokers[0].directory_id, before.brokers[0].directory_id);

    fixture.observation = observation;
    let observation = fixture.observation.as_mut().unwrap();
    observation.quorum.directories = [(0, Uuid([8; 16]))].into();
    let after = fixture.status();
    expect!["broker 0 has an empty disk: its data directory changed from BwcHBwcHBwcHBwcHBwcHBw to CAgICAgICAgICAgICAgICA. Records without another replica are lost, unless its log says that it has only copied damaged metadata again"]
        .assert_eq(&data_losses(&unreachable, &after).join("\n"));
    assert_eq!(data_losses(&after, &after), [""; 0]);
    fixture.observation.as_mut().unwrap().id = "xyz".into();
    expect!["the data of all brokers was replaced: the cluster id changed from abc to xyz. Topics are created again without records"]
        .assert_eq(&data_losses(&before, &fixture.status()).join("\n"));
}

#[test]
fn a_missing_rack_is_explained() {
    let status = |yaml: &str, change: fn(&mut BrokerPod)| {
        let mut fixture = Fixture::ready(&format!("storage: {{size: 1Gi}}\n{yaml}"));
        change(&mut fixture.children.pods[0]);
        others(&fixture.status())
    };
    let zone = "rack: {topologyKey: topology.kubernetes.io/zone}";
    assert_eq!(status("", |_| {}), "");
    expect![[r#"
        RackKnown True LabelFound: all brokers have the rack of their node's label topology.kubernetes.io/zone
        RackKnown Unknown BrokersStarting: some brokers are not scheduled yet
        RackKnown False LabelMissing: broker 0 has no rack: its pod has no label topology.kubernetes.io/zone. Kubernetes copies it from the node since 1.35, if the node has it
        RackKnown False LabelMissing: broker 0 has no rack: its pod has no label example.com/row. Kubernetes copies only topology.kubernetes.io/zone and topology.kubernetes.io/region from the node
    "#]]
    .assert_eq(&[
        status(zone, |pod| pod.rack = Some("a".into())),
        status(zone, |pod| pod.node = None),
        status(zone, |_| {}),
        status("rack: {topologyKey: example.com/row}", |_| {}),
    ]
    .concat());
}

#[test]
fn several_brokers_have_a_quorum_and_replicas() {
    let mut fixture = Fixture::ready("{replicas: 3, storage: {size: 1Gi}}");
    let observation = fixture.observation.as_mut().unwrap();
    observation.quorum = quorum(0..3);
    observation.replication = ReplicationSummary {
        under_replicated: 4,
        single_replica_topics: 2,
        first_single_replica_topic: Some("orders".into()),
        offsets_replicas: Some(3),
        transactions_replicas: None,
        share_state_replicas: None,
    };
    let status = fixture.status();
    assert_eq!((status.quorum.as_deref(), status.under_replicated_partitions), (Some("1/3"), Some(4)));
    fixture.observation.as_mut().unwrap().quorum.directories = [(0, Uuid([8; 16]))].into();
    assert_eq!(fixture.status().quorum.as_deref(), Some("0/3"), "the disk of broker 0 was replaced");
    fixture.observation.as_mut().unwrap().quorum = Quorum::default();
    let mut without_controller = status.clone();
    for _ in 0..2 {
        without_controller = super::status(&without_controller, &fixture.input(), Timestamp::UNIX_EPOCH);
        assert_eq!(without_controller.quorum.as_deref(), Some("?/3"));
    }
    expect![[r#"
        Replicated False SingleReplica: 2 topics have partitions with a single replica, among them orders: these partitions are unavailable while their broker restarts, and lost with its volume. Set replicationFactor of their Topics
    "#]]
    .assert_eq(&others(&status));
}

#[test]
fn a_cluster_without_volumes_has_a_warning() {
    expect![[r#"
        PersistentStorage False NoVolume: without spec.storage, all records are lost when a broker's pod is replaced: after an upgrade, a config change, or when its node is drained. To keep records, create a new BrokerCluster with spec.storage
    "#]]
    .assert_eq(&others(&Fixture::ready("{}").status()));
}

#[test]
fn an_upgrade_is_reported_until_the_cluster_is_ready() {
    let fixture = Fixture::ready("storage: {size: 1Gi}");
    let upgrading = |upgrade: Upgrade, roll: Step| {
        others(&first(&StatusInput { upgrade: Some(&upgrade), roll: &roll, ..fixture.input() }))
    };
    assert_eq!(upgrading(Upgrade::InProgress, Step::Done), "");
    let waiting = Upgrade::WaitingFor(ObjectKey::new("shop", "first"));
    expect![[r#"
        Upgrading True InProgress: a new release of the operator restarts the brokers; other clusters follow when this one is ready
        Upgrading True Waiting: the upgrade starts when BrokerCluster shop/first is ready after its upgrade
    "#]]
    .assert_eq(&[upgrading(Upgrade::InProgress, Step::Restart(0)), upgrading(waiting, Step::Done)].concat());
}

#[test]
fn a_broker_that_does_not_serve_and_a_blocked_restart_are_named() {
    let mut fixture = Fixture::three();
    let blocked = Step::Blocked("t-0 needs it".into());
    let status = first(&StatusInput { roll: &blocked, ..fixture.input() });
    assert_eq!(
        ready_reason(&status),
        ("Blocked", "the brokers cannot restart with the current spec: t-0 needs it")
    );
    fixture.children.pods[1].state.fault = Some(Fault::RejectsRequests);
    expect![[r#"("BrokerNotServing", "broker 1 (main-broker-1) closes the connection after a request of 16 KiB; check its log and socket.request.max.bytes")"#]]
        .assert_eq(&format!("{:?}", ready_reason(&first(&StatusInput { roll: &blocked, ..fixture.input() }))));
    fixture.children.pods[1].state.fault = Some(Fault::NoResponse);
    assert_eq!(ready_reason(&fixture.status()).0, "BrokersStarting");
    let later = super::status(&status, &fixture.input(), Timestamp::from_second(60).unwrap());
    assert_eq!(ready_reason(&later).0, "BrokerNotServing");
}

#[test]
fn a_cluster_is_not_ready_if_too_few_disks_accept_writes() {
    let mut fixture = Fixture::three();
    fixture.faults.disks = [(0, DiskFault::Full), (3, DiskFault::Failed)].into();
    assert_eq!(ready_reason(&fixture.status()).0, "Ready");
    fixture.faults.disks.insert(2, DiskFault::Full);
    assert_eq!(ready_reason(&fixture.status()).0, "DiskFull", "min.insync.replicas is 2");
    assert!(
        others(&fixture.status())
            .contains("StorageWritable False DiskFull: the disks of these brokers are full: 0, 2.")
    );
    fixture.faults.disks.insert(1, DiskFault::Full);
    let full = first(&StatusInput { upgrade: Some(&Upgrade::InProgress), ..fixture.input() });
    assert_eq!(ready_reason(&full).0, "DiskFull");
    assert!(!others(&full).contains("Upgrading"), "other clusters do not wait");
    fixture.faults.disks.insert(1, DiskFault::Failed);
    assert_eq!(ready_reason(&fixture.status()).0, "DiskFailed");
}

#[test]
fn a_lost_quorum_is_reported_with_its_causes() {
    let mut fixture = Fixture::three();
    let before = fixture.status();
    let after = |fixture: &Fixture| status(&before, &fixture.input(), Timestamp::UNIX_EPOCH);
    fixture.children.pods.truncate(1);
    assert_eq!(ready_reason(&after(&fixture)).0, "BrokersStarting", "brokers vote before they are ready");
    fixture.health = Health::Unreachable("refused".into());
    let unreachable = after(&fixture);
    assert_eq!((ready_reason(&unreachable).0, unreachable.quorum.as_deref()), ("QuorumLost", Some("?/3")));
    fixture.health = Health::Reachable;
    fixture.observation.as_mut().unwrap().quorum = Quorum::default();
    assert_eq!(ready_reason(&fixture.status()).0, "BrokersStarting", "a new cluster");
    let input = StatusInput { pod_rejection: Some("quota"), ..fixture.input() };
    expect![[r#"("QuorumLost", "no controller is active, so leaders, topics and configs cannot change: 2 of the 3 controllers must run and reach each other; broker 1 (main-broker-1): Kubernetes cannot create the pod: quota; broker 2 (main-broker-2): Kubernetes cannot create the pod: quota. If they have lost their volumes, follow MillraceNoActiveController in the runbook")"#]]
        .assert_eq(&format!("{:?}", ready_reason(&status(&before, &input, Timestamp::UNIX_EPOCH))));
}

#[test]
fn brokers_count_as_joined_from_their_first_contact() {
    let mut fixture = Fixture::ready("{replicas: 3, storage: {size: 1Gi}}");
    assert_eq!(fixture.status().joined_replicas, Some(1));
    fixture.observation.as_mut().unwrap().quorum.directories.insert(1, Uuid([8; 16]));
    let two = fixture.status();
    fixture.observation.as_mut().unwrap().quorum = Quorum::default();
    assert_eq!(status(&two, &fixture.input(), Timestamp::UNIX_EPOCH).joined_replicas, Some(2));
    assert_eq!(fixture.status().joined_replicas, None, "the voters are unknown");
}

#[test]
fn a_cluster_is_not_ready_until_it_is_known_to_be_restored() {
    use crate::kafka::backup::{BackupObservation, RestoreProgress};
    let mut fixture = Fixture::ready("{objectStorage: {url: 's3://b/p', restore: {from: latest}}}");
    assert_eq!(ready_reason(&fixture.status()).0, "BrokersStarting");
    let restored = BackupObservation { restored_from: Some("old-1".into()), ..BackupObservation::default() };
    let restoring = BackupObservation { restore: Some(RestoreProgress::default()), ..restored.clone() };
    fixture.observation.as_mut().unwrap().backup = Some(restoring);
    assert_eq!(ready_reason(&fixture.status()).0, "Restoring");
    fixture.observation.as_mut().unwrap().backup = Some(restored);
    assert_eq!(ready_reason(&fixture.status()).0, "Ready");
    let before = BrokerClusterStatus { cluster_id: Some("old".into()), ..BrokerClusterStatus::default() };
    assert!(data_losses(&before, &fixture.status())[0].ends_with("after the restore point are lost"));
}
