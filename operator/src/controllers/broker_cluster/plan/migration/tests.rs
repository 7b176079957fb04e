//! Kafka has the nodes 0 to 2, and Millrace the pool with 100 to 102.

use k8s_openapi::jiff::Timestamp;
use millrace_client::{BrokerNode, Feature, Reassignment, RegisteredBroker, Sizes, TopicPartition};
use millrace_crds::{BrokerCluster, BrokerClusterSpec};
use millrace_protocol::Uuid;
use serde_json::{Value, json};

use super::*;
use crate::controllers::broker_cluster::migration::StoredMove;
use crate::controllers::broker_cluster::observe::tests::cluster;
use crate::controllers::broker_cluster::plan::action::Outcome;
use crate::controllers::broker_cluster::plan::observed::{ClusterResource, Responses};
use crate::controllers::broker_cluster::plan::stages::tests::running;
use crate::controllers::broker_cluster::plan::survey::Verdicts;
use crate::kafka::cluster::{Quorum, ReplicaSet};
use crate::kafka::monitor::{BrokerFaults, Health};

const SPEC: &str = "{replicas: 0, storage: {size: 1Gi}, security: {plaintext: false, serviceAccountTokens: false}, \
    pools: [{name: a, firstId: 100, replicas: 3, roles: [Broker, Controller]}], config: {log.retention.hours: 100}, \
    migration: {strimzi: old, listeners: [{name: tls, port: 9093, tls: true, login: Password}], authorization: {}}}";
const KAFKA: [i32; 3] = [0, 1, 2];
const OWN: [i32; 3] = [100, 101, 102];

struct Scene {
    cluster: ValidatedCluster,
    kafka: Value,
    mixed: MixedCluster,
    verdicts: Verdicts,
}

fn orders() -> TopicPartition {
    TopicPartition::new("orders", 0)
}

impl Scene {
    fn new(phase: MigrationPhase) -> Self {
        let mut cluster = cluster(SPEC);
        cluster.migration.as_mut().unwrap().state.phase = phase;
        let node = |id| BrokerNode { id, host: String::new(), port: 0, rack: None };
        let own = OWN.into_iter().filter(|_| phase != MigrationPhase::Checking);
        let configs =
            [("log.retention.hours", "100"), ("controller.quorum.voters", "0@a:9090,1@b:9090,2@c:9090")];
        let mixed = MixedCluster {
            features: vec![Feature { name: "metadata.version".to_owned(), supported: 7..=27, level: 27 }],
            brokers: KAFKA
                .into_iter()
                .chain(own)
                .map(|id| RegisteredBroker { node: node(id), is_fenced: false })
                .collect(),
            quorum: Quorum {
                leader: Some(0),
                voters: KAFKA.map(|id| (id, Uuid::ZERO)).into(),
                ..Quorum::default()
            },
            configs: [(0, configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into())].into(),
            ..MixedCluster::default()
        };
        let listener = json!({ "name": "tls", "port": 9093, "type": "internal", "tls": true, "authentication": { "type": "scram-sha-512" } });
        let kafka = json!({
            "metadata": { "name": "old", "annotations": { "strimzi.io/pause-reconciliation": "true" } },
            "spec": { "kafka": { "listeners": [listener], "authorization": { "type": "simple" } } },
            "status": { "conditions": [{ "type": "ReconciliationPaused", "status": "True" }] },
        });
        let mut scene = Self { cluster, kafka, mixed, verdicts: Verdicts::new() };
        scene.place(&KAFKA, &KAFKA);
        scene
    }

    /// The partition has its old and its new replicas, and all are in sync.
    fn copied() -> Self {
        let mut scene = Self::new(MigrationPhase::Moving);
        let stored =
            StoredMove { topic: "orders".to_owned(), partition: 0, from: KAFKA.into(), to: OWN.into() };
        scene.place(&stored.both(), &stored.both());
        scene.state().moves.push(stored);
        scene
    }

    fn state(&mut self) -> &mut State {
        &mut self.cluster.migration.as_mut().unwrap().state
    }

    fn place(&mut self, replicas: &[i32], isr: &[i32]) {
        self.mixed.partitions =
            vec![ReplicaSet { partition: orders(), replicas: replicas.into(), isr: isr.into() }];
    }

