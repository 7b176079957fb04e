//! Decides whether a group that reads a mirror has moved to this cluster. Has no side effects.
//!
//! A group without members at the source may only be restarting, or scaled to zero there. So only the user can say that it has
//! left, by starting its first member here.

use millrace_crds::{Condition, ConditionStatus, ConsumerGroupStatus};

use super::initialize;
use crate::conditions::{MOVED, find, has, is_false, is_true};
use crate::kafka::groups::GroupObservation;

pub(super) const NOT_MOVED: &str = "NotMoved";

/// Whether the group may still run at the source. Members that the operator started would process its records a second time.
pub(crate) fn awaits_move(before: &ConsumerGroupStatus, seen: &GroupObservation) -> bool {
    !seen.mirrors.is_empty() && seen.members == 0 && !has(&before.conditions, MOVED, ConditionStatus::True)
}

/// The condition Moved, while the group reads a mirror.
pub(super) fn moved(before: &ConsumerGroupStatus, seen: &GroupObservation) -> Option<Condition> {
    let Some(topic) = seen.mirrors.first() else {
        // The start of a queue depends on whether it has waited for the promotion.
        let may_need_start = !seen.is_complete() || initialize::is_due(seen);
        return find(&before.conditions, MOVED).filter(|_| may_need_start).cloned();
    };
    if !awaits_move(before, seen) {
        return Some(is_true(MOVED, "MemberJoined", "a member has joined the group in this cluster"));
    }

    let message = format!(
        "{topic} is a mirror, and the group may still run at its source, so it is neither started nor scaled. To move it, stop it \
         there, check millrace mirror status, and start its first member here"
    );
    Some(is_false(MOVED, NOT_MOVED, message))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_group_waits_for_its_first_member_or_the_promotion() {
        let ordinary = GroupObservation::default();
        let empty = GroupObservation { mirrors: [Arc::from("orders")].into(), ..ordinary.clone() };
        let joined = GroupObservation { members: 1, ..empty.clone() };
        let after = |before: &ConsumerGroupStatus, seen: &GroupObservation| ConsumerGroupStatus {
            conditions: Vec::from_iter(moved(before, seen)),
            ..ConsumerGroupStatus::default()
        };

        let waiting = after(&ConsumerGroupStatus::default(), &empty);
        assert!(awaits_move(&waiting, &empty));
        assert!(!awaits_move(&waiting, &ordinary) && moved(&waiting, &ordinary).is_none());

        let scaled_to_zero = after(&after(&waiting, &joined), &empty);
        assert!(!awaits_move(&scaled_to_zero, &empty));
    }
}
