//! Decides whether two replicas have the same records. Has no side effects.
//!
//! Each replica is compacted at its own time. So a record may be missing on one of them, as long as each key ends with the
//! same committed value, or is deleted on both.

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};

use millrace_protocol::records::{BatchHeader, RecordRef, RecordsError};

use super::reader::Stored;

/// Limit for one decompressed batch.
const BATCH_BYTES_MAX: usize = 512 << 20;
/// The index of the old replica in pairs; the copy has the other one.
pub(super) const ORIGINAL: usize = 0;
pub(super) const COPY: usize = 1;

/// How a copy differs from the original replica, and at which offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    /// The replicas have different records.
    Changed(i64),
    /// Only the original has this record.
    Missing(i64),
    /// Only the copy has this record, or only the copy has not deleted it.
    Additional(i64),
    /// The transaction is aborted on one replica only.
    Aborted(i64),
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed(offset) => write!(f, "it has other records at offset {offset}"),
            Self::Missing(offset) => write!(f, "it lacks the record at offset {offset}"),
            Self::Additional(offset) => write!(f, "it has an additional record at offset {offset}"),
            Self::Aborted(offset) => write!(f, "the transaction at offset {offset} has another result"),
        }
    }
}

/// Why a pass over the replicas ends early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stop {
    Differs(Difference),
    TooManyKeys,
    Invalid(RecordsError),
}

impl From<RecordsError> for Stop {
    fn from(error: RecordsError) -> Self {
        Self::Invalid(error)
    }
}

/// The result of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Equal,
    Differs(Difference),
    /// One replica has removed a tombstone. Another pass must show that it has removed the earlier values, too.
    Unsure,
}

/// The latest record of a key on one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Latest {
    /// The replica has had none since the key is tracked.
    Unknown,
    Deleted,
    Value(i64),
}

#[derive(Debug, Clone, Copy)]
struct Key {
    latest: [Latest; 2],
    /// Whether it is tracked from the first offset on.
    is_watched: bool,
}

/// The keys whose hash has this remainder. If there are too many keys, each slice gets its own pass.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slice {
    pub(super) divisor: u64,
    pub(super) remainder: u64,
}

