//! Hands records over to the reader of standard output, for `millrace consume` and Kafka's console consumers. An offset is
//! committed, and a job is acknowledged, only if the write has succeeded and the reader of a pipe has read the record.
//!
//! A reader such as `head` reads all that is in its pipe, and drops what it does not need. So records enter a pipe one by one.

use std::time::Duration;

use millrace_client::{AcknowledgeType, Consumer, ConsumerRecord, ShareConsumer, ShareRecord};
use tokio::time::{Instant, sleep_until};

use super::seek_back;
use crate::commands::failure::Failure;
use crate::commands::units;
use crate::io::{Io, Signals};

/// After this many records, a fast reader gets whole polls of a consumer group, because single records are much slower.
const SINGLE_RECORDS: usize = 1000;
/// A reader that needs longer for the records of one poll is slow. The consumer then commits, or acknowledges and renews.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// Prints the records of a consumer, and leaves its positions at the first records that were not handed over.
#[derive(Debug)]
pub(crate) struct RecordHandover {
    commits_offsets: bool,
    single_records_left: usize,
}

impl RecordHandover {
    pub(crate) fn new(commits_offsets: bool) -> Self {
        Self { commits_offsets, single_records_left: SINGLE_RECORDS }
    }

    /// Returns how many records were handed over; the next poll returns the others again. A failure of `print` ends the
    /// command after that record, and a signal becomes a silent [`Failure`].
    pub(crate) async fn print<O: AsMut<Io>>(
        &mut self,
        consumer: &mut Consumer,
        records: &[ConsumerRecord],
        out: &mut O,
        signals: &mut Signals,
        mut print: impl FnMut(&ConsumerRecord, &mut O) -> Result<(), Failure>,
    ) -> Result<usize, Failure> {
        let waits = self.commits_offsets && out.as_mut().is_pipe();
        let (slow_at, mut count, mut result) = (Instant::now() + SLOW_AFTER, 0, Ok(()));
        for (record, printed) in records.iter().zip(1..) {
            result = print(record, out);
            let is_single = waits && self.single_records_left > 0;
            if !is_single && printed < records.len() && result.is_ok() {
                continue;
            }
            let io = out.as_mut();
            io.flush();
            let waited = if waits { wait_until_read(io, signals).await } else { Ok(()) };
            let is_unread = waited.is_err() && io.has_unread();
            result = result.and(waited);
            if io.is_broken() || is_unread {
                break;
            }
            (count, self.single_records_left) = (printed, self.single_records_left.saturating_sub(1));
            if Instant::now() >= slow_at {
                self.single_records_left = SINGLE_RECORDS;
                break;
            }
            if result.is_err() {
                break;
            }
        }
        seek_back(consumer, &records[count..])?;
        result.map(|()| count)
    }
}

/// Prints and acknowledges the jobs of a share consumer.
#[derive(Debug)]
pub(crate) struct JobHandover {
    /// How many jobs to acquire next. A job that the reader of a pipe never takes loses a delivery attempt, so the number starts
    /// at 1, and doubles while the reader is fast.
    pub(crate) jobs_max: usize,
    /// The failed acknowledgements of the last call.
    pub(crate) warnings: Vec<String>,
}

impl JobHandover {
    pub(crate) fn new(io: &Io) -> Self {
        Self { jobs_max: if io.is_pipe() { 1 } else { usize::MAX }, warnings: Vec::new() }
    }

    /// Acknowledges each job as `print` says. Stops if the output breaks or `print` fails, and at a signal, which becomes a silent
    /// [`Failure`]. The remaining jobs are released when the consumer closes.
    pub(crate) async fn print<O: AsMut<Io>>(
        &mut self,
        consumer: &ShareConsumer,
        jobs: &[ShareRecord],
        out: &mut O,
        signals: &mut Signals,
        mut print: impl FnMut(&ShareRecord, &mut O) -> Result<AcknowledgeType, Failure>,
    ) -> Result<(), Failure> {
        self.jobs_max = self.jobs_max.max(jobs.len() * 2);
        let (mut renew_at, mut finished) = (Instant::now() + SLOW_AFTER, Vec::new());
        let printed = async {
            for (at, job) in jobs.iter().enumerate() {
                let kind = print(job, out)?;
                let io = out.as_mut();
                io.flush();
                let waited = loop {
                    tokio::select! {
                        biased;
                        waited = wait_until_read(io, signals) => break waited,
                        () = sleep_until(renew_at) => {}
                    }
                    self.acknowledge(consumer, std::mem::take(&mut finished)).await;
                    // A group may forbid this. If a lock then expires, the acknowledgement reports it.
                    let _renewed = consumer
                        .acknowledge(jobs[at..].iter().map(|job| (job, AcknowledgeType::Renew)))
                        .await;
                    (self.jobs_max, renew_at) = (1, Instant::now() + SLOW_AFTER);
                };
                if io.is_broken() || waited.is_err() && io.has_unread() {
                    return waited;
                }
                finished.push((job, kind));
                waited?;
            }
            Ok(())
        };
        let printed: Result<(), Failure> = printed.await;
        self.acknowledge(consumer, finished).await;
        printed
    }

    async fn acknowledge(&mut self, consumer: &ShareConsumer, jobs: Vec<(&ShareRecord, AcknowledgeType)>) {
        let errors = Vec::from_iter(consumer.acknowledge(jobs).await.into_iter().filter_map(Result::err));
        self.warnings.extend(errors.first().map(|error| {
            let count = units::plural(errors.len() as i64, "record");
            format!("{count} may be delivered again, because the acknowledgement failed: {error}")
        }));
    }
}

/// A signal becomes a silent [`Failure`].
async fn wait_until_read(io: &mut Io, signals: &mut Signals) -> Result<(), Failure> {
    tokio::select! {
        biased;
        () = io.wait_until_read() => Ok(()),
        status = signals.next() => Err(Failure::silent(status)),
    }
}
