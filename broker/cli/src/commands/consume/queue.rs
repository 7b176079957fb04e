//! `millrace consume --queue`. A record is acknowledged only after
//! it was written to a file or a terminal, read from a pipe, or processed by the command of `--exec`.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::{AcknowledgeType, OffsetSpec, ShareConsumer, ShareRecord, TopicPartition};
use millrace_coordinator::share::delivery::AcknowledgeError;
use millrace_protocol::shell;

use super::set_up::set_up;
use super::{ConsumeArgs, POLL_TIMEOUT, exec};
use crate::cluster::groups::share::share_offsets;
use crate::records::codecs::with_json;
use crate::records::format::Printer;
use crate::records::position::{Ranges, selected_partitions};
use crate::records::queue::{acknowledge, acknowledge_type, close, config, poll};
use crate::records::search::warn_of_open_transactions;
use crate::session::Session;
use crate::terminal::failure::Failure;
use crate::terminal::io::{STOP_TIMEOUT, Signals};
use crate::terminal::pipe::{self, Drain};
use crate::terminal::screen::Screen;

/// How long the result of a command waits for the brokers. Its lock outlasts their restart.
const OUTAGE_MAX: Duration = Duration::from_secs(600);
const READ_IS_NOT_PROCESSED: &str = "a job is finished when it is read from the pipe, even if the reader then fails; use --exec COMMAND to finish it only after its success";
const NOT_READ: &str =
    "the pipe is not being read; with --count, the jobs are finished as soon as they are in it";
const UNKNOWN_IF_READ: &str = "macOS does not tell whether a named pipe is read, so the jobs are finished as soon as they are in it; use | or --exec COMMAND";
const MAY_BE_UNREAD: &str = "the reader has left, and macOS does not tell whether it has read the last job, so that job is delivered again";

pub(super) async fn run(
    session: &Session,
    group: &str,
    args: &ConsumeArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    if args.from.is_some() {
        let topic = args.topics.first().map_or("TOPIC", |selection| &selection.topic);
        let reset = shell::command(
            "groups reset",
            group,
            &[("--queue", ""), ("--topic", topic), ("--to", "earliest")],
        );
        return Err(
            Failure::usage("with --queue, the group decides where to start").hint(format!("use `{reset}`"))
        );
    }
    if args.topics.iter().any(|topic| topic.partitions.is_some()) {
        return Err(Failure::usage(
            "--queue cannot be combined with a choice of partitions: the group assigns them",
        ));
    }
    if args.exec.as_ref().is_some_and(|script| script.trim().is_empty()) {
        return Err(Failure::usage("--exec needs a command; an empty one would accept all jobs"));
    }
    if args.exec.is_some() && screen.is_json() {
        return Err(Failure::usage(
            "--exec cannot be combined with --output json: the command gets the value of each job",
        ));
    }
    // Fails for unknown topics.
    let partitions = selected_partitions(session, &args.topics).await?;
    let mut ends = None;
    if args.until_end {
        let found = session.offsets(&partitions, OffsetSpec::Latest).await?;
        // The end of a partition without a leader is unknown, so all its records must be finished.
        let end = |partition: &TopicPartition| {
            (partition.clone(), found.get(partition).copied().unwrap_or(i64::MAX))
        };
        ends = Some(partitions.iter().map(end).collect());
    }
    let mut properties = session.properties(&[("group.id", group.to_owned())]);
    // A job can take any time.
    properties.entry("max.poll.interval.ms".to_owned()).or_insert_with(|| i32::MAX.to_string());
    if args.exec.is_some() || screen.io().is_pipe {
        properties.insert("share.acquire.mode".to_owned(), "record_limit".to_owned());
    }
    let config = config(super::without_topic_creation(properties))?;
    let names = Vec::from_iter(args.topics.iter().map(|selection| selection.topic.as_str()));
    set_up(session, group, &names, screen).await?;

    let topics = names.into_iter().map(str::to_owned);
    let mut consumer = match args.exec {
        Some(_) => ShareConsumer::with_stored_locks(config, topics.collect())?,
        None => ShareConsumer::new(config, topics)?,
    };
    let printed = print_records(session, group, &mut consumer, args, ends, screen).await;
    close(consumer, printed).await
}

