//! Compares the pools of the spec with their StatefulSets.

use kube::ResourceExt;
use millrace_crds::{NodeRole, PoolSpec};

use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::stateful_set::POOL_ANNOTATION;
use crate::controllers::broker_cluster::children::Children;
use crate::controllers::broker_cluster::validate::pools::{Pool, invalid};
use crate::model::problem::Problem;

/// Adds the pools that the spec no longer has, whose nodes have to run until they are drained. Refuses a spec that gives the id of
/// a running node to another one.
pub(crate) fn add_removed(cluster: &mut ValidatedCluster, children: &Children) -> Result<(), Problem> {
    for set in &children.pool_sets {
        let applied = set.annotations().get(POOL_ANNOTATION).and_then(|it| serde_json::from_str(it).ok());
        let applied: PoolSpec = applied.ok_or_else(|| {
            invalid(&set.name_any(), format!("the StatefulSet has no valid annotation {POOL_ANNOTATION}"))
        })?;
        match cluster.pools.iter().find(|pool| pool.spec.name == applied.name) {
            None => cluster.pools.push(Pool { spec: applied, replicas: 0, is_removed: true }),
            Some(pool) if shape(&pool.spec) != shape(&applied) => {
                let reason = "firstId, roles, disks and className cannot change while its StatefulSet exists; take the change back, or use another name and other ids";
                return Err(invalid(&applied.name, reason));
            }
            Some(_) => {}
        }
    }
    cluster.pools.sort_by_key(|pool| pool.spec.first_id);
    for (lower, pool) in cluster.node_sets().zip(&cluster.pools) {
        let count = lower.replicas.max(children.pod_count_of(lower).unwrap_or(0));
        if lower.first_id() + count.max(lower.pool.is_some().into()) > pool.spec.first_id {
            let reason = format!(
                "its ids overlap those of StatefulSet {}; take the change back, or give the new pool both another name \
                 and another firstId, because removed nodes keep their ids until they are drained",
                lower.name()
            );
            return Err(invalid(&pool.spec.name, reason));
        }
    }
    Ok(())
}

/// What a StatefulSet or its volumes cannot change.
fn shape(pool: &PoolSpec) -> impl PartialEq {
    let roles = [NodeRole::Broker, NodeRole::Controller].map(|role| pool.has_role(role));
    (pool.first_id, roles, pool.disks.unwrap_or(1), pool.storage.as_ref().map(|it| it.class_name.clone()))
}

#[cfg(test)]
mod tests {
    use millrace_protocol::Uuid;

    use super::*;
    use crate::controllers::broker_cluster::build::properties::{Advertised, properties};
    use crate::controllers::broker_cluster::observe::tests::cluster;
    use crate::controllers::broker_cluster::plan::quorum::{VoterChange, next_change};
    use crate::controllers::broker_cluster::plan::stages::tests::running;
    use crate::kafka::cluster::Quorum;

    const CONTROLLERS: &str = "{name: votes, firstId: 100, replicas: 3, roles: [Controller]}";

    fn with_pools(pools: &str) -> ValidatedCluster {
        cluster(&format!("{{replicas: 3, storage: {{size: 1Gi}}, security: {{}}, pools: [{pools}]}}"))
    }

    #[test]
    fn a_new_pool_restarts_no_broker_and_cannot_create_a_cluster_of_its_own() {
        let template = |cluster| running(&cluster).stateful_set.unwrap().spec.unwrap().template;
        let grown = with_pools(&format!("{CONTROLLERS}, {{name: big, firstId: 200, replicas: 2, disks: 2}}"));
        assert_eq!(template(with_pools("")), template(grown.clone()));
        assert_eq!(grown.voters(), [100, 101, 102]);

        let controller = properties(&grown, 100, &Advertised::new());
        assert!(
            controller.contains("\nlisteners=BROKERS://:9091\n") && controller.contains("roles=controller\n"),
            "{controller}"
        );
        assert!(controller.contains("bootstrap.servers=main-broker-0.main-brokers"), "{controller}");
        let broker = properties(&grown, 201, &Advertised::new());
        assert!(
            broker.contains("log.dirs=/var/lib/millrace/data,/var/lib/millrace-data1/data\n"),
            "{broker}"
        );
        assert_eq!(Vec::from_iter(grown.claims(201)), ["data-main-pool-big-201", "data1-main-pool-big-201"]);
    }

    #[test]
    fn a_removed_pool_keeps_its_ids_until_its_stateful_set_is_gone() {
        let children = running(&with_pools(CONTROLLERS));
        let with_removed = |pools: &str| {
            let mut cluster = with_pools(pools);
            add_removed(&mut cluster, &children).map(|()| cluster).map_err(|problem| problem.message)
        };
        let cluster = with_removed("").unwrap();
        assert_eq!(
            (cluster.pod_name(101), cluster.voters()),
            ("main-pool-votes-101".to_owned(), vec![0, 1, 2])
        );
        assert!(with_removed("{name: other, firstId: 102, replicas: 1}").unwrap_err().contains("overlap"));
        assert!(with_removed("{name: other, firstId: 99, replicas: 2}").unwrap_err().contains("overlap"));
        assert!(
            with_removed("{name: votes, firstId: 100, replicas: 3}").unwrap_err().contains("cannot change")
        );
    }

    #[test]
    fn votes_move_to_a_pool_before_the_old_voters_lose_theirs() {
        let with_directories = |ids: &[i32]| ids.iter().map(|id| (*id, Uuid([1; 16]))).collect();
        for old in [&[0][..], &[0, 1, 2]] {
            let wanted = [100, 101, 102];
            let mut quorum = Quorum {
                leader: Some(0),
                voters: with_directories(old),
                directories: with_directories(&wanted),
            };
            let mut removed = Vec::new();
            while let Some(change) = next_change(&quorum, &wanted, |_| true) {
                match change {
                    VoterChange::Add(id, directory) => {
                        assert!(removed.is_empty() && quorum.voters.insert(id, directory).is_none())
                    }
                    VoterChange::Remove(id, _) => removed.extend(quorum.voters.remove(&id).map(|_| id)),
                }
            }
            assert!(quorum.has_voters(&wanted) && removed.last() == Some(&0), "{quorum:?} {removed:?}");
        }
    }
}
