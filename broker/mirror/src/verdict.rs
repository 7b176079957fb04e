//! Decides what is ready, blocked or left behind, before, during and after a promotion. It depends only on the present state of
//! both sides, because a team can return to the source at any time. `status` and `promote` only show the result.

use millrace_client::search::Pattern;
use millrace_client::units;
use millrace_metadata::config::MirrorPhase;
use millrace_protocol::shell;
use serde::Serialize;

use crate::facts::Facts;
use crate::report::{Group, GroupState, OTHER_TOPICS_MAX, Progress, Report};
use crate::state::{MirrorTopic, has_stopped};

/// How long the source must be unused, unless the user chooses another time.
pub const QUIET_MS: i64 = 30_000;
pub(crate) const TOO_SLOW: &str = "at this speed, the source's retention can overtake the copy; raise --max-rate, or the retention at the source";
const PARTITIONS_NAMED_MAX: usize = 10;

/// What blocks a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The mirror cannot continue.
    Stopped,
    /// The process has written no recent report.
    Silent,
    /// The process reports a problem.
    Problem,
    /// The source has more partitions.
    Partitions,
    /// Some records are not copied yet.
    Lag,
    /// The source has had records within the quiet time.
    Writes,
    /// A transaction is open.
    Transaction,
    /// The comparison with the source is not complete.
    Comparison,
    /// A group still uses the source, or its positions are not copied yet.
    Group,
    /// The user must choose between the positions of a group on both sides.
    Choice,
    /// A group needs records that the target has deleted.
    Lost,
    /// A group has no commit in some partitions.
    Uncommitted,
    /// The mirror of the schemas would stay read-only.
    Schemas,
    /// The user has chosen the source's positions, and the target still has others.
    Trial,
    /// A selected topic has no mirror.
    Unmirrored,
    /// The process cannot tell how far the source is.
    Unknown,
    /// The source has got records since the copy ended.
    Late,
    /// A group would lose the progress that it has made at the source.
    Progress,
}

impl Kind {
    /// Whether waiting does not help.
    pub fn needs_user(self) -> bool {
        matches!(
            self,
            Self::Stopped
                | Self::Choice
                | Self::Lost
                | Self::Uncommitted
                | Self::Schemas
                | Self::Unmirrored
                | Self::Late
                | Self::Progress
        )
    }
}

/// One reason why a topic cannot be promoted.
#[derive(Debug, Clone, Serialize)]
pub struct Blocker {
    /// The kind of the reason.
    pub kind: Kind,
    /// The reason in words.
    pub message: String,
    /// The group that it concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

impl Blocker {
    /// The blocker for a process that does not report.
    pub fn silent(source: &str) -> Self {
        let message = format!("there is no current report; is `millrace mirror run {source}` running?");
        Self { kind: Kind::Silent, message, group: None }
    }
}

/// What the user has decided. All names can be patterns.
#[derive(Debug, Default)]
pub struct Terms<'a> {
    /// None means all.
    pub topics: &'a [Pattern],
    /// `--exclude`.
    pub exclude: &'a [Pattern],
    /// `--quiet-time`.
    pub quiet_ms: i64,
    /// `--use-target`.
    pub use_target: &'a [Pattern],
    /// `--use-source`.
    pub use_source: &'a [Pattern],
    /// `--ignore-group`.
    pub ignore_groups: &'a [Pattern],
    /// Whether the topics are promoted together, so that late records in one of them block the others.
    pub is_one_promotion: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Choice {
    Target,
    Source,
    Ignore,
}

impl Terms<'_> {
    fn selects(&self, topic: &str) -> bool {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches_topic(topic));
        (self.topics.is_empty() || matches(self.topics)) && !matches(self.exclude)
    }

    /// A name counts more than a pattern, as in `--use-target '*' --use-source trial`.
    fn choice(&self, group: &str) -> Option<Choice> {
        let rank = |patterns: &[Pattern]| {
            let matching = patterns.iter().filter(|pattern| pattern.matches(group));
            matching.map(|pattern| pattern.text == group).max()
        };
        let (target, source, ignore) =
            (rank(self.use_target), rank(self.use_source), rank(self.ignore_groups));

        if ignore.is_some() && ignore >= target.max(source) {
            Some(Choice::Ignore)
        } else {
            (target != source).then_some(if target > source { Choice::Target } else { Choice::Source })
        }
    }
}

