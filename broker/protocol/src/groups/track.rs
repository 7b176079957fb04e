//! The measurements of one partition. Each notes the end offset, and times how long the commit takes to pass it.

use std::ops::Range;

use super::{PartitionSample, Verdict};

/// The patience of a group that has neither set nor learned one.
pub(super) const PATIENCE_MS: u32 = 60_000;
/// A shorter pause would not lengthen the patience.
pub(super) const PAUSE_MIN_MS: u32 = PATIENCE_MS / 3 * 2;
/// The time for the first commit of a new owner, or after a transaction has ended.
const FIRST_COMMIT_MS: u32 = 20_000;
/// The time in which a new owner has applied its `auto.offset.reset`.
const RESET_MS: u32 = 5_000;
/// A member can have read for this long before a sample shows it as the owner.
const UNSEEN_MAX_MS: i64 = 60_000;
const REWINDS_MIN: u8 = 3;
const CRASHES_MIN: u8 = 3;
/// Kubernetes waits up to five minutes before it restarts a container.
const CRASH_INTERVAL_MAX_MS: u32 = 600_000;
/// No offset.
pub(super) const NONE: i64 = -1;

/// A hash of a member id, or 0 for no member.
pub(super) type MemberKey = u32;

/// A coordinator has one for each partition of each group, so the fields are small. Times stop growing after 49 days.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Track {
    pub(super) index: i32,
    pub(super) committed: i64,
    pub(super) end: i64,
    /// Without a commit: the end offset when the first owner had started. It may have skipped the earlier records.
    pub(super) mark: i64,
    /// Whether the mark was set without an owner. The next owner replaces it.
    pub(super) is_mark_provisional: bool,
    /// The rewinds since the commit has last been at the end, or beyond `replay_end`.
    rewinds: u8,
    replay_end: i64,
    /// The end offset that the running measurement waits for, or [`NONE`] if there is nothing to read.
    pub(super) noted: i64,
    pub(super) running_ms: u32,
    pub(super) previous_ms: u32,
    /// For how long records have waited at this commit.
    pub(super) still_ms: u32,
    /// For how much longer the commit may rest without being stalled.
    pub(super) grace_ms: u32,
    pub(super) is_measured: bool,
    pub(super) has_advanced: bool,
    pub(super) verdict: Verdict,
    pub(super) pauses: Pauses,
    pub(super) owners: Owners,
}

/// What has happened in a partition between two samples.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Step {
    /// The offset that the group reads next.
    pub(super) next: i64,
    pub(super) read: i64,
    pub(super) written: i64,
    /// If the commit has advanced: for how long the records had waited.
    pub(super) advanced_after_ms: Option<u32>,
    /// Whether the first commit is below the mark.
    pub(super) reads_history: bool,
    /// Whether it is so far below that the records must be older than their reader.
    pub(super) reads_from_start: bool,
}

impl Track {
    pub(super) fn new(partition: &PartitionSample) -> Self {
        let committed = partition.committed.unwrap_or(NONE);
        Self { index: partition.index, committed, end: NONE, mark: NONE, noted: NONE, ..Self::default() }
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.noted != NONE
    }

    pub(super) const fn is_replaying(&self) -> bool {
        self.rewinds >= REWINDS_MIN
    }

    pub(super) fn wait_ms(&self) -> u32 {
        self.running_ms.max(self.previous_ms)
    }

    pub(super) fn patience_ms(&self, configured_ms: Option<u32>) -> u32 {
        configured_ms.unwrap_or(self.pauses.learned_ms.max(PATIENCE_MS))
    }

    pub(super) fn await_first_commit(&mut self) {
        if self.verdict != Verdict::Stalled && !self.owners.are_crashing() {
            self.grace_ms = self.grace_ms.max(FIRST_COMMIT_MS);
        }
    }

    /// Replaces the mark.
    pub(super) const fn count_from(&mut self, offset: i64) {
        if self.committed == NONE {
            self.is_measured &= self.mark == offset;
            (self.mark, self.is_mark_provisional) = (offset, false);
        }
    }

    /// Whether the owner has applied its `auto.offset.reset`.
    pub(super) const fn has_started(&self) -> bool {
        self.owners.owned_ms >= RESET_MS
    }

    /// The offsets after the mark, which the next owner of a partition without a commit may skip.
    pub(super) fn endangered(&self, partition: &PartitionSample) -> Option<Range<i64>> {
        let readable = partition.readable.as_ref().filter(|_| !partition.is_protected)?;
        let mark = partition.mark.or((self.mark != NONE).then_some(self.mark))?;
        let first_record = partition.after_mark.filter(|_| mark == self.mark).unwrap_or(mark);
        Some(first_record.max(readable.start)..readable.end).filter(|offsets| !offsets.is_empty())
    }

    /// The offsets that the owner of a partition without a commit may have skipped at its start.
    pub(super) fn before_mark(&self, partition: &PartitionSample) -> Option<Range<i64>> {
        let readable = partition.readable.as_ref()?;
        let mark = if self.mark == NONE || self.is_mark_provisional { partition.mark? } else { self.mark };
        Some(readable.start..mark.min(readable.end)).filter(|offsets| !offsets.is_empty())
    }

