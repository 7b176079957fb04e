//! Malformed batches with a right checksum, which earlier versions and Kafka have stored.

use bytes::Bytes;
use millrace_protocol::records::{BATCH_HEADER_BYTES, BatchHeader};

use crate::config::CleanupPolicy;
use crate::tests::*;
use crate::{LogError, OffsetMap, ReadRequest};

#[test]
fn a_stored_malformed_batch_is_replicated_recovered_and_compacted_away_after_its_deletion() {
    let good = keyed_batch(NOW_MS, &[("a", Some("1")), ("b", Some("2"))]);
    let mut records = good[BATCH_HEADER_BYTES..].to_vec();
    records[0] -= 2;
    let header = BatchHeader { leader_epoch: 0, ..BatchHeader::parse(&good).unwrap() }.with_crc(&records);
    let malformed = Bytes::from([&header.to_bytes()[..], &records].concat());

    let mut fixture =
        Fixture::with(|config| config.retention.policy = CleanupPolicy { delete: true, compact: true });
    let log = fixture.open();
    assert!(matches!(log.append(malformed.clone(), &CLIENT), Err(LogError::InvalidRecord(_))));
    log.append_as_follower(malformed.clone(), NOW_MS).unwrap();
    log.append(keyed_batch(NOW_MS, &[("c", Some("old")), ("c", Some("new"))]), &CLIENT).unwrap();
    log.flush(i64::MAX).unwrap();
    drop(log);

    fixture.restart();
    let log = fixture.open();
    assert_eq!(
        log.read_bytes(&ReadRequest { offset: 0, max_bytes: 1000, upper_bound: 2, min_one_batch: true }),
        malformed
    );

    log.roll(NOW_MS).unwrap();
    log.advance_high_watermark(4);
    log.flush_inactive_segments().unwrap();
    let compact =
        || log.compact(&log.cleanable(NOW_MS).unwrap().unwrap(), &mut OffsetMap::new(1 << 20), NOW_MS);
    let error = compact().unwrap_err().to_string();
    assert!(error.contains("offsets 0 to 1") && error.ends_with("begins at offset 2"), "{error}");

    log.delete_records(2).unwrap();
    compact().unwrap();
    assert_eq!(log.values(), ["new"]);
}
