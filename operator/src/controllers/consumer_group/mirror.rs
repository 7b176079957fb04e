//! Decides whether a group that reads a mirror has moved to this cluster. Has no side effects.
//!
//! A group without members at the source may only be restarting, or scaled to zero there. So only the user can say that it has
//! left, by starting its first member here.

use millrace_crds::{Condition, ConditionStatus, ConsumerGroupStatus};

use super::initialize;
use crate::kafka::groups::GroupObservation;
use crate::model::conditions::{MOVED, find, has, is_false, is_true};

pub(super) const NOT_MOVED: &str = "NotMoved";

/// Whether the group may still run at the source. Members that the operator started would process its records a second time.
/// After a stop, the group has to move again, because a mirror that begins again loses its positions.
pub(super) fn awaits_move(before: &ConsumerGroupStatus, seen: &GroupObservation) -> bool {
    let reads_mirror = !seen.mirrors.is_empty() || has_lost_mirror(before, seen);
    let has_moved = seen.members > 0 || has(&before.conditions, MOVED, ConditionStatus::True);
    seen.reads_stopped || reads_mirror && !has_moved
}

/// Whether the mirror of a waiting group is gone without a promotion. That happens when a stopped mirror begins again.
pub(super) fn has_lost_mirror(before: &ConsumerGroupStatus, seen: &GroupObservation) -> bool {
    let is_promoted = seen.reads_promoted && seen.missing_topics.is_empty();
    has(&before.conditions, MOVED, ConditionStatus::False) && seen.mirrors.is_empty() && !is_promoted
}

/// The condition Moved, while the group reads a mirror.
pub(super) fn moved(before: &ConsumerGroupStatus, seen: &GroupObservation) -> Option<Condition> {
    if seen.reads_stopped {
        let message =
            "a mirror of the group has stopped, so the group is not scaled; see millrace mirror status";
        return Some(is_false(MOVED, "MirrorStopped", message));
    }
    if awaits_move(before, seen) {
        let steps = match seen.share {
            Some(_) => "let it finish its jobs there, and promote its mirrors",
            None => "stop it there, check millrace mirror status, and start its first member here",
        };
        let message = format!(
            "the group may still run at the source of a mirror, so it is neither started nor scaled; to move it, {steps}"
        );
        return Some(is_false(MOVED, NOT_MOVED, message));
    }
    if !seen.mirrors.is_empty() {
        return Some(is_true(MOVED, "MemberJoined", "a member has joined the group in this cluster"));
    }

    // The start of a queue depends on whether it has waited for the promotion.
    let may_need_start = !seen.is_complete() || initialize::is_due(seen);
    find(&before.conditions, MOVED).filter(|_| may_need_start).cloned()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_group_waits_for_its_first_member_or_the_promotion() {
        let ordinary = GroupObservation::default();
        let empty = GroupObservation { mirrors: [Arc::from("orders")].into(), ..ordinary.clone() };
        let promoted = GroupObservation { reads_promoted: true, ..ordinary.clone() };
        let joined = GroupObservation { members: 1, ..empty.clone() };
        let after = |before: &ConsumerGroupStatus, seen: &GroupObservation| ConsumerGroupStatus {
            conditions: Vec::from_iter(moved(before, seen)),
            ..ConsumerGroupStatus::default()
        };

        let waiting = after(&ConsumerGroupStatus::default(), &empty);
        assert!(awaits_move(&waiting, &empty));
        assert!(awaits_move(&after(&waiting, &ordinary), &ordinary), "the mirror begins again");
        assert!(!awaits_move(&waiting, &promoted) && moved(&waiting, &promoted).is_none());
        assert!(moved(&ConsumerGroupStatus::default(), &ordinary).is_none());

        let scaled_to_zero = after(&after(&waiting, &joined), &empty);
        assert!(!awaits_move(&scaled_to_zero, &empty));

        let stopped = after(&scaled_to_zero, &GroupObservation { reads_stopped: true, ..joined });
        assert!(awaits_move(&after(&stopped, &ordinary), &empty), "its positions were deleted");
        assert!(!awaits_move(&stopped, &promoted));
    }
}
