//! The last records of a topic as text. They come from this broker's replica if it is in sync, otherwise from the leader.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_log::TransactionMarker;
use millrace_partitions::{Failure, FetchIsolation, Partition};
use millrace_protocol::records::{Batch, Batches};
use millrace_service::Service;
use serde_json::{Value, json};

use super::RecordsQuery;
use super::view::View;
use crate::fetcher::{Fetcher, Visibility, with_visibility};

/// Maximum number of records in a response.
const RECORDS_MAX: usize = 50;
/// Keys and values are cut at this size.
const TEXT_BYTES_MAX: usize = 8 << 10;
/// Headers after this number are left out.
const HEADERS_MAX: usize = 20;
/// Maximum size of one read from the log, unless the first batch is larger.
const READ_BYTES_MAX: usize = 1 << 20;
/// Maximum size of all batches that are read for a response.
const TOTAL_BYTES_MAX: usize = 32 << 20;
/// Maximum number of partitions with records that are read for a response.
const PARTITIONS_MAX: usize = 100;
/// The limits for other brokers: the size of one fetch unless the first batch is larger, of all fetches, and of a decompressed
/// batch, and the time for all fetches.
const FETCH_BYTES_MAX: i32 = 64 << 10;
const FETCHED_BYTES_MAX: usize = 8 << 20;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the records of a partition are.
enum Source {
    Local(Arc<Partition>),
    Fetched { index: i32, offsets: Range<i64>, batches: Vec<(Batch, Visibility)> },
}

/// The last records that match the query, the newest first.
pub(super) async fn last_records(
    service: &Service,
    view: &View,
    query: &RecordsQuery,
) -> Result<Value, Failure> {
    let (image, topic, before) = (service.metadata.load(), query.topic.as_str(), query.before);
    let partitions = image.topics.by_name(topic).into_iter().flat_map(|topic| topic.partitions.iter());
    let partitions: Vec<_> =
        partitions.filter(|(index, _)| query.partition.is_none_or(|it| it == **index)).collect();
    let count = partitions.len();
    let mut fetcher = Fetcher::new(service, &image, FETCH_TIMEOUT);
    let mut bytes_left = FETCHED_BYTES_MAX;
    let (mut replicas, mut empty, mut unavailable) = (Vec::new(), 0, 0);
    for (&index, partition) in partitions {
        if replicas.len() == PARTITIONS_MAX || bytes_left == 0 {
            break;
        }
        let local =
            service.partitions.replica(topic, index).ok().filter(|_| partition.isr.contains(&view.node_id));
        match (local, view.log(topic, index)) {
            (Some(local), _) if local.high_watermark() <= local.log_start_offset() => empty += 1,
            (Some(local), _) => replicas.push(Source::Local(local)),
            (None, Some(log)) => {
                let offsets = last_offsets(log.start..log.end, before);
                match fetch(&mut fetcher, log.leader, (topic, index), &offsets, &mut bytes_left).await {
                    Some(batches) if batches.is_empty() => empty += 1,
                    Some(batches) => replicas.push(Source::Fetched { index, offsets, batches }),
                    None => unavailable += 1,
                }
            }
            (None, None) => unavailable += 1,
        }
    }
    let (records, read) = service.cpu_pool.run(move || read(&replicas, before)).await?;
    Ok(json!({
        "partitions_read": read + empty,
        "partitions_unavailable": unavailable,
        "partitions_skipped": count - read - empty - unavailable,
        "records": records,
    }))
}

/// The offsets to show of a log. Only those before `before`, if there is one.
fn last_offsets(log: Range<i64>, before: Option<i64>) -> Range<i64> {
    let end = before.unwrap_or(i64::MAX).min(log.end);
    log.start.max(end.saturating_sub(RECORDS_MAX as i64))..end
}

/// The batches with these offsets; `None` if the leader does not return them.
async fn fetch(
    fetcher: &mut Fetcher<'_>,
    leader: i32,
    partition: (&str, i32),
    offsets: &Range<i64>,
    bytes_left: &mut usize,
) -> Option<Vec<(Batch, Visibility)>> {
    let (mut batches, mut offset) = (Vec::new(), offsets.start);
    while offset < offsets.end && *bytes_left > 0 {
        let fetched = fetcher.fetch(leader, partition, offset, FETCH_BYTES_MAX).await?;
        let Some((last, _)) = fetched.last() else { break };
        offset = last.header.next_offset();
        *bytes_left = bytes_left.saturating_sub(fetched.iter().map(|(batch, _)| batch.bytes.len()).sum());
        batches.extend(fetched.into_iter().filter(|(batch, _)| batch.header.base_offset < offsets.end));
    }
    Some(batches)
}

