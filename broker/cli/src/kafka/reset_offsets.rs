//! `--reset-offsets` of `kafka-consumer-groups` and `kafka-share-groups`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use jiff::Timestamp;
use millrace_client::{TopicPartition, units};
use millrace_protocol::groups::GroupKind;
use millrace_protocol::messages::group_topics::GroupTopic;

use crate::cluster::groups::offsets::{self, Offsets};
use crate::cluster::groups::offsets_csv;
use crate::records::position::{Position, Selection, require_all, selected_partitions};
use crate::session::Session;
use crate::terminal::failure::Failure;
use crate::terminal::io::Io;
use crate::terminal::table::{Cell, Table, left};

/// Each group needs a request of its own. A broker answers them in turn, and each has to meet the time limit.
const CONCURRENT_COMMITS: usize = 32;

#[derive(Debug, Args)]
#[group(multiple = false)]
pub(super) struct Groups {
    /// Name of a group; can be repeated
    #[arg(long, conflicts_with = "list")]
    pub(super) group: Vec<String>,
    /// All groups
    #[arg(long)]
    pub(super) all_groups: bool,
}

#[derive(Debug, Args)]
pub(super) struct ResetOptions {
    /// Topic, or some of its partitions such as orders:0,1; can be repeated
    #[arg(long = "topic", value_name = "TOPIC[:0,1]", conflicts_with_all = ["list", "describe", "delete"])]
    pub(super) topics: Vec<Selection>,
    /// All topics that the group has offsets for
    #[arg(long, conflicts_with = "topics")]
    all_topics: bool,
    #[command(flatten)]
    target: Target,
    /// Show the new offsets without applying them
    #[arg(long, conflicts_with = "execute")]
    pub(super) dry_run: bool,
    /// Apply the new offsets
    #[arg(long)]
    pub(super) execute: bool,
    /// Print the new offsets as CSV for --from-file
    #[arg(long)]
    export: bool,
}

impl ResetOptions {
    pub(super) fn check_topics(&self) -> Result<(), Failure> {
        if self.topics.is_empty() && !self.all_topics && self.target.from_file.is_none() {
            return Err(Failure::usage("--reset-offsets needs --topic or --all-topics"));
        }
        Ok(())
    }
}

/// The new offsets for `--reset-offsets`.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct Target {
    /// The first offset
    #[arg(long)]
    to_earliest: bool,
    /// The end offset
    #[arg(long)]
    to_latest: bool,
    /// The current offset
    #[arg(long)]
    to_current: bool,
    /// This offset
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// The current offset, moved by N records (negative: backwards)
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// The first record at or after a time such as 2026-01-31T12:00:00.000 (UTC)
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    to_datetime: Option<i64>,
    /// The first record of the last period, such as P1D or PT2H30M
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    by_duration: Option<Duration>,
    /// The offsets in a CSV file with the columns topic, partition, offset; for several groups with the
    /// group in front
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
}

fn parse_time(text: &str) -> Result<i64, String> {
    let time = text.parse::<Timestamp>().or_else(|_| format!("{text}Z").parse());
    time.map(Timestamp::as_millisecond).map_err(|_| "use a time such as 2026-01-31T12:00:00.000".to_owned())
}

/// Resets the offsets of `groups`, which `selection` names.
pub(super) async fn reset_offsets(
    session: &Session,
    kind: GroupKind,
    args: &ResetOptions,
    selection: &Groups,
    groups: &[String],
    io: &mut Io,
) -> Result<(), Failure> {
    if !args.dry_run && !args.execute {
        io.error_line("warning: this is a dry run; use --execute to apply the offsets");
    }
    // Nothing is committed until the offsets of all groups are known.
    let plan = if let Some(path) = &args.target.from_file {
        if !args.topics.is_empty() {
            io.error_line("warning: --topic has no effect with --from-file");
        }
        offsets_csv::read(session, path, groups, selection.all_groups, io).await?
    } else {
        new_offsets(session, kind, args, groups).await?
    };
    offsets::check_members(session, kind, Vec::from_iter(plan.keys().cloned())).await?;
    if args.execute {
        commit_all(session, kind, &plan).await?;
    }

    let mut rows = Vec::new();
    for (group, offsets) in &plan {
        rows.extend(offsets.iter().map(|(partition, offset)| (group, partition.clone(), *offset)));
    }
    if args.export {
        for (group, partition, offset) in rows {
            let row =
                offsets_csv::format_row((selection.group.len() != 1).then_some(group), &partition, offset);
            // A file needs the exact names.
            if io.is_terminal { io.line(row) } else { io.raw_line(row) }
        }
        return Ok(());
    }
    let columns = [
        left("GROUP", |(group, ..): &(&String, TopicPartition, i64)| Cell::from(group)),
        left("TOPIC", |(_, partition, _)| Cell::from(&partition.topic)),
        left("PARTITION", |(_, partition, _)| partition.partition.into()),
        left("NEW-OFFSET", |(.., offset)| Cell::from(offset)),
    ];
    io.print(format!("\n{}", Table::new(&rows, &columns).render(false)));
    Ok(())
}

