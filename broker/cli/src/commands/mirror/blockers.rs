//! Judges what blocks the promotion of a mirror, for `status` and `promote` alike.

use std::collections::BTreeMap;

use millrace_client::search::topic_matches;
use millrace_metadata::config::MirrorPhase;
use serde::Serialize;

use super::advice::shell_word;
use super::report::{Group, GroupState, Report};
use super::state::MirrorTopic;
use crate::commands::units;

/// How long the source must be unused, unless the user chooses another time.
pub(super) const QUIET_MS: i64 = 30_000;
const SILENT_AFTER_MS: i64 = 30_000;
const PARTITIONS_NAMED_MAX: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Stopped,
    Silent,
    Problem,
    Partitions,
    Lag,
    Writes,
    Transaction,
    Comparison,
    Group,
    Choice,
    Lost,
    Uncommitted,
    Schemas,
    /// The user has chosen the source's positions, and the target still has others.
    Trial,
}

impl Kind {
    /// Whether waiting does not help.
    pub(super) fn needs_user(self) -> bool {
        matches!(self, Self::Stopped | Self::Choice | Self::Lost | Self::Uncommitted | Self::Schemas)
    }
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Blocker {
    pub(super) kind: Kind,
    pub(super) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<String>,
}

impl Blocker {
    fn new(kind: Kind, message: String) -> Self {
        Self { kind, message, group: None }
    }

    pub(super) fn silent(mirror: &MirrorTopic) -> Self {
        Self::new(
            Kind::Silent,
            format!("there is no current report; is `millrace mirror run {}` running?", mirror.source),
        )
    }
}

/// What the user has decided.
#[derive(Debug, Default)]
pub(super) struct Terms<'a> {
    pub(super) quiet_ms: i64,
    pub(super) use_target: &'a [String],
    pub(super) use_source: &'a [String],
    /// The mirrors that are not promoted together with this one.
    pub(super) remaining: &'a [MirrorTopic],
}

pub(super) fn report_of<'a>(
    mirror: &MirrorTopic,
    reports: &'a BTreeMap<String, Report>,
) -> Option<&'a Report> {
    reports.get(&*mirror.topic.name).filter(|report| report.topic_id == mirror.topic.id.to_string())
}

pub(super) fn blockers(
    mirror: &MirrorTopic,
    report: Option<&Report>,
    terms: &Terms<'_>,
    now_ms: i64,
) -> Vec<Blocker> {
    match mirror.state.phase {
        MirrorPhase::Copying => {}
        MirrorPhase::Stopped => {
            return vec![Blocker::new(
                Kind::Stopped,
                format!("the mirror has stopped: {}", mirror.state.reason),
            )];
        }
        _ => return Vec::new(),
    }
    let Some(report) = report.filter(|report| now_ms - report.written_ms < SILENT_AFTER_MS) else {
        return vec![Blocker::silent(mirror)];
    };

    let topic = &*mirror.topic.name;
    let mut blockers = of_records(topic, report, terms.quiet_ms);
    for (name, group) in &report.groups {
        let found = of_group(topic, report, name, group, terms);
        blockers.extend(found.map(|(kind, text)| Blocker {
            kind,
            message: format!("the group '{name}' {text}"),
            group: Some(name.clone()),
        }));
    }

    let needs_schemas = |other: &&MirrorTopic| {
        other.state.is_read_only() && other.state.source_cluster_id == mirror.state.source_cluster_id
    };
    if topic == millrace_schemas::TOPIC
        && let Some(other) = terms.remaining.iter().find(needs_schemas)
    {
        let message = format!(
            "'{}' is still a mirror, and may get records with new schemas; promote it first",
            other.topic.name
        );
        blockers.push(Blocker::new(Kind::Schemas, message));
    }
    blockers
}