/// The result for one topic.
#[derive(Debug, Default)]
pub struct Verdict<'a> {
    /// The name of the topic.
    pub topic: &'a str,
    /// The name of its process.
    pub source: &'a str,
    /// `None` if the topic cannot be mirrored.
    pub mirror: Option<&'a MirrorTopic>,
    /// The last report, however old it is.
    pub report: Option<&'a Report>,
    /// Whether nothing in this result is older than the command.
    pub is_current: bool,
    /// The offsets that are not copied yet, if that is known.
    pub lag: Option<i64>,
    /// The offsets that the source has gained since the copy ended.
    pub late_records: i64,
    /// The groups of the source that read the topic.
    pub groups: Vec<GroupVerdict<'a>>,
    /// What blocks the promotion.
    pub blockers: Vec<Blocker>,
    /// What differs or stays behind, but does not block the promotion.
    pub warnings: Vec<String>,
}

/// The result for one group in one topic.
#[derive(Debug)]
pub struct GroupVerdict<'a> {
    /// The id of the group.
    pub name: &'a str,
    /// How far it has moved.
    pub state: GroupState,
    /// The state in words.
    pub meaning: &'static str,
}

impl Verdict<'_> {
    /// `None` if the topic cannot be mirrored.
    pub fn phase(&self) -> Option<MirrorPhase> {
        self.mirror.map(|mirror| mirror.state.phase)
    }

    /// The first blocker of this kind.
    pub fn blocker(&self, kind: Kind) -> Option<&Blocker> {
        self.blockers.iter().find(|blocker| blocker.kind == kind)
    }

    /// Whether nothing blocks the topic, as of a time after the command began.
    pub fn allows_promotion(&self) -> bool {
        self.blockers.is_empty() && (self.is_current || self.phase() == Some(MirrorPhase::Promoted))
    }

    /// Whether the copy has failed, or the source has late records.
    pub fn needs_attention(&self) -> bool {
        let kinds = [Kind::Stopped, Kind::Silent, Kind::Unmirrored, Kind::Unknown];
        self.late_records > 0 || self.blockers.iter().any(|blocker| kinds.contains(&blocker.kind))
    }

    fn block(&mut self, kind: Kind, message: String) {
        self.blockers.push(Blocker { kind, message, group: None });
    }
}

/// One result for each topic that `terms` select.
pub fn judge<'a>(facts: &'a Facts, terms: &Terms<'_>) -> Vec<Verdict<'a>> {
    let [use_target, use_source, ignore_groups] = &[terms.use_target, terms.use_source, terms.ignore_groups]
        .map(|patterns| {
            with_literal_names(patterns, |name| {
                facts.reports.values().any(|report| report.groups.contains_key(name))
            })
        });
    let terms = &Terms { use_target, use_source, ignore_groups, ..*terms };

    let mut verdicts = Vec::new();
    for mirror in facts.mirrors.iter().filter(|mirror| terms.selects(&mirror.topic.name)) {
        let mut verdict = Verdict {
            topic: &mirror.topic.name,
            source: &mirror.source,
            mirror: Some(mirror),
            report: facts.report_of(mirror),
            ..Verdict::default()
        };
        if mirror.state.is_read_only() {
            before_promotion(&mut verdict, mirror, facts, terms);
        } else {
            after_promotion(&mut verdict, mirror, facts, terms);
        }
        verdicts.push(verdict);
    }

    let is_promoted = |verdict: &Verdict<'_>| verdict.phase() == Some(MirrorPhase::Promoted);
    if terms.is_one_promotion && !verdicts.iter().all(is_promoted) {
        for verdict in verdicts.iter_mut().filter(|verdict| is_promoted(verdict) && verdict.late_records > 0)
        {
            let message = format!(
                "it is already promoted, and the source has {}; stop the source's producers, see `millrace mirror status`, and \
                 promote the other topics with {}",
                units::plural(verdict.late_records, "late record"),
                shell::option("--exclude", verdict.topic)
            );
            verdict.block(Kind::Late, message);
        }
    }

    for unmirrored in facts.unmirrored().into_iter().filter(|unmirrored| terms.selects(unmirrored.topic)) {
        let mut verdict = Verdict {
            topic: unmirrored.topic,
            source: &unmirrored.selection.source,
            is_current: facts.is_current(unmirrored.key, unmirrored.selection.surveyed_ms),
            ..Verdict::default()
        };
        let exclude = shell::option("--exclude", unmirrored.topic);
        let message = format!("it needs a mirror or {exclude}, because {}", unmirrored.reason);
        verdict.block(Kind::Unmirrored, message);
        verdicts.push(verdict);
    }
    verdicts
}