    /// Runs the stage, and keeps the state that it stores first. Returns the message, and the changes to Kafka and to the pods.
    fn run(&mut self, step: MigrationStep) -> (String, Vec<String>) {
        self.cluster.migration.as_mut().unwrap().spec.step = Some(step);
        let has_pods =
            self.state().phase != MigrationPhase::Checking && self.state().phase != MigrationPhase::Leaving;
        let children = if has_pods { running(&self.cluster) } else { Children::default() };
        let (object, status) =
            (BrokerCluster::new("main", BrokerClusterSpec::default()), BrokerClusterStatus::default());
        let survey = Survey {
            kafka: Some(self.kafka.clone()),
            has_entity_operator: false,
            has_network_policy: true,
            cluster: Ok(self.mixed.clone()),
        };
        let seen = Observed {
            resource: ClusterResource { key: &self.cluster.key.clone(), object: &object, status: &status },
            operator_namespace: "millrace",
            scrape_namespaces: &[],
            now: Timestamp::now(),
            health: Health::Reachable,
            cluster: None,
            faults: BrokerFaults::default(),
            uses_tls: true,
            is_upgrading: false,
            restart_pause: Default::default(),
            outcome: Outcome::default(),
            responses: Responses {
                survey: Some(Ok(survey)),
                comparisons: Some(self.verdicts.clone()),
                sizes: Some(Ok(Sizes::default())),
                ..Responses::default()
            },
        };
        let mut pass = Pass::new(self.cluster.clone(), children, None);
        let actions = advance(&mut pass, &seen).unwrap();
        let Action::Object(Change::Apply(Kind::ConfigMap, stored)) = &actions[0] else {
            panic!("{actions:?}")
        };
        *self.state() = serde_json::from_str(stored["data"][build::STATE_KEY].as_str().unwrap()).unwrap();
        let (mut message, mut changes) = (String::new(), Vec::new());
        for action in actions {
            match action {
                Action::Event(_, note) | Action::Warning(_, note) => message = note,
                Action::Brokers(Request::Reassign { next, .. }) => {
                    let ids = BTreeSet::from_iter(&next[0].1);
                    changes.push(format!("reassign {ids:?}"));
                }
                Action::Brokers(request @ (Request::Unregister(_) | Request::MakeQuorumDynamic)) => {
                    changes.push(format!("{request:?}"))
                }
                Action::Brokers(Request::CancelMovesOf(_)) => changes.push("cancel".to_owned()),
                Action::Object(Change::Delete(Kind::StatefulSet, name)) => {
                    changes.push(format!("delete {name}"))
                }
                Action::Object(Change::Apply(Kind::Service, _)) => changes.push("Service".to_owned()),
                _ => {}
            }
        }
        changes.extend(
            (pass.requeue > Duration::ZERO && self.state().phase == MigrationPhase::Moving)
                .then(|| "frozen".to_owned()),
        );
        changes.extend(pass.migration.may_change_voters.then(|| "voters".to_owned()));
        (message, changes)
    }
}