fn of_records(topic: &str, report: &Report, quiet_ms: i64) -> Vec<Blocker> {
    let mut blockers = Vec::new();
    let mut add = |kind, message| blockers.push(Blocker::new(kind, message));

    if let Some(problem) = &report.problem {
        add(Kind::Problem, problem.clone());
    } else if report.source_partitions != report.partitions.len() {
        add(
            Kind::Partitions,
            format!("the mirror has {} of {} partitions", report.partitions.len(), report.source_partitions),
        );
    }
    if report.observed_ms - report.changed_ms < quiet_ms {
        add(
            Kind::Writes,
            format!(
                "the source must get no new records for another {}",
                units::duration(quiet_ms - (report.observed_ms - report.changed_ms).max(0))
            ),
        );
    }
    if let Some((partition, offset)) = report.open_transactions.first_key_value() {
        add(Kind::Transaction, format!("a transaction is open from offset {offset} of {topic}-{partition}"));
    }

    let uncompared: i64 =
        report.partitions.iter().map(|progress| (progress.end - progress.compared).max(0)).sum();
    if let Some(lag @ 1..) = report.lag() {
        add(Kind::Lag, format!("the mirror is {} behind", units::plural(lag, "record")));
    } else if uncompared > 0 {
        add(
            Kind::Comparison,
            format!("the comparison with the source has {} left", units::plural(uncompared, "record")),
        );
    }
    blockers
}

fn of_group(
    topic: &str,
    report: &Report,
    name: &str,
    group: &Group,
    terms: &Terms<'_>,
) -> Option<(Kind, String)> {
    // A name counts more than a pattern, as in `--use-target '*' --use-source trial`.
    let rank = |patterns: &[String]| {
        patterns.iter().filter(|pattern| topic_matches(pattern, name)).map(|pattern| pattern == name).max()
    };
    let choice = rank(terms.use_target).cmp(&rank(terms.use_source));
    let word = shell_word(name);
    let differs =
        group.has_source_commits && (group.has_own_commits || (group.has_target_members && group.is_behind));

    if group.has_source_members {
        return Some((Kind::Group, "has members at the source, or an unfinished commit".to_owned()));
    }
    if differs && choice.is_eq() {
        return Some((
            Kind::Choice,
            format!(
                "has its own positions on the target; promote with --use-target {word} if it has moved, or with --use-source {word} if that was a trial"
            ),
        ));
    }
    if group.is_rewound && choice.is_ge() {
        return Some((
            Kind::Choice,
            format!(
                "had moved to an earlier mirror of this topic; restore its saved positions, or let it repeat its records with --use-source {word}"
            ),
        ));
    }

    // A pattern for the groups that have moved must not let the others skip records.
    let needs_start = !group.has_moved() && rank(terms.use_target) != Some(true);
    if let Some((partition, first, last)) = group.lost.filter(|_| needs_start) {
        return Some((
            Kind::Lost,
            format!(
                "has not read offsets {first} to {last} of {topic}-{partition}, which the target has deleted; let it read them at the source, or give them up with --use-target {word}"
            ),
        ));
    }
    let is_idle = report.observed_ms - group.active_ms >= terms.quiet_ms;
    let has_stopped = is_idle || group.state(report.observed_ms) == GroupState::Uncommitted;
    if has_stopped && needs_start && !group.uncommitted.is_empty() {
        return Some((Kind::Uncommitted, uncommitted_text(topic, report, &word, group)));
    }
    if !is_idle {
        return Some((
            Kind::Group,
            format!("must stay idle at the source for {}", units::duration(terms.quiet_ms)),
        ));
    }
    if differs && choice.is_lt() {
        return Some(if group.has_target_members {
            (Kind::Group, "has members on the target, so it cannot get the source's positions".to_owned())
        } else {
            (Kind::Trial, "still has the positions of its trial".to_owned())
        });
    }
    (group.is_behind && !group.has_moved())
        .then(|| (Kind::Group, "has positions that are not copied yet".to_owned()))
}

fn uncommitted_text(topic: &str, report: &Report, word: &str, group: &Group) -> String {
    let partitions =
        report.partitions.iter().filter(|progress| group.uncommitted.contains(&progress.partition));
    let ranges = Vec::from_iter(partitions.take(PARTITIONS_NAMED_MAX).map(|progress| {
        let last = progress.source_end.unwrap_or(progress.end) - 1;
        format!("{topic}-{} (offsets {} to {last})", progress.partition, progress.source_start)
    }));
    let numbers = Vec::from_iter(group.uncommitted.iter().map(ToString::to_string)).join(",");
    format!(
        "has no commit in {}; choose its start with `millrace groups reset {word} --topic {topic}:{numbers} --to earliest`, or latest",
        ranges.join(", ")
    )
}