/// The name of a group can contain `*` and `?`. A choice for that group must not apply to others.
fn with_literal_names(patterns: &[Pattern], is_group: impl Fn(&str) -> bool) -> Vec<Pattern> {
    let resolve = |pattern: &Pattern| {
        if is_group(&pattern.text) { Pattern::literal(&pattern.text) } else { pattern.clone() }
    };
    patterns.iter().map(resolve).collect()
}

/// A sealed mirror has to meet the same conditions as one that is copying, because the promotion may have been interrupted.
fn before_promotion<'a>(verdict: &mut Verdict<'a>, mirror: &MirrorTopic, facts: &Facts, terms: &Terms<'_>) {
    if has_stopped(&mirror.state) {
        verdict.is_current = true;
        return verdict.block(Kind::Stopped, format!("the mirror has stopped: {}", mirror.state.reason));
    }
    let Some(report) = verdict.report.filter(|report| facts.is_recent(report.written_ms)) else {
        return verdict.blockers.push(Blocker::silent(verdict.source));
    };
    if let Some(reason) = report.why_unknown() {
        return verdict.block(Kind::Unknown, format!("the lag is unknown, {reason}"));
    }
    if mirror.state.phase == MirrorPhase::Sealed && !report.is_after_copy {
        let message = "the process has not read the source's ends since the promotion began";
        return verdict.block(Kind::Problem, message.to_owned());
    }

    let observed_ms = report.observed_ms.min(report.surveyed_ms.unwrap_or(i64::MAX));
    verdict.is_current = facts.is_current(verdict.topic, observed_ms);
    verdict.lag = report.lag();
    judge_records(verdict, mirror, report, terms.quiet_ms);
    verdict.warnings.extend(warnings_of_topic(verdict.topic, report));
    for (name, group) in &report.groups {
        judge_group(verdict, report, (name.as_str(), group), facts, terms);
    }

    let needs_schemas = |other: &&MirrorTopic| {
        other.state.is_read_only()
            && other.state.source_cluster_id == mirror.state.source_cluster_id
            && !terms.selects(&other.topic.name)
    };
    if verdict.topic == millrace_schemas::TOPIC
        && let Some(other) = facts.mirrors.iter().find(needs_schemas)
    {
        let message = format!(
            "'{}' is still a mirror, and may get records with new schemas; promote it first",
            other.topic.name
        );
        verdict.block(Kind::Schemas, message);
    }
}

/// The target's applications now delete records and move groups themselves, so only what happens at the source counts.
fn after_promotion(verdict: &mut Verdict<'_>, mirror: &MirrorTopic, facts: &Facts, terms: &Terms<'_>) {
    verdict.late_records = mirror.state.late_records;
    let Some(report) = verdict.report.filter(|report| report.is_after_copy || mirror.state.late_records > 0)
    else {
        return;
    };
    verdict.late_records = verdict.late_records.max(report.known_lag());

    if !facts.is_recent(report.written_ms) {
        return;
    }
    if let Some(reason) = report.why_unknown() {
        return verdict.warnings.push(format!("later records at the source are unknown, {reason}"));
    }
    verdict.is_current = report.problem.is_none() && facts.is_current(verdict.topic, report.observed_ms);

    // After a stop, the same offset can have other records on the two sides.
    let groups = report.groups.iter().filter(|_| !has_stopped(&mirror.state));
    for (name, group) in groups.filter(|(name, _)| terms.choice(name) != Some(Choice::Ignore)) {
        if group.repeats > 0 {
            verdict.warnings.push(format!("the group '{name}' {}", repeats_text(group)));
        } else if group.has_source_members {
            verdict.warnings.push(format!("the group '{name}' has members at the source"));
        }
    }
}