pub(super) struct Matcher<'a> {
    is_compacted: bool,
    hasher: &'a RandomState,
    slice: Slice,
    keys_max: usize,
    /// By hash: the watched keys, and those whose latest record is on one replica only.
    keys: HashMap<u64, Key>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(is_compacted: bool, hasher: &'a RandomState, slice: Slice, keys_max: usize) -> Self {
        Self { is_compacted, hasher, slice, keys_max, keys: HashMap::new() }
    }

    /// Adds the batches that the replicas have at one base offset, which compaction does not change.
    pub(super) fn add(&mut self, pair: [Option<&Stored>; 2]) -> Result<(), Stop> {
        let difference = match pair {
            [Some(original), Some(copy)] => {
                let offset = original.batch.header.base_offset;
                let is_identical = original.batch.bytes == copy.batch.bytes;
                let has_records =
                    original.batch.header.record_count > 0 && copy.batch.header.record_count > 0;
                if identity(&original.batch.header) != identity(&copy.batch.header) {
                    return Err(Stop::Differs(Difference::Changed(offset)));
                } else if has_records && original.is_skipped != copy.is_skipped {
                    return Err(Stop::Differs(Difference::Aborted(offset)));
                } else if is_identical && self.keys.is_empty() {
                    return Ok(());
                }
                Difference::Changed(offset)
            }
            [Some(original), None] => Difference::Missing(original.batch.header.base_offset),
            [None, Some(copy)] => Difference::Additional(copy.batch.header.base_offset),
            [None, None] => return Ok(()),
        };
        if self.is_compacted { self.add_records(pair) } else { Err(Stop::Differs(difference)) }
    }

    fn add_records(&mut self, pair: [Option<&Stored>; 2]) -> Result<(), Stop> {
        let body =
            |stored: &Stored| stored.batch.check_crc().and_then(|()| stored.batch.body(BATCH_BYTES_MAX));
        let bodies = [pair[ORIGINAL].map(body).transpose()?, pair[COPY].map(body).transpose()?];
        let mut records = bodies.each_ref().map(|body| body.iter().flat_map(|body| body.refs()));
        let mut next = [records[ORIGINAL].next().transpose()?, records[COPY].next().transpose()?];
        while let Some(record) = next.into_iter().flatten().min_by_key(|record| record.offset) {
            let is_on = next.map(|next| next.is_some_and(|next| next.offset == record.offset));
            if is_on == [true; 2] && next[ORIGINAL] != next[COPY] {
                return Err(Stop::Differs(Difference::Changed(record.offset)));
            }
            if [ORIGINAL, COPY]
                .iter()
                .any(|side| is_on[*side] && pair[*side].is_some_and(|it| !it.is_skipped))
            {
                self.track(&record, is_on)?;
            }
            for side in [ORIGINAL, COPY].into_iter().filter(|side| is_on[*side]) {
                next[side] = records[side].next().transpose()?;
            }
        }
        Ok(())
    }

    /// Compaction removes all records without a key.
    fn track(&mut self, record: &RecordRef<'_>, is_on: [bool; 2]) -> Result<(), Stop> {
        let hash = record.key.map(|key| self.hasher.hash_one(key));
        let Some(hash) = hash.filter(|hash| hash % self.slice.divisor == self.slice.remainder) else {
            return Ok(());
        };
        if is_on == [true; 2] && !self.keys.get(&hash).is_some_and(|key| key.is_watched) {
            self.keys.remove(&hash);
            return Ok(());
        }
        let key = self.keys.entry(hash).or_insert(Key { latest: [Latest::Unknown; 2], is_watched: false });
        for side in [ORIGINAL, COPY].into_iter().filter(|side| is_on[*side]) {
            key.latest[side] = record.value.map_or(Latest::Deleted, |_| Latest::Value(record.offset));
        }
        if self.keys.len() > self.keys_max { Err(Stop::TooManyKeys) } else { Ok(()) }
    }

    pub(super) fn verdict(&self) -> Verdict {
        let mut verdict = Verdict::Equal;
        for key in self.keys.values() {
            match key.latest {
                [original, copy] if original == copy => {}
                [Latest::Value(original), Latest::Value(copy)] if original < copy => {
                    return Verdict::Differs(Difference::Additional(copy));
                }
                [Latest::Value(offset), _] => return Verdict::Differs(Difference::Missing(offset)),
                [_, Latest::Value(offset)] => return Verdict::Differs(Difference::Additional(offset)),
                _ => verdict = Verdict::Unsure,
            }
        }
        verdict
    }

    /// Prepares another pass from the first offset, which watches all keys that are tracked.
    pub(super) fn restart(&mut self) {
        self.keys.values_mut().for_each(|key| *key = Key { latest: [Latest::Deleted; 2], is_watched: true });
    }
}

