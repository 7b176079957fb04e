//! The order of the actions in whole passes.

mod identity;

use std::sync::Arc;

use expect_test::expect;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use millrace_crds::{BrokerCluster, BrokerClusterStatus, SecurityPhase};

use super::*;
use crate::certificates::authority::Ca;
use crate::certificates::now;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::properties::{Advertised, properties};
use crate::controllers::broker_cluster::children::{PodState, Volume};
use crate::controllers::broker_cluster::observe::tests::cluster;
use crate::controllers::broker_cluster::plan::action::Outcome;
use crate::controllers::broker_cluster::plan::observed::Responses;
use crate::controllers::broker_cluster::plan::roll::{ClusterState, Step, Upgrade};
use crate::controllers::broker_cluster::plan::secrets::Certificates;
use crate::controllers::broker_cluster::reconcile::RESTART_PAUSE;
use crate::kafka::cluster::{ClusterObservation, Quorum, ReplicationSummary};
use crate::kafka::monitor::BrokerFaults;

const ONE: &str = "{storage: {size: 1Gi}}";
const SECURE: &str = "{storage: {size: 1Gi}, security: {}}";

/// The objects of a cluster whose brokers are ready and current.
pub(in crate::controllers::broker_cluster) fn running(cluster: &ValidatedCluster) -> Children {
    let changes = objects::brokers(cluster, &Children::default(), &Advertised::new(), 1, None);
    let mut sets = changes.into_iter().filter_map(|change| match change {
        Change::Apply(Kind::StatefulSet, set) => Some(serde_json::from_value(set).unwrap()),
        _ => None,
    });
    let pod = |broker| BrokerPod {
        state: PodState { broker, is_current: true, is_ready: true, ..PodState::default() },
        name: cluster.pod_name(broker),
        uid: String::new(),
        node: None,
        ip: None,
        rack: None,
        ready_since: None,
        problem: None,
    };
    let (stateful_set, pods) = (sets.next(), cluster.nodes().map(pod).collect());
    Children { stateful_set, pool_sets: sets.collect(), pods, ..Children::default() }
}

/// Plans a pass up to its first failure, and returns the names of its actions. `react` gives each action its result.
fn plan_pass(pass: Pass, health: &Health, react: impl Fn(&Action, &mut Outcome)) -> Vec<String> {
    plan_pass_with(pass, health, |_| {}, react)
}

