//! The nodes of a cluster: those of `spec.replicas`, and those of each pool. Each set is one StatefulSet, whose ordinals are the
//! node ids.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_crds::{NodeRole, PodTemplateSpec, PoolSpec, ResourcesSpec, StorageSpec};

use super::validate::{VOTERS_MAX, ValidatedCluster};
use crate::model::names::{self, COMPONENT_LABEL, POOL_LABEL};

/// The number of voters among this many nodes. One of three may fail, and two of five. With two voters, the failure of either
/// would stop the quorum.
pub(crate) fn voter_count(brokers: i32) -> i32 {
    match brokers {
        ..3 => 1,
        3 | 4 => 3,
        _ => VOTERS_MAX,
    }
}

/// The brokers of `spec.replicas`, or the nodes of a pool.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeSet<'a> {
    pub cluster: &'a ValidatedCluster,
    /// `None` for `spec.replicas`.
    pub pool: Option<&'a PoolSpec>,
    /// Includes removed nodes as long as they have to run.
    pub replicas: i32,
}

impl<'a> NodeSet<'a> {
    /// The name of the StatefulSet.
    pub(crate) fn name(self) -> String {
        let cluster = &self.cluster.key.name;
        self.pool.map_or_else(|| names::broker(cluster), |pool| names::pool(cluster, &pool.name))
    }

    pub(crate) fn first_id(self) -> i32 {
        self.pool.map_or(0, |pool| pool.first_id)
    }

    pub(crate) fn ids(self) -> Range<i32> {
        self.first_id()..self.first_id() + self.replicas
    }

    pub(crate) fn are_brokers(self) -> bool {
        self.pool.is_none_or(|pool| pool.has_role(NodeRole::Broker))
    }

    /// The ids with the role controller. The first brokers of `spec.replicas` keep it beside a pool of controllers, so that the
    /// votes can move to that pool and back without a restart.
    pub(crate) fn controllers(self) -> Range<i32> {
        let may_vote = self.pool.is_none_or(|pool| pool.has_role(NodeRole::Controller));
        self.first_id()..self.first_id() + if may_vote { self.replicas.min(VOTERS_MAX) } else { 0 }
    }

    pub(crate) fn storage(self) -> Option<&'a StorageSpec> {
        self.pool.and_then(|pool| pool.storage.as_ref()).or(self.cluster.storage.as_ref())
    }

    pub(super) fn retains_volumes(self) -> bool {
        self.storage().and_then(|storage| storage.retain_on_delete) != Some(false)
    }

    /// The field of the spec that limits the size of the volumes, for messages.
    pub(super) fn size_limit_field(self) -> Option<String> {
        let field = if self.storage()?.max_size.is_some() { "maxSize" } else { "size" };
        Some(match self.pool.filter(|pool| pool.storage.is_some()) {
            Some(pool) => format!("storage.{field} of pool {}", pool.name),
            None => format!("spec.storage.{field}"),
        })
    }

    /// The names of a pod's data volumes.
    pub(crate) fn disks(self) -> impl Iterator<Item = String> + use<> {
        let count = self.pool.and_then(|pool| pool.disks).unwrap_or(1);
        (0..count).map(|disk| if disk == 0 { "data".to_owned() } else { format!("data{disk}") })
    }

    pub(crate) fn resources(self) -> &'a ResourcesSpec {
        self.pool.and_then(|pool| pool.resources.as_ref()).unwrap_or(&self.cluster.resources)
    }

    /// `spec.podTemplate` with the placement of the pool.
    pub(crate) fn pod_template(self) -> PodTemplateSpec {
        let all = self.cluster.pod.clone();
        let Some(pool) = self.pool.cloned() else { return all };
        PodTemplateSpec {
            node_selector: pool.node_selector.or(all.node_selector),
            tolerations: pool.tolerations.or(all.tolerations),
            affinity: pool.affinity.or(all.affinity),
            topology_spread_constraints: pool.topology_spread_constraints.or(all.topology_spread_constraints),
            ..all
        }
    }

    /// Selects all pods of the cluster that are brokers, or all that are only controllers, like these.
    pub(crate) fn component_selector(self) -> BTreeMap<String, String> {
        let mut selector = names::selector(&self.cluster.key.name);
        if !self.are_brokers() {
            selector.insert(COMPONENT_LABEL.to_owned(), "controller".to_owned());
        }
        selector
    }

    /// The selector of the StatefulSet. That of `spec.replicas` cannot change, and also matches the brokers of pools. A StatefulSet
    /// ignores pods with other names.
    pub(crate) fn selector(self) -> BTreeMap<String, String> {
        let mut selector = self.component_selector();
        selector.extend(self.pool.map(|pool| (POOL_LABEL.to_owned(), pool.name.clone())));
        selector
    }

    /// Of the StatefulSet, its pods and their volume claims.
    pub(crate) fn labels(self) -> BTreeMap<String, String> {
        names::labels(&self.cluster.key.name).into_iter().chain(self.selector()).collect()
    }

    /// Whether a volume claim belongs to a node of this set, also to a removed one.
    pub(crate) fn has_claim(self, claim: &str) -> bool {
        let pod = claim.split_once('-').and_then(|(_, pod)| pod.rsplit_once('-'));
        pod.is_some_and(|(set, _)| set == self.name())
    }
}

