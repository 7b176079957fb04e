//! The state of a rebalance, in the ConfigMap `CLUSTER-rebalance`. Another operator continues with it, and users can read the plan.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use millrace_client::{Move, TopicPartition};
use serde_json::{Value, json};

use crate::controllers::broker_cluster::ValidatedCluster;
use crate::model::names;

/// A ConfigMap holds 1 MiB.
const PLAN_BYTES_MAX: usize = 900_000;
const PLAN_HEADING: &str = "TOPIC PARTITION FROM TO BYTES\n";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct State {
    /// The last value of the annotation.
    pub(super) request: Option<String>,
    /// Whether the rebalance for that value has not ended.
    pub(super) is_requested: bool,
    /// Empty before the rebalance is planned, and after it has ended.
    pub(super) plan: Vec<Move>,
    /// The plan was too long, so another one follows.
    pub(super) is_partial: bool,
}

impl State {
    pub(super) fn set_plan(&mut self, mut plan: Vec<Move>) {
        let mut bytes = 0;
        let too_long = plan.iter().position(|one| {
            bytes += line(one).len();
            bytes > PLAN_BYTES_MAX
        });
        plan.truncate(too_long.unwrap_or(usize::MAX));
        (self.plan, self.is_partial) = (plan, too_long.is_some());
    }

    /// The state after the rebalance.
    pub(super) fn finished(&self) -> Self {
        Self { request: self.request.clone(), ..Self::default() }
    }

    /// `map` is the ConfigMap with the [`name`], which may belong to an earlier cluster.
    pub(crate) fn from_config_map(map: Option<ConfigMap>, cluster: &ValidatedCluster) -> Self {
        let is_own =
            |map: &ConfigMap| map.owner_references().iter().any(|owner| owner.uid == cluster.owner.uid);
        Self::from_data(map.filter(is_own).and_then(|map| map.data).unwrap_or_default())
    }

    pub(super) fn to_config_map(&self, cluster: &ValidatedCluster) -> Value {
        let metadata = json!({
            "name": name(cluster),
            "namespace": cluster.key.namespace,
            "labels": names::labels(&cluster.key.name),
            "ownerReferences": [cluster.owner],
        });
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": self.to_data() })
    }

    fn to_data(&self) -> BTreeMap<String, String> {
        let plan: String = self.plan.iter().map(line).collect();
        let entries = [
            ("request", self.request.clone()),
            ("requested", Some(self.is_requested.to_string())),
            ("partial", Some(self.is_partial.to_string())),
            ("plan", Some(format!("{PLAN_HEADING}{plan}"))),
        ];
        entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }

    /// A plan that cannot be read is empty, so the rebalance is planned again.
    fn from_data(mut data: BTreeMap<String, String>) -> Self {
        let plan =
            data.get("plan").and_then(|plan| plan.strip_prefix(PLAN_HEADING)?.lines().map(parse).collect());
        let is_set = |key| data.get(key).is_some_and(|value| value == "true");
        let (is_requested, is_partial) = (is_set("requested"), is_set("partial"));
        Self { request: data.remove("request"), is_requested, plan: plan.unwrap_or_default(), is_partial }
    }
}

pub(crate) fn name(cluster: &ValidatedCluster) -> String {
    format!("{}-rebalance", cluster.key.name)
}

fn line(Move { partition, from, to, size_bytes }: &Move) -> String {
    let ids = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    format!("{} {} {} {} {size_bytes}\n", partition.topic, partition.partition, ids(from), ids(to))
}

fn parse(line: &str) -> Option<Move> {
    let [topic, partition, from, to, bytes] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
    let ids = |ids: &str| ids.split(',').map(|id| id.parse().ok()).collect::<Option<_>>();
    let partition = TopicPartition::new(topic, partition.parse().ok()?);
    Some(Move { partition, from: ids(from)?, to: ids(to)?, size_bytes: bytes.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(topic: &str, partitions: i32) -> State {
        let one = |number| Move {
            partition: TopicPartition::new(topic, number),
            from: vec![0, 1],
            to: vec![3, 1],
            size_bytes: 4096,
        };
        let mut state = State { request: Some("now".to_owned()), is_requested: true, ..State::default() };
        state.set_plan((0..partitions).map(one).collect());
        state
    }

    #[test]
    fn another_operator_reads_the_same_state() {
        let state = state("orders", 2);
        let mut data = state.to_data();
        assert_eq!(
            data["plan"],
            "TOPIC PARTITION FROM TO BYTES\norders 0 0,1 3,1 4096\norders 1 0,1 3,1 4096\n"
        );
        assert_eq!(State::from_data(data.clone()), state);
        assert_eq!(State::from_data(BTreeMap::new()), State::default());
        data.get_mut("plan").unwrap().push_str("orders 2 0,x 3,1 4096\n");
        assert_eq!(State::from_data(data), State { plan: Vec::new(), ..state });
    }

    #[test]
    fn a_long_plan_is_stored_in_parts() {
        let state = state(&"t".repeat(249), 5000);
        assert!(state.is_partial && state.plan.len() > 3000);
        assert!(state.to_data().values().map(String::len).sum::<usize>() < 1 << 20);
        assert_eq!(State::from_data(state.to_data()), state);
    }
}
