//! The membership in a share group. A task sends heartbeats and reports the assignment. Nothing is revoked, because
//! members share partitions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use millrace_protocol::{ApiKey, ErrorCode};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::Context;
use super::session::PartitionId;
use crate::admin::Admin;
use crate::backoff::Failures;
use crate::client::Target;
use crate::error::ClientError;

/// The member epoch of a request to join.
const JOIN: i32 = 0;
/// The member epoch of a request to leave.
const LEAVE: i32 = -1;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Membership {
    epoch: i32,
    assignment: BTreeSet<PartitionId>,
    /// The error of the last heartbeat, if a retry is unlikely to help.
    failure: Option<ClientError>,
}

/// The consumer's side of the membership.
#[derive(Debug)]
pub(super) struct Member {
    context: Arc<Context>,
    membership: watch::Receiver<Membership>,
    polled_at: watch::Sender<Instant>,
    /// Has one task, which ends when this is dropped.
    task: JoinSet<()>,
}

impl Member {
    pub(super) fn start(context: Arc<Context>) -> Self {
        let (sender, membership) = watch::channel(Membership::default());
        let (polled_at, polls) = watch::channel(Instant::now());
        let mut task = JoinSet::new();
        task.spawn(send_heartbeats(Arc::clone(&context), sender, polls));
        Self { context, membership, polled_at, task }
    }

    pub(super) fn assignment(&self) -> BTreeSet<PartitionId> {
        self.membership.borrow().assignment.clone()
    }

    pub(super) fn note_poll(&self) {
        self.polled_at.send_replace(Instant::now());
    }

    /// Waits for the next heartbeat, and returns its error.
    pub(super) async fn changed(&mut self) -> Result<(), ClientError> {
        self.membership.changed().await.map_err(|_| ClientError::Closed)?;
        self.membership.borrow().failure.clone().map_or(Ok(()), Err)
    }

    pub(super) async fn leave(mut self, timeout: Duration) -> Result<(), ClientError> {
        self.task.shutdown().await;
        let (client, epoch) = (&self.context.client, self.membership.borrow().epoch);
        if epoch != JOIN {
            return leave(&self.context, &Admin::new(client.clone()).within(timeout)).await;
        }
        // A request to join may have been in flight. One attempt covers that, and does not wait for missing brokers.
        let _ = leave(&self.context, &Admin::new(client.failing_fast(BTreeSet::new())).within(timeout)).await;
        Ok(())
    }
}

async fn send_heartbeats(
    context: Arc<Context>,
    sender: watch::Sender<Membership>,
    mut polls: watch::Receiver<Instant>,
) {
    let (admin, backoff) = (Admin::new(context.client.clone()), context.config.client.retry);
    let (mut membership, mut attempts) = (Membership::default(), Failures::default());
    loop {
        let idle = polls.borrow_and_update().elapsed();
        if idle > context.config.poll_interval_max {
            warn!(group = context.config.group, "leaving the share group: max.poll.interval.ms has passed");
            membership = Membership::default();
            sender.send_replace(membership.clone());
            let _ = leave(&context, &admin).await;
            if polls.changed().await.is_err() {
                return;
            }
        }
        membership.failure = None;
        let wait = match heartbeat(&context, &admin, membership.epoch).await {
            Ok(response) => {
                membership.epoch = response.member_epoch;
                if let Some(assignment) = response.assignment {
                    membership.assignment.clear();
                    for topic in assignment.topic_partitions {
                        membership.assignment.extend(topic.partitions.iter().map(|it| (topic.topic_id, *it)));
                    }
                }
                let interval =
                    Duration::from_millis(response.heartbeat_interval_ms.max(1).unsigned_abs().into());
                if membership.assignment.is_empty() {
                    // The coordinator assigns a new partition as soon as it has initialized its state.
                    attempts.add(backoff).min(interval)
                } else {
                    attempts.clear();
                    interval
                }
            }
            Err(error) => {
                debug!(group = context.config.group, %error, "share group heartbeat failed");
                if membership.epoch != JOIN && is_not_a_member(&error) {
                    membership = Membership::default();
                } else if !error.is_retriable() {
                    membership.failure = Some(error);
                }
                attempts.add(backoff)
            }
        };
        sender.send_replace(membership.clone());
        sleep(wait).await;
    }
}

/// Every heartbeat has the subscription, so that every response has the assignment, also after one was lost.
async fn heartbeat(
    context: &Context,
    admin: &Admin,
    member_epoch: i32,
) -> Result<ShareGroupHeartbeatResponse, ClientError> {
    let group = &context.config.group;
    let build_request = |_| ShareGroupHeartbeatRequest {
        group_id: group.clone(),
        member_id: context.member_id.clone(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: (member_epoch != LEAVE).then(|| context.topics.clone()),
    };
    let read = |mut response: ShareGroupHeartbeatResponse| {
        let (api, message) = (ApiKey::ShareGroupHeartbeat, response.error_message.take());
        ClientError::check_with(api, response.error_code, message, format!("group {group}"))?;
        Ok(response)
    };
    admin.send(Target::Coordinator(group.clone()), build_request, read).await
}

async fn leave(context: &Context, admin: &Admin) -> Result<(), ClientError> {
    match heartbeat(context, admin, LEAVE).await {
        Err(error) if !is_not_a_member(&error) => Err(error),
        _ => Ok(()),
    }
}

fn is_not_a_member(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::GROUP_ID_NOT_FOUND)
    )
}
