//! What memory holds of the jobs of one topic: a hash of each id, its time, and the offset of its record.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::ops::Bound::{Excluded, Unbounded};

use millrace_protocol::messages::scheduled_jobs::ScheduledJob;

use super::size_bytes;

/// Limits of one round, and of one page of a list. The first job can be larger.
pub(super) const PAGE_JOBS_MAX: usize = 1000;
const PAGE_BYTES_MAX: usize = 512 * 1024;

/// 128 bits with a random key, so that no client can cause a collision. An id would need five times the memory.
type Digest = [u64; 2];

/// The place of a job in the order of delivery. A job that is replaced gets another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot {
    pub(super) due_ms: i64,
    pub(super) offset: i64,
}

impl Slot {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (due_ms, offset) = text.split_once('-')?;
        Some(Self { due_ms: due_ms.parse().ok()?, offset: offset.parse().ok()? })
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.due_ms, self.offset)
    }
}

/// The parts of a periodic job that decide what its replacement changes.
#[derive(Clone, Copy)]
pub(super) struct Definition {
    pub(super) timing: Digest,
    pub(super) content: Digest,
    pub(super) planned_ms: i64,
    pub(super) hourly_bytes: i64,
}

/// The most bytes that the runs of a periodic job append in an hour. A cron pattern can match every minute.
pub(super) fn hourly_bytes(job: &ScheduledJob) -> i64 {
    let interval_ms = if job.cron.is_some() { 60_000 } else { job.every_ms };
    if interval_ms > 0 { size_bytes(job) as i64 * 3_600_000 / interval_ms } else { 0 }
}

/// Each job is in `waiting` or in `failed`, with its size.
#[derive(Default)]
pub(super) struct Index {
    hasher: RandomState,
    by_id: BTreeMap<Digest, Slot>,
    waiting: BTreeMap<Slot, u32>,
    /// They have their own turn, so that they hold up no other job.
    failed: BTreeMap<Slot, u32>,
    periodic: BTreeMap<Slot, Definition>,
    bytes: i64,
    hourly_bytes: i64,
}

impl Index {
    fn digest(&self, value: impl Hash) -> Digest {
        [0_u8, 1].map(|half| self.hasher.hash_one((half, &value)))
    }

    pub(super) fn define(&self, job: &ScheduledJob) -> Definition {
        let headers: Vec<_> = job.headers.iter().map(|header| (&header.key, &header.value)).collect();
        Definition {
            timing: self.digest((job.every_ms, &job.cron, &job.time_zone)),
            content: self.digest((job.skips_missed, job.partition, &job.key, &job.value, headers)),
            planned_ms: job.planned_ms,
            hourly_bytes: hourly_bytes(job),
        }
    }

    /// Replaces or removes the job with this id.
    pub(super) fn replay(&mut self, offset: i64, id: &str, job: Option<&ScheduledJob>) {
        let digest = self.digest(id);
        if let Some(old) = self.by_id.remove(&digest) {
            let bytes = self.waiting.remove(&old).or_else(|| self.failed.remove(&old));
            self.bytes -= i64::from(bytes.unwrap_or(0));
            self.hourly_bytes -= self.periodic.remove(&old).map_or(0, |definition| definition.hourly_bytes);
        }
        if let Some(job) = job {
            let slot = Slot { due_ms: job.due_ms, offset };
            let bytes = u32::try_from(size_bytes(job)).unwrap_or(u32::MAX);
            self.by_id.insert(digest, slot);
            self.waiting.insert(slot, bytes);
            self.bytes += i64::from(bytes);
            if job.is_periodic() {
                self.periodic.insert(slot, self.define(job));
                self.hourly_bytes += hourly_bytes(job);
            }
        }
        debug_assert_eq!(self.by_id.len(), self.waiting.len() + self.failed.len());
    }

    pub(super) fn mark_failed(&mut self, slot: Slot) {
        self.failed.extend(self.waiting.remove_entry(&slot));
    }

    pub(super) fn count(&self) -> i64 {
        self.by_id.len() as i64
    }

    pub(super) fn periodic_count(&self) -> i64 {
        self.periodic.len() as i64
    }

    /// The number of periodic jobs that were planned after `time_ms`.
    pub(super) fn planned_after(&self, time_ms: i64) -> usize {
        let later = self.periodic.range(Slot { due_ms: time_ms, offset: 0 }..);
        later.filter(|(_, definition)| definition.planned_ms > time_ms).count()
    }

    pub(super) fn failed_count(&self) -> usize {
        self.failed.len()
    }

    pub(super) fn bytes(&self) -> i64 {
        self.bytes
    }

    pub(super) fn hourly_bytes(&self) -> i64 {
        self.hourly_bytes
    }

    pub(super) fn slot_of(&self, id: &str) -> Option<Slot> {
        self.by_id.get(&self.digest(id)).copied()
    }

    pub(super) fn bytes_of(&self, slot: Slot) -> u32 {
        self.waiting.get(&slot).or_else(|| self.failed.get(&slot)).copied().unwrap_or(0)
    }

    /// `None` unless the job is periodic.
    pub(super) fn definition_of(&self, slot: Slot) -> Option<Definition> {
        self.periodic.get(&slot).copied()
    }

    /// The time of the last job that is due by `time_ms`.
    pub(super) fn last_due_by(&self, time_ms: i64) -> Option<i64> {
        let end = Slot { due_ms: time_ms, offset: i64::MAX };
        let last = |jobs: &BTreeMap<Slot, u32>| jobs.range(..=end).next_back().map(|(slot, _)| slot.due_ms);
        last(&self.waiting).max(last(&self.failed))
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = Slot> {
        self.waiting.keys().copied()
    }

    pub(super) fn failed_after(&self, after: Option<Slot>) -> impl Iterator<Item = Slot> {
        slots_after(&self.failed, after)
    }

    /// Up to `count` jobs in their order.
    pub(super) fn list(&self, after: Option<Slot>, count: usize, only_periodic: bool) -> Vec<Slot> {
        if only_periodic {
            return slots_after(&self.periodic, after).take(count).collect();
        }
        let both = [&self.waiting, &self.failed].map(|jobs| slots_after(jobs, after).take(count));
        let mut slots: Vec<_> = both.into_iter().flatten().collect();
        slots.sort_unstable();
        slots.truncate(count);
        slots
    }

    /// As many of the first `slots` as can be in memory together.
    pub(super) fn page(&self, slots: impl Iterator<Item = Slot>) -> Vec<Slot> {
        let mut total = 0;
        let fits = |slot: &Slot| {
            let is_first = total == 0;
            total += self.bytes_of(*slot) as usize;
            is_first || total <= PAGE_BYTES_MAX
        };
        slots.take(PAGE_JOBS_MAX).take_while(fits).collect()
    }
}

fn slots_after<T>(jobs: &BTreeMap<Slot, T>, after: Option<Slot>) -> impl Iterator<Item = Slot> {
    jobs.range((after.map_or(Unbounded, Excluded), Unbounded)).map(|(slot, _)| *slot)
}
