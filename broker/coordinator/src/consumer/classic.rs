//! Members of the classic protocol in a consumer group. JoinGroup is their heartbeat with a subscription and owned partitions,
//! SyncGroup returns their assignment, and Heartbeat asks them to join again when it can change. Their generation is the member
//! epoch, and none of them is the leader.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::group_records::ClassicMemberMetadata;
use millrace_protocol::messages::heartbeat::HeartbeatRequest;
use millrace_protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use millrace_protocol::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberResponse};
use millrace_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::ConsumerGroupManager;
use super::convert::{ClassicSubscription, encode_assignment};
use super::group::{ConsumerGroup, Member, MemberState};
use super::timeouts::{Timeout, timer_key};
use crate::any_group::{CONSUMER_PROTOCOL_TYPE, Client, GroupState};
use crate::classic::{FIRST_WITH_MEMBER_ID_REQUIRED, JoinParameters};
use crate::outcome::{Outcome, printable};
use crate::shard::Now;

impl ConsumerGroupManager<'_> {
    /// JoinGroup for a consumer group with members.
    pub(crate) fn classic_join(
        &mut self,
        client: Client,
        api_version: i16,
        request: JoinGroupRequest,
        now: Now,
        outcome: &mut Outcome,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let mut draft = self.draft(&request.group_id, now);
        let is_new = request.member_id.is_empty();
        let id = if is_new { self.random_member_id() } else { request.member_id };
        let (settings, instance_id) = (&self.settings.consumer, request.group_instance_id.as_deref());
        if !(settings.allows_upgrade || settings.allows_downgrade)
            || request.protocol_type != CONSUMER_PROTOCOL_TYPE
            || !request
                .protocols
                .iter()
                .any(|protocol| draft.group.all_classic_members_support(&protocol.name))
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let predecessor = instance_id.filter(|_| is_new).and_then(|it| draft.group.static_member(it));
        let predecessor = predecessor.map(|(id, _)| id.clone());
        match &predecessor {
            Some(old_id) => draft.replace_member(old_id, &id),
            None if instance_id.is_some() && !is_new => {
                draft.group.member(&id, instance_id).map_err(|it| it.code)?;
            }
            None => draft.check_size(&id, settings).map_err(|rejection| rejection.code)?,
        }
        if is_new && instance_id.is_none() && api_version >= FIRST_WITH_MEMBER_ID_REQUIRED {
            let error_code = ErrorCode::MEMBER_ID_REQUIRED;
            return Ok(JoinGroupResponse { error_code, member_id: id, ..JoinGroupResponse::default() });
        }
        // The request's bytes share the allocation of their frame.
        let protocols = request.protocols.into_iter().map(|JoinGroupRequestProtocol { name, metadata }| {
            JoinGroupRequestProtocol { name, metadata: Bytes::copy_from_slice(&metadata) }
        });
        let session_timeout_ms = request.session_timeout_ms;
        // Version 0 has only one timeout.
        let rebalance_timeout_ms =
            if api_version == 0 { session_timeout_ms } else { request.rebalance_timeout_ms };
        let parameters =
            JoinParameters { rebalance_timeout_ms, session_timeout_ms, protocols: protocols.collect() };
        let mut protocol_name = parameters.protocols.first().map(|protocol| protocol.name.clone());
        let ClassicSubscription { subscription, owned } =
            ClassicSubscription::new(client, instance_id, &parameters, None, &draft.image.topics)
                .ok_or(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;

        let has_subscription_changed = draft.subscribe(&id, subscription, settings);
        draft.update_epoch();
        draft.update_target(settings);
        draft.reconcile(&id, has_subscription_changed, Some(&owned)).map_err(|rejection| rejection.code)?;

        let (group_id, generation_id) = (request.group_id, draft.member(&id).assignment.epoch);
        let departed = predecessor.as_deref().filter(|_| draft.group.state() != GroupState::Stable);
        if predecessor.is_some() && self.downgrade(&draft, departed, now, outcome) {
            protocol_name =
                self.classic_groups.get(group_id.as_str()).and_then(|it| it.generation.protocol.clone());
        } else {
            self.accept(draft, outcome).map_err(|rejection| rejection.code)?;
            self.cancel_timeouts(&group_id, &id);
            self.start_timeout(&group_id, &id, Timeout::Session, session_timeout_ms, now);
            self.start_timeout(&group_id, &id, Timeout::Sync, rebalance_timeout_ms, now);
        }
        Ok(JoinGroupResponse {
            member_id: id,
            generation_id,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_owned()),
            protocol_name,
            ..JoinGroupResponse::default()
        })
    }

    /// SyncGroup for a consumer group.
    pub(crate) fn classic_sync(
        &mut self,
        request: SyncGroupRequest,
        now: Now,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let SyncGroupRequest { group_id, member_id: id, protocol_type, protocol_name, .. } = request;
        let draft = self.draft(&group_id, now);
        let (member, classic) =
            draft.group.classic_member(&id, request.group_instance_id.as_deref(), request.generation_id)?;
        // A member that has joined before the upgrade names the protocol that the classic group had selected.
        let protocols = &classic.supported_protocols;
        let protocol = protocols.iter().find(|it| protocol_name.as_ref().is_none_or(|name| *name == it.name));
        let is_consumer = protocol_type.as_ref().is_none_or(|kind| kind == CONSUMER_PROTOCOL_TYPE);
        let protocol = protocol.filter(|_| is_consumer).ok_or(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
        self.cancel_timeout(&group_id, &id, Timeout::Sync);
        // A member that must give up partitions learns which from this response.
        if draft.group.target_epoch > member.assignment.epoch
            && member.assignment.state != MemberState::Unrevoked
        {
            return Err(self.ask_to_rejoin(&group_id, &id, member, now));
        }
        self.start_timeout(&group_id, &id, Timeout::Session, classic.session_timeout_ms, now);
        let assignment = encode_assignment(&member.assignment, &protocol.metadata, &draft.image.topics);
        let assignment = assignment.ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
        Ok(SyncGroupResponse { protocol_type, protocol_name, assignment, ..SyncGroupResponse::default() })
    }

    /// Heartbeat for a consumer group.
    pub(crate) fn classic_heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        now: Now,
        outcome: &mut Outcome,
    ) -> Result<(), ErrorCode> {
        let (group_id, id) = (&request.group_id, &request.member_id);
        let mut draft = self.draft(group_id, now);
        let (member, classic) =
            draft.group.classic_member(id, request.group_instance_id.as_deref(), request.generation_id)?;
        let member = member.clone();
        self.start_timeout(group_id, id, Timeout::Session, classic.session_timeout_ms, now);
        // If the group cannot be downgraded, it may have no other heartbeats that compute the assignment.
        draft.update_epoch();
        draft.update_target(&self.settings.consumer);
        let group = self.accept(draft, outcome).map_err(|rejection| rejection.code)?;
        let current = &member.assignment;
        let is_blocked = |partition| !current.assigned.contains_key(partition) && group.is_owned(partition);
        let must_rejoin = match current.state {
            _ if current.epoch < group.target_epoch => true,
            MemberState::Stable => false,
            MemberState::Unreleased => !group.target(id).iter().any(is_blocked),
            MemberState::Unrevoked | MemberState::Unknown => true,
        };
        if must_rejoin { Err(self.ask_to_rejoin(group_id, id, &member, now)) } else { Ok(()) }
    }

    fn ask_to_rejoin(&mut self, group_id: &str, id: &str, member: &Member, now: Now) -> ErrorCode {
        if !self.timers.contains(&timer_key(group_id, id, Timeout::Join)) {
            self.start_timeout(group_id, id, Timeout::Join, member.subscription.rebalance_timeout_ms, now);
        }
        ErrorCode::REBALANCE_IN_PROGRESS
    }

    /// LeaveGroup for a consumer group. Administrators remove members of both protocols with it.
    pub(crate) fn classic_leave(
        &mut self,
        request: LeaveGroupRequest,
        now: Now,
        outcome: &mut Outcome,
    ) -> LeaveGroupResponse {
        let mut draft = self.draft(&request.group_id, now);
        let (mut leaving, mut members) = (BTreeSet::new(), Vec::new());
        for member in request.members {
            let instance_id = member.group_instance_id.as_deref();
            // Administrators name the instance id only.
            let named = instance_id.filter(|_| member.member_id.is_empty());
            let id =
                named.and_then(|it| draft.group.static_member(it)).map_or(&*member.member_id, |(id, _)| id);
            let error_code =
                draft.group.member(id, instance_id).map_or_else(|it| it.code, |_| ErrorCode::NONE);
            if error_code.is_ok() {
                leaving.insert(id.to_owned());
            }
            let (member_id, group_instance_id) = (member.member_id, member.group_instance_id);
            members.push(MemberResponse { member_id, group_instance_id, error_code });
        }
        let leaving: Vec<_> = leaving.iter().map(String::as_str).collect();
        draft.request_rebalance(format!("members left: {}", printable(&leaving.join(", "))));
        match self.remove_members(draft, &leaving, now, outcome) {
            Ok(()) => LeaveGroupResponse { members, ..LeaveGroupResponse::default() },
            Err(rejection) => {
                LeaveGroupResponse { error_code: rejection.code, ..LeaveGroupResponse::default() }
            }
        }
    }
}

impl ConsumerGroup {
    /// They need a common protocol for a downgrade.
    fn all_classic_members_support(&self, protocol: &str) -> bool {
        let mut classic = self.members.values().filter_map(Member::classic);
        classic.all(|member| member.supported_protocols.iter().any(|it| it.name == protocol))
    }

    /// The sender of a SyncGroup or Heartbeat.
    fn classic_member(
        &self,
        id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(&Member, &ClassicMemberMetadata), ErrorCode> {
        let member = self.member(id, instance_id).map_err(|rejection| rejection.code)?;
        let classic = member.classic().ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if generation == member.assignment.epoch {
            Ok((member, classic))
        } else {
            Err(ErrorCode::ILLEGAL_GENERATION)
        }
    }
}