fn judge_records(verdict: &mut Verdict<'_>, mirror: &MirrorTopic, report: &Report, quiet_ms: i64) {
    let topic = verdict.topic;
    if let Some(problem) = &report.problem {
        verdict.block(Kind::Problem, problem.clone());
    }
    let partitions = report.partitions.len().min(mirror.topic.partitions.len());
    if report.source_partitions > partitions
        || (report.source_partitions < partitions && report.problem.is_none())
    {
        let message = format!("the mirror has {partitions} of {} partitions", report.source_partitions);
        verdict.block(Kind::Partitions, message);
    }

    let quiet_for_ms = (report.observed_ms - report.changed_ms).max(0);
    if report.observed_ms - report.changed_ms < quiet_ms {
        let remaining = units::duration(quiet_ms - quiet_for_ms);
        verdict.block(Kind::Writes, format!("the source must get no new records for another {remaining}"));
    }
    if let Some((partition, offset)) = report.open_transactions.first_key_value() {
        let message = format!("a transaction is open from offset {offset} of {topic}-{partition}");
        verdict.block(Kind::Transaction, message);
    }

    let lag = report.known_lag();
    let records = units::plural(lag, "record");
    let uncompared: i64 =
        report.partitions.iter().map(|progress| (progress.end - progress.compared).max(0)).sum();
    let is_sealed = mirror.state.phase == MirrorPhase::Sealed;
    if lag > 0 && is_sealed {
        verdict.late_records = lag;
        let message = format!(
            "the promotion has ended the copy, so {records} would stay at the source; stop its producers, promote with --force, \
             and run the commands that `millrace mirror status` then prints, or delete the topic to begin again"
        );
        verdict.block(Kind::Late, message);
    } else if lag > 0 {
        verdict.block(Kind::Lag, format!("the mirror is {records} behind"));
    } else if uncompared > 0 && !is_sealed {
        let message =
            format!("the comparison with the source has {} left", units::plural(uncompared, "record"));
        verdict.block(Kind::Comparison, message);
    }
}

fn warnings_of_topic(topic: &str, report: &Report) -> Vec<String> {
    let mut warnings = report.differences.clone();
    if report.is_too_slow {
        warnings.push(TOO_SLOW.to_owned());
    }

    let is_shorter =
        |progress: &&Progress| progress.source_end.is_some() && progress.source_start < progress.start;
    if let Some(progress) = report.partitions.iter().find(is_shorter) {
        warnings.push(format!(
            "the target has deleted records that the source still has, such as offsets {} to {} of {topic}-{}; compare the \
             retention of both",
            progress.source_start,
            progress.start - 1,
            progress.partition
        ));
    }
    warnings
}

fn judge_group<'a>(
    verdict: &mut Verdict<'a>,
    report: &Report,
    (name, group): (&'a str, &Group),
    facts: &Facts,
    terms: &Terms<'_>,
) {
    let mut warnings = Vec::new();
    if group.is_streams && !group.has_moved() {
        warnings.push(format!(
            "the group '{name}' uses Kafka's Streams protocol, which cannot start on the target; with group.protocol=classic, \
             the application continues at its positions"
        ));
    }
    if !group.has_source_commits
        && !group.has_moved()
        && group.imported.values().any(|offsets| !offsets.is_empty())
    {
        warnings.push(format!(
            "the source has deleted the commits of the group '{name}', which continues at the copied ones; to delete those too, \
             run `{}`",
            shell::command("groups delete", name, &[("--topic", verdict.topic)])
        ));
    }
    let source_id = verdict.mirror.map(|mirror| &mirror.state.source_cluster_id);
    let unmirrored = group.other_topics.iter().filter(|topic| facts.mirrored.get(*topic) != source_id);
    let unmirrored = Vec::from_iter(unmirrored.map(|topic| format!("'{topic}'")));
    if !unmirrored.is_empty() {
        warnings.push(format!(
            "the group '{name}' also reads topics without a mirror, and loses its positions in them when it moves: {}",
            unmirrored.join(", ")
        ));
    }
    if group.other_topics.len() >= OTHER_TOPICS_MAX {
        warnings.push(format!(
            "only {OTHER_TOPICS_MAX} other topics of the group '{name}' are checked for a mirror; compare its topics on both sides"
        ));
    }

    let state = group.state(report.observed_ms);
    let meaning = match state {
        GroupState::Active if !group.has_source_members => {
            "has no members at the source; watching for commits"
        }
        GroupState::Ready if !warnings.is_empty() => "has its positions in this topic, but see the warning",
        _ => state.words().1,
    };
    verdict.groups.push(GroupVerdict { name, state, meaning });

    if terms.choice(name) != Some(Choice::Ignore) {
        verdict.warnings.append(&mut warnings);
        let found = blocker_of_group(verdict.topic, report, name, group, terms);
        verdict.blockers.extend(found.map(|(kind, text)| Blocker {
            kind,
            message: format!("the group '{name}' {text}"),
            group: Some(name.to_owned()),
        }));
    }
}

