//! Compares log files with Kafka: its `DumpLogSegments` and `UnifiedLog` read the files of Millrace, and Millrace reads the
//! files of Kafka. Without Kafka's jars, which `tests/setup` installs, only the golden files are tested.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod headers;
mod java;
mod logs;

use std::path::Path;

use millrace_log::Log;

use self::java::Java;
use self::logs::{Fixture, describe};

#[test]
fn golden_files_of_kafka_are_read() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/written-by-kafka-4.1.1-0");
    let expected = std::fs::read_to_string(golden.with_extension("1-0.txt")).unwrap();
    for clean in [true, false] {
        let fixture = Fixture::new();
        fixture.copy_in(&golden);
        assert_same(&format!("clean {clean}"), &describe(&fixture.open(clean)), &expected);
    }
}

#[test]
fn logs_of_kafka_are_read_and_continued() {
    let java = Java::find();
    let fixture = Fixture::new();
    let expected = java.oracle(&["write", &fixture.dir_text()]);
    assert_same("written by Kafka", &describe(&fixture.open(true)), &expected);
    fixture.close();
    // Kafka must recognize the records that Millrace appended.
    let log = fixture.open(true);
    logs::append_idempotent(&log, 42, 3, 90);
    fixture.close();
    let (ours, (theirs, _)) = (describe(&fixture.open(true)), java.read(&fixture));
    assert!(ours.contains("sequence 92"), "{ours}");
    assert_same("appended after", &theirs, &ours);
}

/// Fills a log and compares its contents according to Kafka and Millrace.
fn check(name: &str, is_compacted: bool, fill: impl Fn(&Fixture)) {
    let java = Java::find();
    let fixture = Fixture::new();
    fill(&fixture);
    let ours = describe(&fixture.open(true));
    fixture.close();
    let dump = java.dump(fixture.dir(), &["--deep-iteration", "--print-data-log"]);
    let complaints: Vec<&str> = dump
        .complaints
        .iter()
        .filter(|line| !(is_compacted && is_about_gaps(line)))
        .map(|line| &**line)
        .collect();
    assert!(complaints.is_empty(), "{name}: DumpLogSegments complains: {complaints:#?}");
    assert!(!dump.output.contains("isvalid: false"), "{name}");
    let records = ours.lines().filter(|line| line.starts_with("record ")).count();
    assert_eq!(dump.output.lines().filter(|line| line.starts_with("| offset:")).count(), records, "{name}");
    assert!(
        dump.output.contains("position:") && dump.output.contains("timestamp:"),
        "{name}: indexes have entries"
    );
    let sanity = java.dump(fixture.dir(), &["--index-sanity-check"]);
    assert_eq!(sanity.complaints, Vec::<String>::new(), "{name}");
    let (clean, unclean) = java.read(&fixture);
    // Kafka finds no timestamps in a segment that compaction has emptied.
    let comparable = |text: &str| -> String {
        let lines = text.lines().filter(|line| !(is_compacted && line.starts_with("at ")));
        lines.map(|line| format!("{line}\n")).collect()
    };
    let (ours, clean, unclean) = (comparable(&ours), comparable(&clean), comparable(&unclean));
    assert_same(&format!("{name}: Kafka's log after a clean stop"), &clean, &ours);
    assert_same(&format!("{name}: Kafka's log after a crash"), &unclean, &ours);
}

/// Fails with the lines that differ.
fn assert_same(what: &str, left: &str, right: &str) {
    let only = |of: &str, other: &str| -> Vec<String> {
        let others: std::collections::HashSet<&str> = other.lines().collect();
        of.lines().filter(|line| !others.contains(line)).take(20).map(str::to_owned).collect()
    };
    assert!(left == right, "{what}: {:#?} against {:#?}", only(left, right), only(right, left));
}

fn is_about_gaps(line: &str) -> bool {
    line.starts_with("Non-consecutive offsets in") || line.contains(" is followed by ")
}

#[test]
fn plain_batches() {
    check("plain", false, |fixture| {
        let log = fixture.open(false);
        logs::fill_plain(&log);
        fixture.close();
    });
}

#[test]
fn compressed_batches() {
    check("compressed", false, |fixture| {
        let log = fixture.open(false);
        logs::fill_compressed(&log);
        fixture.close();
    });
}

#[test]
fn batches_are_recompressed_with_new_timestamps() {
    check("rewritten", false, |fixture| {
        for round in 0..logs::REWRITERS {
            let log = fixture.open_with(round > 0, |config| logs::rewrite(config, round));
            logs::fill_compressed(&log);
            fixture.close();
        }
    });
}

#[test]
fn idempotent_batches() {
    check("idempotent", false, |fixture| {
        let log = fixture.open(false);
        (0..60).for_each(|n| logs::append_idempotent(&log, 7 + n % 3, 0, n as i32 / 3 * 3));
        fixture.close();
    });
}

#[test]
fn a_log_cut_by_retention() {
    check("trimmed", false, |fixture| {
        let log = fixture.open_with(false, |config| config.retention.bytes = 6_000);
        logs::fill_plain(&log);
        log.advance_high_watermark(log.end_offset());
        assert!(log.apply_retention(logs::NOW_MS).unwrap() > 0);
        log.remove_deleted_files(i64::MAX).unwrap();
        fixture.close();
    });
}

#[test]
fn a_compacted_log() {
    check("compacted", true, |fixture| {
        let log = fixture.open_with(false, logs::compacted);
        for round in 0..3 {
            logs::fill_keyed(&log, round);
            logs::compact(&log);
        }
        logs::fill_keyed(&log, 3);
        fixture.close();
    });
}

#[test]
fn a_recovered_log() {
    check("recovered", false, |fixture| {
        let log = fixture.open(false);
        logs::fill_plain(&log);
        let end_before = log.end_offset();
        drop(log);
        tear_tail(fixture.dir());
        let log: std::sync::Arc<Log> = fixture.open(false);
        assert!(log.end_offset() < end_before, "the partial batch is removed");
        logs::append_idempotent(&log, 5, 0, 0);
        fixture.close();
    });
}

#[test]
fn kafka_recovers_a_busy_log_with_padding() {
    let java = Java::find();
    let fixture = Fixture::new();
    let log = fixture.open_with(false, |config| config.segment.bytes = 1 << 30);
    logs::fill_busy(&log);
    let killed = fixture.copy();
    // Not all systems get padding.
    let file = std::fs::File::options().write(true).open(killed.dir().join("00000000000000000000.log"));
    file.unwrap().set_len(log.size_bytes().next_multiple_of(128 << 10)).unwrap();
    let ours = describe(&log);
    fixture.close();
    let end = fixture.end_offset().to_string();
    let theirs = java.oracle(&["read", &fixture.dir_text(), &end, &killed.dir_text()]);
    assert!(theirs == format!("{ours}---\n{ours}"), "Kafka finds other records");
}

/// Truncates the last segment in the middle of its last batch and removes its indexes.
fn tear_tail(dir: &Path) {
    let mut segments: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    segments.sort();
    let last = segments.last().unwrap();
    let file = std::fs::File::options().write(true).open(last).unwrap();
    file.set_len(file.metadata().unwrap().len() - 10).unwrap();
    for index in ["index", "timeindex"] {
        let _ = std::fs::remove_file(last.with_extension(index));
    }
}
