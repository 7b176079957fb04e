//! Arguments that select partitions (`orders:0,2-4`) and a position in them (`earliest`, `1234`, `-10`,
//! `2026-01-31`, `90m`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::str::FromStr;

use millrace_client::{IsolationLevel, OffsetSpec, TopicPartition, TopicView, partitions_of, search, units};

use crate::session::Session;
use crate::terminal::failure::Failure;

pub(crate) const COUNTS_OFFSETS: &str =
    "RECORDS counts offsets, also those of transaction markers and of aborted or compacted records";

/// Offsets of several partitions.
pub(crate) type Ranges = BTreeMap<TopicPartition, Range<i64>>;

/// A topic, or some of its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selection {
    pub(crate) topic: String,
    /// Partition numbers; `None` means all.
    pub(crate) partitions: Option<Vec<i32>>,
}

impl FromStr for Selection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.rsplit_once(':') {
            None if text.is_empty() => Err("the topic name is missing".to_owned()),
            None => Ok(Self { topic: text.to_owned(), partitions: None }),
            Some((topic, numbers)) => {
                Ok(Self { topic: topic.to_owned(), partitions: Some(partition_numbers(numbers)?) })
            }
        }
    }
}

impl Selection {
    /// The selected partitions, after a check that they exist.
    pub(crate) fn partitions(&self, topic: &TopicView) -> Result<Vec<TopicPartition>, Failure> {
        let mut partitions = partitions_of(topic);
        let Some(numbers) = &self.partitions else { return Ok(partitions) };
        if let Some(missing) = numbers.iter().find(|number| topic.partition(**number).is_none()) {
            let last = partitions.len().saturating_sub(1);
            return Err(Failure::new(format!("'{}' has no partition {missing}", topic.name))
                .hint(format!("valid partitions are 0 to {last}")));
        }
        partitions.retain(|partition| numbers.contains(&partition.partition));
        Ok(partitions)
    }
}

/// The partitions of all selections, sorted and without duplicates.
pub(crate) async fn selected_partitions(
    session: &Session,
    selections: &[Selection],
) -> Result<Vec<TopicPartition>, Failure> {
    let names = Vec::from_iter(selections.iter().map(|selection| selection.topic.clone()));
    let mut partitions = BTreeSet::new();
    for (selection, topic) in selections.iter().zip(session.topics(&names).await?) {
        partitions.extend(selection.partitions(&topic)?);
    }
    Ok(partitions.into_iter().collect())
}

/// Parses `0,2-4` into sorted partition numbers without duplicates.
pub(crate) fn partition_numbers(text: &str) -> Result<Vec<i32>, String> {
    let invalid = || format!("cannot read '{text}' as partitions: use a list such as 0,2-4");
    let number = |text: &str| text.trim().parse::<u16>().map(i32::from).map_err(|_| invalid());
    let mut numbers = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        numbers.extend(number(first)?..=number(last)?);
    }
    if numbers.is_empty() { Err(invalid()) } else { Ok(numbers.into_iter().collect()) }
}

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    /// The first record.
    Earliest,
    /// After the last record.
    Latest,
    /// This offset.
    Offset(i64),
    /// This number of records before the end. [`Position::offsets`] reads no records, so it counts offsets.
    Last(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match units::local().parse_position(text)?.value {
            search::Position::Earliest => Ok(Self::Earliest),
            search::Position::Latest => Ok(Self::Latest),
            search::Position::Offset(offset) => Ok(Self::Offset(offset)),
            search::Position::Last(count) => Ok(Self::Last(count)),
            search::Position::Time(ms) => Ok(Self::Time(ms)),
        }
    }
}

/// A position, and its text, which stays the same when the command is repeated.
#[derive(Debug, Clone)]
pub(crate) struct Bound(pub(crate) Position, pub(crate) String);

impl FromStr for Bound {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self(text.parse()?, text.to_owned()))
    }
}

