//! `millrace mirror status`.

use clap::Args;
use millrace_metadata::config::MirrorPhase;
use serde::Serialize;

use super::BLOCKED;
use super::advice::advice;
use super::blockers::{Blocker, Kind, QUIET_MS, Terms, blockers, report_of};
use super::journal::Journal;
use super::report::{GroupState, Progress, Report};
use super::state::{self, MirrorTopic};
use crate::commands::failure::Failure;
use crate::commands::screen::{Screen, Tone};
use crate::commands::session::Session;
use crate::commands::table::{Cell, Table, left, right};
use crate::commands::{completion, units};

#[derive(Debug, Clone, Args)]
pub(super) struct StatusArgs {
    /// Mirrors, or patterns with * and ? (default: all)
    #[arg(value_name = "TOPIC", add = completion::topics())]
    topics: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Status {
    topic: String,
    source: String,
    state: &'static str,
    reason: Option<String>,
    silent: bool,
    lag: Option<i64>,
    late_records: i64,
    partitions: Vec<Progress>,
    final_offsets: Option<Vec<i64>>,
    groups: Vec<GroupStatus>,
    blockers: Vec<Blocker>,
    advice: Vec<String>,
    #[serde(skip)]
    phase: MirrorPhase,
}

#[derive(Debug, Clone, Serialize)]
struct GroupStatus {
    group: String,
    state: &'static str,
    #[serde(skip)]
    topic: String,
    #[serde(skip)]
    meaning: &'static str,
}

impl Status {
    fn new(mirror: &MirrorTopic, report: Option<&Report>, terms: &Terms<'_>) -> Self {
        let topic = mirror.topic.name.to_string();
        let phase = mirror.state.phase;
        let blockers = blockers(mirror, report, terms, units::now_ms());
        let silent = blockers.iter().any(|blocker| blocker.kind == Kind::Silent);

        // An old report must not call a group ready.
        let current = report.filter(|_| !silent && phase == MirrorPhase::Copying);
        let mut groups = Vec::new();
        if let Some(report) = current {
            for (name, group) in &report.groups {
                let (state, mut meaning) = group.state(report.observed_ms).words();
                if group.state(report.observed_ms) == GroupState::Active && !group.has_source_members {
                    meaning = "has no members at the source; watching for commits";
                }
                groups.push(GroupStatus { group: name.clone(), state, topic: topic.clone(), meaning });
            }
        }

        let late_records = report
            .filter(|_| phase == MirrorPhase::Promoted && mirror.state.late_records > 0)
            .and_then(Report::lag);
        Self {
            source: mirror.source.clone(),
            state: match phase {
                MirrorPhase::Copying => "mirroring",
                MirrorPhase::Sealed => "promoting",
                MirrorPhase::Promoted => "promoted",
                _ => "stopped",
            },
            reason: Some(mirror.state.reason.clone()).filter(|reason| !reason.is_empty()),
            silent,
            lag: current.and_then(Report::lag),
            late_records: late_records.unwrap_or(0).max(mirror.state.late_records),
            partitions: report.map(|report| report.partitions.clone()).unwrap_or_default(),
            final_offsets: state::detail(&mirror.state, state::FINAL_OFFSETS),
            groups,
            blockers,
            advice: advice(&topic, phase, current.or(report.filter(|_| late_records.is_some()))),
            topic,
            phase,
        }
    }

    fn needs_attention(&self) -> bool {
        self.phase == MirrorPhase::Stopped || self.silent || self.late_records > 0
    }

    fn promotion(&self) -> Cell {
        match self.phase {
            MirrorPhase::Promoted if self.late_records > 0 => {
                Cell::toned(units::plural(self.late_records, "late record"), Tone::Bad)
            }
            MirrorPhase::Promoted => "done".into(),
            _ if self.blockers.is_empty() => Cell::toned("ready", Tone::Good),
            _ => "blocked".into(),
        }
    }
}

pub(super) async fn run(
    session: &Session,
    args: &StatusArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (mirrors, remaining) = state::select(session, &args.topics).await?;
    let reports = Journal::new(session.admin().clone()).read().await?;
    let terms = Terms { quiet_ms: QUIET_MS, remaining: &remaining, ..Terms::default() };
    let statuses =
        Vec::from_iter(mirrors.iter().map(|mirror| Status::new(mirror, report_of(mirror, &reports), &terms)));

    if screen.is_json() {
        screen.json(&statuses);
    } else if statuses.is_empty() {
        screen.note("There are no mirrors. `millrace mirror run` creates them.");
    } else {
        show(&statuses, screen);
    }
    if statuses.iter().any(Status::needs_attention) { Err(Failure::silent(BLOCKED)) } else { Ok(()) }
}

fn show(statuses: &[Status], screen: &mut Screen<'_>) {
    let columns = [
        left("TOPIC", |status: &Status| Cell::name(&status.topic)),
        left("SOURCE", |status: &Status| status.source.as_str().into()),
        left("STATE", |status: &Status| {
            let tone = if status.needs_attention() { Tone::Bad } else { Tone::Good };
            Cell::toned(if status.silent { "silent" } else { status.state }, tone)
        }),
        right("LAG", |status: &Status| Cell::optional(status.lag)),
        left("PROMOTION", Status::promotion),
    ];
    screen.table(&Table::new(statuses, &columns));

    let mut groups = Vec::from_iter(statuses.iter().flat_map(|status| status.groups.clone()));
    groups.sort_by(|first, second| first.group.cmp(&second.group));
    if !groups.is_empty() {
        let columns = [
            left("GROUP", |group: &GroupStatus| Cell::name(&group.group)),
            left("TOPIC", |group: &GroupStatus| group.topic.as_str().into()),
            left("STATE", |group: &GroupStatus| format!("{}: {}", group.state, group.meaning).into()),
        ];
        screen.line("");
        screen.table(&Table::new(&groups, &columns));
    }

    for status in statuses.iter().filter(|status| !status.blockers.is_empty() || !status.advice.is_empty()) {
        screen.line("");
        screen.line(if status.blockers.is_empty() {
            format!("{}:", status.topic)
        } else {
            format!("Before {} can be promoted:", status.topic)
        });
        status.blockers.iter().for_each(|blocker| screen.line(format!("  {}", blocker.message)));
        status.advice.iter().for_each(|line| screen.line(format!("  hint: {line}")));
    }
    screen.footnote("The source shows only the groups that the mirror's login may describe.");
}
