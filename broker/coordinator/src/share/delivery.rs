//! Delivery of one partition's records to the members of one share group (Kafka's `SharePartition`). It runs on the partition's
//! leader, which reads the log, stores [`Changes`] and sends dead letters. After a failed write, the leader loads a new one.
//!
//! An offset is unseen, unfinished or finished. Only unfinished offsets need memory, and the limits for locks and pauses bound
//! their number. Kafka bounds the distance from the start offset instead, so that one slow record stops all members.

mod acknowledgements;
mod acquire;
mod stored;
#[cfg(test)]
mod tests;

use std::ops::Range;

pub use self::acknowledgements::{
    AcknowledgeError, AcknowledgeType, Acknowledgements, SingleAcknowledgement,
};
pub use self::acquire::{Acquisition, FetchLimits, LogBatch};
pub use self::stored::Changes;

/// The longest time between two attempts, unless the first pause is longer.
const BACKOFF_MAX_MS: i64 = 3_600_000;
/// The most records that wait for a retry without counting as locks. Their state must fit into one record of the coordinator.
pub const DELAYED_MAX: usize = 10_000;

/// The settings of a group that [`Delivery`] uses. They can change between two calls.
#[derive(Debug, Clone, Copy)]
pub struct DeliverySettings {
    /// `share.record.lock.duration.ms`.
    pub lock_duration_ms: i64,
    /// `share.delivery.count.limit`.
    pub delivery_count_limit: i16,
    /// `share.partition.max.record.locks`.
    pub locks_max: usize,
    /// `share.retry.backoff.ms`.
    pub backoff_ms: i64,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// Whether the group has a dead-letter topic.
    pub has_dead_letters: bool,
}

/// Identifies a member on this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberNumber(pub u64);

impl MemberNumber {
    /// Set in the numbers of holders whose locks do not depend on a session.
    const WITHOUT_SESSION: u64 = 1 << 63;

    /// A holder whose locks are stored, so that they outlast the leader.
    #[must_use]
    pub const fn without_session(holder: i64) -> Self {
        Self(holder.cast_unsigned() | Self::WITHOUT_SESSION)
    }

    /// Whether its locks end with a session, and are not stored.
    #[must_use]
    pub const fn has_session(self) -> bool {
        self.0 & Self::WITHOUT_SESSION == 0
    }
}

/// A record whose dead letter must be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchivingRecord {
    /// In the partition.
    pub offset: i64,
    /// How often it was delivered.
    pub delivery_count: i16,
    /// Whether a member has rejected it. Otherwise it has used all attempts.
    pub is_rejected: bool,
}

/// The unfinished records of one group in one partition. Times are milliseconds on a steady clock.
#[derive(Debug)]
pub struct Delivery {
    /// Sorted by offset. A vector is faster than a tree, because records come and go in runs.
    unfinished: Vec<Record>,
    /// Offsets that no member has received, as far as this leader knows. Sorted; the last range ends at `i64::MAX`.
    unseen: Vec<Range<i64>>,
    /// Offsets for the next write.
    changed: Vec<Range<i64>>,
    /// No lock or backoff ends earlier.
    next_deadline_ms: i64,
    /// The start offset that was loaded, or taken for the last write.
    stored_start_offset: i64,
    /// See [`Delivery::take_dropped`].
    dropped: Option<(i64, usize)>,
    writes_started: u64,
    writes_committed: u64,
}

#[derive(Debug, Clone, Copy)]
struct Record {
    offset: i64,
    delivery_count: i16,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Available,
    /// Available after its backoff.
    Delayed {
        until_ms: i64,
    },
    Acquired {
        member: MemberNumber,
        until_ms: i64,
    },
    /// Its dead letter is sent when the write with this number is committed.
    Archiving {
        write: u64,
        is_rejected: bool,
    },
    /// Removed before the call returns.
    Finished,
}

impl State {
    fn deadline_ms(self) -> i64 {
        match self {
            Self::Delayed { until_ms } | Self::Acquired { until_ms, .. } => until_ms,
            _ => i64::MAX,
        }
    }

    fn is_held_by(self, holder: MemberNumber) -> bool {
        matches!(self, Self::Acquired { member, .. } if member == holder)
    }
}

impl Delivery {
    /// All offsets before it are finished.
    pub fn start_offset(&self) -> i64 {
        let unseen = self.unseen.first().map_or(i64::MAX, |range| range.start);
        self.unfinished.first().map_or(unseen, |record| record.offset.min(unseen))
    }

