//! Opens a log that Kafka has written, in which one file is replaced: a segment, an index, a snapshot or a checkpoint.
//! The input is the number of the file, a byte of flags, and the contents.
#![no_main]

use std::path::Path;
use std::sync::{Arc, LazyLock};

use millrace_fuzz::{NOW_MS, RECORDS_BYTES_MAX, correct_checksums, repository, write_seeds};
use millrace_log::disk::sim::SimDisk;
use millrace_log::disk::{Disk, write_file};
use millrace_log::{AppendOptions, AppendOrigin, FilePool, Log, OpenLog, ReadRequest, TopicPartition};
use millrace_protocol::records::{BatchBuilder, BatchOptions, Batches};

const CLEAN_SHUTDOWN: u8 = 1;
const FLUSHED: u8 = 2;
const VALID_CHECKSUMS: u8 = 4;
/// The base offset of the last segment.
const RECOVERY_POINT: i64 = 123;

static FILES: LazyLock<Vec<(String, Vec<u8>)>> = LazyLock::new(|| {
    let entries = std::fs::read_dir(repository("broker/log/tests/golden/written-by-kafka-4.1.1-0")).unwrap();
    let entries = entries.map(Result::unwrap);
    let mut files: Vec<_> = entries
        .map(|entry| (entry.file_name().into_string().unwrap(), std::fs::read(entry.path()).unwrap()))
        .collect();
    files.sort();
    files
});

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| recover(input));

fn recover(input: &[u8]) {
    let [replaced, flags, contents @ ..] = input else { return };
    let mut contents = contents.to_vec();
    if flags & VALID_CHECKSUMS != 0 {
        correct_checksums(&mut contents);
    }
    let (disk, dir) = (SimDisk::new(), Path::new("/t-0"));
    disk.create_dir_all(dir).unwrap();
    for (number, (name, original)) in FILES.iter().enumerate() {
        let is_replaced = number == usize::from(*replaced) % FILES.len();
        write_file(&disk, &dir.join(name), if is_replaced { &contents } else { original }, false).unwrap();
    }
    let params = OpenLog {
        partition: TopicPartition::new("t", 0),
        dir: dir.into(),
        config: Arc::default(),
        recovery_point: if flags & FLUSHED == 0 { 0 } else { RECOVERY_POINT },
        log_start_offset: -1,
        high_watermark: -1,
        first_dirty_offset: 0,
        clean: flags & CLEAN_SHUTDOWN != 0,
        now_ms: NOW_MS,
    };
    let Ok(log) = Log::open(&FilePool::new(Arc::new(disk), 16), params) else { return };
    assert!(log.start_offset() <= log.end_offset());
    read_all(&log);
    let _ = (log.offset_for_timestamp(0), log.offset_for_timestamp(NOW_MS), log.max_timestamp());
    append(&log);
}

/// Reads as a consumer does, until the end or an error.
fn read_all(log: &Log) {
    let mut offset = log.start_offset();
    loop {
        let request = ReadRequest { offset, max_bytes: 1000, upper_bound: i64::MAX, min_one_batch: true };
        let Ok(Some(range)) = log.read(&request) else { return };
        let Ok(bytes) = range.read_to_bytes() else { return };
        let batches = Batches::new(bytes).flatten();
        let Some(last) = batches.filter(|batch| batch.records(RECORDS_BYTES_MAX).is_ok()).last() else {
            return;
        };
        if last.header.next_offset() <= offset {
            return;
        }
        offset = last.header.next_offset();
    }
}

/// A log that accepts a record stores it at its end.
fn append(log: &Log) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(NOW_MS, None, Some(b"new"), &[]);
    let options = AppendOptions {
        origin: AppendOrigin::Client,
        leader_epoch: log.latest_epoch().max(0),
        now_ms: NOW_MS,
    };
    let end = log.end_offset();
    if let Ok(appended) = log.append(builder.build().unwrap(), &options) {
        assert_eq!((appended.base_offset, log.end_offset() - 1), (end, end));
    }
}

fn seeds() -> impl Iterator<Item = Vec<u8>> {
    (0..).zip(FILES.iter()).flat_map(|(number, (_, contents))| {
        [0, FLUSHED | VALID_CHECKSUMS, CLEAN_SHUTDOWN].map(|flags| [&[number, flags], &contents[..]].concat())
    })
}
