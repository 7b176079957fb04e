//! ShareGroupDescribe, and what DescribeShareGroupOffsets and the metrics need.

use std::sync::Arc;

use millrace_protocol::Uuid;
use millrace_protocol::messages::share_group_describe::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::assignor;
use crate::consumer::{Rejection, by_topic};
use crate::shard::Shard;

impl Shard {
    /// Describes a share group. Another kind of group is GROUP_ID_NOT_FOUND.
    #[must_use]
    pub fn describe_share_group(&self, id: &str) -> DescribedGroup {
        let described = DescribedGroup { group_id: id.to_owned(), ..DescribedGroup::default() };
        let group = match self.share_group(id) {
            Ok(group) => group,
            Err(Rejection { code, message }) => {
                return DescribedGroup { error_code: code, error_message: Some(message), ..described };
            }
        };
        let members = group.members.iter().map(|(id, member)| {
            let topics = by_topic(&*member.assigned).into_iter().filter_map(|(topic_id, partitions)| {
                let topic_name = self.metadata.image.topics.by_id(topic_id)?.name.to_string();
                Some(TopicPartitions { topic_id, topic_name, partitions })
            });
            let subscription = (*member.subscription).clone();
            Member {
                member_id: id.to_string(),
                rack_id: subscription.rack_id,
                member_epoch: member.epoch,
                client_id: subscription.client_id,
                client_host: subscription.client_host,
                subscribed_topic_names: subscription.subscribed_topic_names,
                assignment: Assignment { topic_partitions: topics.collect() },
            }
        });
        DescribedGroup {
            group_state: group.state().name().to_owned(),
            group_epoch: group.epoch,
            assignment_epoch: group.target_epoch,
            assignor_name: assignor::NAME.to_owned(),
            members: members.collect(),
            ..described
        }
    }

    /// The partitions in which a share group has state, by topic id. `None` if there is no such share group.
    #[must_use]
    pub fn share_partitions(&self, id: &str) -> Option<Vec<(Uuid, Vec<i32>)>> {
        Some(by_topic(&self.committed.share_groups.get(id)?.topics.initialized))
    }

    /// The ids of all share groups, each with its number of members.
    pub fn share_groups(&self) -> impl Iterator<Item = (Arc<str>, usize)> {
        self.committed.share_groups.values().map(|group| (Arc::clone(&group.id), group.member_count()))
    }
}