/// Like [`plan_pass`], but `change` can change what each stage observes.
fn plan_pass_with(
    pass: Pass,
    health: &Health,
    change: impl Fn(&mut Observed<'_>),
    react: impl Fn(&Action, &mut Outcome),
) -> Vec<String> {
    plan_pass_of(BrokerCluster::new("main", BrokerClusterSpec::default()), pass, health, change, react)
}

/// Like [`plan_pass_with`], with the annotations and the status of `object`.
fn plan_pass_of(
    mut object: BrokerCluster,
    mut pass: Pass,
    health: &Health,
    change: impl Fn(&mut Observed<'_>),
    react: impl Fn(&Action, &mut Outcome),
) -> Vec<String> {
    let (key, status) = (pass.cluster.key.clone(), object.status.clone().unwrap_or_default());
    object.metadata.generation = Some(1);
    let (mut names, mut outcome) = (Vec::new(), Outcome::default());
    while let Some(stage) = next(&mut pass) {
        let mut seen = Observed {
            resource: ClusterResource { key: &key, object: &object, status: &status },
            operator_namespace: "millrace",
            scrape_namespaces: &[],
            restart_pause: RESTART_PAUSE,
            now: Timestamp::now(),
            health: health.clone(),
            cluster: Some(Arc::new(ClusterObservation {
                id: "id".to_owned(),
                brokers: Vec::new(),
                quorum: Quorum::default(),
                replication: ReplicationSummary::default(),
                backup: None,
            })),
            faults: BrokerFaults::default(),
            uses_tls: false,
            is_upgrading: false,
            outcome: std::mem::take(&mut outcome),
            responses: Responses {
                children: Some(pass.children.clone()),
                probed_pods: Some(pass.children.pods.clone()),
                properties: Some(String::new()),
                registered_brokers: Some(Vec::new()),
                features: Some(Ok(Vec::new())),
                configs: Some(Ok(Default::default())),
                ..Responses::default()
            },
        };
        change(&mut seen);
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
    // Another store waits for the brokers' list of tiered topics.
    let with = |store: &str| cluster(&format!("{{storage: {{size: 1Gi}}, objectStorage: {store}}}"));
    let before = with(OLD_STORE);
    let pass = Pass::new(with(NEW_STORE), running(&before), None);
    let observe = |seen: &mut Observed<'_>| {
        seen.responses.properties = Some(properties(&before, 0, &Advertised::new()));
    };
    assert_eq!(plan_pass_with(pass, &Health::Unknown, observe, |_, _| {}), ["PodDisruptionBudget", "Fail"]);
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
        unusable: Vec::new(),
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

/// The brokers have a controller, and know none of the configs that the operator asks about.
fn with_old_brokers(seen: &mut Observed<'_>) {
    Arc::make_mut(seen.cluster.as_mut().unwrap()).quorum.leader = Some(0);
    seen.responses.unknown_config = Some(Some(Problem::new("InvalidConfig", "unknown")));
}

#[test]
fn an_image_that_would_ignore_a_field_is_refused_before_the_brokers_restart_and_after_they_have_started() {
    for field in ["http: {}", "objectStorage: {url: 's3://b/p'}"] {
        let wanted = cluster(&format!("{{storage: {{size: 1Gi}}, {field}}}"));
        for children in [running(&cluster(ONE)), running(&wanted)] {
            let pass = Pass::new(wanted.clone(), children, None);
            let names = plan_pass_with(pass, &Health::Reachable, with_old_brokers, |action, _| {
                if let Action::Fail(error) = action {
                    assert_eq!(error.problem().unwrap().reason, "ImageTooOld");
                }
            });
            assert_order(&names, &["Fail"]);
            assert!(!names.contains(&"StatefulSet".to_owned()), "{names:?}");
        }
        let newer = ValidatedCluster { image: "millrace:2".to_owned(), ..wanted };
        let pass = Pass::new(newer, running(&cluster(ONE)), None);
        let names = plan_pass_with(pass, &Health::Reachable, with_old_brokers, |_, _| {});
        assert_order(&names, &["StatefulSet"]);
        assert!(!names.contains(&"Fail".to_owned()), "the new image may support it: {names:?}");
    }
}

#[test]
fn a_broker_whose_claim_was_deleted_is_neither_restarted_nor_evicted() {
    let plan = |is_deleted_at_first: bool, is_deleted_later: bool| {
        let children = |is_deleted: bool| {
            let mut children = running(&cluster(ONE));
            children.pods[0].node = Some("node".to_owned());
            // Such a broker restarts without further checks.
            children.pods[0].state = PodState::default();
            let released_with_pod = is_deleted.then(|| "pv-7".to_owned());
            let (name, capacity) = ("data-main-broker-0".to_owned(), Some("1Gi".to_owned()));
            children.volumes = vec![Volume {
                name,
                capacity,
                released_with_pod,
                requested: "1Gi".into(),
                ..Volume::default()
            }];
            children
        };
        let facts = std::cell::RefCell::new(Vec::new());
        let names = plan_pass_with(
            Pass::new(cluster(ONE), children(is_deleted_at_first), None),
            &Health::Reachable,
            |seen| seen.responses.children = Some(children(is_deleted_later)),
            |action, outcome| match action {
                Action::FollowRoll { step, .. } => outcome.step = Some(Step::clone(step)),
                Action::Object(Change::Apply(Kind::PodDisruptionBudget, budget)) => {
                    let spec = &budget["spec"];
                    facts
                        .borrow_mut()
                        .push(format!("{} {}", spec["maxUnavailable"], spec["unhealthyPodEvictionPolicy"]));
                }
                Action::Warning(_, note) => facts.borrow_mut().push(note.clone()),
                _ => {}
            },
        );
        (names.contains(&"Restart".to_owned()), facts.into_inner().join("\n"))
    };
    assert_eq!(plan(false, false), (true, r#"1 "AlwaysAllow""#.to_owned()));
    let (is_restarted, facts) = plan(true, true);
    assert!(!is_restarted && facts.starts_with(r#"0 "IfHealthyBudget""#), "{facts}");
    assert!(facts.contains("data-main-broker-0") && facts.contains("kubectl patch pv pv-7 -p"), "{facts}");
    assert!(!plan(false, true).0, "the claim was deleted during the pass");
}

#[test]
fn a_broker_that_serves_is_evicted_and_the_roll_waits_for_its_budget() {
    let plan = |is_ready: bool| {
        let mut children = running(&cluster(ONE));
        children.pods[0].state = PodState { is_ready, ..PodState::default() };
        let facts = std::cell::RefCell::new(Vec::new());
        let pass = Pass::new(cluster(ONE), children, None);
        plan_pass(pass, &Health::Unreachable(String::new()), |action, outcome| match action {
            Action::FollowRoll { .. } => outcome.step = Some(Step::Restart(0)),
            Action::Restart { is_repair, .. } => {
                outcome.eviction_refusal = (!is_repair).then(|| "no budget".to_owned());
            }
            Action::SetStatus(status) => facts.borrow_mut().push(status.conditions[1].message.clone()),
            _ => {}
        });
        facts.into_inner()
    };
    assert_eq!(plan(true), ["broker 0 cannot be evicted yet: no budget"]);
    assert_eq!(plan(false), ["broker 0 is restarting"]);
}

#[test]
fn only_a_budget_that_never_allows_a_disruption_blocks_the_roll() {
    let is_blocked = |name: &str, healthy: i32| {
        let mut children = running(&cluster(ONE));
        children.pods[0].state.is_current = false;
        let status = json!({ "currentHealthy": healthy, "desiredHealthy": 1, "expectedPods": 1, "disruptionsAllowed": 0 });
        let budget = json!({ "metadata": { "name": name }, "status": status });
        let observe = |seen: &mut Observed<'_>| {
            let quorum = Quorum { leader: Some(0), ..Quorum::default() };
            seen.responses.cluster_state =
                Some(ClusterState { registered: [0].into(), quorum, ..ClusterState::default() });
            seen.responses.budgets = Some(vec![serde_json::from_value(budget.clone()).unwrap()]);
        };
        let blocked = std::cell::Cell::new(None);
        plan_pass_with(
            Pass::new(cluster(ONE), children, None),
            &Health::Reachable,
            observe,
            |action, outcome| {
                if let Action::FollowRoll { step, .. } = action {
                    blocked.set(Some(matches!(step, Step::Blocked(_))));
                    outcome.step = Some(Step::clone(step));
                }
            },
        );
        blocked.get().unwrap()
    };
    assert!(is_blocked("freeze", 1) && !is_blocked("freeze", 0) && !is_blocked("main-broker", 1));
}

const OLD_STORE: &str = "{url: 's3://old/p'}";
const NEW_STORE: &str = "{url: 's3://new/p'}";
const OTHER_SERVER: &str = "{url: 's3://old/p', endpoint: 'https://s3.example.com'}";
const NO_BACKUP: &str = "{url: 's3://old/p', backup: false, restore: {from: latest}}";

/// A BrokerCluster that has had a backup, and whose annotation accepts this change.
fn accepting(change: &str) -> BrokerCluster {
    let mut object = BrokerCluster::new("main", BrokerClusterSpec::default());
    let accepted = ("millrace.dev/accept-object-storage".to_owned(), change.to_owned());
    object.metadata.annotations = Some([accepted].into());
    let backup_url = Some("s3://old/p/abc-1".to_owned());
    object.status = Some(BrokerClusterStatus { backup_url, ..BrokerClusterStatus::default() });
    object
}

/// Changes `objectStorage` of a running cluster. Returns the refusal, or `None` if the brokers get the change.
fn change_store(
    from: &str,
    to: &str,
    object: &BrokerCluster,
    health: &Health,
    tiered: &[&str],
) -> Option<String> {
    let with = |store: &str| cluster(&format!("{{storage: {{size: 1Gi}}, objectStorage: {store}}}"));
    let before = with(from);
    let pass = Pass::new(with(to), running(&before), None);
    let observe = |seen: &mut Observed<'_>| {
        seen.responses.properties = Some(properties(&before, 0, &Advertised::new()));
        seen.responses.tiered_topics = Some(tiered.iter().map(ToString::to_string).collect());
    };
    let refusal = std::cell::RefCell::new(None);
    let names = plan_pass_of(object.clone(), pass, health, observe, |action, _| {
        if let Action::Fail(error) = action {
            refusal.replace(Some(error.to_string()));
        }
    });
    let refusal = refusal.into_inner();
    assert_order(&names, if refusal.is_none() { &["ConfigMap", "StatefulSet"] } else { &["Fail"] });
    assert_eq!(names.contains(&"ConfigMap".to_owned()), refusal.is_none(), "{names:?}");
    refusal
}

#[test]
fn brokers_keep_the_store_of_tiered_topics() {
    let object = BrokerCluster::new("main", BrokerClusterSpec::default());
    let change =
        |from: &str, to: &str| change_store(from, to, &object, &Health::Reachable, &["clicks", "views"]);
    expect![[r#"
        the brokers keep the object store s3://old/p, because the tiered topics clicks, views read their old records from it. Take the change of objectStorage back, or make sure that s3://new/p has these records, without overwriting a backup there, and then annotate the BrokerCluster with millrace.dev/accept-object-storage='s3://old/p to s3://new/p'
        the brokers keep the object store s3://old/p, because the tiered topics clicks, views read their old records from it. Take the change of objectStorage back, or turn off tiering for these topics, which deletes their old records"#]]
    .assert_eq(&[NEW_STORE, "null"].map(|store| change(OLD_STORE, store).unwrap()).join("\n"));
    assert_eq!(change(OLD_STORE, NO_BACKUP), change(OLD_STORE, "null"));
    assert_eq!(change(OLD_STORE, "{url: 's3://old/p/', intervalSeconds: 60}"), None);
    for store in [NEW_STORE, OTHER_SERVER, NO_BACKUP, "null"] {
        assert_eq!(change_store(OLD_STORE, store, &object, &Health::Reachable, &[]), None);
    }
    let many = change_store(OLD_STORE, NEW_STORE, &object, &Health::Reachable, &["t"; 12]);
    assert!(many.unwrap().contains("t, t and 2 more read"));

    // The properties file gives the same location as the spec from which it was written.
    for store in [OTHER_SERVER, r"{url: 's3://old/a\b=c/', backup: true}"] {
        assert_eq!(change(store, store), None);
        assert!(change(store, OLD_STORE).is_some());
    }
    for store in [NO_BACKUP, "null"] {
        assert_eq!(change(store, NEW_STORE), None);
    }
}

#[test]
fn the_annotation_accepts_only_the_change_of_the_store_that_it_names() {
    let change = |from: &str, to: &str, accepted: &str| {
        change_store(from, to, &accepting(accepted), &Health::Reachable, &["clicks"])
    };
    let (forth, back) = ("s3://old/p to s3://new/p", "s3://new/p to s3://old/p");
    assert_eq!(change(OLD_STORE, NEW_STORE, forth), None);
    assert!(change(OLD_STORE, "null", forth).is_some());
    let refusal = change(OTHER_SERVER, NEW_STORE, forth).unwrap();
    assert!(refusal.ends_with("='s3://old/p@https://s3.example.com to s3://new/p'"), "{refusal}");
    assert!(change(NEW_STORE, OLD_STORE, forth).unwrap().ends_with(&format!("='{back}'")));
    assert_eq!(change(NEW_STORE, OLD_STORE, back), None);
}

#[test]
fn the_removal_of_the_store_is_accepted_only_while_the_brokers_are_unreachable() {
    let object = accepting("s3://old/p to none");
    let remove = |from: &str, health: Health| change_store(from, "null", &object, &health, &["clicks"]);
    assert!(remove(OLD_STORE, Health::Reachable).unwrap().contains("turn off tiering"));
    assert_eq!(remove(OLD_STORE, Health::Unknown).unwrap(), "postponed");
    assert_eq!(remove(OLD_STORE, Health::Unreachable(String::new())), None);
    assert!(
        remove(NEW_STORE, Health::Unreachable(String::new())).unwrap().ends_with("='s3://new/p to none'")
    );
}

#[test]
fn brokers_that_do_not_respond_get_another_store_only_if_they_never_had_a_backup() {
    let object = BrokerCluster::new("main", BrokerClusterSpec::default());
    let down = Health::Unreachable(String::new());
    assert_eq!(change_store(OLD_STORE, NEW_STORE, &object, &Health::Unknown, &[]).unwrap(), "postponed");
    assert_eq!(change_store(OLD_STORE, NEW_STORE, &object, &down, &[]), None);
    assert!(change_store(OLD_STORE, NEW_STORE, &accepting(""), &down, &[]).unwrap().contains("cannot ask"));
}

#[test]
fn a_restart_waits_for_the_address_of_the_previous_broker_but_a_repair_does_not() {
    let three = cluster("{replicas: 3, storage: {size: 1Gi}}");
    let plan = |ready_seconds: i64, is_next_ready: bool| {
        let mut children = running(&three);
        children.pods[0].ready_since = Some(Timestamp::now() - SignedDuration::from_secs(ready_seconds));
        (children.pods[1].state.is_current, children.pods[1].state.is_ready) = (false, is_next_ready);
        let quorum = Quorum { leader: Some(0), ..Quorum::default() };
        let state = ClusterState { registered: [0, 1, 2].into(), quorum, ..ClusterState::default() };

        let unavailable_max = std::cell::Cell::new(None);
        let names = plan_pass_with(
            Pass::new(three.clone(), children, None),
            &Health::Reachable,
            |seen| {
                (seen.responses.cluster_state, seen.responses.budgets) =
                    (Some(state.clone()), Some(Vec::new()));
                seen.responses.quorum = Some(Ok(state.quorum.clone()));
                seen.responses.rebalance_state = Some(Default::default());
            },
            |action, outcome| match action {
                Action::FollowRoll { step, .. } => outcome.step = Some(Step::clone(step)),
                Action::Object(Change::Apply(Kind::PodDisruptionBudget, budget)) => {
                    unavailable_max.set(budget["spec"]["maxUnavailable"].as_i64());
                }
                _ => {}
            },
        );
        (names.contains(&"Restart".to_owned()), unavailable_max.get())
    };

    assert_eq!(plan(5, true), (false, Some(0)));
    assert_eq!(plan(36, true), (true, Some(1)));
    assert_eq!(plan(5, false), (true, Some(0)));
}