/// Returns the records, and the number of partitions that were read. Blocks on the disk and decompresses.
fn read(replicas: &[Source], before: Option<i64>) -> Result<(Vec<Value>, usize), Failure> {
    let mut records = Vec::new();
    let mut bytes_left = TOTAL_BYTES_MAX;
    let mut partitions_read = 0;
    for source in replicas {
        if bytes_left == 0 {
            break;
        }
        partitions_read += 1;
        let first = records.len();
        match source {
            Source::Local(partition) => read_partition(partition, before, &mut bytes_left, &mut records)?,
            Source::Fetched { index, offsets, batches } => {
                for batch in batches {
                    read_batch(*index, batch, offsets, DECOMPRESSED_BYTES_MAX, &mut records)?;
                }
            }
        }
        // A partition stays in the order of its offsets. Markers have the broker's time, and records that of their producer.
        let mut newest_ms = i64::MIN;
        for ((timestamp_ms, ..), _) in &mut records[first..] {
            newest_ms = newest_ms.max(*timestamp_ms);
            *timestamp_ms = newest_ms;
        }
        records.sort_by(|(a, _), (b, _)| b.cmp(a));
        records.truncate(RECORDS_MAX);
    }
    Ok((records.into_iter().map(|(_, record)| record).collect(), partitions_read))
}

/// Timestamp, partition and offset, by which records are sorted.
type Position = (i64, i32, i64);

fn read_partition(
    partition: &Partition,
    before: Option<i64>,
    bytes_left: &mut usize,
    records: &mut Vec<(Position, Value)>,
) -> Result<(), Failure> {
    let offsets = last_offsets(partition.log_start_offset()..partition.high_watermark(), before);
    let decompressed_max = partition.log().config().message.decompressed_max_bytes as usize;
    let mut offset = offsets.start;
    while offset < offsets.end && *bytes_left > 0 {
        let (range, aborted) = match partition.read_committed(offset, READ_BYTES_MAX, true)? {
            Some((range, aborted)) => (range, Some(aborted)),
            None => match partition.read(offset, READ_BYTES_MAX, true, FetchIsolation::HighWatermark)? {
                Some(range) => (range, None),
                None => break,
            },
        };
        let bytes = range.read_to_bytes()?;
        *bytes_left = bytes_left.saturating_sub(bytes.len());
        let batches = Batches::new(bytes).complete().collect::<Result<Vec<_>, _>>();
        let batches = batches.map_err(|error| Failure::from_records(&error))?;
        for batch in with_visibility(batches, aborted) {
            offset = batch.0.header.next_offset();
            read_batch(partition.index(), &batch, &offsets, decompressed_max, records)?;
            if offset >= offsets.end {
                break;
            }
        }
    }
    Ok(())
}

fn read_batch(
    index: i32,
    (batch, visibility): &(Batch, Visibility),
    offsets: &Range<i64>,
    decompressed_bytes_max: usize,
    records: &mut Vec<(Position, Value)>,
) -> Result<(), Failure> {
    let header = &batch.header;
    let producer_id = header.attributes.is_transactional().then_some(header.producer_id);
    if header.attributes.is_control() {
        if let Some(marker) =
            TransactionMarker::parse(batch).filter(|_| offsets.contains(&header.base_offset))
        {
            let json = json!({
                "partition": index,
                "offset": header.base_offset,
                "timestamp_ms": header.max_timestamp,
                "key": null,
                "value": null,
                "value_bytes": null,
                "headers": [],
                "producer_id": producer_id,
                "marker": if marker.is_commit { "commit" } else { "abort" },
            });
            records.push(((header.max_timestamp, index, header.base_offset), json));
        }
        return Ok(());
    }
    let body = batch.body(decompressed_bytes_max).map_err(|error| Failure::from_records(&error))?;
    for record in body.refs() {
        let record = record.map_err(|error| Failure::from_records(&error))?;
        if !offsets.contains(&record.offset) {
            continue;
        }
        let headers =
            record.headers().take(HEADERS_MAX).map(|(key, value)| json!([text(Some(key)), text(value)]));
        let json = json!({
            "partition": index,
            "offset": record.offset,
            "timestamp_ms": record.timestamp_ms,
            "key": text(record.key),
            "value": text(record.value),
            "value_bytes": record.value.map(<[u8]>::len),
            "headers": headers.collect::<Vec<_>>(),
            "producer_id": producer_id,
            "aborted": *visibility == Visibility::Aborted,
            "unstable": *visibility == Visibility::Unstable,
        });
        records.push(((record.timestamp_ms, index, record.offset), json));
    }
    Ok(())
}

/// The first bytes as text. Bytes that are not UTF-8 are replaced.
fn text(bytes: Option<&[u8]>) -> Option<String> {
    let bytes = bytes?;
    let mut end = bytes.len().min(TEXT_BYTES_MAX);
    // Do not cut a character in two.
    while end < bytes.len() && end > 0 && bytes[end] & 0b1100_0000 == 0b1000_0000 {
        end -= 1;
    }
    Some(String::from_utf8_lossy(&bytes[..end]).into_owned())
}
