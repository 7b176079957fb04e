//! Reads the segment files of the brokers, and compares the replicas of a partition.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_protocol::records::{Batch, BatchBuilder, BatchOptions, Batches, Record};
use millrace_tests::records::without_aborted;

use super::TOPIC;
use super::brokers::Brokers;
use super::network::Host;

/// The batches that each replica of a partition has stored.
pub(super) type Copies = BTreeMap<Host, Vec<Batch>>;

/// The latest value of each key. Keys that end with a tombstone are absent.
pub(super) type Values = BTreeMap<Bytes, Bytes>;

/// The segment files in the directory of a partition, oldest first.
pub(super) fn segments(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten();
    let mut segments: Vec<_> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();
    segments
}

/// The batches in the directory of a partition, or what is wrong with them. The broker may be writing the last batch, and
/// deleting or compacting segments, so an error counts only if it stays.
pub(super) fn stored_batches(directory: &Path) -> Result<Vec<Batch>, String> {
    let segments = segments(directory);
    let mut found = Vec::new();
    for path in &segments {
        let error = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let bytes = Bytes::from(std::fs::read(path).map_err(|cause| error(&cause))?);
        let is_active = Some(path) == segments.last();
        for batch in Batches::new(bytes) {
            match batch.and_then(|batch| batch.check_crc().map(|()| batch)) {
                Ok(batch) => found.push(batch),
                // If the batch is committed, the comparison misses it.
                Err(_) if is_active => break,
                Err(cause) => return Err(error(&cause)),
            }
        }
    }
    Ok(found)
}

/// The values that a broker has stored in partition 0 of [`TOPIC`].
pub(super) fn stored_values(brokers: &Brokers, id: Host) -> Vec<String> {
    let batches = stored_batches(&brokers.cluster.broker(id).data.join(format!("{TOPIC}-0"))).unwrap();
    records(&batches).map(|record| String::from_utf8(record.value.unwrap().to_vec()).unwrap()).collect()
}

fn records(batches: &[Batch]) -> impl Iterator<Item = Record> {
    without_aborted(batches).into_iter().flat_map(|batch| batch.records(1 << 30).unwrap()).map(Result::unwrap)
}

/// Checks that all copies have every offset of `range`, with the same bytes. Not for compacted topics.
pub(super) fn compare_bytes(copies: &Copies, range: &Range<i64>) -> Result<(), String> {
    let mut first: Option<(Host, Vec<&Batch>)> = None;
    for (id, batches) in copies {
        let batches: Vec<_> =
            batches.iter().filter(|batch| range.contains(&batch.header.base_offset)).collect();
        let mut next = range.start;
        for batch in &batches {
            if batch.header.base_offset != next {
                break;
            }
            next = batch.header.next_offset();
        }
        if next < range.end {
            return Err(format!("broker {id} lacks offset {next} of {range:?}"));
        }
        let (other, expected) = first.get_or_insert_with(|| (*id, batches.clone()));
        if let Some((batch, _)) = batches.iter().zip(expected).find(|(a, b)| a.bytes != b.bytes) {
            return Err(format!("brokers {other} and {id} differ at offset {}", batch.header.base_offset));
        }
    }
    Ok(())
}

/// What a consumer of this copy would end up with.
pub(super) fn latest_values(batches: &[Batch]) -> Values {
    let mut values = Values::new();
    for record in records(batches) {
        match record.value {
            Some(value) => values.insert(record.key.unwrap(), value),
            None => values.remove(&record.key.unwrap()),
        };
    }
    values
}

/// Checks that `found` and `expected` agree.
pub(super) fn compare_values(found: &Values, expected: &Values) -> Result<(), String> {
    match found.keys().chain(expected.keys()).find(|key| found.get(*key) != expected.get(*key)) {
        Some(key) => Err(format!("key {key:?} is {:?} instead of {:?}", found.get(key), expected.get(key))),
        None => Ok(()),
    }
}

/// A batch for each offset, key and value.
fn log(records: &[(i64, &str, Option<&str>)]) -> Vec<Batch> {
    let batches = records.iter().map(|(base_offset, key, value)| {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset: *base_offset, ..Default::default() });
        builder.append(0, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        builder.build_batch().unwrap()
    });
    batches.collect()
}

#[test]
fn replicas_may_differ_only_outside_of_the_range() {
    let good = log(&[(0, "a", None), (1, "b", None), (2, "c", None)]);
    let compare = |other, range| compare_bytes(&Copies::from([(1, good.clone()), (2, log(other))]), &range);
    let different = &[(0, "a", None), (1, "b", None), (2, "x", None)][..];
    assert_eq!(compare(different, 0..2), Ok(()));
    assert_eq!(compare(different, 0..3).unwrap_err(), "brokers 1 and 2 differ at offset 2");
    assert_eq!(
        compare(&[(0, "a", None), (2, "c", None)], 0..3).unwrap_err(),
        "broker 2 lacks offset 1 of 0..3"
    );
    assert_eq!(compare(&[(0, "a", None)], 0..2).unwrap_err(), "broker 2 lacks offset 1 of 0..2");
}

#[test]
fn a_deleted_key_that_returns_is_reported() {
    let expected = latest_values(&log(&[(0, "a", Some("1")), (1, "b", Some("2")), (2, "a", None)]));
    let compare = |other| compare_values(&latest_values(&log(other)), &expected);
    assert_eq!(compare(&[(1, "b", Some("2"))]), Ok(()));
    assert!(compare(&[(0, "a", Some("1")), (1, "b", Some("2"))]).unwrap_err().starts_with("key b\"a\""));
    assert!(compare(&[]).unwrap_err().starts_with("key b\"b\""));
}
