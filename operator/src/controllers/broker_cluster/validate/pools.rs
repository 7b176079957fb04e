//! Validates `spec.pools`.

use millrace_crds::{BrokerClusterSpec, NodeRole, PoolSpec};

use super::{BROKERS_MAX, REPLICATED_BROKERS_MIN, VOTERS_MAX, storage};
use crate::model::names;
use crate::model::problem::Problem;

/// Kubernetes appends a hash to the name of a StatefulSet, and the result must fit into a label.
const SET_NAME_CHARS_MAX: usize = 52;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Pool {
    /// That of a removed pool has no replicas.
    pub spec: PoolSpec,
    /// Includes removed nodes as long as they have to run.
    pub replicas: i32,
    /// Only its StatefulSet remains.
    pub is_removed: bool,
}

pub(crate) fn invalid(pool: &str, reason: impl std::fmt::Display) -> Problem {
    Problem::new("InvalidPool", format!("pool {pool}: {reason}"))
}

/// The number of brokers in `spec.replicas` and all pools.
pub(super) fn broker_count(spec: &BrokerClusterSpec) -> i32 {
    let pools = spec.pools.iter().flatten().filter(|pool| pool.has_role(NodeRole::Broker));
    pools.map(|pool| pool.replicas).fold(spec.replicas.unwrap_or(1), i32::saturating_add)
}

/// The number of brokers and controllers.
pub(super) fn node_count(spec: &BrokerClusterSpec) -> i32 {
    spec.pools
        .iter()
        .flatten()
        .map(|pool| pool.replicas)
        .fold(spec.replicas.unwrap_or(1), i32::saturating_add)
}

/// Returns the pools in the order of their ids.
pub(super) fn validate(cluster: &str, spec: &BrokerClusterSpec) -> Result<Vec<Pool>, Problem> {
    let mut pools = spec.pools.clone().unwrap_or_default();
    pools.sort_by_key(|pool| pool.first_id);
    let (replicas, mut used) =
        (spec.replicas.unwrap_or(1), ("spec.replicas".to_owned(), spec.replicas.unwrap_or(1)));
    for pool in &pools {
        let reason = if spec.storage.is_none() {
            "pools need spec.storage, which is the default for their volumes".to_owned()
        } else if names::pool(cluster, &pool.name).len() > SET_NAME_CHARS_MAX {
            let max = SET_NAME_CHARS_MAX - names::pool("", "").len();
            format!("the names of cluster and pool must have at most {max} characters together")
        } else if pool.first_id < used.1 {
            format!("firstId must be at least {}, because {} has the lower ids", used.1, used.0)
        } else if !pool.has_role(NodeRole::Broker) && pool.replicas > VOTERS_MAX {
            format!("a pool of controllers can have at most {VOTERS_MAX} nodes")
        } else if let Some(reason) = pool.storage.as_ref().and_then(storage::why_invalid) {
            reason
        } else {
            used = (format!("pool {}", pool.name), pool.first_id.saturating_add(pool.replicas.max(1)));
            continue;
        };
        return Err(invalid(&pool.name, reason));
    }
    let in_pools: i32 =
        pools.iter().filter(|pool| pool.has_role(NodeRole::Controller)).map(|pool| pool.replicas).sum();
    let controllers = if in_pools > 0 { in_pools } else { replicas };
    let message = if replicas < 0 || broker_count(spec) < 1 || node_count(spec) > BROKERS_MAX {
        let with_pools = if pools.is_empty() { "" } else { ", together with the pools" };
        format!("replicas must be between 1 and {BROKERS_MAX}{with_pools}")
    } else if controllers == 0 {
        "with replicas: 0, a pool needs nodes with the role Controller".to_owned()
    } else if controllers < REPLICATED_BROKERS_MIN && broker_count(spec) >= REPLICATED_BROKERS_MIN {
        "three or more brokers need three controllers: three nodes in pools with the role Controller, or without such a pool \
         replicas of at least 3".to_owned()
    } else {
        let pool = |spec: PoolSpec| Pool { replicas: spec.replicas, spec, is_removed: false };
        return Ok(pools.into_iter().map(pool).collect());
    };
    Err(Problem::new("InvalidReplicas", message))
}
