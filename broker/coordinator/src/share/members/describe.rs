//! ShareGroupDescribe.

use millrace_metadata::image::ClusterImage;
use millrace_protocol::messages::share_group_describe::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::assignor;
use crate::any_group::AllGroups;
use crate::consumer::by_topic;
use crate::outcome::Rejection;

/// Describes a share group. Another kind of group is GROUP_ID_NOT_FOUND.
pub(crate) fn describe(groups: AllGroups<'_>, id: &str, image: &ClusterImage) -> DescribedGroup {
    let described = DescribedGroup { group_id: id.to_owned(), ..DescribedGroup::default() };
    let group = match groups.share_group(id) {
        Ok(group) => group,
        Err(Rejection { code, message }) => {
            return DescribedGroup { error_code: code, error_message: Some(message), ..described };
        }
    };
    let members = group.members.iter().map(|(id, member)| {
        let topics = by_topic(&*member.assigned).into_iter().filter_map(|(topic_id, partitions)| {
            let topic_name = image.topics.by_id(topic_id)?.name.to_string();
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
