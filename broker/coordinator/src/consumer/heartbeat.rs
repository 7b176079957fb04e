//! ConsumerGroupHeartbeat: a member joins, reports its subscription and partitions, receives its assignment, or leaves.

use std::cmp::Ordering;

use millrace_protocol::messages::consumer_group_heartbeat::{
    self as m, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use millrace_protocol::{ErrorCode, Uuid};

use super::ConsumerGroupManager;
use super::draft::Draft;
use super::group::{
    Assignment, LEAVE_EPOCH, Member, MemberState, PartitionEpochs, Partitions, STATIC_LEAVE_EPOCH,
    Subscription, by_topic, of_topic,
};
use super::regex::TopicFilter;
use super::timeouts::Timeout;
use crate::any_group::Client;
use crate::outcome::{Outcome, Rejection, printable};
use crate::record::GroupRecord;
use crate::shard::Now;

/// The first version in which the client chooses its member id (KIP-1082).
const FIRST_WITH_OWN_MEMBER_ID: i16 = 1;
/// The rebalance timeout of a request that does not change it.
const UNCHANGED: i32 = -1;

/// A ConsumerGroupHeartbeat request.
#[derive(Debug, Clone, PartialEq)]
pub struct ConsumerHeartbeat {
    /// The client.
    pub client: Client,
    /// Version of the request.
    pub api_version: i16,
    /// The request.
    pub request: ConsumerGroupHeartbeatRequest,
    /// The topics that a regular expression of this client may match.
    pub describable: TopicFilter,
}

impl ConsumerGroupManager<'_> {
    pub(crate) fn heartbeat(
        &mut self,
        heartbeat: ConsumerHeartbeat,
        now: Now,
        outcome: &mut Outcome,
    ) -> ConsumerGroupHeartbeatResponse {
        let response = self.check_heartbeat(&heartbeat).and_then(|()| match heartbeat.request.member_epoch {
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => self.consumer_leave(heartbeat.request, now, outcome),
            _ => self.update_consumer(heartbeat, now, outcome),
        });
        response.unwrap_or_else(|Rejection { code, message }| ConsumerGroupHeartbeatResponse {
            error_code: code,
            error_message: Some(message),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    fn check_heartbeat(&self, heartbeat: &ConsumerHeartbeat) -> Result<(), Rejection> {
        let (request, epoch) = (&heartbeat.request, heartbeat.request.member_epoch);
        let is_blank = |text: &str| text.trim().is_empty();
        let needs_id = heartbeat.api_version >= FIRST_WITH_OWN_MEMBER_ID || epoch > 0 || epoch == LEAVE_EPOCH;
        let has_subscription =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        let owns_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
        let mistakes = [
            (needs_id && is_blank(&request.member_id), "MemberId can't be empty."),
            (is_blank(&request.group_id), "GroupId can't be empty."),
            (request.instance_id.as_deref().is_some_and(is_blank), "InstanceId can't be empty."),
            (request.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty."),
            (
                epoch == 0 && request.rebalance_timeout_ms == UNCHANGED,
                "RebalanceTimeoutMs must be provided in first request.",
            ),
            (epoch == 0 && !owns_nothing, "TopicPartitions must be empty when (re-)joining."),
            (
                epoch == 0 && !has_subscription,
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            ),
            (epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(), "InstanceId can't be null."),
            (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch is invalid."),
        ];
        if let Some((_, message)) = mistakes.into_iter().find(|(applies, _)| *applies) {
            return Err(Rejection::new(ErrorCode::INVALID_REQUEST, message));
        }
        let supported = self.settings.consumer.assignors.iter().map(|assignor| assignor.name());
        match request.server_assignor.as_deref() {
            Some(name) if !supported.clone().any(|known| known == name) => {
                let supported = supported.collect::<Vec<_>>().join(", ");
                let message =
                    format!("ServerAssignor {name} is not supported. Supported assignors: {supported}.");
                Err(Rejection::new(ErrorCode::UNSUPPORTED_ASSIGNOR, message))
            }
            _ => Ok(()),
        }
    }

    /// A draft for the group of a heartbeat. A member that joins creates the group, or converts a classic one.
    fn draft_for_heartbeat(&self, id: &str, epoch: i32, now: Now) -> Result<Draft, Rejection> {
        let mut draft = self.draft(id, now);
        match self.classic_groups.get(id) {
            Some(classic) if epoch == 0 => {
                draft.records.push(GroupRecord::group_tombstone(id));
                // The upgrade needs many times the memory of the subscriptions, so their size is checked first.
                let bytes = classic.members.values().map(|member| {
                    3 * id.len()
                        + member.parameters.protocols.iter().map(|it| it.metadata.len()).sum::<usize>()
                });
                if bytes.sum::<usize>() > self.settings.record_bytes_max {
                    return Err(Rejection::too_large());
                }
                if !classic.is_empty() {
                    draft.upgrade(classic, &self.settings.consumer)?;
                }
            }
            None if epoch > 0 && self.groups().get(id).is_none() => {
                return Err(Rejection::new(
                    ErrorCode::GROUP_ID_NOT_FOUND,
                    format!("Consumer group {id} not found."),
                ));
            }
            _ if epoch != 0 || self.committed.share_groups.contains_key(id) => {
                self.groups().consumer_group(id)?;
            }
            _ => {}
        }
        Ok(draft)
    }

    fn update_consumer(
        &mut self,
        ConsumerHeartbeat { client, request, describable, .. }: ConsumerHeartbeat,
        now: Now,
        outcome: &mut Outcome,
    ) -> Result<ConsumerGroupHeartbeatResponse, Rejection> {
        let mut draft = self.draft_for_heartbeat(&request.group_id, request.member_epoch, now)?;
        let id =
            if request.member_id.is_empty() { self.random_member_id() } else { request.member_id.clone() };
        let settings = &self.settings.consumer;
        let owned: Option<Partitions> = request.topic_partitions.as_ref().map(|topics| {
            topics.iter().flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect()
        });
        let instance_id = request.instance_id.as_deref();
        if request.member_epoch > 0 {
            check_epoch(
                &draft.group.member(&id, instance_id)?.assignment,
                request.member_epoch,
                owned.as_ref(),
            )?;
        } else {
            if let Some(instance_id) = instance_id {
                draft.take_instance(instance_id, &id)?;
            }
            draft.check_size(&id, settings)?;
        }
        // After an error or a timeout, a client sends all fields, and may have missed its assignment.
        let is_full = request.rebalance_timeout_ms != UNCHANGED
            && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
            && owned.is_some();

        let before = draft.member(&id);
        let has_subscription_changed =
            draft.subscribe(&id, updated(&before.subscription, request, client), settings);
        draft.resolve_regex(&id, &describable, settings)?;
        draft.update_epoch();
        draft.update_target(settings);
        let has_moved = draft.reconcile(&id, has_subscription_changed, owned.as_ref())?;

        let (member, config) = (draft.member(&id), draft.config);
        let group = self.accept(draft, outcome)?;
        self.finish_upgrade(&group, now, outcome);
        self.start_timeout(&group.id, &id, Timeout::Session, config.session_timeout_ms, now);
        if has_moved && member.assignment.state == MemberState::Unrevoked {
            self.start_timeout(
                &group.id,
                &id,
                Timeout::Revocation,
                member.subscription.rebalance_timeout_ms,
                now,
            );
        } else if has_moved {
            self.cancel_timeout(&group.id, &id, Timeout::Revocation);
        }
        let assigned = &member.assignment.assigned;
        let assignment = (is_full || !assigned.keys().eq(before.assignment.assigned.keys())).then(|| {
            let topics = by_topic(assigned.keys()).into_iter();
            let topics = topics.map(|(topic_id, partitions)| m::TopicPartitions { topic_id, partitions });
            m::Assignment { topic_partitions: topics.collect() }
        });
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id),
            member_epoch: member.assignment.epoch,
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            assignment,
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    fn consumer_leave(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
        now: Now,
        outcome: &mut Outcome,
    ) -> Result<ConsumerGroupHeartbeatResponse, Rejection> {
        let ConsumerGroupHeartbeatRequest { group_id, member_id, member_epoch, instance_id, .. } = request;
        let mut draft = self.draft_for_heartbeat(&group_id, member_epoch, now)?;
        let current = &draft.group.member(&member_id, instance_id.as_deref())?.assignment;
        if member_epoch == STATIC_LEAVE_EPOCH {
            // The partitions wait for the successor until the session ends. It may commit them in any epoch.
            let assignment = Assignment {
                epoch: STATIC_LEAVE_EPOCH,
                assigned: current.assigned.keys().map(|partition| (*partition, 0)).collect(),
                revoking: PartitionEpochs::new(),
                ..**current
            };
            draft.set_assignment(&member_id, &assignment);
            self.accept(draft, outcome)?;
            self.cancel_timeout(&group_id, &member_id, Timeout::Revocation);
        } else {
            draft.request_rebalance(format!("member {} left", printable(&member_id)));
            self.remove_members(draft, &[&member_id], now, outcome)?;
        }
        Ok(ConsumerGroupHeartbeatResponse { member_id: Some(member_id), member_epoch, ..Default::default() })
    }

    pub(super) fn random_member_id(&mut self) -> String {
        Uuid::from_random(self.rng.u128(..)).to_string()
    }
}

impl Draft {
    /// Lets a static member that joins replace its predecessor, which must have left unless it uses the classic protocol.
    ///
    /// Unlike in Kafka, a member may also replace itself. It joins again with the same member id if a response was lost or its
    /// epoch was fenced, and UNRELEASED_INSTANCE_ID would stop it. This assumes that two processes never choose the same id.
    fn take_instance(&mut self, instance_id: &str, id: &str) -> Result<(), Rejection> {
        let Some((old_id, old)) = self.group.static_member(instance_id) else { return Ok(()) };
        if old.assignment.epoch != STATIC_LEAVE_EPOCH && old.classic().is_none() && **old_id != *id {
            let message = format!(
                "Static member {id} with instance id {instance_id} cannot join the group because the instance id is owned by \
                 {old_id} member."
            );
            return Err(Rejection::new(ErrorCode::UNRELEASED_INSTANCE_ID, message));
        }
        let old_id = old_id.clone();
        self.replace_member(&old_id, id);
        Ok(())
    }
}

/// Accepts the current epoch, and the previous one from a member that has missed a response and owns no other partitions.
fn check_epoch(current: &Assignment, epoch: i32, owned: Option<&Partitions>) -> Result<(), Rejection> {
    let owns_subset = || owned.is_some_and(|owned| owned.iter().all(|it| current.assigned.contains_key(it)));
    let relation = match epoch.cmp(&current.epoch) {
        Ordering::Equal => return Ok(()),
        Ordering::Less if epoch == current.previous_epoch && owns_subset() => return Ok(()),
        Ordering::Less => "smaller",
        Ordering::Greater => "greater",
    };
    let message = format!(
        "The consumer group member has a {relation} member epoch ({epoch}) than the one known by the group coordinator ({}). \
         The member must abandon all its partitions and rejoin.",
        current.epoch
    );
    Err(Rejection::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
}

/// A request omits the fields that have not changed, unless it joins.
///
/// Unlike in Kafka, a static member inherits no regular expression, assignor or rack. Java omits those that it does not have,
/// and would own partitions that it never reads. This assumes that a client sends all its fields when it joins.
fn updated(old: &Subscription, request: ConsumerGroupHeartbeatRequest, client: Client) -> Subscription {
    let instance_id = request.instance_id.or_else(|| old.instance_id.clone());
    let new = (request.member_epoch == 0).then(Member::default);
    let old = new.as_ref().map_or(old, |new| &*new.subscription);
    let rebalance_timeout_ms = Some(request.rebalance_timeout_ms).filter(|ms| *ms != UNCHANGED);
    Subscription {
        instance_id,
        rack_id: request.rack_id.or_else(|| old.rack_id.clone()),
        client_id: client.id,
        client_host: client.host,
        subscribed_topic_names: request
            .subscribed_topic_names
            .unwrap_or_else(|| old.subscribed_topic_names.clone()),
        subscribed_topic_regex: request.subscribed_topic_regex.or_else(|| old.subscribed_topic_regex.clone()),
        rebalance_timeout_ms: rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        server_assignor: request.server_assignor.or_else(|| old.server_assignor.clone()),
        classic_member_metadata: None,
    }
}
