//! The state of partitions. Without an active controller the metadata does not change, so it can name leaders and in-sync
//! replicas on brokers that are down. The state of such partitions is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{
    ClusterView, CreatedTopic, PartitionView, Reassignment, TopicPartition, TopicScope, TopicView,
};
use millrace_metadata::config::fault_tolerance_warning;
use serde::{Serialize, Serializer};

use crate::session::Session;
use crate::terminal::failure::Failure;
use crate::terminal::style::Tone;

/// Timeout for the reassignments, which Kafka's brokers request from the active controller.
const REASSIGNMENTS_TIMEOUT: Duration = Duration::from_secs(1);

/// A warning if the cluster's `min.insync.replicas` makes a new topic need all its replicas.
pub(crate) fn fault_tolerance(topic: &str, created: &CreatedTopic) -> Option<String> {
    let replicas = created.replication_factor.try_into().ok()?;
    Some(format!(
        "topic '{topic}': {}",
        fault_tolerance_warning(replicas, created.inherited_min_insync_replicas?)?
    ))
}

/// The state of a partition, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Ok,
    /// Only new replicas of a reassignment are not in sync.
    Moving,
    UnderReplicated,
    Unknown,
    Offline,
}

impl State {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Moving => "moving",
            Self::UnderReplicated => "under-replicated",
            Self::Unknown => "unknown",
            Self::Offline => "offline",
        }
    }

    pub(crate) fn tone(self) -> Tone {
        match self {
            Self::Ok => Tone::Good,
            Self::Moving => Tone::Plain,
            Self::UnderReplicated | Self::Unknown => Tone::Warn,
            Self::Offline => Tone::Bad,
        }
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// The metadata, and what else decides the state of a partition.
#[derive(Debug, Default)]
pub(crate) struct Replication {
    pub(crate) cluster: Arc<ClusterView>,
    pub(crate) moving: BTreeMap<TopicPartition, Reassignment>,
    pub(crate) unreachable: BTreeSet<i32>,
}

impl Replication {
    pub(crate) async fn read(session: &Session, scope: TopicScope) -> Result<Self, Failure> {
        let admin = session.failing_fast(REASSIGNMENTS_TIMEOUT);
        let before = admin.list_partition_reassignments(None).await;
        let cluster = session.client().metadata(scope).await?;
        // Listed before and after the metadata, because reassignments start and end meanwhile. Old brokers cannot list them.
        let mut moving = BTreeMap::new();
        if let Ok(before) = before {
            moving = before;
            moving.extend(admin.list_partition_reassignments(None).await.unwrap_or_default());
        }
        Ok(Self { cluster, moving, unreachable: session.unreachable().clone() })
    }

    /// The topics of users, then the internal ones.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &TopicView> {
        let topics = self.cluster.topics.values().map(|topic| &**topic);
        topics.clone().filter(|topic| !topic.is_internal).chain(topics.filter(|topic| topic.is_internal))
    }

    pub(crate) fn reassignment(&self, topic: &TopicView, view: &PartitionView) -> Option<&Reassignment> {
        self.moving.get(&TopicPartition::new(Arc::clone(&topic.name), view.partition))
    }

    /// The replication factor, without the new replicas of a reassignment.
    pub(crate) fn factor(&self, topic: &TopicView) -> usize {
        topic.partitions.first().map_or(0, |view| self.factor_of(topic, view))
    }

    /// As `TopicCommand.getReplicationFactor`.
    fn factor_of(&self, topic: &TopicView, view: &PartitionView) -> usize {
        let reassignment = self.reassignment(topic, view);
        reassignment.map_or(view.replicas.len(), |it| {
            it.replicas.len().saturating_sub(it.adding.len()).min(view.replicas.len())
        })
    }

    /// The replicas on brokers that do not respond.
    pub(crate) fn unreachable(&self, view: &PartitionView) -> Vec<i32> {
        view.replicas.iter().copied().filter(|id| self.unreachable.contains(id)).collect()
    }

    pub(crate) fn state(&self, topic: &TopicView, view: &PartitionView) -> State {
        match view.leader {
            None => State::Offline,
            Some(_) if view.isr.iter().any(|id| self.unreachable.contains(id)) => State::Unknown,
            Some(_) if view.isr.len() < self.factor_of(topic, view) => State::UnderReplicated,
            Some(_) if self.reassignment(topic, view).is_some() => State::Moving,
            Some(_) => State::Ok,
        }
    }
}

/// Formats broker ids, with `?` after the `unreachable` ones.
pub(crate) fn ids(ids: &[i32], unreachable: &[i32], separator: &str) -> String {
    let marked = ids.iter().map(|id| format!("{id}{}", if unreachable.contains(id) { "?" } else { "" }));
    marked.collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use millrace_protocol::{ErrorCode, Uuid};

    use super::*;

    #[test]
    fn only_missing_old_replicas_make_a_moving_partition_under_replicated() {
        let topic = TopicView {
            name: "t".into(),
            id: Uuid::ZERO,
            is_internal: false,
            error: ErrorCode::NONE,
            partitions: Vec::new(),
        };
        let moving = Reassignment { replicas: vec![3, 2, 1], adding: vec![3], removing: vec![1] };
        let state = |isr: &[i32], unreachable: &[i32]| {
            let view = PartitionView {
                partition: 0,
                leader: isr.first().copied(),
                leader_epoch: None,
                replicas: moving.replicas.clone(),
                isr: isr.to_vec(),
                offline: Vec::new(),
                error: ErrorCode::NONE,
            };
            let moving = [(TopicPartition::new("t", 0), moving.clone())].into();
            let unreachable = unreachable.iter().copied().collect();
            Replication { moving, unreachable, ..Replication::default() }.state(&topic, &view)
        };
        assert_eq!(state(&[1, 2], &[]), State::Moving);
        assert_eq!(state(&[1], &[2]), State::UnderReplicated);
        assert_eq!(state(&[1, 2], &[2]), State::Unknown);
        assert_eq!(state(&[], &[]), State::Offline);
    }
}
