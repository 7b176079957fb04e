//! BackupStep, DescribeBackup and TakeOverBackup. Only Millrace has these APIs.

use std::time::Duration;

use millrace_client::net::ConnectionKind;
use millrace_metadata::acls::{Operation, Resource};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::backup::{
    BackupStepRequest, BackupStepResponse, TakeOverBackupRequest, TakeOverBackupResponse,
};
use millrace_protocol::messages::describe_backup_v1::{DescribeBackupRequest, DescribeBackupResponse};
use millrace_service::Service;
use millrace_storage::owner::{Note, Ownership};
use millrace_storage::point::PointSummary;
use tokio::time::timeout;

use super::context::RequestContext;
use super::permissions::Refusable as _;
use crate::backup::BackupWriter;

const NO_BACKUP: &str = "This node writes no backup. Set object.storage.url on all nodes.";
/// A broker that has forwarded the request waits a little longer.
const TAKE_OVER_MAX: Duration = Duration::from_secs(15);

pub(super) async fn backup_step(
    writer: Option<&BackupWriter>,
    request: BackupStepRequest,
) -> BackupStepResponse {
    match writer {
        Some(writer) => writer.step(request).await,
        None => BackupStepResponse {
            error_code: ErrorCode::INVALID_CONFIG,
            error_message: Some(NO_BACKUP.to_owned()),
            ..BackupStepResponse::default()
        },
    }
}

/// The active controller describes the backup, and the broker that has received the request adds its own downloads.
pub(super) async fn describe_backup(
    service: &Service,
    writer: Option<&BackupWriter>,
    context: &RequestContext,
    request: &DescribeBackupRequest,
) -> DescribeBackupResponse {
    if *request != DescribeBackupRequest::default()
        && !context.access.allows(Operation::ALTER, Resource::CLUSTER)
    {
        return request.refuse(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, context.api_version);
    }
    if let Some(writer) = writer.filter(|_| service.quorum.is_active()) {
        writer.request_point(request.point_after_ms);
        if !request.suspect_objects.is_empty() {
            writer.ask_leaders(&request.suspect_objects).await;
        }
    }
    let has_store = {
        let config = &service.config.load().object_storage;
        config.store.is_some() || config.restore.is_some()
    };
    let mut response = if service.quorum.is_active() || !has_store {
        describe(service)
    } else if context.session.is_for_controller {
        DescribeBackupResponse { error_code: ErrorCode::NOT_CONTROLLER, ..DescribeBackupResponse::default() }
    } else {
        let forwarded = service.controller.send(context.origin(), ConnectionKind::Shared, request).await;
        forwarded.unwrap_or_else(|error| DescribeBackupResponse {
            error_code: error.code(),
            error_message: Some(error.to_string()),
            ..DescribeBackupResponse::default()
        })
    };
    response.restore_bytes_remaining = i64::try_from(service.restores.remaining_bytes()).unwrap_or(i64::MAX);
    response.restore_error = service.restores.error().or(response.restore_error);
    response
}

fn describe(service: &Service) -> DescribeBackupResponse {
    let (config, image, state) = (service.config.load(), service.metadata.load(), service.backup.load());
    let (config, cluster) = (&config.object_storage, state.cluster.as_ref());
    let store = config.store.as_ref();
    let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let point =
        |point: Option<PointSummary>| point.map_or((-1, -1), |it| (it.number.cast_signed(), it.time_ms));
    let (oldest_point, oldest_point_ms) = point(cluster.and_then(|it| it.oldest));
    let (newest_point, newest_point_ms) = point(cluster.and_then(|it| it.newest));
    // A point that cannot be restored does not count, also for clients of version 0.
    let damage = Note::Damage.of::<String>(&image).filter(|_| config.has_backup);
    let (complete_point, complete_point_ms) =
        point(cluster.and_then(|it| it.newest_complete).filter(|_| damage.is_none()));
    let (origin, is_restoring) = (image.cluster_restore(), image.is_restoring_cluster());
    let restored = image.restored_topics().filter_map(|id| image.topics.by_id(id));
    let restored: Vec<_> = restored.filter(|topic| is_restoring || topic.is_restoring()).collect();
    let partitions = || restored.iter().flat_map(|topic| topic.partitions.values());
    DescribeBackupResponse {
        is_enabled: config.has_backup,
        url: store.map(|it| it.url.clone()).unwrap_or_default(),
        endpoint: store.and_then(|it| it.endpoint.clone()).unwrap_or_default(),
        region: store.and_then(|it| it.region.clone()).unwrap_or_default(),
        backup: Ownership::of(&image).map(|it| it.backup).unwrap_or_default(),
        interval_ms: ms(config.interval),
        window_ms: ms(config.window),
        is_known: cluster.is_some(),
        oldest_point,
        oldest_point_ms,
        newest_point,
        newest_point_ms,
        complete_point,
        complete_point_ms,
        now_ms: service.partitions.clock().now_ms(),
        is_fenced: state.is_fenced,
        last_error: state.last_error.clone().or(damage),
        verified_ms: Note::VerifiedMs.of(&image).filter(|_| config.has_backup).unwrap_or(-1),
        not_latest: Note::NotLatest.of(&image).filter(|_| config.has_backup),
        restored_point_ms: origin.as_ref().map_or(-1, |it| it.point_ms),
        restored_from: origin.map(|it| it.backup).unwrap_or_default(),
        is_restoring,
        restore_partitions: partitions().map(|_| 1).sum(),
        restore_partitions_remaining: partitions().map(|it| i32::from(it.is_restoring())).sum(),
        ..DescribeBackupResponse::default()
    }
}

pub(super) async fn take_over_backup(
    service: &Service,
    writer: Option<&BackupWriter>,
    context: &RequestContext,
    request: &TakeOverBackupRequest,
) -> TakeOverBackupResponse {
    let failed = |error_code, message: String| TakeOverBackupResponse {
        error_code,
        error_message: Some(message),
        ..TakeOverBackupResponse::default()
    };
    let Some(writer) = writer else { return failed(ErrorCode::INVALID_CONFIG, NO_BACKUP.to_owned()) };
    if !service.quorum.is_active() {
        let forwarded = service.controller.send(context.origin(), ConnectionKind::Backup, request).await;
        return forwarded.unwrap_or_else(|error| failed(error.code(), error.to_string()));
    }
    // Clients do not repeat the request after these errors, so the user sees their cause.
    match timeout(TAKE_OVER_MAX, writer.take_over()).await {
        Ok(Ok(backup)) => TakeOverBackupResponse { backup, ..TakeOverBackupResponse::default() },
        Ok(Err(error)) => failed(ErrorCode::UNKNOWN_SERVER_ERROR, error.to_string()),
        Err(_) => failed(ErrorCode::UNKNOWN_SERVER_ERROR, "The object store does not answer.".to_owned()),
    }
}
