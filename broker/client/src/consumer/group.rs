//! The application's side of group management: when to rejoin, which partitions are revoked and assigned, and
//! commits. It runs during the application's calls, so that the assignment only changes there. The member's task
//! talks to the coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::StreamExt;
use millrace_protocol::messages::offset_commit::OffsetCommitRequest;
use millrace_protocol::{ApiKey, ErrorCode};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::{info, warn};

use super::assignor::{LastAssignment, PartitionCounts, user_data};
use super::member::{
    self, Command, JoinRequest, Joined, MemberEvent, MemberHandle, NO_GENERATION, PollTracker,
};
use super::{Consumer, Rebalance, SubscriptionType};
use crate::admin::Admin;
use crate::backoff::after;
use crate::client::Client;
use crate::cluster::ClusterView;
use crate::config::{AssignorKind, ConsumerConfig, GroupConfig};
use crate::error::ClientError;
use crate::group_protocol::{Subscription, encode_subscription};
use crate::topic_partition::{CommittedOffset, TopicPartition};

/// The state of the membership (Kafka's `AbstractCoordinator.MemberState`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MemberState {
    Unjoined,
    /// Offsets are committed before partitions are revoked.
    Committing,
    /// The assignment has not arrived yet.
    Joining,
    Stable,
}

/// The consumer's group.
#[derive(Debug)]
pub(super) struct Group {
    config: Arc<GroupConfig>,
    pub(super) poll_tracker: Arc<PollTracker>,
    pub(super) member: MemberHandle,
    state: MemberState,
    /// Why to rejoin, if that is needed.
    rejoin_reason: Option<&'static str>,
    /// Generation and member id of the current membership.
    pub(super) membership: Option<(i32, String)>,
    /// If this member is the leader: the partition counts that the assignment is based on.
    counts: Option<PartitionCounts>,
    last_assignment: Option<LastAssignment>,
    next_auto_commit: Option<Instant>,
    /// Background commits in flight. There is only one for each generation, so that an older commit cannot overwrite a
    /// newer one.
    commits_in_progress: usize,
}

impl Group {
    pub(super) fn new(client: &Client, group: &GroupConfig, config: &ConsumerConfig) -> Self {
        let (group, poll_tracker) = (Arc::new(group.clone()), Arc::new(PollTracker::new()));
        let interval = config.offsets.auto_commit_interval;
        Self {
            member: member::start(client.clone(), Arc::clone(&group), Arc::clone(&poll_tracker)),
            config: group,
            poll_tracker,
            state: MemberState::Unjoined,
            rejoin_reason: None,
            membership: None,
            counts: None,
            last_assignment: None,
            next_auto_commit: config.offsets.auto_commit.then(|| after(Instant::now(), interval)),
            commits_in_progress: 0,
        }
    }

    /// The topics of all members, if this member is the leader.
    pub(super) fn group_topics(&self) -> impl Iterator<Item = Arc<str>> {
        self.counts.iter().flat_map(|counts| counts.keys().cloned())
    }

    /// Whether only moved partitions are revoked. All assignors must support it (KIP-429).
    fn is_cooperative(&self) -> bool {
        self.config.assignors.iter().all(|kind| *kind == AssignorKind::CooperativeSticky)
    }

    fn join_request(
        &self,
        topics: &BTreeSet<Arc<str>>,
        owned: &[TopicPartition],
        reason: &'static str,
    ) -> Result<JoinRequest, ClientError> {
        let protocols = self.config.assignors.iter().map(|kind| {
            let subscription = Subscription {
                topics: topics.iter().cloned().collect(),
                user_data: user_data(*kind, self.last_assignment.as_ref()),
                owned: owned.to_vec(),
                generation: self.membership.as_ref().map(|(generation, _)| *generation),
            };
            let encoded = encode_subscription(&subscription);
            let encoded = encoded.map_err(|error| ClientError::Usage(format!("subscription: {error}")))?;
            Ok((*kind, encoded))
        });
        Ok(JoinRequest { protocols: protocols.collect::<Result<_, _>>()?, reason })
    }
}

impl Consumer {
    /// Rejoins the group as soon as possible.
    pub(super) fn request_rejoin(&mut self, reason: &'static str) {
        if let Some(group) = &mut self.group {
            group.rejoin_reason = Some(reason);
        }
    }

    /// Whether `poll` may return records. Not between revocation and assignment.
    pub(super) fn can_return_records(&self) -> bool {
        let Some(group) = self.group.as_ref().filter(|_| self.subscription.is_managed()) else { return true };
        match group.state {
            MemberState::Committing => false,
            MemberState::Joining | MemberState::Unjoined => group.is_cooperative(),
            MemberState::Stable => true,
        }
    }

