//! Reads the sizes that a rebalance is planned with, and checks that the plan fits on the disks.

use std::collections::BTreeMap;

use super::{Admin, Assignment, Move, plan_moves};
use crate::cluster::BrokerNode;
use crate::error::ClientError;
use crate::topic_partition::TopicPartition;

/// The sizes of partitions and the free space of brokers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sizes {
    /// The bytes of the largest replica of each partition.
    pub partitions: BTreeMap<TopicPartition, i64>,
    /// The free bytes of the brokers that report them.
    pub free: BTreeMap<i32, i64>,
}

impl Admin {
    /// The sizes on these brokers.
    ///
    /// # Errors
    /// If any of them does not respond, because its partitions would seem to be empty.
    pub async fn sizes(&self, brokers: &[BrokerNode]) -> Result<Sizes, ClientError> {
        let mut sizes = Sizes::default();
        for (broker, dirs) in self.describe_log_dirs(brokers.iter().map(|broker| broker.id).collect()).await?
        {
            for dir in dirs? {
                if let Some(free) = if dir.error.is_ok() { dir.usable_bytes } else { Some(0) } {
                    let sum = sizes.free.entry(broker).or_default();
                    *sum = sum.saturating_add(free);
                }
                for replica in dir.replicas {
                    let size = sizes.partitions.entry(replica.partition).or_default();
                    *size = replica.size_bytes.max(*size);
                }
            }
        }
        Ok(sizes)
    }
}

impl Sizes {
    /// The result of [`plan_moves`], if it can be executed.
    ///
    /// # Errors
    /// [`ClientError::Usage`] if a replica is on a broker that is not in `brokers`, or if a broker has too little space for its
    /// new replicas. Those that it gives away do not count, because they may leave last. A fifth of the
    /// free space is left for producers.
    pub fn plan(&self, partitions: &[Assignment], brokers: &[BrokerNode]) -> Result<Vec<Move>, ClientError> {
        for (partition, replicas) in partitions {
            if let Some(id) = replicas.iter().find(|id| brokers.iter().all(|broker| broker.id != **id)) {
                return Err(ClientError::Usage(format!(
                    "{partition} has a replica on broker {id}, which is not running; start or drain the broker first"
                )));
            }
        }
        let plan = plan_moves(partitions, &self.partitions, brokers);
        for (broker, free) in &self.free {
            let received = plan.iter().filter(|one| one.receivers().any(|id| id == *broker));
            let needed = received.map(|one| one.size_bytes).reduce(i64::saturating_add);
            if let Some(needed) = needed.filter(|needed| *needed >= free - free / 5) {
                return Err(ClientError::Usage(format!(
                    "broker {broker} has {free} bytes free, too few for new replicas of {needed} bytes and a reserve; free or add disk space"
                )));
            }
        }
        Ok(plan)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_needs_all_brokers_and_enough_space() {
        let brokers = [0, 1].map(|id| BrokerNode { id, host: String::new(), port: 0, rack: None });
        let partitions = [0, 1].map(|number| (TopicPartition::new("t", number), vec![0]));
        let sizes = |free| Sizes {
            partitions: partitions.iter().map(|(partition, _)| (partition.clone(), 1000)).collect(),
            free: [(0, 0), (1, free)].into(),
        };
        assert_eq!(sizes(2000).plan(&partitions, &brokers).unwrap().len(), 1, "a full broker can give");
        assert!(sizes(1100).plan(&partitions, &brokers).is_err(), "producers need space too");
        let error = sizes(999).plan(&partitions, &brokers).unwrap_err().to_string();
        assert!(
            error.starts_with("broker 1 has 999 bytes free, too few for new replicas of 1000"),
            "{error}"
        );
        let error = sizes(2000).plan(&partitions, &brokers[1..]).unwrap_err().to_string();
        assert!(error.starts_with("t-0 has a replica on broker 0, which is not running"), "{error}");
    }
}
