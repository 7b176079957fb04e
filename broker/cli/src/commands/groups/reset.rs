//! `millrace groups reset`.

use std::cmp::Ordering;
use std::str::FromStr;
use std::time::Duration;

use clap::{ArgGroup, Args};
use millrace_client::search::unix_time_ms;
use millrace_client::{IsolationLevel, LagCache, TopicPartition, units};
use millrace_protocol::groups::GroupKind;
use serde::Serialize;

use super::stopped::Consumers;
use crate::cluster::groups::offsets::{
    Offsets, commit, committed, group_topics, lacks_origin, positioned, shifted,
};
use crate::records::position::{Position, Selection, require_all, selected_partitions};
use crate::records::search::{ranges, warn_of_open_transactions};
use crate::session::{Session, completion};
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;
use crate::terminal::style::Tone;
use crate::terminal::table::{Cell, Table, left, right};

#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("target").required(true).args(["to", "shift"]))]
pub(super) struct ResetArgs {
    /// Name of the group
    #[arg(add = completion::groups())]
    group: String,
    /// Only this topic or these partitions (default: all in which the group has a position); TOPIC:3@1207 resets only if the group is at that offset
    #[arg(add = completion::topics(), short, long = "topic", value_name = "TOPIC[:0,2-4]")]
    topics: Vec<GuardedSelection>,
    /// New position: earliest, latest, an offset, -10 (the last ten), a time, or 90m (ago)
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Option<Position>,
    /// Move by N offsets (negative: backwards); transaction markers have offsets too
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    shift: Option<i64>,
    /// If the group is new, create a share group instead of a consumer group
    #[arg(long, alias = "share")]
    queue: bool,
    /// Show the new offsets without applying them
    #[arg(long)]
    dry_run: bool,
    /// Wait until the consumers have stopped, at most this long (default: 5m), and then reset
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "5m")]
    #[arg(value_parser = units::parse_duration, conflicts_with = "dry_run")]
    wait: Option<Duration>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

/// A selection, or one partition with the offset at which the group must be: `orders:3@1207`.
#[derive(Debug, Clone)]
struct GuardedSelection {
    selection: Selection,
    required: Option<(TopicPartition, i64)>,
}

impl FromStr for GuardedSelection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((selection, offset)) = text.split_once('@') else {
            return Ok(Self { selection: text.parse()?, required: None });
        };
        let selection: Selection = selection.parse()?;
        let (Some(&[index]), Ok(offset @ 0..)) = (selection.partitions.as_deref(), offset.parse::<i64>())
        else {
            return Err(format!(
                "cannot read '{text}' as one partition with an offset, such as orders:3@1207"
            ));
        };
        Ok(Self { required: Some((TopicPartition::new(selection.topic.as_str(), index), offset)), selection })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct OffsetChange {
    topic: String,
    partition: i32,
    from: Option<i64>,
    to: i64,
}