/// What compaction leaves unchanged in the header of a batch.
fn identity(header: &BatchHeader) -> impl PartialEq + use<> {
    let BatchHeader { last_offset_delta, leader_epoch, producer_id, producer_epoch, base_sequence, .. } =
        *header;
    let kind = (header.attributes.is_transactional(), header.attributes.is_control());
    (last_offset_delta, leader_epoch, producer_id, producer_epoch, base_sequence, kind)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use millrace_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    /// A log such as `0:a=1 1:b= | 10:a=2!`: offset, key and value of each record, with `!` after an aborted batch. Each
    /// batch has the offsets of one decade.
    fn log(text: &str) -> Vec<Stored> {
        let batch = |text: &str| {
            let records = text.trim().trim_end_matches('!').split(' ').map(|record| {
                let (offset, (key, value)) = record
                    .split_once(':')
                    .map(|(offset, rest)| (offset, rest.split_once('=').unwrap()))
                    .unwrap();
                RecordRef {
                    offset: offset.parse().unwrap(),
                    timestamp_ms: 1,
                    key: Some(key.as_bytes()),
                    value: Some(value.as_bytes()).filter(|value| !value.is_empty()),
                    raw_headers: &[0],
                }
            });
            let records = Vec::from_iter(records);
            let base_offset = records[0].offset / 10 * 10;
            let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
            records.iter().for_each(|record| builder.append_ref(record).unwrap());
            Stored { batch: builder.build_with_last_offset_delta(9).unwrap(), is_skipped: text.contains('!') }
        };
        text.split('|').filter(|text| !text.is_empty()).map(batch).collect()
    }

    fn compare_with(is_compacted: bool, keys_max: usize, logs: [&str; 2]) -> Result<(), Stop> {
        let (logs, hasher) = (logs.map(log), RandomState::new());
        let mut matcher = Matcher::new(is_compacted, &hasher, Slice { divisor: 1, remainder: 0 }, keys_max);
        let offsets = BTreeSet::from_iter(logs.iter().flatten().map(|it| it.batch.header.base_offset));
        for _ in 0..2 {
            for offset in &offsets {
                matcher.add(
                    logs.each_ref().map(|log| log.iter().find(|it| it.batch.header.base_offset == *offset)),
                )?;
            }
            match matcher.verdict() {
                Verdict::Equal => return Ok(()),
                Verdict::Differs(difference) => return Err(Stop::Differs(difference)),
                Verdict::Unsure => matcher.restart(),
            }
        }
        panic!("two passes decide");
    }

    fn difference(is_compacted: bool, original: &str, copy: &str) -> Option<Difference> {
        compare_with(is_compacted, 100, [original, copy]).err().map(|stop| match stop {
            Stop::Differs(difference) => difference,
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn without_compaction_all_batches_are_identical() {
        let original = "0:a=1 1:b=1 | 10:a=2";
        assert_eq!(difference(false, original, original), None);
        assert_eq!(difference(false, original, "0:a=1 1:b=9 | 10:a=2"), Some(Difference::Changed(0)));
        assert_eq!(difference(false, original, "1:b=1 | 10:a=2"), Some(Difference::Changed(0)));
        assert_eq!(difference(false, original, "10:a=2"), Some(Difference::Missing(0)));
        assert_eq!(difference(false, "10:a=2", original), Some(Difference::Additional(0)));
        assert_eq!(difference(false, original, "0:a=1 1:b=1 | 10:a=2!"), Some(Difference::Aborted(10)));
    }

    #[test]
    fn either_replica_may_be_compacted_further() {
        let whole = "0:a=1 1:b=1 2:c=1 | 10:a=2 11:c= | 20:b=2! | 30:a=3";
        let stages = [whole, "1:b=1 | 10:a=2 11:c= | 30:a=3", "1:b=1 | 11:c= | 30:a=3", "1:b=1 | 30:a=3"];
        for original in stages {
            for copy in stages {
                assert_eq!(difference(true, original, copy), None, "{original} and {copy}");
            }
        }
    }

    #[test]
    fn compaction_does_not_excuse_a_lost_or_changed_value() {
        let original = "0:a=1 1:b=1 | 10:a=2";
        assert_eq!(difference(true, original, "0:a=1 | 10:a=2"), Some(Difference::Missing(1)));
        assert_eq!(difference(true, original, "0:a=1 1:b=1"), Some(Difference::Missing(10)));
        assert_eq!(difference(true, original, "0:a=9 1:b=1 | 10:a=2"), Some(Difference::Changed(0)));
        assert_eq!(difference(true, "0:a=1 1:b=1", original), Some(Difference::Additional(10)));
        assert_eq!(difference(true, "0:a=1 | 10:a=2!", "10:a=2!"), Some(Difference::Missing(0)));
    }

    #[test]
    fn a_deleted_key_must_not_return() {
        assert_eq!(difference(true, "0:a=1 | 10:a=", "0:a=1"), Some(Difference::Additional(0)));
        assert_eq!(difference(true, "10:a=", "0:a=1"), Some(Difference::Additional(0)));
        assert_eq!(difference(true, "", "0:a=1"), Some(Difference::Additional(0)));
    }

    #[test]
    fn only_keys_that_differ_need_memory() {
        let whole = "0:a=1 1:b=1 | 10:a=2 11:b=2 12:c=1 13:d=1";
        assert_eq!(compare_with(true, 0, [whole, whole]), Ok(()));
        assert_eq!(compare_with(true, 2, [whole, &whole[14..]]), Ok(()));
        assert_eq!(compare_with(true, 1, [whole, &whole[14..]]), Err(Stop::TooManyKeys));
    }
}
