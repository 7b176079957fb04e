//! The search of the page. Each request does one small step and returns where the next begins, so the broker keeps no state, and a
//! search stops when the browser stops asking. This module reads one partition after the other, from the oldest record on.

mod newest;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::search::{Condition, Filter, Pattern, is_pattern};
use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::image::ClusterImage;
use millrace_partitions::{Failure, FetchIsolation};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{Batch, RecordRef};
use millrace_runtime::blocking;
use millrace_schemas::Decoded;
use millrace_service::{Principal, ReadableSchemas, Reader, RecordDecoder, Service, Visibility};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::records::{DECOMPRESSED_BYTES_MAX, FETCH_TIMEOUT, READ_BYTES_MAX, RECORDS_MAX, record_json};
use super::view::View;
use super::{may_describe_topic, schemas};

/// A step ends with the first batch after this time.
const STEP_TIME: Duration = Duration::from_millis(100);
/// After a step, all searches pause this many times as long as it took, so that they use at most a quarter of a core.
pub(super) const PAUSE_FACTOR: u32 = 3;
/// Without a filter, a longer step has usually waited for a leader or for the object store.
pub(super) const BROWSING_PAUSE_MAX: Duration = STEP_TIME.saturating_mul(PAUSE_FACTOR);
/// A step reads at most this number of partitions, and names at most this number of topics that the user may not read.
const NAMES_MAX: usize = 100;
/// No topic has a longer name.
const PATTERN_BYTES_MAX: usize = 249;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SearchQuery {
    /// A name or a pattern.
    topics: String,
    partition: Option<i32>,
    key: Option<String>,
    header: Option<String>,
    contains: Option<String>,
    field: Option<String>,
    from_ms: Option<i64>,
    to_ms: Option<i64>,
    from_offset: Option<i64>,
    to_offset: Option<i64>,
    #[serde(default)]
    isolation: Isolation,
    /// `next` of the previous response.
    next: Option<String>,
    /// For [`Action::Newest`]: cursors with offsets, separated by commas.
    #[serde(default)]
    ranges: String,
    /// For [`Action::Newest`]: leaves out the offsets from the first record at `to_ms` on, in which matches are rare.
    #[serde(default)]
    skip_later: bool,
    /// For [`Action::Newest`]: adds each record in full.
    #[serde(default)]
    whole: bool,
    /// With `whole`: keeps the bytes of keys and values that have a schema.
    #[serde(default)]
    raw: bool,
}

/// As a consumer's `isolation.level`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Isolation {
    #[default]
    ReadCommitted,
    ReadUncommitted,
}

impl Isolation {
    fn includes(self, visibility: Visibility) -> bool {
        self == Self::ReadUncommitted || visibility == Visibility::Stable
    }
}

/// What a request does.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    /// A step from the oldest record on.
    Oldest,
    /// Lists the offsets to search.
    Ranges,
    /// A step from the ends of such offsets back.
    Newest,
}

/// A query that has been checked.
pub(super) struct Search {
    query: SearchQuery,
    filter: Arc<Filter>,
    cursor: Option<Cursor>,
}

/// A partition, and the offsets that are left of it: `TOPIC:PARTITION:START:END`, or `TOPIC:PARTITION` before its first step.
struct Cursor {
    topic: String,
    index: i32,
    offsets: Option<Range<i64>>,
}

impl Cursor {
    fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.splitn(4, ':').collect();
        let offset = |text: &str| text.parse::<i64>().ok().filter(|offset| *offset >= 0);
        let offsets = match parts[..] {
            [_, _] => None,
            [_, _, start, end] => Some(offset(start)?..offset(end)?),
            _ => return None,
        };
        Some(Self { topic: parts[0].to_owned(), index: parts[1].parse().ok()?, offsets })
    }
}

/// The result of a step.
struct Step {
    schemas: ReadableSchemas,
    records: Vec<Value>,
    /// The number of offsets that were searched.
    searched: i64,
}

