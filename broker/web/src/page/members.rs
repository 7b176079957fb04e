//! The members of a group and their assignments, for all kinds of group.

use millrace_protocol::ErrorCode;
use millrace_protocol::Message;
use millrace_protocol::messages::group_records::ConsumerProtocolAssignment;
use millrace_protocol::messages::{
    consumer_group_describe as consumer, describe_groups as classic, share_group_describe as share,
};
use millrace_protocol::wire::Reader;

/// A coordinator's description of a group.
#[derive(Debug, Clone)]
pub(super) enum Description {
    Classic(classic::DescribedGroup),
    Consumer(consumer::DescribedGroup),
    Share(share::DescribedGroup),
}

pub(super) struct Member<'a> {
    pub(super) id: &'a str,
    pub(super) client: &'a str,
    pub(super) host: &'a str,
    pub(super) instance: Option<&'a str>,
    /// The partitions that it has now.
    pub(super) partitions: Vec<(String, i32)>,
    /// The partitions that it will have when the group is stable. Only the consumer protocol has them.
    pub(super) target: Vec<(String, i32)>,
}

impl Description {
    pub(super) fn error_code(&self) -> ErrorCode {
        match self {
            Self::Classic(group) => group.error_code,
            Self::Consumer(group) => group.error_code,
            Self::Share(group) => group.error_code,
        }
    }

    /// The id, the state and the assignor.
    pub(super) fn names(&self) -> [&str; 3] {
        match self {
            Self::Classic(group) => [&group.group_id, &group.group_state, &group.protocol_data],
            Self::Consumer(group) => [&group.group_id, &group.group_state, &group.assignor_name],
            Self::Share(group) => [&group.group_id, &group.group_state, &group.assignor_name],
        }
    }

    /// The type in ListGroups.
    pub(super) const fn kind(&self) -> &'static str {
        match self {
            Self::Classic(_) => "classic",
            Self::Consumer(_) => "consumer",
            Self::Share(_) => "share",
        }
    }

    pub(super) fn member_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.members.len(),
            Self::Consumer(group) => group.members.len(),
            Self::Share(group) => group.members.len(),
        }
    }

    pub(super) fn members(&self) -> Vec<Member<'_>> {
        match self {
            Self::Classic(group) => group.members.iter().map(Member::classic).collect(),
            Self::Consumer(group) => group.members.iter().map(Member::consumer).collect(),
            Self::Share(group) => group.members.iter().map(Member::share).collect(),
        }
    }
}

impl<'a> Member<'a> {
    /// It has no partitions if it is not a consumer. They are decoded as version 0, which is a prefix of all later versions.
    fn classic(member: &'a classic::DescribedGroupMember) -> Self {
        let mut reader = Reader::new(member.member_assignment.clone());
        let version = reader.read_i16().ok().filter(|version| *version >= 0);
        let assignment = version.and_then(|_| ConsumerProtocolAssignment::decode(&mut reader, 0).ok());
        let topics = assignment.iter().flat_map(|assignment| &assignment.assigned_partitions);
        let partitions = topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic.clone(), *index)));
        Self {
            id: &member.member_id,
            client: &member.client_id,
            host: &member.client_host,
            instance: member.group_instance_id.as_deref(),
            partitions: partitions.collect(),
            target: Vec::new(),
        }
    }

    fn share(member: &'a share::Member) -> Self {
        let topics = member.assignment.topic_partitions.iter();
        let partitions =
            topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_name.clone(), *index)));
        Self {
            id: &member.member_id,
            client: &member.client_id,
            host: &member.client_host,
            instance: None,
            partitions: partitions.collect(),
            target: Vec::new(),
        }
    }

    fn consumer(member: &'a consumer::Member) -> Self {
        let partitions = |assignment: &consumer::Assignment| {
            let topics = assignment.topic_partitions.iter();
            topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_name.clone(), *index))).collect()
        };
        Self {
            id: &member.member_id,
            client: &member.client_id,
            host: &member.client_host,
            instance: member.instance_id.as_deref(),
            partitions: partitions(&member.assignment),
            target: partitions(&member.target_assignment),
        }
    }
}
