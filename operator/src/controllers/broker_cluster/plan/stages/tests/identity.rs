//! Whole passes over volume claims that have data.

use std::cell::RefCell;

use super::*;
use crate::controllers::broker_cluster::children::STUCK;
use crate::controllers::broker_cluster::claims::Claim;
use crate::controllers::broker_cluster::plan::pools::add_removed;
use crate::controllers::broker_cluster::plan::replicas::Replicas;

const VOTES: &str = "{name: votes, firstId: 10, replicas: 1, roles: [Controller]}";
const DATA: &str = "{name: data, firstId: 20, replicas: 1, disks: 2}";
const EXTRA: &str = "{name: extra, firstId: 30, replicas: 1}";

fn with_pools(pools: &[&str]) -> ValidatedCluster {
    cluster(&format!("{{replicas: 0, storage: {{size: 1Gi}}, pools: [{}]}}", pools.join(", ")))
}

fn claims(pools: &[&str], id: Option<&str>) -> Vec<Claim> {
    let cluster = &with_pools(pools);
    let claim = move |node, name| Claim {
        name,
        node,
        pod: cluster.pod_name(node),
        cluster_id: id.map(str::to_owned),
        ..Claim::default()
    };
    cluster.nodes().flat_map(|node| cluster.claims(node).map(move |name| claim(node, name))).collect()
}

/// What a pass does about the identity. The monitor has seen the cluster `id`, and broker 20 says that it is in `answer`.
fn facts(cluster: ValidatedCluster, children: Children, claims: &[Claim], answer: Option<&str>) -> String {
    let health = if answer.is_some() { Health::Reachable } else { Health::Unreachable(String::new()) };
    let pass = Pass { claims: claims.to_vec(), ..Pass::new(cluster, children, None) };
    let observe = |seen: &mut Observed<'_>| {
        let quorum = &mut Arc::make_mut(seen.cluster.as_mut().unwrap()).quorum;
        (quorum.leader, quorum.directories) = (Some(10), [(10, millrace_protocol::Uuid::ZERO)].into());
        seen.responses.cluster_ids = answer.map(|id| [(20, id.to_owned())].into());
        seen.responses.replicas = Some(Replicas::new(Vec::new(), &Default::default()));
        seen.responses.rebalance_state = Some(Default::default());
    };
    let facts = RefCell::new(Vec::new());
    plan_pass_with(pass, &health, observe, |action, _| {
        facts.borrow_mut().extend(match action {
            Action::Fail(error) => Some(error.problem().unwrap().reason.to_owned()),
            Action::AnnotateClaim(claim) if claim.is_drained => Some(format!("{} drained", claim.node)),
            Action::AnnotateClaim(claim) => {
                Some(format!("{} in {}", claim.node, claim.cluster_id.as_ref().unwrap()))
            }
            Action::Object(Change::Apply(Kind::ConfigMap, map)) => {
                let file = map["data"]["broker-10.properties"].as_str().unwrap();
                Some(format!(
                    "pin {}",
                    file.split_once("existing.cluster.id=").map_or("none", |(_, id)| id.trim())
                ))
            }
            Action::Warning(reason, _) => Some(reason.clone()),
            Action::SetStatus(status) => status.unused_claims.first().map(|name| format!("unused {name}")),
            _ => None,
        });
    });
    facts.into_inner().join(", ")
}

fn create(pools: &[&str], claims: &[Claim]) -> String {
    facts(with_pools(pools), Children::default(), claims, None)
}

#[test]
fn a_new_resource_needs_all_claims_with_records() {
    for id in [Some("id"), None] {
        let kept = claims(&[VOTES, DATA], id);
        assert_eq!(create(&[VOTES, DATA], &kept), format!("pin {}", id.unwrap_or("none")));
        assert_eq!(create(&[&VOTES.replace("votes", "other"), DATA], &kept), "UnusedVolumes");
        assert_eq!(create(&[VOTES, &DATA.replace("data", "other")], &kept), "UnusedVolumes");
        assert_eq!(create(&[VOTES, &DATA.replace("20", "25")], &kept), "UnusedVolumes");
    }
    let mut kept = claims(&[VOTES, DATA, EXTRA], Some("id"));
    assert_eq!(create(&[VOTES, &DATA.replace("disks: 2", "disks: 1"), EXTRA], &kept), "UnusedVolumes");
    assert_eq!(create(&[VOTES, DATA], &kept), "UnusedVolumes");
    kept[3].is_drained = true;
    assert_eq!(create(&[VOTES, DATA], &kept), "pin id, unused data-main-pool-extra-30");
}

#[test]
fn no_cluster_is_created_while_a_claim_has_another() {
    assert_eq!(create(&[VOTES, DATA], &[]), "pin none");
    assert_eq!(create(&[VOTES, DATA], &claims(&[VOTES, DATA], None)[1..]), "UnusedVolumes");
    let mut kept = claims(&[VOTES, DATA], Some("id"));
    assert_eq!(create(&[VOTES, DATA], &kept[1..]), "pin id, ControllersLost");
    assert_eq!(facts(cluster("{}"), Children::default(), &kept, None), "UnusedVolumes");
    kept[0].cluster_id = Some("other".to_owned());
    assert_eq!(create(&[VOTES, DATA], &kept), "SeveralClusters");
}

#[test]
fn claims_get_the_id_that_their_own_broker_reports_once() {
    let cluster = with_pools(&[VOTES, DATA]);
    let pass =
        |id, answer| facts(cluster.clone(), running(&cluster), &claims(&[VOTES, DATA], id), Some(answer));
    assert_eq!(pass(None, "id"), "10 in id, 20 in id, 20 in id, pin id");
    assert_eq!(pass(None, "newer"), "20 in newer, 20 in newer, pin newer");
    assert_eq!(pass(Some("id"), "id"), "pin id");
}

#[test]
fn a_removed_pool_is_drained_only_when_its_pod_has_left_a_dead_node() {
    let mut cluster = with_pools(&[VOTES, DATA]);
    let mut children = running(&with_pools(&[VOTES, DATA, EXTRA]));
    add_removed(&mut cluster, &children).unwrap();
    children.pool_sets[2].spec.as_mut().unwrap().replicas = Some(0);
    (children.pods[2].state.is_deleted, children.pods[2].problem) = (true, Some(STUCK.to_owned()));
    let kept = claims(&[VOTES, DATA, EXTRA], Some("id"));
    assert_eq!(facts(cluster.clone(), children.clone(), &kept, Some("id")), "pin id, BrokerFailing");
    children.pods.pop();
    assert_eq!(
        facts(cluster, children, &kept, Some("id")),
        "30 drained, pin id, unused data-main-pool-extra-30"
    );
}