    /// Continues the measurement. `has_offsets` is false if the group has no commit in the whole topic.
    pub(super) fn measure(
        &mut self,
        partition: &PartitionSample,
        Range { start, end }: Range<i64>,
        has_offsets: bool,
        elapsed_ms: u32,
    ) -> Step {
        let committed = partition.committed.unwrap_or(NONE);
        // The log may have been truncated, or the topic created again.
        (self.mark, self.noted) = (self.mark.min(end), self.noted.min(end));
        let is_unowned = self.owners.current == 0 && self.owners.departures == 0;
        let needs_mark = committed == NONE && !partition.reads_from_start;
        if self.is_mark_provisional && !(is_unowned && needs_mark) {
            (self.mark, self.is_mark_provisional) = (NONE, false);
        }
        let reads_history = (0..self.mark).contains(&committed);
        if reads_history {
            (self.noted, self.running_ms) = (self.mark, self.running_ms.max(self.owners.owned_ms));
            self.is_measured = false;
        }
        if !needs_mark {
            self.mark = NONE;
        } else if self.mark == NONE && self.has_started() {
            self.mark = end;
        } else if self.mark == NONE && is_unowned && has_offsets {
            (self.mark, self.is_mark_provisional) = (end, true);
        }

        let marked = partition.after_mark.filter(|_| self.mark > 0).unwrap_or(NONE).max(self.mark);
        let next = committed.max(start).max(if has_offsets { marked } else { NONE });
        let growth = |before: i64, now: i64| if before < 0 { 0 } else { now.saturating_sub(before).max(0) };
        let written = growth(self.end, end);
        let written_since_join = written.saturating_mul(i64::from(self.owners.owned_ms) + UNSEEN_MAX_MS)
            / i64::from(elapsed_ms.max(1));
        let step = Step {
            next,
            read: growth(self.committed, committed.min(end)),
            written,
            advanced_after_ms: (committed > self.committed).then(|| self.wait_ms()),
            reads_history,
            reads_from_start: reads_history
                && self.owners.current != 0
                && end - committed > written_since_join,
        };

        if next < end && (0..self.committed).contains(&committed) {
            // Samples miss the highest commit of a replay, so its range counts twice.
            self.replay_end = self.replay_end.max(self.committed.saturating_add(self.committed - committed));
            self.rewinds = self.rewinds.saturating_add(1);
        } else if next >= end || committed > self.replay_end {
            (self.rewinds, self.replay_end) = (0, 0);
        }

        if step.read > 0 {
            self.has_advanced = true;
            self.pauses.end(self.still_ms.saturating_add(elapsed_ms));
        }
        if self.end == NONE && committed != NONE && self.verdict != Verdict::Crashing {
            // Each member that has left before the first sample may have advanced the commit.
            self.owners.departures = 0;
        }
        if committed != self.committed || next >= end {
            (self.still_ms, self.owners.departures) = (0, 0);
        } else if self.is_waiting() && has_offsets {
            self.still_ms = self.still_ms.saturating_add(elapsed_ms);
        }

        let reached = if partition.is_queue { next } else { committed.max(self.mark) };
        if next >= end {
            (self.noted, self.running_ms, self.previous_ms, self.is_measured) = (NONE, 0, 0, true);
        } else if !self.is_waiting() || !has_offsets {
            (self.noted, self.running_ms) = (end, 0);
        } else if reached >= self.noted {
            (self.previous_ms, self.is_measured) = (self.running_ms, true);
            (self.noted, self.running_ms) = (end, 0);
        } else {
            self.running_ms = self.running_ms.saturating_add(elapsed_ms);
        }
        (self.committed, self.end) = (committed, end);
        step
    }
}

/// Learns the rhythm of a consumer that commits rarely.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pauses {
    pub(super) last_ms: u32,
    /// The patience that follows from the pauses, or 0.
    pub(super) learned_ms: u32,
    /// For how long the commits have come without a pause, or a reader has had nothing to read.
    steady_ms: u32,
}

const fn with_margin(ms: u32) -> u32 {
    ms.saturating_add(ms / 2)
}

impl Pauses {
    pub(super) fn add_steady(&mut self, ms: u32) {
        self.steady_ms = self.steady_ms.saturating_add(ms);
        if self.steady_ms > self.learned_ms.max(with_margin(self.last_ms)) {
            *self = Self::default();
        }
    }

    fn end(&mut self, pause_ms: u32) {
        if pause_ms < PAUSE_MIN_MS {
            self.add_steady(pause_ms);
            return;
        }

        let longer_ms = pause_ms.max(self.last_ms);
        if longer_ms <= with_margin(pause_ms.min(self.last_ms)) {
            self.learned_ms = self.learned_ms.max(with_margin(longer_ms));
        }
        (self.last_ms, self.steady_ms) = (pause_ms, 0);
    }
}

/// Counts the owners that have left the group while records waited at the same commit.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Owners {
    pub(super) current: MemberKey,
    pub(super) departures: u8,
    owned_ms: u32,
    last_departed: MemberKey,
    pub(super) since_departure_ms: u32,
}

impl Owners {
    pub(super) fn depart(&mut self, member: MemberKey) {
        // A sample can lack a member before the coordinator reports its departure.
        if member != self.last_departed {
            self.departures = self.departures.saturating_add(1);
            (self.last_departed, self.since_departure_ms) = (member, 0);
        }
    }

    pub(super) fn follow(&mut self, owner: MemberKey, elapsed_ms: u32, patience_ms: u32) {
        let stays = owner != 0 && owner == self.current;
        self.owned_ms = if stays { self.owned_ms.saturating_add(elapsed_ms) } else { 0 };
        self.current = owner;

        // A killed member keeps its partitions until its session ends, which can outlast a short patience.
        self.since_departure_ms = self.since_departure_ms.saturating_add(elapsed_ms);
        if self.owned_ms > patience_ms.max(PATIENCE_MS) || self.since_departure_ms > CRASH_INTERVAL_MAX_MS {
            self.departures = 0;
        }
    }

    pub(super) const fn are_crashing(&self) -> bool {
        self.departures >= CRASHES_MIN
    }
}
