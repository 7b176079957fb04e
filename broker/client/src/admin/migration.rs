//! Moves a cluster from some brokers to others: plans the new replicas, and compares them with the old ones.

mod compare;
mod matcher;
mod reader;

use std::collections::{BTreeMap, BTreeSet};

use super::{Assignment, Move, plan_drain, plan_moves};
use crate::cluster::BrokerNode;
use crate::error::ClientError;
use crate::topic_partition::TopicPartition;
pub use compare::{Compared, Comparison};
pub use matcher::Difference;

/// The moves after which all `partitions` are on the brokers `targets`, with as many replicas as before. `brokers` are all
/// brokers whose rack is known. `sizes` has the bytes of one replica.
///
/// # Errors
/// [`ClientError::Usage`] if there are too few targets, or if a partition would be in fewer racks.
pub fn plan_migration(
    partitions: &[Assignment],
    sizes: &BTreeMap<TopicPartition, i64>,
    brokers: &[BrokerNode],
    targets: &BTreeSet<i32>,
) -> Result<Vec<Move>, ClientError> {
    let nodes = Vec::from_iter(brokers.iter().filter(|broker| targets.contains(&broker.id)).cloned());
    let replicas = partitions.iter().flat_map(|(_, replicas)| replicas.iter().copied());
    let leaving = replicas.filter(|id| !targets.contains(id)).collect();
    let before = BTreeMap::from_iter(partitions.iter().map(|(partition, replicas)| (partition, replicas)));
    // Replicas that are on a target already stay there. All other partitions can be balanced freely.
    let (free, bound): (Vec<_>, Vec<_>) = plan_drain(partitions, &nodes, &leaving)?
        .into_iter()
        .partition(|(partition, _)| before[partition].iter().all(|id| !targets.contains(id)));
    let balanced = plan_moves(&free, sizes, &nodes);
    let mut after = BTreeMap::from_iter(free.into_iter().chain(bound));
    after.extend(balanced.into_iter().map(|one| (one.partition, one.to)));

    let racks = |replicas: &[i32]| {
        let used = brokers.iter().filter(|broker| replicas.contains(&broker.id));
        BTreeSet::from_iter(used.filter_map(|broker| broker.rack.as_deref())).len().max(1)
    };
    let moves = after.into_iter().map(|(partition, to)| {
        let from = before[&partition].clone();
        if racks(&to) < racks(&from) {
            return Err(ClientError::Usage(format!(
                "{partition} is in {} racks, but would be in {}; start brokers with broker.rack in more racks",
                racks(&from),
                racks(&to)
            )));
        }
        Ok(Move { size_bytes: sizes.get(&partition).copied().unwrap_or(0), partition, from, to })
    });
    moves.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brokers(racks: &[(i32, &str)]) -> Vec<BrokerNode> {
        let broker = |(id, rack): &(i32, &str)| BrokerNode {
            id: *id,
            host: String::new(),
            port: 0,
            rack: Some((*rack).to_owned()).filter(|rack| !rack.is_empty()),
        };
        racks.iter().map(broker).collect()
    }

    /// Brokers above 10 are the targets.
    fn plan(replicas: &[&[i32]], brokers: &[BrokerNode]) -> Result<Vec<Move>, ClientError> {
        let partitions =
            (0..).zip(replicas).map(|(number, it)| (TopicPartition::new("t", number), it.to_vec()));
        let targets = brokers.iter().map(|broker| broker.id).filter(|id| *id > 10).collect();
        plan_migration(&Vec::from_iter(partitions), &BTreeMap::new(), brokers, &targets)
    }

    #[test]
    fn replicas_and_leaders_are_spread_evenly() {
        let all = brokers(&[1, 2, 3, 11, 12, 13, 14].map(|id| (id, "")));
        let moves = plan(&[&[1, 2, 3][..]; 12], &all).unwrap();
        assert!(moves.iter().all(|one| one.from == [1, 2, 3] && one.to.len() == 3));
        for id in 11..=14 {
            assert_eq!(moves.iter().filter(|one| one.to.contains(&id)).count(), 9);
            assert_eq!(moves.iter().filter(|one| one.to[0] == id).count(), 3);
        }
    }

    #[test]
    fn replicas_on_targets_stay() {
        let moves = plan(&[&[12, 1], &[11, 12], &[2]], &brokers(&[1, 2, 11, 12].map(|id| (id, "")))).unwrap();
        let moves =
            Vec::from_iter(moves.into_iter().map(|one| (one.partition.partition, one.to.len(), one.to[0])));
        assert_eq!(moves[0], (0, 2, 12));
        assert_eq!((moves.len(), moves[1].0, moves[1].1), (2, 2, 1));
    }

    #[test]
    fn partitions_keep_their_number_of_racks() {
        let all = brokers(&[(1, "a"), (2, "b"), (11, "a"), (12, "a"), (13, "b")]);
        assert!(plan(&[&[1, 2][..]; 6], &all).unwrap().iter().all(|one| one.to.contains(&13)));
        let without_racks = brokers(&[(1, "a"), (2, "b"), (11, ""), (12, "")]);
        for brokers in [&all[..4], &without_racks] {
            let error = plan(&[&[1, 2]], brokers).unwrap_err().to_string();
            assert!(error.starts_with("t-0 is in 2 racks, but would be in 1"), "{error}");
        }
    }

    #[test]
    fn each_replica_needs_a_target() {
        let error = plan(&[&[1, 2]], &brokers(&[(1, ""), (2, ""), (11, "")])).unwrap_err();
        assert!(error.to_string().contains("t-0 has 2 replicas, but only 1 brokers"), "{error}");
    }
}
