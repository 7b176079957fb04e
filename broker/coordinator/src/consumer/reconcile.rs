//! A member's next step towards the target assignment (Kafka's `CurrentAssignmentBuilder`). It first gives up partitions, in its
//! old epoch. Then it gets the new epoch, with those new partitions that no other member owns.

use millrace_metadata::image::TopicsImage;
use millrace_protocol::ErrorCode;

use super::group::{Assignment, ConsumerGroup, Member, MemberState, Partition, PartitionEpochs, Partitions};
use crate::outcome::Rejection;

/// The next assignment of a member, if it changes. `owned` is `None` if the member has not said what it owns.
pub(super) fn next_assignment(
    group: &ConsumerGroup,
    topics: &TopicsImage,
    (member_id, member): (&str, &Member),
    has_subscription_changed: bool,
    owned: Option<&Partitions>,
) -> Result<Option<Assignment>, Rejection> {
    let current = &*member.assignment;
    let owns_any = |partitions: &PartitionEpochs| {
        partitions.keys().any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
    };
    // The target assignment can be older than the subscription.
    let is_subscribed = |(topic_id, _): &Partition| {
        topics.by_id(*topic_id).is_some_and(|topic| {
            let names = &member.subscription.subscribed_topic_names;
            names.binary_search_by(|name| name.as_str().cmp(&topic.name)).is_ok()
                || group.matched_topics(member).is_some_and(|names| names.contains(&*topic.name))
        })
    };
    let advances = match current.state {
        MemberState::Stable => current.epoch != group.target_epoch,
        MemberState::Unrevoked => owned.is_some() && !owns_any(&current.revoking),
        MemberState::Unreleased => true,
        MemberState::Unknown if owned.is_some_and(Partitions::is_empty) => true,
        MemberState::Unknown => {
            return Err(Rejection::new(
                ErrorCode::FENCED_MEMBER_EPOCH,
                "The consumer group member is in a unknown state. The member must abandon all its partitions and rejoin.",
            ));
        }
    };
    if !advances && !has_subscription_changed {
        return Ok(None);
    }
    let target = group.target(member_id);
    let stays = |partition: &Partition| is_subscribed(partition) && (!advances || target.contains(partition));
    let (assigned, mut revoking): (PartitionEpochs, PartitionEpochs) =
        current.assigned.clone().into_iter().partition(|(partition, _)| stays(partition));
    if !advances {
        if revoking.is_empty() {
            return Ok(None);
        }
        revoking.extend(&current.revoking);
    }
    let mut next = Assignment {
        epoch: current.epoch,
        previous_epoch: current.epoch,
        state: current.state,
        assigned,
        revoking: PartitionEpochs::new(),
    };
    if owns_any(&revoking) {
        (next.state, next.revoking) = (MemberState::Unrevoked, revoking);
    } else if advances {
        (next.epoch, next.state) = (group.target_epoch, MemberState::Stable);
        let missing = target.iter().filter(|it| is_subscribed(it) && !current.assigned.contains_key(it));
        for partition in missing {
            // The member can get a partition back that it has just released (KAFKA-19449).
            if group.is_owned(partition) && !current.revoking.contains_key(partition) {
                next.state = MemberState::Unreleased;
            } else {
                next.assigned.insert(*partition, group.target_epoch);
            }
        }
    }
    Ok((next != *current).then_some(next))
}
