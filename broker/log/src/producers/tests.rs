//! Sequence numbers, retries and snapshots.

use std::path::Path;

use millrace_protocol::records::Attributes;
use proptest::prelude::*;

use super::*;
use crate::disk::sim::SimDisk;
use crate::disk::{Disk, OpenMode, read_file};

fn batch(producer_id: i64, epoch: i16, base_sequence: i32, count: i32, base_offset: i64) -> BatchHeader {
    BatchHeader {
        base_offset,
        length: 100,
        leader_epoch: 0,
        crc: 0,
        attributes: Attributes::default(),
        last_offset_delta: count - 1,
        base_timestamp: 0,
        max_timestamp: base_offset,
        producer_id,
        producer_epoch: epoch,
        base_sequence,
        record_count: count,
    }
}

/// Returns the first offset of an earlier append of the same batch.
fn append(producers: &mut Producers, header: BatchHeader) -> Result<Option<i64>, LogError> {
    let earlier = producers.check(&header)?;
    if earlier.is_none() {
        producers.update(&header, 100);
    }
    Ok(earlier.map(|earlier| earlier.base_offset))
}

#[test]
fn sequence_numbers_must_be_consecutive() {
    let mut producers = Producers::default();
    assert!(matches!(append(&mut producers, batch(1, 0, 0, 10, 0)), Ok(None)));
    assert!(matches!(append(&mut producers, batch(1, 0, 10, 1, 10)), Ok(None)));
    let error = append(&mut producers, batch(1, 0, 12, 1, 11)).unwrap_err();
    assert!(matches!(error, LogError::OutOfOrderSequence { producer_id: 1, last: 10, found: 12 }));
    let error = append(&mut producers, batch(1, 0, 9, 1, 11)).unwrap_err();
    assert!(matches!(error, LogError::OutOfOrderSequence { .. }));
    // As in Kafka, a producer without an epoch may use any sequence number.
    for sequence in [0, 9] {
        append(&mut producers, batch(2, -1, sequence, 1, 11)).unwrap();
    }
}

#[test]
fn missing_batches_are_recognized() {
    let mut producers = Producers::default();
    append(&mut producers, batch(1, 3, i32::MAX - 1, 2, 0)).unwrap();
    let lacks_earlier = |id, epoch, sequence| producers.lacks_earlier(&batch(id, epoch, sequence, 1, 99));
    assert!(lacks_earlier(1, 3, 1) && lacks_earlier(1, 4, 1) && lacks_earlier(2, 0, 1));
    assert!(!lacks_earlier(1, 3, 0) && !lacks_earlier(1, 4, 0) && !lacks_earlier(2, 0, 0));
    assert!(!lacks_earlier(1, 3, i32::MAX) && !lacks_earlier(1, 2, 9) && !lacks_earlier(2, -1, 9));
}

#[test]
fn repeated_batches_are_recognized() {
    let mut producers = Producers::default();
    // The sequence numbers wrap after the second batch.
    let sequence = |n: i32| (i32::MAX - 3).wrapping_add(n * 2) & i32::MAX;
    for n in 0..8 {
        append(&mut producers, batch(1, 0, sequence(n), 2, i64::from(n) * 2)).unwrap();
    }
    for n in 0..8 {
        let (header, offset) = (batch(1, 0, sequence(n), 2, 99), i64::from(n) * 2);
        if n < 3 {
            assert!(producers.check(&header).is_err(), "only the log can tell whether batch {n} is repeated");
            assert_eq!(producers.end_offset_of_older(&header), Some(offset + 2));
        } else {
            assert_eq!(append(&mut producers, header).unwrap(), Some(offset));
        }
    }
    assert_eq!(producers.end_offset_of_older(&batch(1, 0, sequence(9), 2, 99)), None);
    assert!(
        append(&mut producers, batch(1, 0, sequence(7), 1, 99)).is_err(),
        "half of a batch is not a retry"
    );
}

