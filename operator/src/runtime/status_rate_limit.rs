//! Limits the status writes that only refresh figures, such as a lag. The figures of all resources can change in each poll, and
//! so many writes would overload the API server. Each write reserves the next free time slot, so no resource starves.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use millrace_crds::{ConditionStatus, ConsumerGroupStatus, TopicStatus};

use crate::model::conditions::KEEPING_UP;
use crate::model::resource::ObjectKey;

/// The time between two slots.
const INTERVAL: Duration = Duration::from_millis(100);
/// How early a slot may be used. This is the time between two polls, so up to 50 resources do not wait.
const BURST: Duration = Duration::from_secs(5);

/// A status with figures that change all the time.
pub(crate) trait Figures: Clone + PartialEq {
    /// Removes the figures from the status, and returns them.
    fn take_figures(&mut self) -> Vec<Option<i64>>;
}

impl Figures for ConsumerGroupStatus {
    fn take_figures(&mut self) -> Vec<Option<i64>> {
        self.worst_partition = None;
        self.member_capacity = None;
        if let Some(scaling) = &mut self.scaling {
            (scaling.highest_capacity, scaling.highest_sustained_rate, scaling.last_backlog) =
                (None, None, None);
        }
        // A healthy group alternates between caught-up and keeping-up.
        self.verdict = None;
        for condition in &mut self.conditions {
            if condition.type_ == KEEPING_UP && condition.status == ConditionStatus::True {
                condition.reason.clear();
                condition.message.clear();
            }
        }
        vec![self.lag_records.take(), self.lag_seconds.take()]
    }
}

impl Figures for TopicStatus {
    fn take_figures(&mut self) -> Vec<Option<i64>> {
        vec![self.bytes_in_per_second.take(), self.bytes_out_per_second.take(), self.size_bytes.take()]
    }
}

/// Whether only figures have changed. Users act on a zero, so its correction cannot wait. Neither can a figure that becomes
/// known or unknown.
pub(crate) fn can_wait<S: Figures>(before: &S, after: &S) -> bool {
    if before == after {
        return false;
    }
    let (mut before, mut after) = (before.clone(), after.clone());
    let mut figures = before.take_figures().into_iter().zip(after.take_figures());
    before == after && figures.all(|(old, new)| old == new || matches!((old, new), (Some(1..), Some(_))))
}

/// The rate limiter of one resource kind. A resource reserves at most one slot, so the longest wait is [`INTERVAL`] times the
/// number of resources.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    reserved: HashMap<ObjectKey, Instant>,
    last: Option<Instant>,
}

impl RateLimiter {
    /// Uses the resource's slot, or reserves one and returns the time until it comes.
    pub(crate) fn take_or_wait(&mut self, key: &ObjectKey, now: Instant) -> Option<Duration> {
        let slot = self
            .reserved
            .remove(key)
            .unwrap_or_else(|| *self.last.insert(self.last.unwrap_or(now).max(now) + INTERVAL));
        let wait = slot.checked_duration_since(now + BURST).filter(|wait| !wait.is_zero())?;
        self.reserved.insert(key.clone(), slot);
        Some(wait)
    }

    /// Drops a slot that has come and is not needed, because saved slots could all be used at once.
    pub(crate) fn skip(&mut self, key: &ObjectKey, now: Instant) {
        if self.reserved.get(key).is_some_and(|slot| *slot <= now + BURST) {
            self.reserved.remove(key);
        }
    }

    /// Drops the slot of a deleted resource. New slots follow the last one that remains.
    pub(crate) fn forget(&mut self, key: &ObjectKey) {
        if self.reserved.remove(key).is_some() {
            self.last = self.reserved.values().max().copied();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::conditions::{LAGGING, is_true};

    fn keys(count: usize) -> Vec<ObjectKey> {
        (0..count).map(|number| ObjectKey::new("shop", number.to_string())).collect()
    }

    #[test]
    fn only_a_figure_that_is_shown_above_zero_can_wait() {
        let lag = |lag_records| ConsumerGroupStatus { lag_records, ..Default::default() };
        assert!(can_wait(&lag(Some(5)), &lag(Some(900))) && can_wait(&lag(Some(5)), &lag(Some(0))));
        for (old, new) in [(Some(0), Some(1)), (None, Some(1)), (Some(1), None), (Some(1), Some(1))] {
            assert!(!can_wait(&lag(old), &lag(new)), "from {old:?} to {new:?}");
        }
        let conditions = vec![is_true(LAGGING, "RecordsBehind", "")];
        assert!(!can_wait(&lag(Some(5)), &ConsumerGroupStatus { conditions, ..lag(Some(900)) }));

        let size = |bytes| TopicStatus { size_bytes: Some(bytes), ..Default::default() };
        assert!(can_wait(&size(5), &size(900)) && !can_wait(&size(0), &size(900)));
        assert!(!can_wait(&size(5), &TopicStatus { under_replicated_partitions: Some(1), ..size(900) }));
    }

    #[test]
    fn fifty_resources_do_not_wait() {
        let (start, mut limiter) = (Instant::now(), RateLimiter::default());
        for poll in 0..10 {
            let now = start + Duration::from_secs(5) * poll;
            assert!(keys(50).iter().all(|key| limiter.take_or_wait(key, now).is_none()), "in poll {poll}");
        }
    }

    #[test]
    fn unused_slots_are_not_saved_and_those_of_deleted_resources_are_free() {
        let (start, mut limiter, keys) = (Instant::now(), RateLimiter::default(), keys(1000));
        let writes = |limiter: &mut RateLimiter, now| {
            keys.iter().filter(|key| limiter.take_or_wait(key, now).is_none()).count()
        };
        assert_eq!(writes(&mut limiter, start), 50);
        let later = start + Duration::from_secs(100);
        for key in &keys {
            limiter.skip(key, later);
        }
        assert_eq!(writes(&mut limiter, later), 50);
        for key in &keys {
            limiter.forget(key);
        }
        assert_eq!(writes(&mut limiter, later), 50);
    }

    #[test]
    fn a_thousand_resources_share_ten_writes_per_second() {
        let (start, mut limiter, keys) = (Instant::now(), RateLimiter::default(), keys(1000));
        let mut writes = vec![0; keys.len()];
        for second in 0..=300 {
            for (key, writes) in keys.iter().zip(&mut writes) {
                match limiter.take_or_wait(key, start + Duration::from_secs(second)) {
                    None => *writes += 1,
                    Some(wait) => assert!(wait <= Duration::from_secs(100), "{wait:?}"),
                }
            }
        }
        assert_eq!(writes.iter().sum::<i32>(), 50 + 300 * 10);
        assert_eq!((writes.iter().min(), writes.iter().max()), (Some(&3), Some(&4)));
    }
}
