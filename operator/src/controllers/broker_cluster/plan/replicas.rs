//! Moves replicas after brokers were added or removed from the spec. Has no side effects.

use std::collections::BTreeSet;

use millrace_client::{
    Assignment, BrokerNode, ClientError, Move, Placement, Reassignment, Sizes, TopicPartition, plan_drain,
};

use crate::kafka::cluster::ReplicaSet;
use crate::kafka::topics::Reassignments;

/// Maximum number of partitions that move at the same time, to limit the load on the brokers.
const MOVES_MAX: usize = 50;

/// The replicas of all partitions, as they will be after the reassignments in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replicas {
    assignments: Vec<Assignment>,
    moving: BTreeSet<TopicPartition>,
    /// The brokers that have replicas now.
    pub brokers: BTreeSet<i32>,
}

/// A plan to move replicas, and how much of it is left.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Moves {
    /// Reassignments to start now.
    pub next: Vec<Assignment>,
    /// Number of partitions that have not moved yet, including `next`.
    pub left: usize,
}

impl Replicas {
    pub(crate) fn new(partitions: Vec<ReplicaSet>, reassignments: &Reassignments) -> Self {
        let brokers = BTreeSet::from_iter(partitions.iter().flat_map(|one| &one.replicas).copied());
        let assignments = partitions.into_iter().map(|one| {
            let target = reassignments.get(&one.partition).map(Reassignment::target);
            (one.partition, target.unwrap_or(one.replicas))
        });
        let moving = reassignments.keys().cloned().collect();
        Self { assignments: assignments.collect(), moving, brokers }
    }

    /// Moves all replicas away from the brokers `removed`.
    ///
    /// # Errors
    /// If a partition has more replicas than there are other brokers.
    pub(crate) fn drain(
        &self,
        brokers: &[BrokerNode],
        removed: &BTreeSet<i32>,
    ) -> Result<Moves, ClientError> {
        let plan = plan_drain(&self.assignments, brokers, removed)?;
        // Partitions that are moving to a removed broker get another target.
        let (redirected, others) =
            plan.into_iter().partition(|(partition, _)| self.moving.contains(partition));
        let mut moves = self.moves(others);
        moves.next.extend::<Vec<_>>(redirected);
        Ok(moves)
    }

    /// Checks that the other brokers have space for all replicas that [`Self::drain`] has not started to move.
    ///
    /// # Errors
    /// As [`Sizes::check_space`] and [`Self::drain`].
    pub(crate) fn check_drain(
        &self,
        brokers: &[BrokerNode],
        removed: &BTreeSet<i32>,
        sizes: &Sizes,
    ) -> Result<(), ClientError> {
        sizes.check_space(&self.assignments, &plan_drain(&self.assignments, brokers, removed)?)
    }

    /// Gives a topic at least this many replicas, if there are enough brokers.
    pub(crate) fn replicate(&self, topic: &str, brokers: &[BrokerNode], replicas: usize) -> Moves {
        let of_topic = || self.assignments.iter().filter(|(partition, _)| &*partition.topic == topic);
        let mut placement = Placement::new(brokers, of_topic().map(|(_, replicas)| &**replicas));
        let few = of_topic().filter(|(_, current)| current.len() < replicas);
        let plan = few.filter_map(|(partition, current)| {
            Some((partition.clone(), placement.resize(current, current, replicas)?))
        });
        self.moves(plan.collect())
    }

    /// The moves that balance counts and sizes.
    ///
    /// # Errors
    /// As [`Sizes::plan`].
    pub(crate) fn plan(&self, brokers: &[BrokerNode], sizes: &Sizes) -> Result<Vec<Move>, ClientError> {
        sizes.plan(&self.assignments, brokers)
    }

    /// Continues a plan, some partitions at a time.
    pub(crate) fn follow(&self, plan: &[Move]) -> Moves {
        self.moves(Move::waiting(plan, &self.assignments))
    }

    fn next_max(&self) -> usize {
        MOVES_MAX.saturating_sub(self.moving.len())
    }

