//! The options that select records, and the offsets and topics that they mean.

use std::collections::BTreeMap;

use clap::Args;
use millrace_client::search::{Condition, Filter, Pattern, is_pattern, offset_doubt};
use millrace_client::{ConsumerRecord, IsolationLevel, OffsetSpec, Target, TopicPartition, units};
use millrace_metadata::acls::Operation;
use millrace_protocol::messages::metadata::MetadataRequest;

use super::codecs::{Decoding, RecordDecoder};
use super::payload;
use super::position::{Position, Ranges, Selection, lookup};
use super::tail::tail_offsets;
use crate::session::Session;
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;

#[derive(Debug, Clone, Args)]
pub(crate) struct FilterArgs {
    /// Only records with this key; 0xff00 also means these bytes
    #[arg(long, value_name = "KEY", value_parser = Condition::key, allow_negative_numbers = true)]
    key: Option<Condition>,
    /// Only records with this header; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = Condition::header)]
    header: Vec<Condition>,
    /// Only records with this text in the key, the value or a header, in any case; can be repeated
    #[arg(long, value_name = "TEXT", value_parser = Condition::contains, allow_negative_numbers = true)]
    #[arg(alias = "grep")]
    contains: Vec<Condition>,
    /// Only JSON values with this field, such as customer.id=7, 'n!=7' or 'n>=7'; can be repeated
    #[arg(long, value_name = "PATH=VALUE", value_parser = Condition::field)]
    field: Vec<Condition>,
}

impl FilterArgs {
    pub(crate) fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.key.iter().chain(&self.header).chain(&self.contains).chain(&self.field)
    }

    /// Times are compared with each record, because timestamps need not rise with the offsets.
    pub(crate) fn filter(
        &self,
        from: Position,
        to: Position,
        screen: &mut Screen<'_>,
    ) -> Result<Filter, Failure> {
        for doubt in self.conditions().filter_map(|condition| condition.doubt(&units::local())) {
            screen.warn(doubt);
        }

        let is_reversed = match (from, to) {
            (Position::Time(from), Position::Time(to)) | (Position::Offset(from), Position::Offset(to)) => {
                from >= to
            }
            (Position::Last(from), Position::Last(to)) => from <= to,
            _ => false,
        };
        if is_reversed {
            return Err(Failure::usage("--to must be after --from")
                .hint("the range ends before --to, so --from 5 --to 6 is one record"));
        }
        let time = |position| if let Position::Time(ms) = position { Some(ms) } else { None };
        Ok(Filter { conditions: self.conditions().cloned().collect(), from_ms: time(from), to_ms: time(to) })
    }
}

/// Applies a filter to the bytes of records, and to the JSON of those with schemas.
pub(crate) struct Selector<'a> {
    filter: Filter,
    decoder: Option<RecordDecoder<'a>>,
    /// `None` before the first record.
    has_matched: Option<bool>,
    has_skipped_tombstone: bool,
    /// Whether a field is compared, until the first warning.
    warns_of_nan: bool,
}

impl<'a> Selector<'a> {
    pub(crate) fn new(session: &'a Session, filter: Filter) -> Self {
        Self {
            decoder: (!filter.conditions.is_empty())
                .then(|| RecordDecoder::new(session, Decoding::Automatic)),
            has_matched: None,
            has_skipped_tombstone: false,
            warns_of_nan: filter
                .conditions
                .iter()
                .any(|condition| condition.to_string().starts_with("field ")),
            filter,
        }
    }

    /// Gets the schemas that these records name. Without an answer of the registry, the filter would miss records.
    pub(crate) async fn load(&mut self, records: &[ConsumerRecord]) -> Result<(), Failure> {
        let Some(decoder) = &mut self.decoder else { return Ok(()) };
        decoder.load(records).await;
        decoder.check_loaded()
    }

    /// Needs [`Self::load`] first.
    pub(crate) fn matches(&mut self, record: &ConsumerRecord, screen: &mut Screen<'_>) -> bool {
        let decoded = self.decoder.as_mut().map(|decoder| decoder.decode(record, screen)).unwrap_or_default();
        let alternatives =
            self.decoder.as_ref().map(|decoder| decoder.alternatives(record)).unwrap_or_default();
        let [keys, values] = decoded.forms([record.key.as_deref(), record.value.as_deref()], &alternatives);
        let headers = payload::header_bytes(&record.headers);
        let is_match = self.filter.matches(record.timestamp_ms, &keys, &values, &headers);
        self.has_matched = self.has_matched.max(Some(is_match));
        self.has_skipped_tombstone |= !is_match && record.value.is_none();
        if !is_match && self.warns_of_nan && record.value.as_deref().is_some_and(has_nan) {
            self.warns_of_nan = false;
            let (partition, offset) = (&record.partition, record.offset);
            screen.warn(format!(
                "--field leaves out {partition}@{offset} and others like it, because NaN and Infinity are not JSON"
));
        }
        is_match
    }

    /// Warns of what a copy or a file lacks.
    pub(crate) fn finish(&self, is_compacted: bool, screen: &mut Screen<'_>) {
        if self.has_matched == Some(false) {
            screen.warn("no record in the range matches the filter");
        } else if is_compacted && self.has_skipped_tombstone {
            screen.warn("the filter has left out tombstones, so deleted keys may have values again");
        }
    }
}