    /// Starts a rebalance if one is needed and none is running.
    pub(super) fn rejoin_if_needed(&mut self) {
        let is_ready = match &self.subscription {
            SubscriptionType::None | SubscriptionType::UserAssigned => false,
            SubscriptionType::Topics(_) => true,
            SubscriptionType::Pattern { .. } => self.refreshed_at.is_some(),
        };
        let Some(group) = self.group.as_mut().filter(|_| is_ready) else { return };
        if group.rejoin_reason.is_none()
            || group.state == MemberState::Joining
            || group.commits_in_progress > 0
        {
            return;
        }
        let has_auto_commit = group.next_auto_commit.is_some() && group.membership.is_some();
        let has_uncommitted = !self.partitions.uncommitted().is_empty();
        if has_auto_commit && has_uncommitted && group.state != MemberState::Committing {
            group.state = MemberState::Committing;
            self.commit_in_background();
        } else {
            self.join();
        }
    }

    /// Revokes partitions if necessary, and joins.
    fn join(&mut self) {
        let topics = self.subscription.topics();
        let Some(group) = &mut self.group else { return };
        let reason = group.rejoin_reason.take().unwrap_or("rejoining");
        let is_cooperative = group.is_cooperative();
        info!(group = %group.config.id, reason, "joining");
        self.revoke(|name| is_cooperative && topics.contains(&name.topic));
        let owned = self.partitions.names();
        let Some(group) = &mut self.group else { return };
        let request = match group.join_request(&topics, &owned, reason) {
            Ok(request) => request,
            Err(error) => return self.fail(error),
        };
        group.state = MemberState::Joining;
        if group.member.commands.try_send(Command::Join(request)).is_err() {
            self.fail(ClientError::Closed);
        }
    }

    /// Revokes all partitions that are not kept. Returns whether there were any.
    fn revoke(&mut self, is_kept: impl Fn(&TopicPartition) -> bool) -> bool {
        let mut revoked = self.partitions.names();
        revoked.retain(|name| !is_kept(name));
        if !revoked.is_empty() {
            self.notify_listener(Rebalance::Revoked(&revoked));
            self.partitions.retain(is_kept);
        }
        !revoked.is_empty()
    }

    pub(super) fn handle_member_event(&mut self, event: MemberEvent) {
        match event {
            MemberEvent::Rebalance => self.request_rejoin("the group is rebalancing"),
            MemberEvent::Joined(joined) => self.joined(joined),
            MemberEvent::Lost | MemberEvent::PollTimeout => self.membership_lost(),
            MemberEvent::Failed(error) => {
                // There are no more heartbeats, or another consumer has the same `group.instance.id`.
                self.membership_lost();
                self.fail(error);
            }
        }
    }

    fn membership_lost(&mut self) {
        let Some(group) = &mut self.group else { return };
        (group.state, group.membership, group.counts) = (MemberState::Unjoined, None, None);
        let lost = self.partitions.names();
        if !lost.is_empty() {
            warn!(group = %group.config.id, partitions = lost.len(), "lost all partitions");
            self.notify_listener(Rebalance::Lost(&lost));
            self.partitions.retain(|_| false);
        }
        self.request_rejoin("the membership was lost");
    }

    fn joined(&mut self, joined: Joined) {
        let start = self.start_position();
        let Some(group) = &mut self.group else { return };
        let Joined { generation, member_id, partitions, counts } = joined;
        info!(group = %group.config.id, generation, partitions = partitions.len(), "joined");
        let is_cooperative = group.is_cooperative();
        group.state = MemberState::Stable;
        group.membership = Some((generation, member_id));
        // A topic that was deleted during the join has no partition whose fetches would ask for its metadata.
        self.metadata.is_needed |= counts.iter().flatten().any(|(_, count)| *count == 0);
        group.counts = counts;
        group.last_assignment = Some((partitions.clone(), generation));
        // Cooperative members consume during the rebalance. The next rebalance, which assigns the revoked partitions
        // to others, waits for this commit.
        // A commit that is in progress has the previous generation, and fails.
        if group.next_auto_commit.is_some() {
            self.commit_in_background();
        }
        let assigned: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        if self.revoke(|name| assigned.contains(name)) && is_cooperative {
            self.request_rejoin("partitions were revoked");
        }
        let added: Vec<TopicPartition> =
            assigned.into_iter().filter(|name| self.partitions.get(name).is_err()).collect();
        added.iter().for_each(|name| self.partitions.add(name.clone(), start));
        self.notify_listener(Rebalance::Assigned(&added));
        self.check_partition_counts(&self.client.cluster());
    }

