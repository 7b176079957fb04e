//! Compares the replicas of a partition on the simulated disks with each other, and with what was written.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use millrace_log::disk::read_file;
use millrace_protocol::records::{Batch, Batches, crc32c};
use millrace_tests::records::without_aborted;

use super::cluster::Cluster;
use super::network::HostId;

/// The directory of the metadata log.
pub(super) const METADATA: &str = "__cluster_metadata-0";

/// The latest value of each key that is not deleted.
pub(super) type Table = BTreeMap<Bytes, Bytes>;

/// What the log cleaner or a coordinator may do to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cleanup {
    Nothing,
    Compact,
    /// Each replica may start at another offset. The deleted records before it stay in their segment, and are not repaired.
    Prune,
}

/// The batches of a replica, or its first damage.
pub(super) fn valid_batches(cluster: &Cluster, id: HostId, partition: &str) -> Result<Vec<Batch>, String> {
    valid_batches_from(cluster, id, &cluster.segments(id, partition), 0)
}

/// As [`valid_batches`], without the batches before the one that has the replica's start offset.
fn undeleted_batches(cluster: &Cluster, id: HostId, partition: &str) -> Result<Vec<Batch>, String> {
    let Some(start) = start_offset(cluster, id, partition) else {
        return valid_batches(cluster, id, partition);
    };
    let has_start = |batch: Batch| {
        batch.check_crc().is_ok() && batch.header.base_offset <= start && start < batch.header.next_offset()
    };
    let segments = cluster.segments(id, partition);
    // The search goes backwards, because the length of a deleted batch may be damaged.
    let found = segments.iter().enumerate().rev().find_map(|(index, segment)| {
        let bytes = cluster.read(id, segment);
        let batch_at = |position: usize| Batches::new(bytes.slice(position..)).next()?.ok();
        Some((index, (0..bytes.len()).rfind(|position| batch_at(*position).is_some_and(has_start))?))
    });
    let (index, position) = found.unwrap_or_default();
    valid_batches_from(cluster, id, &segments[index..], position)
}

/// The start offset in a replica's list of segments. Unlike the checkpoint, that file has a checksum.
pub(super) fn start_offset(cluster: &Cluster, id: HostId, partition: &str) -> Option<i64> {
    let list =
        read_file(cluster.disk(id), &cluster.partition_dir(id, partition)?.join("segment-list")).ok()?;
    let (header, lines) = str::from_utf8(&list).ok()?.split_once('\n')?;
    let is_intact = header == format!("0 {:08x}", crc32c(lines.as_bytes()));
    lines.lines().find_map(|line| line.strip_suffix(" start")).filter(|_| is_intact)?.parse().ok()
}

/// `position` is in the first segment.
fn valid_batches_from(
    cluster: &Cluster,
    id: HostId,
    segments: &[PathBuf],
    mut position: usize,
) -> Result<Vec<Batch>, String> {
    let mut batches: Vec<Batch> = Vec::new();
    for segment in segments {
        for batch in Batches::new(cluster.read(id, segment).slice(std::mem::take(&mut position)..)) {
            let (end, epoch) =
                (end_offset(&batches), batches.last().map_or(0, |last| last.header.leader_epoch));
            let place = || format!("{} on broker {id} is damaged after offset {end}", segment.display());
            let batch = batch.and_then(|batch| batch.check_crc().map(|()| batch));
            let batch = batch.map_err(|error| format!("{}: {error}", place()))?;
            if batch.header.base_offset < end || batch.header.leader_epoch < epoch {
                return Err(format!("{}: offset or epoch goes back in {:?}", place(), batch.header));
            }
            batches.push(batch);
        }
    }
    Ok(batches)
}

pub(super) fn end_offset(batches: &[Batch]) -> i64 {
    batches.last().map_or(0, |last| last.header.next_offset())
}

/// A record without its offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stored {
    leader_epoch: i32,
    key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
}

/// The records of valid batches, by offset, without markers and aborted records.
pub(super) fn records(batches: &[Batch]) -> BTreeMap<i64, Stored> {
    let mut records = BTreeMap::new();
    for batch in without_aborted(batches) {
        for record in batch.records(1 << 24).unwrap().map(Result::unwrap) {
            let leader_epoch = batch.header.leader_epoch;
            records.insert(record.offset, Stored { leader_epoch, key: record.key, value: record.value });
        }
    }
    records
}

pub(super) fn latest_values(records: &BTreeMap<i64, Stored>) -> Table {
    let latest: BTreeMap<_, _> = records.values().map(|record| (&record.key, &record.value)).collect();
    latest.into_iter().filter_map(|(key, value)| Some((key.clone()?, value.clone()?))).collect()
}