#[test]
fn no_node_joins_while_anything_blocks() {
    let mut scene = Scene::new(MigrationPhase::Checking);
    assert_eq!(scene.run(MigrationStep::Check).0, "nothing blocks the migration; set step to Move");
    scene.run(MigrationStep::Move);
    assert_eq!(scene.state().phase, MigrationPhase::Moving);
    assert_eq!(scene.state().controllers, ["a:9090", "b:9090", "c:9090"]);

    type Case = (&'static str, fn(&mut Scene));
    let cases: [Case; 15] = [
        ("has not applied the spec", |it| it.kafka["metadata"]["generation"] = json!(2)),
        ("pause it", |it| it.kafka["status"] = json!({})),
        ("type \"loadbalancer\"", |it| {
            it.kafka["spec"]["kafka"]["listeners"][0]["type"] = json!("loadbalancer")
        }),
        ("\"networkPolicyPeers\"", |it| {
            it.kafka["spec"]["kafka"]["listeners"][0]["networkPolicyPeers"] = json!([{ "podSelector": {} }])
        }),
        ("\"superUsers\":[\"admin\"]", |it| {
            it.kafka["spec"]["kafka"]["authorization"]["superUsers"] = json!(["admin"])
        }),
        ("tieredStorage", |it| it.kafka["spec"]["kafka"]["tieredStorage"] = json!({ "type": "custom" })),
        ("log.retention.ms=-1", |it| {
            _ = it.mixed.configs.get_mut(&0).unwrap().insert("log.retention.ms".into(), "-1".into())
        }),
        ("upgrade to Kafka 4.1", |it| it.mixed.features[0].supported = 7..=25),
        ("a node with the id 100", |it| _ = it.mixed.quorum.voters.insert(100, Uuid::ZERO)),
        ("on broker 2 is not in sync", |it| it.place(&KAFKA, &[0, 1])),
        ("Streams groups", |it| it.mixed.kafka.streams_groups.push("words".to_owned())),
        ("before Kafka 0.11", |scene| scene.mixed.kafka.old_formats.push("orders-0".to_owned())),
        ("delegation tokens", |scene| {
            scene.mixed.kafka.settings.insert(("delegation.token.secret.key".to_owned(), String::new()));
        }),
        ("max.decompressed.message.bytes=9", |scene| {
            scene
                .mixed
                .configs
                .get_mut(&0)
                .unwrap()
                .insert("max.decompressed.message.bytes".into(), "9".into());
        }),
        ("an earlier pause", |scene| {
            let fields =
                json!({ "f:metadata": { "f:annotations": { "f:strimzi.io/pause-reconciliation": {} } } });
            scene.kafka["metadata"]["managedFields"] =
                json!([{ "fieldsV1": fields, "time": "2027-01-05T09:01:00Z" }]);
            scene.kafka["status"]["conditions"][0]["lastTransitionTime"] =
                json!("2027-01-05T09:00:00.123456789Z");
        }),
    ];
    for (finding, change) in cases {
        let mut scene = Scene::new(MigrationPhase::Checking);
        change(&mut scene);
        let (message, changes) = scene.run(MigrationStep::Finish);
        assert!(message.contains(finding), "{finding}: {message}");
        assert_eq!((scene.state().phase, changes), (MigrationPhase::Checking, Vec::new()));
    }
}

#[test]
fn a_spec_that_would_open_the_cluster_does_not_reach_the_nodes() {
    for step in [MigrationStep::Move, MigrationStep::Back] {
        let mut scene = Scene::copied();
        assert!(!scene.run(step).1.contains(&"frozen".to_owned()));
        scene.cluster.migration.as_mut().unwrap().spec.authorization = None;
        assert!(scene.run(step).1.contains(&"frozen".to_owned()));
    }
}

#[test]
fn old_replicas_are_removed_only_after_the_comparison() {
    let mut scene = Scene::new(MigrationPhase::Moving);
    let both = ["reassign {0, 1, 2, 100, 101, 102}"];
    assert_eq!(scene.run(MigrationStep::Move).1, both);
    assert_eq!(scene.run(MigrationStep::Move).1, both, "the operator was killed before its request");

    let mut scene = Scene::copied();
    assert!(scene.run(MigrationStep::Move).1.is_empty(), "the comparison has not ended");
    scene.verdicts.insert(orders(), Err("they differ".to_owned()));
    assert_eq!(
        scene.run(MigrationStep::Finish),
        ("orders-0 keeps its old replicas: they differ".to_owned(), Vec::new())
    );
    scene.verdicts.insert(orders(), Ok(()));
    assert!(scene.run(MigrationStep::Pause).1.is_empty());
    scene.place(&[0, 1, 2, 100, 101, 102], &[0, 1, 2, 100, 101]);
    assert!(scene.run(MigrationStep::Move).1.is_empty(), "a copy has fallen behind");
    scene.place(&[0, 1, 2, 100, 101, 102], &[0, 1, 2, 100, 101, 102]);
    assert_eq!(scene.run(MigrationStep::Move).1, ["reassign {100, 101, 102}"]);
}

#[test]
fn the_nodes_stop_only_when_all_partitions_are_back() {
    let mut scene = Scene::copied();
    let moving = Reassignment { replicas: [KAFKA, OWN].concat(), adding: OWN.into(), removing: Vec::new() };
    scene.mixed.moving.insert(orders(), moving);
    assert_eq!(scene.run(MigrationStep::Back).1, ["cancel"]);
    scene.place(&[KAFKA, OWN].concat(), &OWN);
    assert!(scene.run(MigrationStep::Back).1.is_empty(), "only the copies have all records");
    scene.mixed.moving.clear();
    assert_eq!(scene.run(MigrationStep::Back).1, ["reassign {0, 1, 2}"]);
    scene.place(&KAFKA, &KAFKA);
    assert_eq!(scene.run(MigrationStep::Back).1, ["delete main-broker", "delete main-pool-a"]);
    assert_eq!(scene.run(MigrationStep::Back).1, ["Unregister(100)", "Unregister(101)", "Unregister(102)"]);

    // A topic that was created at the last moment.
    scene.place(&[100], &[100]);
    assert_eq!(scene.run(MigrationStep::Back).1.len(), 1);
    assert_eq!(scene.state().phase, MigrationPhase::Moving);
}

#[test]
fn the_last_step_needs_a_confirmation_and_changes_the_voters_last() {
    let mut scene = Scene::new(MigrationPhase::Moving);
    scene.place(&OWN, &OWN);
    assert!(scene.run(MigrationStep::Move).1.is_empty());
    assert_eq!(scene.run(MigrationStep::Finish).1, ["MakeQuorumDynamic"]);
    assert_eq!(scene.state().phase, MigrationPhase::Moving);
    scene.mixed.quorum.voters = KAFKA.map(|id| (id, Uuid([1; 16]))).into();
    scene.run(MigrationStep::Finish);
    assert_eq!(
        scene.run(MigrationStep::Back).1,
        ["Service", "Unregister(0)", "Unregister(1)", "Unregister(2)"]
    );

    scene.mixed.brokers.drain(..3);
    scene.place(&[1], &[1]);
    let (message, changes) = scene.run(MigrationStep::Finish);
    assert!(
        message.contains("no replica on a running broker") && changes == ["Service"],
        "{message} {changes:?}"
    );
    scene.place(&[1, 100, 101], &[100, 101]);
    assert_eq!(
        scene.run(MigrationStep::Finish).1,
        ["Service", "reassign {100, 101, 102}"],
        "broker 1 cannot be named again"
    );
    scene.place(&OWN, &OWN);
    assert_eq!(scene.run(MigrationStep::Finish).1, ["Service", "voters"]);
    scene.mixed.quorum =
        Quorum { leader: Some(100), voters: OWN.map(|id| (id, Uuid([1; 16]))).into(), ..Quorum::default() };
    scene.run(MigrationStep::Finish);
    assert_eq!(
        *scene.state(),
        State { strimzi: "old".to_owned(), phase: MigrationPhase::Completed, ..State::default() }
    );
}