    /// Rejoins if a partition count has changed since the last assignment.
    pub(super) fn check_partition_counts(&mut self, view: &ClusterView) {
        let counts = self.group.as_ref().and_then(|group| group.counts.as_ref());
        let has_changed = |(topic, count): (&Arc<str>, &i32)| {
            let Some(topic) = view.topics.get(topic) else { return false };
            // After other errors the partitions are unknown.
            let is_deleted = topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            (topic.error.is_ok() || is_deleted) && topic.partitions.len() as i32 != *count
        };
        if counts.is_some_and(|counts| counts.iter().any(has_changed)) {
            self.request_rejoin("the number of partitions changed");
        }
    }

    /// An OffsetCommit request with the group and member, but without offsets.
    ///
    /// # Errors
    /// [`ClientError::Usage`] without a group; [`ClientError::Api`] if this is not a member any more.
    pub(super) fn commit_request(&self) -> Result<OffsetCommitRequest, ClientError> {
        let group = self.group.as_ref().ok_or_else(without_group)?;
        let (generation, member_id) = match &group.membership {
            Some(membership) => membership.clone(),
            None if self.subscription.is_managed() => {
                let subject = format!("group {}", group.config.id);
                return Err(ClientError::api(ApiKey::OffsetCommit, ErrorCode::UNKNOWN_MEMBER_ID, subject));
            }
            None => (NO_GENERATION, String::new()),
        };
        Ok(OffsetCommitRequest {
            group_id: group.config.id.clone(),
            group_instance_id: group.config.instance_id.clone().filter(|_| generation != NO_GENERATION),
            generation_id_or_member_epoch: generation,
            member_id,
            ..Default::default()
        })
    }

    /// Commits the current positions if auto-commit is due. Records from earlier polls count as processed.
    pub(super) fn auto_commit(&mut self) {
        let (now, interval) = (Instant::now(), self.config.offsets.auto_commit_interval);
        let Some(group) = &mut self.group else { return };
        if group.commits_in_progress > 0 || group.next_auto_commit.is_none_or(|at| at > now) {
            return;
        }
        group.next_auto_commit = Some(after(now, interval));
        self.commit_in_background();
    }

    fn commit_in_background(&mut self) {
        let offsets = self.partitions.uncommitted();
        let Ok(request) = self.commit_request() else { return };
        let Some(group) = self.group.as_mut().filter(|_| !offsets.is_empty()) else { return };
        group.commits_in_progress += 1;
        let admin = self.admin();
        let commit = async move { commit(&admin, request, &offsets).await.map(|()| offsets) };
        self.start(commit, |consumer, result| {
            if let Some(group) = &mut consumer.group {
                group.commits_in_progress -= 1;
            }
            match result {
                Ok(offsets) => consumer.partitions.set_committed(&offsets),
                Err(error) => warn!(%error, "offset commit failed"),
            }
        });
    }

    /// Commits the positions of all partitions, after the background commit.
    pub(super) async fn commit_positions(&mut self) -> Result<(), ClientError> {
        while self.group.as_ref().is_some_and(|group| group.commits_in_progress > 0) {
            let Some(complete) = self.requests.next().await else { break };
            complete(self);
        }
        let (request, offsets) = (self.commit_request()?, self.partitions.uncommitted());
        if !offsets.is_empty() {
            commit(&self.admin(), request, &offsets).await?;
            self.partitions.set_committed(&offsets);
        }
        Ok(())
    }

    /// Leaves the group.
    pub(super) async fn leave(&mut self) {
        if !self.subscription.is_managed() {
            return;
        }
        self.revoke(|_| false);
        let Some(group) = &mut self.group else { return };
        let (done, confirmation) = oneshot::channel();
        if group.member.commands.send(Command::Leave(done)).await.is_ok() {
            let _ = confirmation.await;
        }
    }
}

/// The error without `group.id`.
pub(super) fn without_group() -> ClientError {
    ClientError::Usage("subscriptions and commits need a group.id in the consumer configuration".to_owned())
}

/// Commits offsets. Fails if one partition fails.
async fn commit(
    admin: &Admin,
    request: OffsetCommitRequest,
    offsets: &[(TopicPartition, CommittedOffset)],
) -> Result<(), ClientError> {
    admin.commit_offsets(request, offsets).await?.into_iter().try_for_each(|(_, result)| result)
}

#[cfg(test)]
mod tests;