/// Python's `json.dumps` writes such numbers.
fn has_nan(value: &[u8]) -> bool {
    str::from_utf8(value).is_ok_and(|text| {
        text.starts_with(['{', '['])
            && (text.contains("NaN") || text.contains("Infinity"))
            && serde_json::from_str::<serde::de::IgnoredAny>(text).is_err()
    })
}

/// Warns of a start beyond all partitions, and of such an end if it looks like a time.
pub(crate) fn warn_of_missing_offsets(
    ranges: &Ranges,
    positions: (Position, Position),
    screen: &mut Screen<'_>,
) {
    let Some(end) = ranges.values().map(|range| range.end).max() else { return };
    let warning = match positions {
        (Position::Offset(offset), _) if end < offset => offset_doubt(offset, end)
            .or_else(|| Some(format!("all partitions end before the offset {offset}"))),
        (_, Position::Offset(offset)) => offset_doubt(offset, end),
        _ => None,
    };
    if let Some(warning) = warning {
        screen.warn(warning);
    }
}

/// Replaces each pattern with the topics that match it. Warns of those that the user may see but not read.
pub(crate) async fn expand_patterns(
    session: &Session,
    selections: Vec<Selection>,
    screen: &mut Screen<'_>,
) -> Result<Vec<Selection>, Failure> {
    let (patterns, mut expanded): (Vec<_>, Vec<_>) =
        selections.into_iter().partition(|it| is_pattern(&it.topic));
    if patterns.is_empty() {
        return Ok(expanded);
    }
    let request = |version| MetadataRequest {
        topics: None,
        include_topic_authorized_operations: version >= 8,
        ..MetadataRequest::default()
    };
    let topics = session.client().send_with(Target::Any, request).await?.topics;
    for Selection { topic: pattern, partitions } in patterns {
        let (wanted, count, mut denied) = (Pattern::from(&*pattern), expanded.len(), Vec::new());
        for topic in &topics {
            let Some(name) = topic.name.clone().filter(|name| wanted.matches_topic(name)) else {
                continue;
            };
            // Negative if the broker does not tell (KIP-430).
            let operations = topic.topic_authorized_operations;
            if operations < 0 || operations & (1 << Operation::READ.0) != 0 {
                expanded.push(Selection { topic: name, partitions: partitions.clone() });
            } else {
                denied.push(name);
            }
        }
        if !denied.is_empty() {
            denied.sort();
            screen.warn(format!("left out, because the user may not read them: {}", denied.join(", ")));
        }
        if expanded.len() == count {
            return Err(Failure::new(format!("no topic that the user may read matches '{pattern}'"))
                .hint("in a pattern, * means any text and ? one character; it is not a regular expression"));
        }
    }
    Ok(expanded)
}

/// The offsets that exist between two positions. A time as `to` leaves the rest to the [`Filter`].
pub(crate) async fn ranges(
    session: &Session,
    partitions: &[TopicPartition],
    (from, to): (Position, Position),
    isolation: IsolationLevel,
) -> Result<Ranges, Failure> {
    let starts = lookup(session, partitions, OffsetSpec::Earliest, isolation).await?;
    // Before the time, so that "all records are older" is true for all records before this end.
    let ends = lookup(session, partitions, OffsetSpec::Latest, isolation).await?;
    let logs = Ranges::from_iter(starts.into_iter().map(|(partition, start)| {
        let end = ends.get(&partition).map_or(start, |end| start.max(*end));
        (partition, start..end)
    }));
    let at_to = match to {
        Position::Last(count) => tail_offsets(session, &logs, count, isolation).await?,
        _ => BTreeMap::new(),
    };
    let at_from = match from {
        Position::Last(count) => tail_offsets(session, &logs, count, isolation).await?,
        // Negative timestamps have other meanings in the request.
        Position::Time(ms) => {
            lookup(session, partitions, OffsetSpec::Timestamp(ms.max(0)), isolation).await?
        }
        _ => BTreeMap::new(),
    };
    let ranges = logs.into_iter().map(|(partition, log)| {
        let first = from.within(&log, at_from.get(&partition).copied());
        let end = to.within(&log, at_to.get(&partition).copied());
        (partition, first..end.max(first))
    });
    Ok(ranges.collect())
}

/// Warns if `ranges` end at an open transaction, where a read of committed records stops.
pub(crate) async fn warn_of_open_transactions(
    session: &Session,
    ranges: &Ranges,
    consequence: &str,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let partitions = Vec::from_iter(ranges.keys().cloned());
    let ends = lookup(session, &partitions, OffsetSpec::Latest, IsolationLevel::ReadUncommitted).await?;
    let stable_ends = lookup(session, &partitions, OffsetSpec::Latest, IsolationLevel::ReadCommitted).await?;
    for (partition, stable_end) in stable_ends {
        let is_limit = ranges.get(&partition).is_some_and(|range| range.end == stable_end);
        if is_limit && ends.get(&partition) > Some(&stable_end) {
            screen.warn(format!(
                "the records of {partition} from offset {stable_end} on {consequence}, because a transaction is open there"
            ));
        }
    }
    Ok(())
}