/// Stops after a batch with a failure.
async fn commit_all(
    session: &Session,
    kind: GroupKind,
    plan: &BTreeMap<String, Offsets>,
) -> Result<(), Failure> {
    let (plan, mut reset) = (Vec::from_iter(plan), Vec::new());
    for batch in plan.chunks(CONCURRENT_COMMITS) {
        let mut commits = Vec::new();
        for &(group, offsets) in batch {
            commits.push(offsets::commit(session, kind, group, offsets.clone()));
        }
        let results = join_all(commits).await;

        let mut failed = Vec::new();
        for (&(group, _), result) in batch.iter().zip(results) {
            match result {
                Ok(()) => reset.push(group.as_str()),
                Err(failure) if plan.len() == 1 => return Err(failure),
                Err(failure) => failed.push((group.as_str(), failure)),
            }
        }
        check_commits(&failed, &reset)?;
    }
    Ok(())
}

/// Names each group that has failed or changed, because a repeated `--shift-by` would shift a group twice.
fn check_commits(failed: &[(&str, Failure)], reset: &[&str]) -> Result<(), Failure> {
    let Some((_, first)) = failed.first() else { return Ok(()) };
    let mut parts =
        Vec::from_iter(failed.iter().map(|(group, failure)| format!("group '{group}': {}", failure.message)));
    if !reset.is_empty() {
        parts.push(format!("already reset: {}", reset.join(", ")));
    }
    Err(Failure { message: parts.join("; "), ..first.clone() })
}

/// The new offsets of each group. The groups share the requests.
async fn new_offsets(
    session: &Session,
    kind: GroupKind,
    args: &ResetOptions,
    groups: &[String],
) -> Result<BTreeMap<String, Offsets>, Failure> {
    let committed = offsets::committed(session, kind, groups).await?;
    let topics = offsets::group_topics(session, kind, groups).await?;
    let selected = selected_partitions(session, &args.topics).await?;
    let target = &args.target;
    let partitions_of = |(committed, topics): (&Offsets, &Vec<GroupTopic>)| {
        let mut partitions =
            if args.topics.is_empty() { offsets::positioned(committed, topics) } else { selected.clone() };
        if target.shift_by.is_some() {
            partitions.retain(|partition| !offsets::lacks_origin(topics, &args.topics, partition));
        }
        partitions
    };
    let partitions = Vec::from_iter(committed.iter().zip(&topics).map(partitions_of));
    let all_partitions = Vec::from_iter(BTreeSet::from_iter(partitions.iter().flatten().cloned()));

    let position = if let Some(by) = target.shift_by {
        let ranges = session.offset_ranges(&all_partitions).await?;
        require_all(session, &all_partitions, &ranges)?;
        let shifted = committed
            .iter()
            .zip(&partitions)
            .map(|(committed, partitions)| offsets::shifted(&ranges, partitions, committed, by));
        return Ok(groups.iter().cloned().zip(shifted).collect());
    } else if let Some(offset) = target.to_offset {
        Position::Offset(offset)
    } else if let Some(ms) = target.to_datetime {
        Position::Time(ms)
    } else if let Some(duration) = target.by_duration {
        Position::Time(units::now_ms() - duration.as_millis() as i64)
    } else if target.to_earliest {
        Position::Earliest
    } else {
        Position::Latest
    };
    let found = position.offsets(session, &all_partitions).await?;
    require_all(session, &all_partitions, &found)?;

    let from_start = |topics: &[GroupTopic]| {
        BTreeSet::from_iter(topics.iter().filter(|_| target.to_current).flat_map(offsets::read_from_start))
    };
    let mut protected = from_start(&topics.concat());
    protected.retain(|partition| found.contains_key(partition));
    let protected = Vec::from_iter(protected);
    let starts = Position::Earliest.offsets(session, &protected).await?;
    require_all(session, &protected, &starts)?;

    let offsets = committed.iter().zip(&topics).zip(partitions).map(|((committed, topics), partitions)| {
        let from_start = from_start(topics);
        let offsets = partitions.into_iter().filter_map(|partition| {
            // With --to-current, a partition without a commit gets its end, unless the group would read it from its start.
            let current = if from_start.contains(&partition) { &starts } else { committed };
            let current = current.get(&partition).filter(|_| target.to_current);
            let offset = *current.unwrap_or(found.get(&partition)?);
            Some((partition, offset))
        });
        offsets.collect::<Offsets>()
    });
    Ok(groups.iter().cloned().zip(offsets).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_without_an_offset_are_utc() {
        assert_eq!(parse_time("2026-01-31T12:00:00.000"), Ok(1_769_860_800_000));
        assert_eq!(parse_time("2026-01-31T12:00:00.000+01:00"), Ok(1_769_857_200_000));
        assert!(parse_time("yesterday").is_err());
    }

    #[test]
    fn a_failed_reset_names_each_failed_and_changed_group() {
        let failed = [("a", Failure::new("denied")), ("c", Failure::new("timed out"))];
        assert_eq!(check_commits(&[], &["b"]), Ok(()));
        assert_eq!(check_commits(&failed[..1], &[]), Err(Failure::new("group 'a': denied")));
        assert_eq!(
            check_commits(&failed, &["b", "d"]),
            Err(Failure::new("group 'a': denied; group 'c': timed out; already reset: b, d"))
        );
    }
}