impl Search {
    pub(super) fn new(query: SearchQuery) -> Result<Self, String> {
        if query.topics.is_empty() || query.topics.len() > PATTERN_BYTES_MAX {
            return Err(format!("topics: expected a name or pattern of 1 to {PATTERN_BYTES_MAX} characters"));
        }
        let parse = |name: &str, text: &Option<String>, parse: fn(&str) -> Result<Condition, String>| {
            text.as_deref().map(|text| parse(text).map_err(|reason| format!("{name}: {reason}")))
        };
        let conditions = [
            parse("key", &query.key, Condition::key),
            parse("header", &query.header, Condition::header),
            parse("contains", &query.contains, Condition::contains),
            parse("field", &query.field, Condition::field),
        ];
        let conditions = conditions.into_iter().flatten().collect::<Result<_, _>>()?;
        for (from, to) in [(query.from_ms, query.to_ms), (query.from_offset, query.to_offset)] {
            if to.is_some() && from >= to {
                return Err("to: the end of the range must be after its start".to_owned());
            }
        }
        let cursor =
            query.next.as_deref().map(|text| Cursor::parse(text).ok_or("next: it is not from a response"));
        let filter = Arc::new(Filter { conditions, from_ms: query.from_ms, to_ms: query.to_ms });
        Ok(Self { cursor: cursor.transpose()?, query, filter })
    }

    pub(super) fn topics(&self) -> &str {
        &self.query.topics
    }

    /// Whether it only shows the newest records of one topic, or one record.
    pub(super) fn is_browsing(&self, action: Action) -> bool {
        !matches!(action, Action::Oldest) && !self.is_filtered() && !is_pattern(self.topics())
    }

    /// Whether it takes end offsets from the report of a running broker. With an old report, it would miss the newest records.
    pub(super) fn needs_remote_ends(&self, action: Action, image: &ClusterImage, view: &View) -> bool {
        let pattern = Pattern::from(self.topics());
        let topics = image.topics.iter().filter(|topic| pattern.matches_topic(&topic.name));
        let mut partitions = topics.flat_map(|topic| topic.partitions.values());
        !matches!(action, Action::Newest)
            && partitions.any(|partition| {
                !partition.isr.contains(&view.node_id)
                    && partition.leader >= 0
                    && !view.is_unreachable(partition.leader)
            })
    }

    fn is_filtered(&self) -> bool {
        !self.filter.conditions.is_empty() || self.filter.from_ms.or(self.filter.to_ms).is_some()
    }

    /// Fails if the query does not suit the action.
    pub(super) async fn run(
        &self,
        action: Action,
        service: &Service,
        principal: &Principal,
        view: &View,
    ) -> Result<Value, String> {
        match action {
            Action::Oldest => Ok(self.step(service, principal, view).await),
            Action::Ranges => blocking::in_place(|| self.ranges(service, principal, view)),
            Action::Newest => self.step_back(service, principal, view).await,
        }
    }

    /// Does the next step.
    async fn step(&self, service: &Service, principal: &Principal, view: &View) -> Value {
        let schemas = schemas::readable(service, principal, view).await;
        let (image, deadline) = (service.image(), Instant::now() + STEP_TIME);
        let (partitions, denied) = blocking::in_place(|| self.partitions(&image, principal));
        let position = self.cursor.as_ref().map(|cursor| (cursor.topic.as_str(), cursor.index));
        let left = &partitions[partitions.partition_point(|partition| Some(*partition) < position)..];
        let mut reader = service.reader(principal, &image, FETCH_TIMEOUT);
        let blocked = self.cursor.is_none().then(|| blocking::in_place(|| self.blocked(&reader, view, left)));
        let (mut step, mut problems, mut next, mut remaining) =
            (Step { schemas, records: Vec::new(), searched: 0 }, Vec::new(), None, 0_i64);
        for (number, &(topic, index)) in left.iter().enumerate() {
            let is_over =
                number == NAMES_MAX || step.records.len() == RECORDS_MAX || Instant::now() >= deadline;
            if next.is_some() || (number > 0 && is_over) {
                next.get_or_insert_with(|| format!("{topic}:{index}"));
                let offsets = view.log(topic, index).map(|log| self.offsets_in(log.start..log.end));
                remaining = remaining.saturating_add(offsets.map_or(0, |it| it.end - it.start));
                continue;
            }
            match self.read(service, view, &mut reader, (topic, index), deadline, &mut step).await {
                Ok(offsets) if offsets.is_empty() => {}
                Ok(Range { start, end }) => {
                    next = Some(format!("{topic}:{index}:{start}:{end}"));
                    remaining = end - start;
                }
                Err(failure) => {
                    problems.push(json!({ "topic": topic, "partition": index, "reason": reason(failure) }));
                }
            }
        }
        json!({
            "records": step.records,
            "searched": step.searched,
            "remaining": remaining,
            "next": next,
            "partitions": partitions.len(),
            "problems": problems,
            "denied_topics": denied,
            "open_transactions": blocked.unwrap_or_default(),
        })
    }

