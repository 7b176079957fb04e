//! Counts the members in one pod, such as the threads of a Spring application.

use std::time::{Duration, Instant};

use crate::kafka::groups::{GroupObservation, STABLE};

/// A count must stay the same for this long, because the members of a pod that has ended stay in the group until their session
/// expires, by default after 45 seconds.
const CONFIRMATION: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default)]
pub(super) struct MembersPerPod {
    pub(super) confirmed: Option<i32>,
    /// The latest count, and since when it has been the same.
    latest: Option<(i32, Instant)>,
    /// Whether the pods have another template than those that were counted.
    is_outdated: bool,
}

impl MembersPerPod {
    pub(super) fn resume(confirmed: Option<i32>) -> Self {
        Self { confirmed: confirmed.filter(|count| *count > 0), ..Self::default() }
    }

    pub(super) fn sample(&mut self, group: &GroupObservation, running_pods: i32, now: Instant) {
        if group.state != STABLE || group.members == 0 || running_pods == 0 {
            return;
        }

        let count = (group.members / running_pods).max(1);
        self.latest.take_if(|(latest, _)| *latest != count);
        let (_, since) = *self.latest.get_or_insert((count, now));
        if now - since >= CONFIRMATION {
            // Keeps the lowest count. Members of another workload inflate the count, and more so with each pod that is removed.
            let earlier = self.confirmed.filter(|_| !self.is_outdated);
            (self.confirmed, self.is_outdated) = (Some(count.min(earlier.unwrap_or(count))), false);
        }
    }

    pub(super) fn change_template(&mut self) {
        (self.latest, self.is_outdated) = (None, true);
    }

    /// The confirmed count, or else the latest one, because a new group may have to grow before a count is confirmed.
    pub(super) fn get(&self) -> i32 {
        self.confirmed.or(self.latest.map(|(count, _)| count)).unwrap_or(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_template_raises_the_count() {
        let (mut count, mut now) = (MembersPerPod::default(), Instant::now());
        let mut observe = |count: &mut MembersPerPod, members, pods| {
            let group = GroupObservation { state: STABLE.into(), members, ..GroupObservation::default() };
            for _ in 0..3 {
                now += CONFIRMATION;
                count.sample(&group, pods, now);
            }
            count.get()
        };
        assert_eq!([observe(&mut count, 6, 6), observe(&mut count, 12, 6)], [1, 1]);

        count.change_template();
        assert_eq!(observe(&mut count, 18, 6), 3);
    }
}