fn blocker_of_group(
    topic: &str,
    report: &Report,
    name: &str,
    group: &Group,
    terms: &Terms<'_>,
) -> Option<(Kind, String)> {
    let choice = terms.choice(name);
    let uses_source = choice == Some(Choice::Source);
    let [ignore, use_source, use_target] =
        ["--ignore-group", "--use-source", "--use-target"].map(|option| shell::option(option, name));
    let differs =
        group.has_source_commits && (group.has_own_commits || (group.has_target_members && group.is_behind));

    if group.has_source_members {
        return Some((
            Kind::Group,
            format!("has members at the source, or an unfinished commit; if it stays there, pass {ignore}"),
        ));
    }
    if group.has_moved() && group.repeats > 0 && !uses_source {
        let remedy = if group.lead > 0 {
            let lead = units::plural(group.lead, "record");
            format!(
                "it is {lead} ahead on the target in other partitions, so move only those that are behind with `millrace groups \
                 reset`, or promote"
            )
        } else {
            format!("promote with {use_source} to continue at the source's positions, or")
        };
        let message = format!("{}; {remedy} with {ignore} to repeat them", repeats_text(group));
        return Some((Kind::Progress, message));
    }
    if differs && choice.is_none() {
        return Some((
            Kind::Choice,
            format!(
                "has its own positions on the target; promote with {use_target} if it has moved, or with {use_source} if that was a trial"
            ),
        ));
    }
    if group.is_rewound && !uses_source {
        return Some((
            Kind::Choice,
            format!(
                "had moved to an earlier mirror of this topic; restore its saved positions, or let it repeat its records with {use_source}"
            ),
        ));
    }

    // A pattern for the groups that have moved must not let the others skip records.
    let needs_start = !group.has_moved() && !terms.use_target.iter().any(|pattern| pattern.text == name);
    if let Some((partition, first, last)) = group.lost.filter(|_| needs_start) {
        return Some((
            Kind::Lost,
            format!(
                "has not read offsets {first} to {last} of {topic}-{partition}, which the target has deleted; let it read them at the source, or give them up with {use_target}"
            ),
        ));
    }
    let is_idle = report.observed_ms - group.active_ms >= terms.quiet_ms;
    let is_resting = is_idle || group.state(report.observed_ms) == GroupState::Uncommitted;
    if is_resting && needs_start && !group.uncommitted.is_empty() {
        return Some((Kind::Uncommitted, uncommitted_text(topic, report, name, group)));
    }
    if !is_idle {
        let remaining = units::duration(terms.quiet_ms - (report.observed_ms - group.active_ms).max(0));
        return Some((Kind::Group, format!("must stay idle at the source for another {remaining}")));
    }
    if differs && uses_source {
        return Some(if group.has_target_members {
            (Kind::Group, "has members on the target, so it cannot get the source's positions".to_owned())
        } else {
            (Kind::Trial, "still has the positions of its trial".to_owned())
        });
    }
    (group.is_behind && !group.has_moved())
        .then(|| (Kind::Group, "has positions that are not copied yet".to_owned()))
}

fn repeats_text(group: &Group) -> String {
    format!(
        "has read {} at the source that it would repeat on the target",
        units::plural(group.repeats, "record")
    )
}

fn uncommitted_text(topic: &str, report: &Report, name: &str, group: &Group) -> String {
    let partitions =
        report.partitions.iter().filter(|progress| group.uncommitted.contains(&progress.partition));
    let ranges = Vec::from_iter(partitions.take(PARTITIONS_NAMED_MAX).map(|progress| {
        let last = progress.source_end.unwrap_or(progress.end) - 1;
        format!("{topic}-{} (offsets {} to {last})", progress.partition, progress.source_start)
    }));
    let numbers = Vec::from_iter(group.uncommitted.iter().map(ToString::to_string)).join(",");
    format!(
        "has no commit in {}; choose its start with `{}`, or latest",
        ranges.join(", "),
        shell::command(
            "groups reset",
            name,
            &[("--topic", &format!("{topic}:{numbers}")), ("--to", "earliest")]
        )
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_known_group_is_not_a_pattern() {
        let ignore_groups = &with_literal_names(&["z*".into(), "a*".into()], |name| name == "z*");
        let terms = Terms { ignore_groups, ..Terms::default() };
        let ignored = ["z*", "zebra", "ant"].map(|group| terms.choice(group) == Some(Choice::Ignore));
        assert_eq!(ignored, [true, false, true]);
    }
}
