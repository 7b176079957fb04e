//! The active controller takes all leaders through the steps that hold commits and report offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::net::ConnectionKind;
use millrace_metadata::image::{ClusterImage, PartitionImage, TRANSACTION_STATE_TOPIC};
use millrace_protocol::Uuid;
use millrace_protocol::messages::backup::{BackupStepPartition, BackupStepRequest, BackupStepResponse};
use millrace_storage::owner::OwnerError;

use super::BackupWriter;

const STEP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Key = (Uuid, i32);

/// The offsets of one attempt, and the metadata that was committed after them.
pub(super) struct Cut {
    pub(super) time_ms: i64,
    pub(super) image: ClusterImage,
    /// By partition, with the broker that has reported it.
    marks: BTreeMap<Key, (i32, BackupStepPartition)>,
    /// The brokers that have failed in a step, with the reason.
    failed: BTreeMap<i32, String>,
    unheld: Option<String>,
}

impl Cut {
    /// The report of a partition. It counts only if its broker still leads in the same epoch, because a leader that was
    /// replaced without noticing reports an old high watermark.
    pub(super) fn mark(&self, key: Key, partition: &PartitionImage) -> Result<&BackupStepPartition, String> {
        let leader = partition.leader;
        match self.marks.get(&key) {
            Some((broker, mark)) if (*broker, mark.leader_epoch) == (leader, partition.leader_epoch) => {
                mark.error_message.clone().map_or(Ok(mark), Err)
            }
            _ if leader < 0 => Err("it has no leader".to_owned()),
            _ => {
                Err(self.failed.get(&leader).cloned().unwrap_or_else(|| "its leader has changed".to_owned()))
            }
        }
    }

    /// The topics of the point with each of their partitions.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&str, Key, &PartitionImage)> {
        let topics = self.image.topics.iter().filter(|topic| !topic.is_restoring());
        topics.flat_map(|topic| {
            topic.partitions.iter().map(|(index, it)| (&*topic.name, (topic.id, *index), &**it))
        })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unheld.is_none()
            && self.partitions().all(|(_, key, partition)| self.mark(key, partition).is_ok())
    }

    /// Why the commits of some coordinator may not have been held.
    pub(super) fn unheld(&self) -> Option<String> {
        let mut coordinators = self.partitions().filter(|(topic, ..)| *topic == TRANSACTION_STATE_TOPIC);
        self.unheld.clone().or_else(|| {
            coordinators.find_map(|(topic, key, it)| {
                Some(format!("{topic}-{}: {}", key.1, self.mark(key, it).err()?))
            })
        })
    }
}

/// The brokers that lead any partition.
pub(super) fn leaders(image: &ClusterImage) -> BTreeSet<i32> {
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
    let mut leaders = BTreeSet::new();
    leaders.extend(partitions.map(|partition| partition.leader).filter(|id| *id >= 0));
    leaders
}

/// A [`Cut`] whose steps are under way.
pub(super) struct Round {
    image: Arc<ClusterImage>,
    connection: ConnectionKind,
    attempt: i64,
    /// Those that have not failed.
    pub(super) leaders: BTreeSet<i32>,
    marks: BTreeMap<Key, (i32, BackupStepPartition)>,
    failed: BTreeMap<i32, String>,
    unheld: Option<String>,
}

impl Round {
    pub(super) fn new(image: Arc<ClusterImage>, connection: ConnectionKind) -> Self {
        let (attempt, leaders) = (fastrand::i64(..), leaders(&image));
        Self {
            image,
            connection,
            attempt,
            leaders,
            marks: BTreeMap::new(),
            failed: BTreeMap::new(),
            unheld: None,
        }
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    /// `image` is the metadata after the last step.
    pub(super) fn finish(self, image: ClusterImage, time_ms: i64) -> Cut {
        Cut { time_ms, image, marks: self.marks, failed: self.failed, unheld: self.unheld }
    }
}

impl BackupWriter {
    /// Takes all leaders through the steps. Each step ends everywhere before the next one begins. Unless this `is_last`
    /// attempt, no commits are held while a broker does not answer.
    pub(super) async fn cut(&self, is_last: bool) -> Result<Cut, OwnerError> {
        let turn = self.hold.lock().await;
        let (mut round, mut time_ms) = (Round::new(self.service.metadata.load(), ConnectionKind::Backup), 0);
        for step in BackupStepRequest::PREPARE..=BackupStepRequest::RELEASE {
            if step <= BackupStepRequest::HOLD {
                time_ms = self.service.partitions.clock().now_ms();
            }
            self.run_step(&mut round, step, Vec::new()).await;
            if step == BackupStepRequest::PREPARE && round.has_failures() && !is_last {
                break;
            }
        }
        drop(turn);
        Ok(round.finish(self.confirmed_image().await?, time_ms))
    }

    pub(super) async fn run_step(&self, round: &mut Round, step: i8, partitions: Vec<BackupStepPartition>) {
        let Round { image, connection, attempt, leaders, marks, failed, unheld } = round;
        let request =
            BackupStepRequest { attempt: *attempt, step, partitions, ..BackupStepRequest::default() };
        let calls: Vec<_> =
            leaders.iter().map(|id| self.call(image, *id, *connection, request.clone())).collect();
        for (id, response) in join_all(calls).await {
            match response {
                Ok(response) => {
                    *unheld =
                        unheld.take().or(response.unheld.map(|reason| format!("broker {id}: {reason}")));
                    for mark in response.partitions {
                        let key = (mark.topic_id, mark.partition_index);
                        let is_older =
                            |(_, it): &(i32, BackupStepPartition)| it.leader_epoch < mark.leader_epoch;
                        if marks.get(&key).is_none_or(is_older) {
                            marks.insert(key, (id, mark));
                        }
                    }
                }
                Err(reason) => {
                    // Its hold ends by itself, and it cannot confirm that the hold was unbroken.
                    if step > BackupStepRequest::PREPARE {
                        unheld.get_or_insert_with(|| reason.clone());
                    }
                    leaders.remove(&id);
                    failed.insert(id, reason);
                }
            }
        }
    }

    /// Sends a step to a broker. Returns its id with the response.
    pub(super) async fn call(
        &self,
        image: &ClusterImage,
        id: i32,
        connection: ConnectionKind,
        request: BackupStepRequest,
    ) -> (i32, Result<BackupStepResponse, String>) {
        let (peers, controller_id) = (&self.service.peers, self.service.quorum.node_id());
        let request = BackupStepRequest { controller_id, ..request };
        let response = async {
            if id == controller_id {
                return Ok(self.step(request).await);
            }
            peers.call(&peers.known_address(image, id)?, connection, request, STEP_TIMEOUT).await
        };
        let result = match response.await {
            Ok(response) if response.error_code.is_ok() => Ok(response),
            Ok(response) => Err(response.error_message.unwrap_or_else(|| response.error_code.to_string())),
            Err(error) => Err(error.to_string()),
        };
        (id, result.map_err(|reason| format!("broker {id}: {reason}")))
    }
}