    /// All offsets from here on are unseen.
    fn end_offset(&self) -> i64 {
        self.unseen.last().map_or(i64::MAX, |range| range.start)
    }

    /// The number of offsets before `end` that are not finished. With the high watermark, it is the lag.
    pub fn lag(&self, end: i64) -> i64 {
        let unseen: i64 = self.unseen.iter().map(|range| (range.end.min(end) - range.start).max(0)).sum();
        unseen + self.index(end) as i64
    }

    /// The number of records that members hold.
    pub fn acquired(&self) -> usize {
        self.holders().count()
    }

    /// The holder of each lock.
    pub fn holders(&self) -> impl Iterator<Item = MemberNumber> + '_ {
        self.unfinished.iter().filter_map(|record| match record.state {
            State::Acquired { member, .. } => Some(member),
            _ => None,
        })
    }

    /// The number of records that wait for a retry.
    pub fn delayed(&self) -> usize {
        self.unfinished.iter().filter(|record| matches!(record.state, State::Delayed { .. })).count()
    }

    /// The number of records that wait for a further attempt, with or without a pause.
    pub fn retrying(&self) -> usize {
        let attempted = self.unfinished.iter().filter(|record| record.delivery_count > 0);
        attempted.filter(|record| matches!(record.state, State::Available | State::Delayed { .. })).count()
    }

    /// How many of `wanted` unseen records the limits admit.
    fn unseen_capacity(&self, wanted: usize, settings: &DeliverySettings) -> usize {
        if self.unfinished.len().saturating_add(wanted) <= settings.locks_max {
            return wanted;
        }
        (settings.locks_max + self.delayed().min(DELAYED_MAX))
            .saturating_sub(self.unfinished.len())
            .min(wanted)
    }

    /// How many more records members may hold. Ended pauses can leave more records available than there are locks.
    fn free_locks(&self, settings: &DeliverySettings) -> usize {
        if self.unfinished.len() <= settings.locks_max {
            // Then the limit for unseen records is enough.
            return usize::MAX;
        }
        settings.locks_max.saturating_sub(self.acquired())
    }

    /// Whether only the limits prevent the delivery of a record before `end`.
    pub fn is_blocked(&self, end: i64, settings: &DeliverySettings) -> bool {
        self.unseen.first().is_some_and(|range| range.start < end) && self.next_offset(settings).is_none()
    }

    /// The number of records that wait for their dead letter.
    pub fn archiving(&self) -> usize {
        self.unfinished.iter().filter(|record| matches!(record.state, State::Archiving { .. })).count()
    }

    /// Whether a new [`Delivery`] from the stored state would continue in the same way, and only after a fetch.
    pub fn is_idle(&self) -> bool {
        !self.has_changes()
            && self.writes_started == self.writes_committed
            && self.unfinished.iter().all(|record| record.state == State::Available)
    }

    /// When [`Delivery::expire`] must be called; `i64::MAX` for never.
    pub fn next_deadline_ms(&self) -> i64 {
        self.next_deadline_ms
    }

    /// Ends the locks and backoffs that are due. Returns the number of expired locks.
    pub fn expire(&mut self, settings: &DeliverySettings, now_ms: i64) -> usize {
        if now_ms < self.next_deadline_ms {
            return 0;
        }
        let mut expired = 0;
        for index in 0..self.unfinished.len() {
            match self.unfinished[index].state {
                State::Delayed { until_ms } if until_ms <= now_ms => {
                    self.unfinished[index].state = State::Available;
                }
                State::Acquired { until_ms, .. } if until_ms <= now_ms => {
                    expired += 1;
                    self.release(index, settings, now_ms);
                }
                _ => {}
            }
        }
        self.remove_finished();
        self.unfinished.shrink_to(2 * self.unfinished.len());
        let deadlines = self.unfinished.iter().map(|record| record.state.deadline_ms());
        self.next_deadline_ms = deadlines.min().unwrap_or(i64::MAX);
        expired
    }

    /// Releases the records of a member whose session has ended. The attempt counts, because a record may have crashed the member.
    pub fn release_member(&mut self, member: MemberNumber, settings: &DeliverySettings, now_ms: i64) {
        for index in 0..self.unfinished.len() {
            if self.unfinished[index].state.is_held_by(member) {
                self.release(index, settings, now_ms);
            }
        }
        self.remove_finished();
    }

    /// Finishes offsets without a record to deliver: deleted, compacted, aborted, or a transaction marker. Members can still
    /// acknowledge those that they hold, and dead letters are still sent.
    pub fn skip(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        let (indexes, mut has_records) = (self.indexes(&offsets), false);
        for record in &mut self.unfinished[indexes] {
            if matches!(record.state, State::Available | State::Delayed { .. }) {
                (record.state, has_records) = (State::Finished, true);
            }
        }
        if has_records {
            self.remove_finished();
        }
        if self.remove_unseen(&offsets) || has_records {
            self.note_change(offsets);
        }
    }

    /// The records whose dead letters can be sent, because their state is stored.
    pub fn dead_letters(&self) -> impl Iterator<Item = ArchivingRecord> + '_ {
        self.unfinished.iter().filter_map(|&Record { offset, delivery_count, state }| match state {
            State::Archiving { write, is_rejected } if write <= self.writes_committed => {
                Some(ArchivingRecord { offset, delivery_count, is_rejected })
            }
            _ => None,
        })
    }

    /// Finishes records whose dead letters are stored.
    pub fn archived(&mut self, records: &[ArchivingRecord]) {
        for record in records {
            for index in self.indexes(&(record.offset..record.offset + 1)) {
                if matches!(self.unfinished[index].state, State::Archiving { .. }) {
                    self.change(index, State::Finished);
                }
            }
        }
        self.remove_finished();
    }

    /// Ends an attempt that has failed.
    fn release(&mut self, index: usize, settings: &DeliverySettings, now_ms: i64) {
        let count = self.unfinished[index].delivery_count;
        let state = if count >= settings.delivery_count_limit {
            return self.give_up(index, false, settings);
        } else if settings.backoff_ms > 0 {
            let doubled = settings.backoff_ms.saturating_mul(1 << (count - 1).clamp(0, 32));
            let pause_ms = doubled.min(BACKOFF_MAX_MS).max(settings.backoff_ms);
            State::Delayed { until_ms: now_ms.saturating_add(pause_ms) }
        } else {
            State::Available
        };
        self.change(index, state);
    }

    /// Ends a record that gets no further attempt.
    fn give_up(&mut self, index: usize, is_rejected: bool, settings: &DeliverySettings) {
        if settings.has_dead_letters {
            return self.change(index, State::Archiving { write: self.writes_started + 1, is_rejected });
        }
        self.dropped.get_or_insert((self.unfinished[index].offset, 0)).1 += 1;
        self.change(index, State::Finished);
    }

    /// The first offset and the number of the records that were given up without a dead letter since the last call.
    pub fn take_dropped(&mut self) -> Option<(i64, usize)> {
        self.dropped.take()
    }

    /// Sets a state that the next write stores.
    fn change(&mut self, index: usize, state: State) {
        self.set(index, state);
        let offset = self.unfinished[index].offset;
        self.note_change(offset..offset + 1);
    }

    fn set(&mut self, index: usize, state: State) {
        // Kafka's `RecordState.validateTransition`. Only the stored dead letter finishes a record that waits for it.
        let previous = std::mem::replace(&mut self.unfinished[index].state, state);
        assert!(
            matches!(
                (previous, state),
                (State::Acquired { .. }, _) | (State::Archiving { .. }, State::Finished)
            ),
            "a record cannot change from {previous:?} to {state:?}"
        );
        self.next_deadline_ms = self.next_deadline_ms.min(state.deadline_ms());
    }

    fn note_change(&mut self, offsets: Range<i64>) {
        match self.changed.last_mut() {
            Some(last) if last.end == offsets.start => last.end = offsets.end,
            _ => self.changed.push(offsets),
        }
    }

    fn remove_finished(&mut self) {
        self.unfinished.retain(|record| !matches!(record.state, State::Finished));
    }

    /// Returns whether any of the offsets was unseen.
    fn remove_unseen(&mut self, offsets: &Range<i64>) -> bool {
        let first = self.unseen.partition_point(|range| range.end <= offsets.start);
        let end = self.unseen.partition_point(|range| range.start < offsets.end);
        if first >= end {
            return false;
        }
        let rest = [self.unseen[first].start..offsets.start, offsets.end..self.unseen[end - 1].end];
        self.unseen.splice(first..end, rest.into_iter().filter(|range| !range.is_empty()));
        true
    }

    /// The position of the first unfinished record at or after `offset`.
    fn index(&self, offset: i64) -> usize {
        self.unfinished.partition_point(|record| record.offset < offset)
    }

    fn indexes(&self, offsets: &Range<i64>) -> Range<usize> {
        self.index(offsets.start)..self.index(offsets.end.max(offsets.start))
    }
}