/// Describes the first key whose value differs.
pub(super) fn compare_tables(found: &Table, expected: &Table) -> Result<(), String> {
    match found.keys().chain(expected.keys()).find(|key| found.get(*key) != expected.get(*key)) {
        Some(key) => Err(format!("{key:?} is {:?}, not {:?}", found.get(key), expected.get(key))),
        None => Ok(()),
    }
}

/// Checks that all replicas are undamaged and equal. Without compaction, they have the same bytes. With it, they have the same
/// records where both have an offset, and the same latest value of each key.
pub(super) fn compare_replicas(
    cluster: &Cluster,
    partition: &str,
    replicas: &[HostId],
    cleanup: Cleanup,
) -> Result<(), String> {
    let read = if cleanup == Cleanup::Prune { undeleted_batches } else { valid_batches };
    let logs = replicas.iter().map(|id| read(cluster, *id, partition));
    let logs = logs.collect::<Result<Vec<_>, _>>()?;
    for (index, log) in logs.iter().enumerate().skip(1) {
        let (previous, brokers) = (&logs[index - 1], &replicas[index - 1..=index]);
        let compared = match cleanup {
            Cleanup::Nothing => compare_bytes(previous, log),
            Cleanup::Compact => compare_compacted(previous, log),
            Cleanup::Prune => compare_pruned(previous, log),
        };
        compared
            .map_err(|difference| format!("{partition} differs on the brokers {brokers:?}: {difference}"))?;
    }
    Ok(())
}

/// Compares partitions that have a replica on every broker.
pub(super) fn compare_partitions(cluster: &Cluster, partitions: &[(&str, Cleanup)]) -> Result<(), String> {
    let brokers = cluster.brokers();
    partitions
        .iter()
        .try_for_each(|(partition, cleanup)| compare_replicas(cluster, partition, &brokers, *cleanup))
}

/// Compares the metadata logs from the latest start on, because a node may have received a snapshot.
pub(super) fn compare_metadata(cluster: &Cluster) -> Result<(), String> {
    let logs = cluster.brokers().into_iter().map(|id| valid_batches(cluster, id, METADATA));
    let mut logs = logs.collect::<Result<Vec<_>, _>>()?;
    let start = logs.iter().filter_map(|log| log.first()).map(|first| first.header.base_offset).max();
    logs.iter_mut().for_each(|log| log.retain(|batch| Some(batch.header.base_offset) >= start));
    let compared = logs.windows(2).try_for_each(|pair| compare_bytes(&pair[0], &pair[1]));
    compared.map_err(|difference| format!("the metadata logs differ: {difference}"))
}

fn compare_bytes(one: &[Batch], other: &[Batch]) -> Result<(), String> {
    match one.iter().zip(other).find(|(one, other)| one.bytes != other.bytes) {
        Some((one, other)) => Err(format!("{:?} / {:?}", one.header, other.header)),
        None => compare_ends(one, other),
    }
}

fn compare_pruned(one: &[Batch], other: &[Batch]) -> Result<(), String> {
    let start =
        [one, other].map(|log| log.first().map(|first| first.header.base_offset)).into_iter().max().flatten();
    let skipped = |log: &[Batch]| log.partition_point(|batch| Some(batch.header.base_offset) < start);
    compare_bytes(&one[skipped(one)..], &other[skipped(other)..])
}

fn compare_compacted(one: &[Batch], other: &[Batch]) -> Result<(), String> {
    compare_ends(one, other)?;
    let (one, other) = (records(one), records(other));
    for (offset, record) in &one {
        if let Some(other) = other.get(offset).filter(|other| *other != record) {
            return Err(format!("offset {offset} is {record:?} / {other:?}"));
        }
    }
    compare_tables(&latest_values(&one), &latest_values(&other))
}

fn compare_ends(one: &[Batch], other: &[Batch]) -> Result<(), String> {
    let ends = [end_offset(one), end_offset(other)];
    if ends[0] == ends[1] { Ok(()) } else { Err(format!("the logs end at {ends:?}")) }
}

/// Checks each key's latest value on every replica.
pub(super) fn check_table(cluster: &Cluster, partition: &str, replicas: &[HostId], expected: &Table) {
    for id in replicas {
        let found = latest_values(&records(&valid_batches(cluster, *id, partition).unwrap()));
        compare_tables(&found, expected)
            .unwrap_or_else(|error| panic!("{partition} on broker {id}: {error}"));
    }
}
