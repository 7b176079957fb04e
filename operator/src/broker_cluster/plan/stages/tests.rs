//! The order of the actions in whole passes.

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use millrace_crds::{BrokerCluster, BrokerClusterStatus, SecurityPhase};

use super::*;
use crate::broker_cluster::ValidatedCluster;
use crate::broker_cluster::build::properties::Advertised;
use crate::broker_cluster::children::PodState;
use crate::broker_cluster::observe::tests::cluster;
use crate::broker_cluster::plan::action::Outcome;
use crate::broker_cluster::plan::observed::Responses;
use crate::broker_cluster::plan::roll::Upgrade;
use crate::broker_cluster::plan::secrets::Certificates;
use crate::certificates::authority::Ca;
use crate::certificates::now;
use crate::kafka::cluster::{ClusterObservation, Quorum, ReplicationSummary};
use crate::kafka::monitor::BrokerFaults;

const ONE: &str = "{storage: {size: 1Gi}}";
const SECURE: &str = "{storage: {size: 1Gi}, security: {}}";

/// The objects of a cluster whose brokers are ready and current.
fn running(cluster: &ValidatedCluster) -> Children {
    let changes = objects::brokers(cluster, &Children::default(), &Advertised::new(), 1, None);
    let Some(Change::Apply(_, set)) = changes.last() else { panic!("{changes:?}") };
    let pod = |broker| BrokerPod {
        state: PodState { broker, is_current: true, is_ready: true, ..PodState::default() },
        name: format!("main-broker-{broker}"),
        uid: String::new(),
        node: None,
        ip: None,
        rack: None,
        ready_since: None,
        problem: None,
    };
    let stateful_set = serde_json::from_value(set.clone()).unwrap();
    Children { stateful_set, pods: (0..cluster.replicas).map(pod).collect(), ..Children::default() }
}

/// Plans a pass up to its first failure, and returns the names of its actions. `react` gives each action its result.
fn plan_pass(mut pass: Pass, health: &Health, react: impl Fn(&Action, &mut Outcome)) -> Vec<String> {
    let (key, status) = (pass.cluster.key.clone(), BrokerClusterStatus::default());
    let mut object = BrokerCluster::new("main", BrokerClusterSpec::default());
    object.metadata.generation = Some(1);
    let (mut names, mut outcome) = (Vec::new(), Outcome::default());
    while let Some(stage) = next(&mut pass) {
        let seen = Observed {
            resource: ClusterResource { key: &key, object: &object, status: &status },
            operator_namespace: "millrace",
            now: Timestamp::now(),
            health: health.clone(),
            cluster: Some(Arc::new(ClusterObservation {
                id: "id".to_owned(),
                brokers: Vec::new(),
                quorum: Quorum::default(),
                replication: ReplicationSummary::default(),
            })),
            faults: BrokerFaults::default(),
            uses_tls: false,
            is_upgrading: false,
            outcome: std::mem::take(&mut outcome),
            responses: Responses {
                children: Some(pass.children.clone()),
                probed_pods: Some(pass.children.pods.clone()),
                registered_brokers: Some(Vec::new()),
                features: Some(Ok(Vec::new())),
                configs: Some(Ok(Default::default())),
                ..Responses::default()
            },
        };
        for action in stage(&mut pass, &seen).unwrap() {
            react(&action, &mut outcome);
            names.push(name(&action));
            if matches!(action, Action::Fail(_)) {
                return names;
            }
        }
    }
    names
}

fn name(action: &Action) -> String {
    let text = match action {
        Action::Object(Change::Apply(_, object)) => return object["kind"].as_str().unwrap().to_owned(),
        Action::ApplySecret(secret) => return secret.0["metadata"]["name"].as_str().unwrap().to_owned(),
        Action::Warning(reason, _) => return reason.clone(),
        Action::Brokers(request) => format!("{request:?}"),
        other => format!("{other:?}"),
    };
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

#[track_caller]
fn assert_order(names: &[String], expected: &[&str]) {
    let found: Vec<&str> = names.iter().map(String::as_str).filter(|name| expected.contains(name)).collect();
    assert_eq!(found, expected, "{names:?}");
}

#[test]
fn the_disruption_budget_is_written_before_a_pass_is_postponed() {
    let newer = ValidatedCluster { image: "millrace:2".to_owned(), ..cluster(ONE) };
    let names = plan_pass(Pass::new(newer, running(&cluster(ONE)), None), &Health::Unknown, |_, _| {});
    assert_eq!(names, ["PodDisruptionBudget", "Fail"]);
}

#[test]
fn an_upgrade_is_in_the_status_before_the_pods_change() {
    let newer = ValidatedCluster { image: "millrace:2".to_owned(), ..cluster(ONE) };
    let pass = Pass::new(newer, running(&cluster(ONE)), None);
    let names = plan_pass(pass, &Health::Unreachable(String::new()), |action, outcome| {
        if matches!(action, Action::BeginUpgrade { .. }) {
            outcome.upgrade = Some(Upgrade::InProgress);
        }
    });
    assert_order(&names, &["BeginUpgrade", "SetConditions", "StatefulSet", "SetStatus"]);
}

#[test]
fn cas_are_stored_before_their_certificates_and_those_before_the_brokers_start() {
    let ca = |name: &str| Ca::load(name.to_owned(), None, "", now()).unwrap();
    let certificates = Certificates {
        phase: SecurityPhase::Secured,
        cluster_ca: ca("cluster"),
        users_ca: ca("users"),
        files: Default::default(),
        stored: Default::default(),
        missing: Vec::new(),
        replaced: Vec::new(),
        condition: None,
    };
    let pass = Pass::new(cluster(SECURE), Children::default(), Some(certificates));
    let names = plan_pass(pass, &Health::Unknown, |_, _| {});
    assert_order(
        &names,
        &["ServiceAccount", "main-cluster-ca", "main-users-ca", "main-broker-tls", "StatefulSet"],
    );
}

#[test]
fn a_phase_ends_only_when_no_user_was_left_and_is_not_an_upgrade() {
    let names = |removed_users: (usize, usize)| {
        let cluster = ValidatedCluster { phase: SecurityPhase::RequiringTls, ..cluster(SECURE) };
        let children = running(&cluster);
        plan_pass(Pass::new(cluster, children, None), &Health::Reachable, |action, outcome| {
            if matches!(action, Action::Brokers(Request::RemoveUsers)) {
                outcome.removed_users = removed_users;
            }
        })
    };
    let (ended, repeated) = (names((0, 0)), names((1, 0)));
    assert_order(&ended, &["RemoveUsers", "SetAnonymousAcls", "StatefulSet"]);
    assert!(!ended.contains(&"BeginUpgrade".to_owned()), "{ended:?}");
    assert_order(&repeated, &["RemoveUsers", "UsersRemoved", "StatefulSet"]);
    assert!(!repeated.contains(&"SetAnonymousAcls".to_owned()), "{repeated:?}");
}