impl Position {
    /// The offset in each partition, clamped to the offsets that exist. A partition without a leader is an error for a
    /// time or an offset, because its reader would start elsewhere. Otherwise it is left out.
    pub(crate) async fn offsets(
        self,
        session: &Session,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
        let ranges = session.offset_ranges(partitions).await?;
        if matches!(self, Self::Time(_) | Self::Offset(_)) {
            require_all(session, partitions, &ranges)?;
        }
        let found = match self {
            // A failed lookup must not count as "all records are older", which skips to the end.
            Self::Time(ms) => {
                let partitions = Vec::from_iter(ranges.keys().cloned());
                lookup(session, &partitions, OffsetSpec::Timestamp(ms), IsolationLevel::ReadUncommitted)
                    .await?
            }
            _ => BTreeMap::new(),
        };
        let offsets = ranges.into_iter().map(|(partition, range)| {
            let offset = self.within(&range, found.get(&partition).copied());
            (partition, offset)
        });
        Ok(offsets.collect())
    }

    /// The offset in a log. `found` is the offset that was looked up for a time or a number of records.
    pub(crate) fn within(self, log: &Range<i64>, found: Option<i64>) -> i64 {
        let offset = match self {
            Self::Earliest => log.start,
            Self::Latest => log.end,
            Self::Offset(offset) => offset,
            Self::Last(count) => found.unwrap_or(log.end.saturating_sub(count)),
            // -1: all records are older.
            Self::Time(_) => found.filter(|offset| *offset >= 0).unwrap_or(log.end),
        };
        offset.clamp(log.start, log.end)
    }
}

/// Fails if `found` lacks one of the partitions. Those of deleted topics, for which a group can still have offsets, do not count.
pub(crate) fn require_all<T>(
    session: &Session,
    partitions: &[TopicPartition],
    found: &BTreeMap<TopicPartition, T>,
) -> Result<(), Failure> {
    let cluster = session.client().cluster();
    match partitions.iter().find(|one| !found.contains_key(*one) && cluster.partition(one).is_some()) {
        Some(partition) => Err(Failure::new(format!("no leader has reported the offsets of {partition}"))
            .hint("nothing was changed; wait for the leader, or select other partitions")),
        None => Ok(()),
    }
}

/// Looks up one offset of each partition. Unlike [`Session::offsets`], it leaves no partition out.
pub(crate) async fn lookup(
    session: &Session,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
    let requested = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
    let listed = session.admin().list_offsets(requested, isolation).await?.into_iter();
    let offsets = listed.map(|(partition, listed)| match listed {
        Ok(listed) => Ok((partition, listed.offset)),
        Err(error) => Err(Failure::with_context(format!("cannot find the offsets of {partition}"), error)),
    });
    offsets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selections() {
        let read =
            |text: &str| text.parse::<Selection>().map(|selection| (selection.topic, selection.partitions));
        assert_eq!(read("orders"), Ok(("orders".to_owned(), None)));
        assert_eq!(read("orders:4,0,2-3,2"), Ok(("orders".to_owned(), Some(vec![0, 2, 3, 4]))));
        for bad in ["", "orders:", "orders:x", "orders:3-1", "orders:-1", "orders:1-99999999"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn positions() {
        let cases = [
            ("earliest", Position::Earliest),
            ("End", Position::Latest),
            ("0", Position::Offset(0)),
            ("1234", Position::Offset(1234)),
            ("-10", Position::Last(10)),
            ("@1769860800000", Position::Time(1_769_860_800_000)),
            ("2026-01-31T12:00:00Z", Position::Time(1_769_860_800_000)),
        ];
        for (text, position) in cases {
            assert_eq!(text.parse(), Ok(position), "{text}");
        }
        assert!(matches!("90m".parse(), Ok(Position::Time(_))));
        assert!("soon".parse::<Position>().is_err());
    }
}
