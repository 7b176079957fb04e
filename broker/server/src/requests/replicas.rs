//! DescribeReplicas: which records the replicas of this broker have.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_replicas::{
    DescribeReplicasRequest, DescribeReplicasRequestReplica, DescribeReplicasResponse,
    DescribeReplicasResponseReplica, OffsetRange,
};

use super::context::RequestContext;
use super::services::Services;
use crate::blocking;
use crate::partitions::Partitions;

pub(super) async fn describe_replicas(
    services: &Services,
    context: &RequestContext,
    request: DescribeReplicasRequest,
) -> DescribeReplicasResponse {
    let broker_epoch = services.controller.broker_epoch();
    let may_flush = *context.peer.listener == *services.config.load().cluster.inter_broker_listener;
    let partitions = Arc::clone(&services.partitions);
    let replicas = blocking::run(move || {
        let replicas = request.replicas.iter().map(|replica| {
            describe(&partitions, replica, may_flush).unwrap_or_else(|error_code| {
                DescribeReplicasResponseReplica { error_code, ..Default::default() }
            })
        });
        replicas.collect()
    });
    DescribeReplicasResponse { broker_epoch, replicas: replicas.await }
}

fn describe(
    partitions: &Partitions,
    replica: &DescribeReplicasRequestReplica,
    may_flush: bool,
) -> Result<DescribeReplicasResponseReplica, ErrorCode> {
    let partition = partitions.replica(replica.topic_id, replica.partition_index)?;
    if partition.data_dir().is_hung() {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }
    // First, because the log can change in an earlier epoch.
    let current_leader_epoch = partition.leader_epoch();
    let log = partition.log();
    if may_flush {
        log.flush(replica.flush_offset).map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
    }
    let end_offset = log.end_offset();
    Ok(DescribeReplicasResponseReplica {
        error_code: ErrorCode::NONE,
        current_leader_epoch,
        last_epoch: log.epoch_at(end_offset - 1),
        start_offset: log.start_offset(),
        end_offset,
        durable_offset: log.recovery_point().min(log.high_watermark()),
        cleaned_offset: log
            .first_dirty_offset()
            .min(partition.health().cleaned_offset.load(Ordering::Acquire)),
        damaged: log
            .damaged_offsets()
            .into_iter()
            .map(|it| OffsetRange { start: it.start, end: it.end })
            .collect(),
        is_outdated: log.outdated_to().is_some(),
    })
}