pub(super) async fn run(session: &Session, args: ResetArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let kind = match session.admin().describe_share_groups(vec![args.group.clone()]).await.pop() {
        Some((_, Ok(_))) => GroupKind::Share,
        Some((_, Err(error))) if error.is_retriable() => return Err(error.into()),
        _ if args.queue => GroupKind::Share,
        _ => GroupKind::Consumer,
    };
    let selections = Vec::from_iter(args.topics.iter().map(|topic| topic.selection.clone()));
    let selected = selected_partitions(session, &selections).await?;
    let required = Vec::from_iter(args.topics.iter().filter_map(|topic| topic.required.clone()));
    let consumers = Consumers { session, kind, group: &args.group, selections: &selections };
    check_required(session, kind, &args.group, &required).await?;
    if let Some(limit) = args.wait {
        // The consumers may return within seconds, so the question comes first.
        screen.confirm(
            &format!("Reset group '{}' as soon as its consumers have stopped?", args.group),
            args.yes,
        )?;
        consumers.wait(limit, screen).await?;
    } else if let Some(refusal) = consumers.refusal().await? {
        if !args.dry_run {
            let hint = refusal.hint.clone().unwrap_or_default();
            return Err(
                refusal.hint(format!("{hint}; with --wait, the reset follows as soon as they have stopped"))
            );
        }
        screen.warn(format!("{}, so the offsets can change before a reset", refusal.message));
    }

    let groups = std::slice::from_ref(&args.group);
    let committed = committed(session, kind, groups).await?.pop().unwrap_or_default();
    let topics = group_topics(session, kind, groups).await?.concat();
    let mut partitions = if selections.is_empty() { positioned(&committed, &topics) } else { selected };
    if args.shift.is_some() {
        let without_origin = Vec::from_iter(
            partitions.extract_if(.., |partition| lacks_origin(&topics, &selections, partition)),
        );
        if let Some(first) = without_origin.first() {
            screen.warn(format!(
                "the shift leaves out {} without a commit; to shift one from its first record, name it, as in --topic {}:{}",
                units::plural(without_origin.len() as i64, "partition"), first.topic, first.partition
            ));
        }
    }
    if partitions.is_empty() {
        return Err(Failure::new(format!("group '{}' has no committed offsets", args.group))
            .hint("use --topic to choose which topics to set offsets for"));
    }
    if committed.is_empty() && !screen.is_json() {
        screen.warn(format!("group '{}' is new, or has no committed offsets", args.group));
    }

    let mut origins = committed.clone();
    for (partition, offset) in &required {
        let origin =
            if args.shift > Some(0) { next_record(session, partition, *offset).await? } else { *offset };
        if origin > *offset {
            screen.warn(format!(
                "{partition} has no committed record at offset {offset}, so the shift counts from {origin}"
            ));
        }
        origins.insert(partition.clone(), origin);
    }
    let mut targets = match args.shift {
        Some(by) => shifted(&session.offset_ranges(&partitions).await?, &partitions, &origins, by),
        None => args.to.unwrap_or(Position::Latest).offsets(session, &partitions).await?,
    };
    require_all(session, &partitions, &targets)?;
    if let Some(last @ Position::Last(_)) = args.to {
        let partitions = Vec::from_iter(targets.into_keys());
        // With either isolation level, the group then reads at least the number of records that was asked for.
        let tails =
            Box::pin(ranges(session, &partitions, (last, Position::Latest), IsolationLevel::ReadCommitted))
                .await?;
        warn_of_open_transactions(session, &tails, "are read in addition to the counted ones", screen)
            .await?;
        targets = tails.into_iter().map(|(partition, tail)| (partition, tail.start)).collect();
    }
    check_clamped(session, &args, &origins, &targets, screen).await?;

    let changes = offset_changes(&committed, &targets);
    if !screen.is_json() {
        screen.table(&table(&changes));
    }
    if !args.dry_run {
        screen.io().flush();
        screen.confirm(
            &format!("Apply these offsets to group '{}'?", args.group),
            args.yes || args.wait.is_some(),
        )?;
        // A consumer may have started, or come and gone, during the question.
        check_required(session, kind, &args.group, &required).await?;
        consumers.refusal().await?.map_or(Ok(()), Err)?;
        commit(session, kind, &args.group, targets).await?;
    }
    if screen.is_json() {
        screen.json(&changes);
    } else if args.dry_run {
        screen.note("Dry run: no offsets were changed.");
    } else {
        screen.note(format!("Offsets of group '{}' were changed.", args.group));
    }
    Ok(())
}

/// Fails unless the group continues at each of these offsets. As in its verdict, it passes deleted records, transaction markers
/// and aborted records.
async fn check_required(
    session: &Session,
    kind: GroupKind,
    group: &str,
    required: &[(TopicPartition, i64)],
) -> Result<(), Failure> {
    if required.is_empty() {
        return Ok(());
    }
    let partitions = Vec::from_iter(required.iter().map(|(partition, _)| partition.clone()));
    let logs = session.offset_ranges(&partitions).await?;
    let committed = committed(session, kind, &[group.to_owned()]).await?.pop().unwrap_or_default();

    for (partition, offset) in required {
        let Some(log) = logs.get(partition) else {
            return Err(Failure::new(format!("no leader has reported the offsets of {partition}")));
        };
        let position = committed.get(partition).map_or(log.start, |commit| log.start.max(*commit));
        let mut is_there = position == *offset;
        if position < *offset && *offset <= log.end {
            let between = vec![(partition.clone(), position..*offset)];
            let lag = session.admin().lags(between, &mut LagCache::default()).await.pop().transpose()?;
            is_there = lag.is_some_and(|lag| lag.records == 0);
        }
        if is_there {
            continue;
        }

        return Err(if committed.contains_key(partition) {
            Failure::new(format!("group '{group}' is at offset {position} of {partition}, not at {offset}"))
                .hint("no offsets were changed; `millrace groups describe` shows whether the group still needs a reset")
        } else {
            Failure::new(format!(
                "group '{group}' has no commit in {partition}, which starts at offset {position}"
            ))
            .hint(format!(
                "no offsets were changed; to skip all records up to {offset}, use --topic {}:{}@{position} --to {}", partition.topic, partition.partition, offset.saturating_add(1)
            ))
        });
    }
    Ok(())
}

