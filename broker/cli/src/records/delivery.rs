//! The options of a producer, and counts of delivered and failed records from the producer's batch reports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use clap::ValueEnum;
use millrace_client::config::{BatchCallback, BatchReport};
use millrace_client::{ClientError, units};
use millrace_protocol::ErrorCode;
use serde::Serialize;
use serde_json::json;

use crate::records::input::LineId;
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;

/// How much longer than `delivery.timeout.ms` a producer may take to close, so that records that fail report
/// their own error.
pub(crate) const CLOSE_MARGIN: Duration = Duration::from_secs(5);
/// How many failed lines are kept, and how many ranges of them are named.
const FAILED_LINES_MAX: usize = 100_000;
const NAMED_RANGES_MAX: usize = 100;

/// Delivery counts. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeliveryStats(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    records: u64,
    failed: u64,
    bytes: u64,
    partitions: BTreeMap<i32, Partition>,
    first_error: Option<ClientError>,
    /// The line that has caused `first_error`, if the broker names it.
    invalid_line: Option<LineId>,
    /// The first lines whose records have failed.
    failed_lines: BTreeSet<LineId>,
}

#[derive(Debug, Clone, Default, Serialize)]
struct Partition {
    partition: i32,
    records: u64,
    first_offset: Option<i64>,
    last_offset: Option<i64>,
}

impl DeliveryStats {
    /// The callback for the producer.
    pub(crate) fn callback(&self) -> BatchCallback {
        let stats = self.clone();
        BatchCallback(Arc::new(move |report| stats.counts().add(report)))
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prints the counts.
    pub(crate) fn show(&self, topic: &str, screen: &mut Screen<'_>) {
        let counts = self.counts();
        if screen.is_json() {
            screen.json(&json!({
                "topic": topic,
                "records": counts.records,
                "failed": counts.failed,
                "bytes": counts.bytes,
                "partitions": counts.partitions.values().collect::<Vec<_>>(),
            }));
        } else {
            screen.note(counts.line(topic));
        }
    }

    /// Names the lines that the user has to send again. The tag of each record is its [`LineId`].
    pub(crate) fn show_failed_lines(&self, files: &[PathBuf], screen: &mut Screen<'_>) {
        let counts = self.counts();
        if let Some(line) = counts.invalid_line.filter(|_| counts.failed > 1) {
            let (file, number) = (line.file(files).display(), line.number());
            screen.warn(format!("{file}:{number} is invalid, so the broker has refused its whole batch"));
        }
        if counts.records > 0 && counts.failed > 0 {
            screen.warn(format!("these lines have failed: {}", counts.failed_ranges(files)));
        }
    }

    /// The first error, if any record failed.
    pub(crate) fn into_result(self) -> Result<(), Failure> {
        let counts = self.counts();
        check_delivery(counts.failed, counts.first_error.as_ref())
    }
}

/// Fails if records were not delivered.
pub(crate) fn check_delivery(failed: u64, first_error: Option<&ClientError>) -> Result<(), Failure> {
    let Some(error) = first_error else { return Ok(()) };
    let records = units::plural(failed as i64, "record");
    let failure = Failure::with_context(format!("{records} not written"), error.clone());
    Err(match error.code() {
        // Each of these codes has several causes.
        Some(ErrorCode::INVALID_RECORD) if error.message_text().contains("message without key") => {
            failure.hint("compacted topics need keys: use --key-separator or --key")
        }
        Some(ErrorCode::MESSAGE_TOO_LARGE) if error.message_text().contains("when decompressed") => {
            failure.hint("send smaller records or batches; max.message.bytes does not raise this limit")
        }
        _ => failure,
    })
}

impl Counts {
    fn add(&mut self, report: &BatchReport<'_>) {
        let count = report.record_count as u64;
        let first = match &report.result {
            Ok(first) => *first,
            Err(error) => {
                self.failed += count;
                if self.first_error.is_none() {
                    self.first_error = Some(error.clone());
                    self.invalid_line =
                        report.invalid_index.and_then(|index| report.tags.get(index)).copied().map(LineId);
                }
                self.failed_lines.extend(report.tags.iter().copied().map(LineId));
                while self.failed_lines.len() > FAILED_LINES_MAX {
                    self.failed_lines.pop_last();
                }
                return;
            }
        };
        self.records += count;
        self.bytes += report.batch_bytes as u64;
        let number = report.partition.partition;
        let partition = self.partitions.entry(number).or_default();
        partition.partition = number;
        partition.records += count;
        // -1: the broker returned no offset.
        if first >= 0 {
            partition.first_offset = Some(partition.first_offset.map_or(first, |known| known.min(first)));
            partition.last_offset = partition.last_offset.max(Some(first + count as i64 - 1));
        }
    }

