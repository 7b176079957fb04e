//! The requests for the members of share groups (KIP-932). This file checks the permissions; the state machine in
//! `millrace-coordinator` does the rest.

use std::collections::BTreeSet;

use millrace_coordinator::{Client, Input, Reply, ShareInput};
use millrace_metadata::acls::{Operation, Resource};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_group_describe::{
    DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use millrace_protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use millrace_service::authorization::Access;
use millrace_service::coordinators::Groups;

use super::context::RequestContext;
use super::groups::{coordinate, distinct};

/// An error code and its message.
pub(super) type Refusal = (ErrorCode, Option<String>);

/// Checks that share groups are enabled, and that the client may use this one.
pub(super) fn check_group(
    groups: &Groups,
    access: &Access,
    operation: Operation,
    id: &str,
) -> Result<(), Refusal> {
    groups
        .check_share_groups()
        .map_err(|remedy| (ErrorCode::UNSUPPORTED_VERSION, Some(remedy.to_owned())))?;
    access.check(operation, Resource::group(id)).map_err(|code| (code, None))
}

/// ShareGroupHeartbeat needs READ on the group, and DESCRIBE on the topics that it names.
pub(super) async fn heartbeat(
    groups: &Groups,
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let failed = |(error_code, error_message): Refusal| ShareGroupHeartbeatResponse {
        error_code,
        error_message,
        ..ShareGroupHeartbeatResponse::default()
    };
    let (access, group) = (&context.access, request.group_id.clone());
    let allowed = check_group(groups, access, Operation::READ, &group).and_then(|()| {
        let mut topics = request.subscribed_topic_names.iter().flatten();
        topics
            .try_for_each(|topic| access.check_topic(Operation::DESCRIBE, topic))
            .map_err(|code| (code, None))
    });
    if let Err(refusal) = allowed {
        return failed(refusal);
    }
    let client = Client { id: context.client_id.clone().unwrap_or_default(), host: context.client().host() };
    let input = Input::Share(ShareInput::Heartbeat(client, request));
    coordinate!(groups, &group, input, ShareHeartbeat).unwrap_or_else(|code| failed((code, None)))
}

/// ShareGroupDescribe needs DESCRIBE on the group, and on all topics in its assignments.
pub(super) fn describe(
    groups: &Groups,
    access: &Access,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let describe = |id: &str| -> Result<DescribedGroup, Refusal> {
        check_group(groups, access, Operation::DESCRIBE, id)?;
        if id.is_empty() {
            return Err((ErrorCode::INVALID_GROUP_ID, None));
        }
        let mut group =
            groups.read(id, |shard| shard.describe_share_group(id)).map_err(|code| (code, None))?;
        let topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
        for topic in topics.map(|topic| &topic.topic_name).collect::<BTreeSet<_>>() {
            let message = "The group has described topic(s) that the client is not authorized to describe.";
            access
                .check_topic(Operation::DESCRIBE, topic)
                .map_err(|code| (code, Some(message.to_owned())))?;
        }
        if request.include_authorized_operations && group.error_code.is_ok() {
            group.authorized_operations = access.operations(Resource::group(id));
        }
        Ok(group)
    };
    let described = distinct(request.group_ids).map(|group_id| {
        describe(&group_id).unwrap_or_else(|(error_code, error_message)| DescribedGroup {
            error_code,
            error_message,
            group_id,
            ..DescribedGroup::default()
        })
    });
    ShareGroupDescribeResponse { groups: described.collect(), ..ShareGroupDescribeResponse::default() }
}
