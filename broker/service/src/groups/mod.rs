//! Describes the groups that this broker coordinates. Each operation needs DESCRIBE on the group.

mod members;
mod offsets;

use std::collections::BTreeSet;

use millrace_coordinator::Offsets;
use millrace_metadata::acls::{Operation, Resource};
use millrace_protocol::ErrorCode;
use millrace_protocol::groups::GroupKind;
use millrace_protocol::messages::{
    consumer_group_describe as consumer, describe_groups as classic, share_group_describe as share,
};

pub use self::members::{Description, Member};
use crate::authorization::Access;
use crate::coordinators::Groups;
use crate::principal::Principal;
use crate::service::Service;

/// The first version of DescribeGroups that reports a missing group as an error.
const DESCRIBE_GROUPS_VERSION: i16 = 6;

/// An error code and its message.
pub type Refusal = (ErrorCode, Option<String>);

/// Checks that share groups are enabled, and that the client may use this one.
pub fn check_group(groups: &Groups, access: &Access, operation: Operation, id: &str) -> Result<(), Refusal> {
    groups
        .check_share_groups()
        .map_err(|remedy| (ErrorCode::UNSUPPORTED_VERSION, Some(remedy.to_owned())))?;
    access.check(operation, Resource::group(id)).map_err(|code| (code, None))
}

impl Service {
    /// The members of a group, and its committed offsets in the topics that the principal may describe. It is a share group if
    /// `kind` says so, and otherwise one of the other kinds, which can turn into each other. Before you show the members, ask
    /// [`Description::hides_members`].
    ///
    /// # Errors
    /// The principal lacks the permission, or this broker is not the coordinator. Other errors are in the description.
    pub fn describe_group(
        &self,
        principal: &Principal,
        id: &str,
        kind: Option<GroupKind>,
    ) -> Result<(Description, Offsets), ErrorCode> {
        let access = &principal.access;
        access.check(Operation::DESCRIBE, Resource::group(id))?;
        let (group, offsets) = self.groups.read(id, |shard| {
            if kind == Some(GroupKind::Share) {
                return (Description::Share(shard.describe_share_group(id)), None);
            }
            let group = match shard.describe_consumer_group(id) {
                group if group.error_code.is_ok() => Description::Consumer(group),
                _ => Description::Classic(shard.describe_group(id, DESCRIBE_GROUPS_VERSION)),
            };
            (group, shard.committed_state().offsets(id).cloned())
        })?;
        let visible = offsets
            .into_iter()
            .flatten()
            .filter(|(topic, _)| access.allows(Operation::DESCRIBE, Resource::topic(topic)));
        Ok((group, visible.collect()))
    }

    /// A group as this `version` of DescribeGroups shows it, perhaps with the principal's authorized operations.
    ///
    /// # Errors
    /// As [`Service::describe_group`].
    pub fn describe_classic_group(
        &self,
        principal: &Principal,
        id: &str,
        version: i16,
        with_operations: bool,
    ) -> Result<classic::DescribedGroup, ErrorCode> {
        principal.access.check(Operation::DESCRIBE, Resource::group(id))?;
        let mut group = self.groups.read(id, |shard| shard.describe_group(id, version))?;
        if with_operations && group.error_code.is_ok() {
            group.authorized_operations = principal.access.operations(Resource::group(&group.group_id));
        }
        Ok(group)
    }

    /// A group of the consumer protocol, perhaps with the principal's authorized operations.
    ///
    /// # Errors
    /// As [`Service::describe_group`]. It also needs DESCRIBE on all topics in the assignments.
    pub fn describe_consumer_group(
        &self,
        principal: &Principal,
        id: &str,
        with_operations: bool,
    ) -> Result<consumer::DescribedGroup, ErrorCode> {
        let (groups, access) = (&self.groups, &principal.access);
        // Clients then use DescribeGroups.
        groups.check_consumer_protocol().map_err(|_| ErrorCode::UNSUPPORTED_VERSION)?;
        access.check(Operation::DESCRIBE, Resource::group(id))?;
        if id.is_empty() {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        let mut group = groups.read(id, |shard| shard.describe_consumer_group(id))?;
        let assignments = group.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
        let topics: BTreeSet<_> =
            assignments.flat_map(|it| &it.topic_partitions).map(|it| &it.topic_name).collect();
        topics.into_iter().try_for_each(|topic| access.check_topic(Operation::DESCRIBE, topic))?;
        if with_operations && group.error_code.is_ok() {
            group.authorized_operations = access.operations(Resource::group(id));
        }
        Ok(group)
    }

    /// A share group, perhaps with the principal's authorized operations.
    ///
    /// # Errors
    /// As [`Service::describe_consumer_group`].
    pub fn describe_share_group(
        &self,
        principal: &Principal,
        id: &str,
        with_operations: bool,
    ) -> Result<share::DescribedGroup, Refusal> {
        let (groups, access) = (&self.groups, &principal.access);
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
        if with_operations && group.error_code.is_ok() {
            group.authorized_operations = access.operations(Resource::group(id));
        }
        Ok(group)
    }
}