    /// The sorted partitions to search, and the topics that the user may see but not read.
    fn partitions<'a>(
        &self,
        image: &'a ClusterImage,
        principal: &Principal,
    ) -> (Vec<(&'a str, i32)>, Vec<&'a str>) {
        let (pattern, access) = (Pattern::from(self.topics()), &principal.access);
        let (mut partitions, mut denied) = (Vec::new(), Vec::new());
        for topic in image.topics.iter() {
            let name: &str = &topic.name;
            if !pattern.matches_topic(name) {
                continue;
            }
            if access.allows(Operation::READ, Resource::topic(name)) {
                let indexes = topic
                    .partitions
                    .keys()
                    .filter(|index| self.query.partition.is_none_or(|it| it == **index));
                partitions.extend(indexes.map(|index| (name, *index)));
            } else if denied.len() < NAMES_MAX && may_describe_topic(access, name) {
                denied.push(name);
            }
        }
        partitions.sort_unstable();
        (partitions, denied)
    }

    fn offsets_in(&self, log: Range<i64>) -> Range<i64> {
        let start = log.start.max(self.query.from_offset.unwrap_or(0));
        start..log.end.min(self.query.to_offset.unwrap_or(i64::MAX)).max(start)
    }

    /// The offset at which an open transaction ends the search of a partition.
    fn stable_end(&self, reader: &Reader<'_>, view: &View, (topic, index): (&str, i32)) -> Option<i64> {
        if self.query.isolation == Isolation::ReadUncommitted {
            return None;
        }
        let Some(replica) = reader.replica(topic, index) else {
            return view.stable_ends.get(&(view.image.topics.by_name(topic)?.id, index)).copied();
        };
        // In this order, records that arrive meanwhile do not look like a transaction.
        let end = replica.high_watermark();
        Some(replica.upper_bound(FetchIsolation::LastStable)).filter(|stable_end| *stable_end < end)
    }

    /// The offsets of a partition's `log` that the search reads.
    fn readable(
        &self,
        reader: &Reader<'_>,
        view: &View,
        partition: (&str, i32),
        log: Range<i64>,
    ) -> Range<i64> {
        self.offsets_in(log.start..log.end.min(self.stable_end(reader, view, partition).unwrap_or(i64::MAX)))
    }

    /// The first partitions whose search ends early, at an open transaction.
    fn blocked(&self, reader: &Reader<'_>, view: &View, partitions: &[(&str, i32)]) -> Vec<Value> {
        let blocked = partitions.iter().filter_map(|&(topic, index)| {
            let offset = self.stable_end(reader, view, (topic, index))?;
            let is_early = self.query.to_offset.is_none_or(|end| offset < end);
            is_early.then(|| json!({ "topic": topic, "partition": index, "offset": offset }))
        });
        blocked.take(NAMES_MAX).collect()
    }

    /// Searches a partition until the step is over, and returns the offsets that are left.
    async fn read(
        &self,
        service: &Service,
        view: &View,
        reader: &mut Reader<'_>,
        (topic, index): (&str, i32),
        deadline: Instant,
        step: &mut Step,
    ) -> Result<Range<i64>, Failure> {
        let (log, decompressed_bytes_max) = log_of(reader, view, topic, index)?;
        let cursor = self.cursor.as_ref().filter(|cursor| cursor.topic == topic && cursor.index == index);
        let mut offsets = match cursor.and_then(|cursor| cursor.offsets.clone()) {
            Some(offsets) => offsets.start.max(log.start)..offsets.end,
            None => {
                let mut offsets = self.readable(reader, view, (topic, index), log);
                // Without an answer the search only takes longer, because the filter compares the times too.
                if let Some(from_ms) = self.query.from_ms.filter(|ms| *ms > 0 && !offsets.is_empty()) {
                    let found = reader.offset_at((topic, index), from_ms, FETCH_TIMEOUT).await;
                    offsets.start = offsets.start.max(found.map_or(0, |found| found.unwrap_or(offsets.end)));
                }
                offsets
            }
        };
        while !offsets.is_empty() {
            let batches =
                reader.read((topic, index), offsets.start, READ_BYTES_MAX).await?.into_batches().await?;
            let (filter, range) = (Arc::clone(&self.filter), offsets.clone());
            let records_max = RECORDS_MAX - step.records.len();
            let schemas = step.schemas.clone().of_topic(topic);
            let isolation = self.query.isolation;
            let limits = Limits { records: records_max, decompressed_bytes_max, deadline, isolation };
            let work = move || {
                let mut records = Vec::new();
                let position = select(&filter, &schemas, index, &batches, range, &limits, &mut records);
                (records, position)
            };
            let (records, position) = service.compute(work).await;
            step.records.extend(records.into_iter().map(|mut record| {
                record["topic"] = topic.into();
                record
            }));
            let position = position?;
            step.searched += position - std::mem::replace(&mut offsets.start, position);
            if step.records.len() == RECORDS_MAX || Instant::now() >= deadline {
                break;
            }
        }
        Ok(offsets)
    }
}