#[test]
fn a_new_producer_epoch_starts_at_sequence_zero() {
    let mut producers = Producers::default();
    append(&mut producers, batch(1, 3, 7, 1, 0)).unwrap();
    assert!(matches!(
        append(&mut producers, batch(1, 2, 8, 1, 1)).unwrap_err(),
        LogError::InvalidProducerEpoch { current: 3, found: 2, .. }
    ));
    assert!(matches!(
        append(&mut producers, batch(1, 4, 8, 1, 1)).unwrap_err(),
        LogError::OutOfOrderSequence { last: -1, found: 8, .. }
    ));
    assert_eq!(append(&mut producers, batch(1, 4, 0, 1, 1)).unwrap(), None);
    assert_eq!(append(&mut producers, batch(1, 4, 1, 1, 2)).unwrap(), None);
}

#[test]
fn sequence_numbers_wrap() {
    let mut producers = Producers::default();
    append(&mut producers, batch(1, 0, i32::MAX - 1, 4, 0)).unwrap();
    assert_eq!(append(&mut producers, batch(1, 0, 2, 1, 4)).unwrap(), None);
    assert_eq!(append(&mut producers, batch(1, 0, i32::MAX - 1, 4, 9)).unwrap(), Some(0));
}

#[test]
fn idle_producers_are_removed() {
    let mut producers = Producers::default();
    for id in 0..100 {
        producers.update(&batch(id, 0, 0, 1, id), 100);
    }
    producers.expire(60, 50);
    assert_eq!(producers.len(), 89);
    for id in 100..200 {
        producers.update(&batch(id, 0, 0, 1, id), 100);
    }
    assert!(producers.len() <= 100);
    let ids: Vec<i64> = producers.summaries().iter().map(|summary| summary.producer_id).collect();
    assert!(ids.contains(&199) && !ids.contains(&11), "those idle longest are removed first: {ids:?}");
}

#[test]
fn older_batches_complete_a_snapshot() {
    let headers: Vec<BatchHeader> = (0..7).map(|n| batch(1, 0, n * 3, 3, i64::from(n) * 3)).collect();
    let mut live = Producers::default();
    headers.iter().for_each(|header| live.update(header, 10));
    let mut restored = Producers::decode(&live.encode()).unwrap();
    assert_ne!(restored.by_id, live.by_id);
    restored.backfill(&headers[..6]);
    assert_eq!(restored.by_id[&1].batches(), live.by_id[&1].batches());
}

#[test]
fn damaged_snapshots_are_rejected() {
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/d")).unwrap();
    let path = Path::new("/d/00000000000000000009.snapshot");
    let mut producers = Producers::default();
    producers.update(&batch(5, 1, 0, 9, 0), 10);
    write_snapshot(&disk, path, &producers).unwrap();
    assert_eq!(read_snapshot(&disk, path).unwrap().summaries(), producers.summaries());
    let good = read_file(&disk, path).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        assert!(Producers::decode(&bad).is_err(), "byte {at}");
        assert!(Producers::decode(&good[..at]).is_err(), "cut at {at}");
    }
    disk.open(path, OpenMode::Truncate).unwrap();
    assert!(matches!(read_snapshot(&disk, path), Err(LogError::BadFile { .. })));
}

#[test]
fn a_snapshot_that_lists_a_producer_twice_is_rejected() {
    let mut producers = Producers::default();
    producers.update(&batch(5, 0, 0, 1, 0), 10);
    producers.update(&batch(6, 0, 0, 1, 1), 10);
    let mut bytes = producers.encode();
    let second = SNAPSHOT_HEADER_BYTES + SNAPSHOT_PRODUCER_BYTES;
    bytes[second..second + 8].copy_from_slice(&5i64.to_be_bytes());
    let crc = crc32c(&bytes[SNAPSHOT_CRC_FROM..]);
    bytes[SNAPSHOT_CRC_AT..SNAPSHOT_CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(Producers::decode(&bytes).err(), Some("a producer is listed twice"));
}

proptest! {
    #[test]
    fn any_bytes_can_be_decoded(bytes: Vec<u8>) {
        let _ = Producers::decode(&bytes);
    }
}