    fn moves(&self, mut plan: Vec<Assignment>) -> Moves {
        plan.retain(|(partition, _)| !self.moving.contains(partition));
        let left = plan.len() + self.moving.len();
        plan.truncate(self.next_max());
        Moves { next: plan, left }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::cluster::OFFSETS_TOPIC;

    fn brokers(count: i32) -> Vec<BrokerNode> {
        (0..count).map(|id| BrokerNode { id, host: "h".into(), port: 9092, rack: None }).collect()
    }

    fn partitions(topic: &str, replicas: &[&[i32]]) -> Vec<ReplicaSet> {
        let sets = (0..).zip(replicas).map(|(number, replicas)| ReplicaSet {
            partition: TopicPartition::new(topic, number),
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
        });
        sets.collect()
    }

    /// A reassignment of partition 0.
    fn reassignment(topic: &str, replicas: &[i32], adding: &[i32], removing: &[i32]) -> Reassignments {
        let [replicas, adding, removing] = [replicas, adding, removing].map(<[i32]>::to_vec);
        [(TopicPartition::new(topic, 0), Reassignment { replicas, adding, removing })].into()
    }

    #[test]
    fn replicas_move_away_from_removed_brokers() {
        let removed = [3, 4].into();
        let drain = |sets: &[&[i32]], reassignments: &Reassignments| {
            Replicas::new(partitions("t", sets), reassignments).drain(&brokers(5), &removed).unwrap()
        };
        let started = drain(&[&[4, 0], &[3], &[0, 1]], &Reassignments::new());
        let (first, second) = (TopicPartition::new("t", 0), TopicPartition::new("t", 1));
        assert_eq!(started, Moves { next: vec![(first, vec![2, 0]), (second.clone(), vec![1])], left: 2 });
        let copying = reassignment("t", &[2, 0, 4], &[2], &[4]);
        assert_eq!(
            drain(&[&[2, 0, 4], &[3], &[0, 1]], &copying),
            Moves { next: vec![(second, vec![1])], left: 2 }
        );
        assert_eq!(drain(&[&[2, 0, 4], &[1], &[0, 1]], &copying), Moves { next: Vec::new(), left: 1 });
        assert_eq!(drain(&[&[2, 0], &[1], &[0, 1]], &Reassignments::new()), Moves::default());
        let growing = reassignment("t", &[0, 4], &[4], &[]);
        let redirected = vec![(TopicPartition::new("t", 0), vec![0, 1])];
        assert_eq!(drain(&[&[0, 4]], &growing), Moves { next: redirected, left: 1 });
    }

    #[test]
    fn a_drain_needs_space_for_all_its_batches() {
        let sets = partitions("t", &[&[1][..]; 2 * MOVES_MAX]);
        let bytes = sets.iter().map(|one| (one.partition.clone(), 10)).collect();
        let mut sizes = Sizes { partitions: bytes, free: [(0, 2000), (1, 0)].into() };
        let replicas = Replicas::new(sets, &Reassignments::new());
        replicas.check_drain(&brokers(2), &[1].into(), &sizes).unwrap();
        sizes.free.insert(0, 900);
        let error = replicas.check_drain(&brokers(2), &[1].into(), &sizes).unwrap_err().to_string();
        assert!(error.starts_with("broker 0 has 900 bytes free"), "{error}");
    }

    #[test]
    fn only_some_partitions_move_at_the_same_time() {
        let sets = partitions("t", &[&[1][..]; 2 * MOVES_MAX]);
        let moves = Replicas::new(sets, &reassignment("other", &[0, 1], &[1], &[0]));
        let moves = moves.drain(&brokers(2), &[1].into()).unwrap();
        assert_eq!((moves.next.len(), moves.left), (MOVES_MAX - 1, 2 * MOVES_MAX + 1));
    }

    #[test]
    fn offsets_get_replicas_when_there_are_enough_brokers() {
        let sets =
            || [partitions(OFFSETS_TOPIC, &[&[0], &[0, 1, 2], &[0]]), partitions("t", &[&[0]])].concat();
        let replicas = Replicas::new(sets(), &Reassignments::new());
        assert_eq!(replicas.replicate(OFFSETS_TOPIC, &brokers(2), 3), Moves::default());
        let partition = |number| TopicPartition::new(OFFSETS_TOPIC, number);
        let expected = vec![(partition(0), vec![0, 1, 2]), (partition(2), vec![0, 1, 2])];
        assert_eq!(replicas.replicate(OFFSETS_TOPIC, &brokers(3), 3), Moves { next: expected, left: 2 });
    }
}