/// The offsets of a partition, and the largest size of a decompressed batch.
fn log_of(reader: &Reader<'_>, view: &View, topic: &str, index: i32) -> Result<(Range<i64>, usize), Failure> {
    if let Some(replica) = reader.replica(topic, index) {
        let bytes_max = replica.log().config().message.decompressed_max_bytes as usize;
        return Ok((replica.log_start_offset()..replica.high_watermark(), bytes_max));
    }
    let log = view.log(topic, index).ok_or_else(|| {
        Failure::new(ErrorCode::LEADER_NOT_AVAILABLE, "It has no leader, or its leader has not answered.")
    })?;
    Ok((log.start..log.end, DECOMPRESSED_BYTES_MAX))
}

fn reason(Failure { code, message, .. }: Failure) -> String {
    message.unwrap_or_else(|| code.message().to_owned())
}

/// The decoded parts of a record, if it matches. Fails if that depends on a schema that cannot be read now.
fn matches(
    filter: &Filter,
    schemas: &ReadableSchemas,
    decoder: &mut RecordDecoder<'_>,
    record: &RecordRef<'_>,
) -> Result<Option<Decoded>, Failure> {
    let decoded = decoder.decode(record);
    if let Some(reason) = schemas.outage()
        && !filter.conditions.is_empty()
        && matches!((&decoded.key, &decoded.value), (Some(Err(_)), _) | (_, Some(Err(_))))
    {
        let message = format!("the schema registry is not available: {reason}");
        return Err(Failure::new(ErrorCode::LEADER_NOT_AVAILABLE, message));
    }

    let is_match = {
        let alternatives = decoder.alternatives(record);
        let [keys, values] = decoded.forms([record.key, record.value], &alternatives);
        filter.matches(record.timestamp_ms, &keys, &values, &record.headers())
    };
    Ok(is_match.then_some(decoded))
}

struct Limits {
    records: usize,
    decompressed_bytes_max: usize,
    deadline: Instant,
    isolation: Isolation,
}

/// Adds the records that match, also those before a failure, and returns the offset after the last one that was compared. Decompresses.
fn select(
    filter: &Filter,
    schemas: &ReadableSchemas,
    index: i32,
    batches: &[(Batch, Visibility)],
    offsets: Range<i64>,
    limits: &Limits,
    records: &mut Vec<Value>,
) -> Result<i64, Failure> {
    // Without batches, compaction has removed the rest.
    let mut position = offsets.end;
    let mut decoder = schemas.decoder_for_people();
    for (batch, visibility) in batches {
        if !batch.header.attributes.is_control() && limits.isolation.includes(*visibility) {
            let body = batch.check_crc().and_then(|()| batch.body(limits.decompressed_bytes_max));
            let body = body.map_err(|error| Failure::from(error.in_batch(&batch.header)))?;
            for record in body.refs() {
                let record = record.map_err(|error| Failure::from(error.in_batch(&batch.header)))?;
                if !offsets.contains(&record.offset) {
                    continue;
                }
                if let Some(decoded) = matches(filter, schemas, &mut decoder, &record)? {
                    records.push(record_json(index, &batch.header, *visibility, &record, &decoded));
                }
                if records.len() == limits.records || decoder.is_exhausted() {
                    return Ok(record.offset + 1);
                }
            }
        }
        position = batch.header.next_offset().clamp(offsets.start + 1, offsets.end);
        if position == offsets.end || Instant::now() >= limits.deadline {
            break;
        }
    }
    Ok(position)
}
