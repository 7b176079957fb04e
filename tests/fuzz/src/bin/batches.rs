//! Reads record batches and message sets with all codecs, and converts between them.
#![no_main]

use bytes::Bytes;
use millrace_fuzz::{NOW_MS, correct_checksums, write_seeds};
use millrace_protocol::records::{BatchBuilder, BatchOptions, Batches, Compression, Header, legacy};

/// Enough for several of the pieces in which a scan decompresses.
const RECORDS_BYTES_MAX: usize = 4 * millrace_fuzz::RECORDS_BYTES_MAX;

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| read(input));

fn read(input: &[u8]) {
    let mut input = input.to_vec();
    correct_checksums(&mut input);
    let input = Bytes::from(input);
    for batch in Batches::new(input.clone()).flatten() {
        let _ = batch.validate();
        // What a leader accepts can be read, and has the bytes whose schemas the leader has checked.
        let mut copy = Vec::new();
        if batch.scan(&mut { RECORDS_BYTES_MAX }, RECORDS_BYTES_MAX, Some(&mut copy), drop).is_ok()
            && batch.header.record_count > 0
        {
            let body = batch.body(RECORDS_BYTES_MAX).unwrap();
            assert!(batch.header.attributes.compression() == Ok(Compression::None) || body.data == copy);
            assert!(body.renumbered().all(|record| record.is_ok()));
        }
        let Ok(body) = batch.body(RECORDS_BYTES_MAX) else { continue };
        assert!(body.data.len() <= RECORDS_BYTES_MAX.max(batch.bytes.len()));
        body.refs().flatten().for_each(|record| record.headers().for_each(drop));
        body.into_records().for_each(drop);
    }
    message_sets(&input).for_each(drop);
    if let Ok(Some(batch)) = legacy::to_batch(&input, &mut { RECORDS_BYTES_MAX }) {
        batch.validate().unwrap();
    }
}

fn message_sets(batches: &Bytes) -> impl Iterator<Item = Bytes> {
    [0, 1].into_iter().filter_map(|magic| {
        let mut budget =
            legacy::ConversionBudget { first_bytes: RECORDS_BYTES_MAX, rest_bytes: RECORDS_BYTES_MAX };
        legacy::from_batches(batches.clone(), magic, 0, &mut budget).ok()
    })
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for compression in Compression::ALL {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..Default::default() });
        let header = Header { key: "trace".into(), value: Some("1".into()) };
        builder.append(NOW_MS, Some(b"key"), Some(b"a value that repeats, repeats, repeats"), &[header]);
        builder.append(NOW_MS + 1, Some(b"tombstone"), None, &[]);
        let batch = builder.build().unwrap();
        seeds.extend(message_sets(&batch).map(Vec::from));
        seeds.push(batch.to_vec());

        if compression != Compression::None {
            let mut builder = BatchBuilder::new(BatchOptions { compression, ..Default::default() });
            builder.append(NOW_MS, None, Some(&b"repeats".repeat(20_000)), &[]);
            seeds.push(builder.build().unwrap().to_vec());
        }
    }
    seeds
}
