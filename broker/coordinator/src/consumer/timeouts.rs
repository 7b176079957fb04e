//! The timeouts of the members of consumer groups, and the removal of members.

use std::sync::Arc;

use super::ConsumerGroupManager;
use super::draft::Draft;
use super::group::{ConsumerGroup, MemberState};
use crate::outcome::{GroupEvent, Outcome, Rejection, printable};
use crate::shard::Now;
use crate::timers::TimerKey;

/// What a member must do in time to stay in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Timeout {
    /// Send a heartbeat.
    Session,
    /// Confirm that it has given up partitions.
    Revocation,
    /// Send JoinGroup, after the group has asked a classic member for it.
    Join,
    /// Send SyncGroup after JoinGroup.
    Sync,
}

pub(super) fn timer_key(group_id: &str, member_id: &str, timeout: Timeout) -> TimerKey {
    TimerKey::Consumer(group_id.into(), member_id.into(), timeout)
}

impl ConsumerGroupManager<'_> {
    /// Starts or restarts a timeout.
    pub(super) fn start_timeout(&mut self, group_id: &str, id: &str, timeout: Timeout, ms: i32, now: Now) {
        self.timers.schedule(timer_key(group_id, id, timeout), now.steady_ms + i64::from(ms.max(0)));
    }

    pub(super) fn cancel_timeout(&mut self, group_id: &str, id: &str, timeout: Timeout) {
        self.timers.cancel(&timer_key(group_id, id, timeout));
    }

    pub(super) fn cancel_timeouts(&mut self, group_id: &str, id: &str) {
        for timeout in [Timeout::Session, Timeout::Revocation, Timeout::Join, Timeout::Sync] {
            self.cancel_timeout(group_id, id, timeout);
        }
    }

    /// Starts the timeouts of all members of a group that was loaded or upgraded.
    pub(super) fn start_timeouts(&mut self, group: &ConsumerGroup, now: Now) {
        let default_ms = self.group_config(&group.id).session_timeout_ms;
        for (id, member) in &group.members {
            let session_ms = member.classic().map_or(default_ms, |classic| classic.session_timeout_ms);
            self.start_timeout(&group.id, id, Timeout::Session, session_ms, now);
            if member.assignment.state == MemberState::Unrevoked && member.assignment.epoch > 0 {
                let revocation_ms = member.subscription.rebalance_timeout_ms;
                self.start_timeout(&group.id, id, Timeout::Revocation, revocation_ms, now);
            }
        }
    }

    /// Removes a member whose timeout has ended.
    pub(crate) fn timed_out(&mut self, group: Arc<str>, id: Arc<str>, timeout: Timeout, now: Now) -> Outcome {
        let (mut draft, mut outcome) = (self.draft(&group, now), Outcome::default());
        let Some(member) = draft.group.members.get(&id) else { return outcome };
        let reason = match (timeout, member.classic().is_some()) {
            (Timeout::Session, _) => "session timeout",
            (Timeout::Revocation, false) => "did not give up partitions within the rebalance timeout",
            (Timeout::Join, true) => "did not rejoin within the rebalance timeout",
            (Timeout::Sync, true) => "sent no SyncGroup within the rebalance timeout",
            // The timeout belongs to the other protocol.
            _ => return outcome,
        };
        let retry_ms = draft.config.session_timeout_ms;
        draft.request_rebalance(format!("member {} was removed", printable(&id)));
        draft.events.push(GroupEvent::MemberLost {
            group: Arc::clone(&group),
            member: Arc::clone(&id),
            reason,
        });
        if self.remove_members(draft, &[&id], now, &mut outcome).is_err() {
            self.start_timeout(&group, &id, timeout, retry_ms, now);
        }
        outcome
    }

    /// Removes members. If only classic members remain, the group becomes a classic group.
    pub(super) fn remove_members(
        &mut self,
        mut draft: Draft,
        ids: &[&str],
        now: Now,
        outcome: &mut Outcome,
    ) -> Result<(), Rejection> {
        let Some(first) = ids.first() else { return Ok(()) };
        ids.iter().for_each(|id| draft.remove_member(id));
        draft.remove_unused_regexes();
        if !self.downgrade(&draft, Some(first), now, outcome) {
            draft.update_epoch();
            if draft.group.members.is_empty() {
                // Without a timestamp, the next member does not wait for the assignment interval.
                draft.set_target_epoch(draft.group.epoch, 0);
            }
            self.accept(draft, outcome)?;
        }
        Ok(())
    }
}