/// The offset of the first record from `offset` on, or the end. Compaction and transactions leave offsets without a record.
async fn next_record(session: &Session, partition: &TopicPartition, offset: i64) -> Result<i64, Failure> {
    let logs = session.offset_ranges(std::slice::from_ref(partition)).await?;
    let mut candidates = offset..logs.get(partition).map_or(offset, |log| log.end);
    let mut cache = LagCache::default();
    while candidates.start < candidates.end {
        let middle = candidates.start + (candidates.end - candidates.start) / 2;
        let offsets = vec![(partition.clone(), offset..middle + 1)];
        let lag = session.admin().lags(offsets, &mut cache).await.pop().transpose()?;
        if lag.is_some_and(|lag| lag.records == 0) {
            candidates.start = middle + 1;
        } else {
            candidates.end = middle;
        }
    }
    Ok(candidates.start)
}

/// Warns about targets that differ from what was asked for, because they are limited to their logs. Refuses a Unix time in place
/// of an offset, which would skip all records.
async fn check_clamped(
    session: &Session,
    args: &ResetArgs,
    origins: &Offsets,
    targets: &Offsets,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let wanted: Offsets = match (args.shift, args.to) {
        (Some(by), _) => {
            let partitions = Vec::from_iter(targets.keys().cloned());
            let starts = Position::Earliest.offsets(session, &partitions).await?;
            let wanted = starts.iter().map(|(partition, start)| {
                (partition.clone(), origins.get(partition).unwrap_or(start).saturating_add(by))
            });
            wanted.collect()
        }
        (_, Some(Position::Offset(offset))) => {
            targets.keys().map(|partition| (partition.clone(), offset)).collect()
        }
        (_, Some(Position::Time(ms))) if ms > units::now_ms() => {
            screen.warn(format!(
                "{} is in the future, so the group skips all earlier records",
                units::local_time(ms)
            ));
            return Ok(());
        }
        _ => return Ok(()),
    };

    for (side, place) in [(Ordering::Greater, "beyond the end"), (Ordering::Less, "before the start")] {
        let mut clamped = wanted.iter().filter_map(|(partition, offset)| {
            let target = targets.get(partition)?;
            (offset.cmp(target) == side).then_some((partition, *offset, *target))
        });
        let Some((partition, offset, target)) = clamped.next() else { continue };
        let problem = format!("offset {offset} is {place} of {partition}");
        if let Some(ms) = unix_time_ms(offset).filter(|_| side.is_gt() && args.shift.is_none()) {
            return Err(Failure::new(format!("{problem}, and looks like a Unix time")).hint(format!(
                "no offsets were changed; use --to @{ms} for {}, or --to latest to skip all records",
                units::local_time(ms)
            )));
        }
        let others = match clamped.count() {
            0 => String::new(),
            count => format!(
                "; the position is also {place} of {}",
                units::plural(count as i64, "other partition")
            ),
        };
        screen.warn(format!("{problem}, so the reset uses {target}{others}"));
    }
    Ok(())
}

fn offset_changes(committed: &Offsets, targets: &Offsets) -> Vec<OffsetChange> {
    let change = |(partition, to): (&TopicPartition, &i64)| OffsetChange {
        topic: partition.topic.to_string(),
        partition: partition.partition,
        from: committed.get(partition).copied(),
        to: *to,
    };
    targets.iter().map(change).collect()
}

fn table(changes: &[OffsetChange]) -> Table {
    Table::new(
        changes,
        &[
            left("TOPIC", |row| Cell::name(&row.topic)),
            right("PARTITION", |row| row.partition.into()),
            right("FROM", |row| Cell::optional(row.from)),
            right("TO", |row| row.to.into()),
            right("CHANGE", |row| match row.from.map(|from| row.to - from) {
                None => Cell::toned("-", Tone::Faint),
                Some(0) => Cell::toned("+0", Tone::Faint),
                Some(change) => Cell::toned(format!("{change:+}"), Tone::Warn),
            }),
        ],
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn lists_offset_changes() {
        let offsets = |offsets: &[(i32, i64)]| -> Offsets {
            offsets.iter().map(|(number, offset)| (TopicPartition::new("orders", *number), *offset)).collect()
        };
        let committed = offsets(&[(0, 100), (1, 7), (2, 5)]);
        let changes = offset_changes(&committed, &offsets(&[(0, 10), (1, 7), (2, 50), (3, 1)]));
        expect![[r#"
            TOPIC   PARTITION  FROM  TO  CHANGE
            orders          0   100  10     -90
            orders          1     7   7      +0
            orders          2     5  50     +45
            orders          3     -   1       -
        "#]]
        .assert_eq(&table(&changes).render(false));
    }
}