impl ValidatedCluster {
    pub(crate) fn main_set(&self) -> NodeSet<'_> {
        NodeSet { cluster: self, pool: None, replicas: self.replicas }
    }

    /// In the order of their ids.
    pub(crate) fn node_sets(&self) -> impl Iterator<Item = NodeSet<'_>> {
        let pools = self.pools.iter();
        let pools =
            pools.map(|pool| NodeSet { cluster: self, pool: Some(&pool.spec), replicas: pool.replicas });
        std::iter::once(self.main_set()).chain(pools)
    }

    /// Sets the number of nodes of each of [`Self::node_sets`].
    pub(super) fn resize(&mut self, counts: Vec<i32>) {
        let pools = self.pools.iter_mut().map(|pool| &mut pool.replicas);
        std::iter::once(&mut self.replicas).chain(pools).zip(counts).for_each(|(old, new)| *old = new);
    }

    /// The set that has this id, or would have it if it were large enough.
    pub(crate) fn set_of(&self, id: i32) -> NodeSet<'_> {
        self.node_sets().filter(|set| set.first_id() <= id).last().unwrap_or(self.main_set())
    }

    pub(crate) fn has_node(&self, id: i32) -> bool {
        self.set_of(id).ids().contains(&id)
    }

    pub(crate) fn has_broker(&self, id: i32) -> bool {
        self.has_node(id) && self.set_of(id).are_brokers()
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = i32> {
        self.node_sets().flat_map(NodeSet::ids)
    }

    pub(crate) fn brokers(&self) -> impl Iterator<Item = i32> {
        self.node_sets().filter(|set| set.are_brokers()).flat_map(NodeSet::ids)
    }

    pub(crate) fn broker_count(&self) -> i32 {
        self.node_sets().filter(|set| set.are_brokers()).map(|set| set.replicas).sum()
    }

    /// Whether the nodes connect to each other, or to Kafka's.
    pub(crate) fn has_several_nodes(&self) -> bool {
        self.nodes().nth(1).is_some() || self.migration.is_some()
    }

    /// The nodes that should be the voters of the metadata quorum.
    pub(crate) fn voters(&self) -> Vec<i32> {
        let of_spec = |set: NodeSet<'_>| Some(NodeSet { replicas: set.pool?.replicas, ..set }.controllers());
        let mut voters = Vec::from_iter(self.node_sets().filter_map(of_spec).flatten());
        if voters.is_empty() {
            voters.extend(self.main_set().controllers());
        }
        let count = voter_count(i32::try_from(voters.len()).unwrap_or(VOTERS_MAX));
        voters.truncate(usize::try_from(count).unwrap_or(1));
        voters
    }

    pub(crate) fn pod_name(&self, id: i32) -> String {
        format!("{}-{id}", self.set_of(id).name())
    }

    pub(crate) fn host(&self, id: i32) -> String {
        names::pod_host(&self.key, &self.pod_name(id))
    }

    pub(crate) fn claims(&self, id: i32) -> impl Iterator<Item = String> {
        self.set_of(id).disks().map(move |disk| format!("{disk}-{}", self.pod_name(id)))
    }

    /// Selects the pods of all nodes.
    pub(crate) fn node_selector(&self) -> BTreeMap<String, String> {
        if self.node_sets().all(NodeSet::are_brokers) {
            return names::selector(&self.key.name);
        }
        let mut labels = names::labels(&self.key.name);
        labels.remove(COMPONENT_LABEL);
        labels
    }
}