async fn print_records(
    session: &Session,
    group: &str,
    consumer: &mut ShareConsumer,
    args: &ConsumeArgs,
    ends: Option<BTreeMap<TopicPartition, i64>>,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let printer = Printer::new(args.format.clone(), args.verbose, screen);
    let mut decoder = args.decoder(session, screen);
    // A running command may finish its job. A second signal ends the process.
    let mut signals = if args.exec.is_some() {
        screen.io().signals_with_grace(Duration::MAX)
    } else {
        screen.io().signals()
    };
    let mut follows_reader = screen.io().is_pipe && args.exec.is_none();
    if follows_reader && args.count.is_none() {
        screen.warn(READ_IS_NOT_PROCESSED);
    }
    let (mut remaining, mut result) = (args.count.unwrap_or(usize::MAX), Ok(()));
    let (mut examined, mut has_succeeded) = (Ranges::new(), false);
    while remaining > 0 && !(screen.io().is_pipe && pipe::is_closed()) {
        let limit = if follows_reader || args.exec.is_some() { 1 } else { remaining };
        let mut records = poll(consumer, POLL_TIMEOUT, limit, &mut signals).await?;
        let is_idle = records.is_empty();
        if let Some(decoder) = &mut decoder {
            decoder.load(records.iter().map(|it| &it.record)).await;
        }
        for job in &mut records {
            let decoded =
                decoder.as_mut().map(|decoder| with_json(&job.record, decoder.decode(&job.record, screen)));
            let Some(script) = &args.exec else {
                printer.print(decoded.as_ref().unwrap_or(&job.record), Some(job.delivery_count), screen);
                continue;
            };
            if !confirm_lock(consumer, job, &mut signals).await? {
                continue;
            }
            let (record, attempt) = (decoded.unwrap_or_else(|| job.record.clone()), job.delivery_count);
            let name = format!("job {} of {}", record.offset, record.partition);
            let exit = renewing(consumer, job, screen, exec::run(script, &record, attempt)).await?;
            // A command that has never worked would use up the attempts of all jobs.
            if !has_succeeded {
                exit.check_started()?;
            }
            let status = exit.status;
            has_succeeded |= status.success();
            if !status.success() {
                job.reason = exit.reason();
            }
            let kind = acknowledge_type(!status.success(), false);
            let acknowledged = consumer.acknowledge_at_leader(job, kind, OUTAGE_MAX).await;
            if !status.success() {
                screen.warn(format!("{name} has failed in attempt {attempt} ({status})"));
                if result.is_ok() && exec::drops_failed_jobs(session, group).await {
                    screen.warn(format!(
                        "queue {group} has no dead-letter topic, so it drops a job after its last attempt"
                    ));
                }
                result = Err(Failure::new("the command has failed for some jobs"));
            }
            if let Err(error) = acknowledged {
                screen.warn(format!("the result of {name} is not confirmed, so it may run again: {error}"));
                result = Err(Failure::new("some records were not acknowledged"));
            }
            remaining -= 1;
        }
        if args.exec.is_some() {
            records.clear();
        }
        screen.io().flush();
        if screen.io().is_broken() {
            break;
        }
        if follows_reader && let Some(job) = records.first_mut() {
            let may_wait_for_exit =
                args.count == Some(remaining) && pipe::is_read_by_ancestor().unwrap_or(true);
            let timeout = if may_wait_for_exit { pipe::FIRST_READ_MAX } else { Duration::MAX };
            let drain = tokio::select! {
                biased;
                drain = renewing(consumer, job, screen, pipe::drain(timeout)) => drain,
                status = signals.next() => return Err(Failure::silent(status)),
            };
            match drain {
                Drain::Read => {}
                Drain::Closed => {
                    if cfg!(target_os = "macos") {
                        screen.warn(MAY_BE_UNREAD);
                    }
                    break;
                }
                Drain::TimedOut | Drain::Unknown => {
                    screen.warn(if matches!(drain, Drain::Unknown) { UNKNOWN_IF_READ } else { NOT_READ });
                    follows_reader = false;
                }
            }
        }
        remaining -= records.len();
        let kind = acknowledge_type(args.release, args.reject);
        if let Err(failure) = acknowledge(consumer, records.iter().map(|it| (it, kind)).collect()).await {
            screen.warn(failure.message);
            result = Err(Failure::new("some records were not acknowledged"));
        }
        if let Some(ends) = &ends
            && let Some(waiting) = waiting_at(session, group, ends).await?
        {
            if waiting.is_empty() {
                break;
            }
            if is_idle && waiting != examined {
                let _warned = warn_of_open_transactions(session, &waiting, "must wait", screen).await;
                examined = waiting;
            }
        }
    }
    result
}

/// Waits until the lock of a new job is stored. False if it has ended with its leader, so that the job is in the queue again.
async fn confirm_lock(
    consumer: &mut ShareConsumer,
    job: &mut ShareRecord,
    signals: &mut Signals,
) -> Result<bool, Failure> {
    // A signal ends only the wait during an outage, because a job that does not start loses an attempt.
    let stopped = async {
        tokio::time::sleep(STOP_TIMEOUT).await;
        signals.next().await
    };
    tokio::select! {
        status = stopped => Err(Failure::silent(status)),
        renewed = consumer.acknowledge_at_leader(job, AcknowledgeType::Renew, OUTAGE_MAX) => Ok(!renewed.is_err_and(|error| {
            // A group that allows no renewals has the same error code, and its jobs must run.
            error.is_retriable() || error.message_text() == AcknowledgeError::NOT_ACQUIRED.message
        })),
    }
}

/// Keeps a job locked until `work` ends.
async fn renewing<T>(
    consumer: &mut ShareConsumer,
    job: &mut ShareRecord,
    screen: &mut Screen<'_>,
    work: impl Future<Output = T>,
) -> T {
    let mut work = std::pin::pin!(work);
    let renewals = async {
        loop {
            tokio::time::sleep(job.lock_duration / 3).await;
            if let Err(error) =
                consumer.acknowledge_at_leader(job, AcknowledgeType::Renew, Duration::MAX).await
            {
                return error;
            }
        }
    };
    let error = tokio::select! {
        output = &mut work => return output,
        error = renewals => error,
    };
    screen.warn(format!(
        "cannot renew the lock of job {} of {}, so it may run twice: {error}",
        job.record.offset, job.record.partition
    ));
    work.await
}

/// An empty range at the group's start offset in each partition with unfinished records before `ends`. `None` during an outage.
async fn waiting_at(
    session: &Session,
    group: &str,
    ends: &BTreeMap<TopicPartition, i64>,
) -> Result<Option<Ranges>, Failure> {
    let offsets = match share_offsets(session, group).await {
        Err(error) if error.is_retriable() => return Ok(None),
        offsets => offsets?,
    };
    let waiting = ends.iter().filter_map(|(partition, end)| {
        let start = match offsets.get(partition) {
            Some(Ok(it)) if it.lag == Some(0) || it.start_offset >= Some(*end) => return None,
            Some(Ok(it)) => it.start_offset.unwrap_or(-1),
            _ => -1,
        };
        Some((partition.clone(), start..start))
    });
    Ok(Some(waiting.collect()))
}
