//! Hands records over to the reader of standard output, for `millrace consume` and Kafka's console consumers. An offset is
//! committed only if the write has succeeded, and a job is acknowledged only if the reader of a pipe has also read it.
//!
//! A reader such as `head` reads all that is in its pipe, and drops what it does not need. So jobs enter a pipe one by one.

use std::time::Duration;

use millrace_client::{AcknowledgeType, Consumer, ConsumerRecord, ShareConsumer, ShareRecord};
use tokio::time::{Instant, sleep_until};

use super::seek_back;
use crate::commands::failure::Failure;
use crate::commands::units;
use crate::io::{Io, Signals};

/// A reader that needs longer for the jobs of one poll is slow. The consumer then acknowledges and renews.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// Prints the records of a consumer, and returns their number. If the output breaks, the consumer goes back to the first one,
/// so that none is committed. A failure of `print` ends the command after that record.
pub(crate) fn write_out<O: AsMut<Io>>(
    consumer: &mut Consumer,
    records: &[ConsumerRecord],
    out: &mut O,
    mut print: impl FnMut(&ConsumerRecord, &mut O) -> Result<(), Failure>,
) -> Result<usize, Failure> {
    let mut count = 0;
    let result = records.iter().try_for_each(|record| {
        count += 1;
        print(record, out)
    });
    let io = out.as_mut();
    io.flush();
    let count = if io.is_broken() { 0 } else { count };
    seek_back(consumer, &records[count..])?;
    result.map(|()| count)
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