    /// For example `a.txt:3-7, 9, b.txt:1, and 20 later records`.
    fn failed_ranges(&self, files: &[PathBuf]) -> String {
        let lines = Vec::from_iter(self.failed_lines.iter().copied());
        let (mut parts, mut named, mut last_file) = (Vec::new(), 0, None);
        for range in lines.chunk_by(|line, next| line.0 + 1 == next.0).take(NAMED_RANGES_MAX) {
            let (file, first) = (range[0].file(files), range[0].number());
            let name = if last_file.replace(file) == Some(file) {
                String::new()
            } else {
                format!("{}:", file.display())
            };
            parts.push(match range.len() as u64 {
                1 => format!("{name}{first}"),
                count => format!("{name}{first}-{}", first + count - 1),
            });
            named += range.len() as u64;
        }
        if self.failed > named {
            parts.push(format!("and {}", units::plural((self.failed - named) as i64, "later record")));
        }
        parts.join(", ")
    }

    fn line(&self, topic: &str) -> String {
        let records = units::plural(self.records as i64, "record");
        match self.partitions.values().collect::<Vec<_>>()[..] {
            [] => format!("no records written to {topic}"),
            [&Partition { partition, first_offset: Some(first), last_offset: Some(last), .. }] => {
                let offsets = if first == last {
                    format!("offset {first}")
                } else {
                    format!("offsets {first} to {last}")
                };
                format!("{records} written to {topic}-{partition} at {offsets}")
            }
            [_] => format!("{records} written to {topic}"),
            _ => format!("{records} written to {} partitions of {topic}", self.partitions.len()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Acks {
    /// None
    #[value(name = "0")]
    None,
    /// The leader
    #[value(name = "1")]
    Leader,
    /// All in-sync replicas
    #[value(name = "all", alias = "-1")]
    All,
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_client::TopicPartition;
    use std::time::Instant;

    fn report(counts: &mut Counts, partition: i32, record_count: usize, result: Result<i64, ClientError>) {
        let partition = TopicPartition::new("orders", partition);
        counts.add(&BatchReport {
            partition: &partition,
            record_count,
            batch_bytes: 100,
            append_times: &[],
            tags: &[],
            invalid_index: None,
            finished_at: Instant::now(),
            result,
        });
    }

    #[test]
    fn failed_lines_are_merged_and_limited() {
        let ranges = |lines: Vec<(u64, u64)>| {
            let failed_lines =
                BTreeSet::from_iter(lines.iter().map(|(file, line)| LineId::new(*file, *line)));
            let counts = Counts { failed: lines.len() as u64, failed_lines, ..Counts::default() };
            counts.failed_ranges(&["a".into(), "b".into()])
        };
        assert_eq!(ranges(vec![(0, 4), (0, 3), (0, 9), (1, 1), (1, 2)]), "a:3-4, 9, b:1-2");
        let scattered = ranges((1..=120).map(|line| (0, 2 * line)).collect());
        assert!(scattered.ends_with(", 198, 200, and 20 later records"), "{scattered}");
    }

    #[test]
    fn summarizes_deliveries() {
        let mut counts = Counts::default();
        assert_eq!(counts.line("orders"), "no records written to orders");
        report(&mut counts, 1, 1, Ok(7));
        assert_eq!(counts.line("orders"), "1 record written to orders-1 at offset 7");
        report(&mut counts, 1, 3, Ok(8));
        assert_eq!(counts.line("orders"), "4 records written to orders-1 at offsets 7 to 10");
        report(&mut counts, 0, 2, Ok(-1));
        report(&mut counts, 0, 5, Err(ClientError::Closed));
        assert_eq!(counts.line("orders"), "6 records written to 2 partitions of orders");
        assert_eq!((counts.failed, counts.bytes), (5, 300));
        assert!(DeliveryStats(Arc::new(Mutex::new(counts))).into_result().is_err());
    }
}
