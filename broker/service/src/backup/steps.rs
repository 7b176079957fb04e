//! A broker's part in a restore point: it holds commits, and reports the offsets of the partitions that it leads.

use millrace_metadata::image::{
    GROUP_METADATA_TOPIC, SCHEDULED_JOBS_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};
use millrace_partitions::{FetchIsolation, Partition};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::backup::{BackupStepPartition, BackupStepRequest, BackupStepResponse};
use millrace_storage::point::SCHEMAS_TOPIC;

use super::BackupWriter;

/// The step in which the leaders of a topic report.
fn step_of(topic: &str) -> i8 {
    match topic {
        TRANSACTION_STATE_TOPIC => BackupStepRequest::HOLD,
        GROUP_METADATA_TOPIC => BackupStepRequest::MARK_GROUPS,
        // A job that the point has as sent must be in its topic.
        SHARE_GROUP_STATE_TOPIC | SCHEDULED_JOBS_TOPIC => BackupStepRequest::MARK_QUEUES,
        SCHEMAS_TOPIC => BackupStepRequest::RELEASE,
        _ => BackupStepRequest::MARK_RECORDS,
    }
}

impl BackupWriter {
    /// Handles BackupStep. Only `UPLOAD` depends on the store.
    pub async fn step(&self, request: BackupStepRequest) -> BackupStepResponse {
        let mut response = BackupStepResponse::default();
        match request.step {
            BackupStepRequest::PREPARE => {}
            BackupStepRequest::HOLD => match self.service.transactions.hold_commits(request.attempt).await {
                Ok(shards) => {
                    response.partitions = shards.into_iter().filter_map(|it| self.held(it)).collect()
                }
                Err(reason) => response.unheld = Some(reason.to_owned()),
            },
            BackupStepRequest::MARK_GROUPS..=BackupStepRequest::MARK_RECORDS => {
                response.partitions = self.marks(request.step);
            }
            BackupStepRequest::RELEASE => {
                let released = self.service.transactions.release_commits(request.attempt);
                if let Some((duration, _)) = released {
                    self.service.backup.update(|state| state.last_hold = duration);
                }
                if released.is_none_or(|(_, is_unbroken)| !is_unbroken) {
                    response.unheld =
                        Some("a transaction was committed while the offsets were taken".to_owned());
                }
                response.partitions = self.marks(request.step);
            }
            BackupStepRequest::UPLOAD => response.partitions = self.upload(&request).await,
            BackupStepRequest::AWAIT_DELETION => {
                response.error_code = self.await_deletion(&request.partitions).await
            }
            BackupStepRequest::VERIFY => {
                response.partitions = vec![self.verification_report(&request.partitions)]
            }
            _ => response.error_code = ErrorCode::INVALID_REQUEST,
        }
        response
    }

    /// The partition of a transaction coordinator, if this broker has led it since the coordinator was loaded.
    fn held(&self, (index, loaded_epoch): (i32, i32)) -> Option<BackupStepPartition> {
        let partition = self.service.partitions.leader(TRANSACTION_STATE_TOPIC, index).ok()?;
        let leader_epoch = partition.leader_epoch();
        partition.is_leader_since(loaded_epoch).then(|| BackupStepPartition {
            topic_id: partition.topic_id(),
            partition_index: index,
            leader_epoch,
            ..BackupStepPartition::default()
        })
    }

    fn marks(&self, step: i8) -> Vec<BackupStepPartition> {
        let mut marks = Vec::new();
        self.service.partitions.for_each(|partition| {
            if step_of(partition.topic()) == step {
                marks.extend(mark(partition));
            }
        });
        marks
    }
}

/// The committed offsets of a partition that this broker leads. The controller checks later that the epoch has not ended.
fn mark(partition: &Partition) -> Option<BackupStepPartition> {
    let leadership = Some(partition.leadership()).filter(|it| it.is_leader)?;
    let start_offset = partition.log_start_offset();
    // The high watermark of a new leader can be below records that its predecessor has acknowledged.
    let end = partition.latest_offset(FetchIsolation::HighWatermark).ok();
    let end_offset = end.unwrap_or(start_offset).max(start_offset);
    Some(BackupStepPartition {
        topic_id: partition.topic_id(),
        partition_index: partition.index(),
        leader_epoch: leadership.leader_epoch,
        last_epoch: partition.epoch_at(end_offset - 1),
        start_offset,
        end_offset,
        error_message: end.is_none().then(|| "its new leader does not know yet what is committed".to_owned()),
        ..BackupStepPartition::default()
    })
}
