//! `millrace mirror promote`: waits until nothing blocks any of the topics, and then seals them.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use clap::Args;
use millrace_client::search::topic_matches;
use millrace_metadata::config::MirrorPhase;
use serde_json::json;

use super::blockers::{Blocker, Kind, QUIET_MS, Terms, blockers, report_of};
use super::journal::Journal;
use super::report::Report;
use super::state::{self, MirrorTopic};
use super::{BLOCKED, advice, seal};
use crate::commands::failure::Failure;
use crate::commands::screen::Screen;
use crate::commands::session::{Session, partitions_of};
use crate::commands::target::AGAIN;
use crate::commands::{completion, show_changes, units};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Args)]
pub(super) struct PromoteArgs {
    /// Mirrors, or patterns with * and ?
    #[arg(value_name = "TOPIC", required = true, add = completion::topics())]
    topics: Vec<String>,
    /// A group that has moved, and keeps its positions on the target; can be a pattern, and be repeated
    #[arg(long, value_name = "GROUP", add = completion::groups())]
    use_target: Vec<String>,
    /// A group that ran on the target as a trial, and gets the source's positions again
    #[arg(long, value_name = "GROUP", add = completion::groups())]
    use_source: Vec<String>,
    /// How long the source must have had no new records, members or commits [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    quiet_time: Option<Duration>,
    /// How long to wait until nothing blocks the promotion
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration, default_value = "2m")]
    timeout: Duration,
    /// Abandon the source with all that is not copied, and abort open transactions
    #[arg(long, conflicts_with_all = ["use_target", "use_source"])]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(
    session: &Session,
    args: &PromoteArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    if let Some(group) = args.use_target.iter().find(|group| args.use_source.contains(group)) {
        return Err(Failure::usage(format!("'{group}' is in both --use-target and --use-source")));
    }
    let (mirrors, _) = state::select(session, &args.topics).await?;
    for mirror in &mirrors {
        seal::check_rights(session, mirror).await?;
    }

    let (mut mirrors, reports) = if args.force {
        screen.warn("a forced promotion abandons the records and positions that are not copied yet, and aborts open transactions, \
             which can tear a transaction that the source has committed");
        let names = Vec::from_iter(mirrors.iter().map(|mirror| &*mirror.topic.name));
        screen.confirm(&format!("Promote {} by force?", names.join(", ")), args.yes)?;
        (mirrors, BTreeMap::new())
    } else {
        wait_until_ready(session, args, screen).await?
    };
    mirrors.sort_by_key(|mirror| &*mirror.topic.name == millrace_schemas::TOPIC);

    // The reports hold for a moment only, so all copies end before the slower steps begin.
    for mirror in &mut mirrors {
        seal::begin(session, mirror, args.force).await.map_err(|failure| failure.hint(AGAIN))?;
    }
    let mut results = Vec::new();
    for mirror in &mut mirrors {
        let finished = seal::finish(session, mirror).await.map_err(|failure| failure.hint(AGAIN));
        results.push(finished.map(|()| describe(mirror, report_of(mirror, &reports), screen)));
    }
    show_changes(results, screen)?;
    screen.note("Revoke Write on these topics at the source. While `millrace mirror run` continues, it reports late records there.");
    Ok(())
}

fn describe(
    mirror: &MirrorTopic,
    report: Option<&Report>,
    screen: &mut Screen<'_>,
) -> (serde_json::Value, String) {
    let topic = &*mirror.topic.name;
    let final_offsets: Option<Vec<i64>> = state::detail(&mirror.state, state::FINAL_OFFSETS);
    let groups = Vec::from_iter(report.iter().flat_map(|report| report.groups.keys().map(String::as_str)));

    if let Some(report) = report {
        let names = if groups.is_empty() { "none".to_owned() } else { groups.join(", ") };
        screen.note(format!("Groups of {topic} that the source shows to the mirror's login: {names}."));
        if let Some(warning) = advice::only_at_source(topic, report) {
            screen.warn(warning);
        }
        let checked = Vec::from_iter(report.partitions.iter().map(|progress| progress.end));
        if final_offsets.as_ref().is_some_and(|offsets| *offsets != checked) {
            screen.warn(format!(
                "'{topic}' has changed since the last check, so a producer may still write to the source"
            ));
        }
    }
    (json!({ "topic": topic, "final_offsets": final_offsets, "groups": groups }), format!("promoted {topic}"))
}

/// Returns the mirrors and the reports that allow their promotion.
async fn wait_until_ready(
    session: &Session,
    args: &PromoteArgs,
    screen: &mut Screen<'_>,
) -> Result<(Vec<MirrorTopic>, BTreeMap<String, Report>), Failure> {
    let started = Instant::now();
    let quiet_ms =
        args.quiet_time.map_or(QUIET_MS, |time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX));
    let mut journal = Journal::new(session.admin().clone());
    let mut reports = journal.read().await?;
    // For each topic, a time on the clock of its process at which this command was running. Only later observations count.
    let mut since_ms = BTreeMap::<String, i64>::new();
    let mut announced = HashSet::new();

    loop {
        let (mirrors, remaining) = state::select(session, &args.topics).await?;
        for (topic, report) in journal.read().await? {
            since_ms.entry(topic.clone()).or_insert(report.written_ms);
            reports.insert(topic, report);
        }
        let terms = Terms {
            quiet_ms,
            use_target: &args.use_target,
            use_source: &args.use_source,
            remaining: &remaining,
        };

        let mut found = Vec::<(&MirrorTopic, Blocker)>::new();
        let mut are_current = true;
        let mut needs_user = false;
        for mirror in &mirrors {
            let report = report_of(mirror, &reports);
            let is_current = mirror.state.phase != MirrorPhase::Copying
                || report
                    .zip(since_ms.get(&*mirror.topic.name))
                    .is_some_and(|(report, since_ms)| report.observed_ms > *since_ms);
            let mut blockers = blockers(mirror, report, &terms, units::now_ms());
            for blocker in blockers.iter().filter(|blocker| !blocker.kind.needs_user()) {
                if announced.insert((mirror.topic.id, blocker.kind as u8, blocker.group.clone())) {
                    screen.note(format!("waiting for {}: {}", mirror.topic.name, blocker.message));
                }
            }
            if !is_current && blockers.is_empty() {
                blockers.push(Blocker::silent(mirror));
            }
            are_current &= is_current;
            needs_user |= is_current && blockers.iter().any(|blocker| blocker.kind.needs_user());
            found.extend(blockers.into_iter().map(|blocker| (mirror, blocker)));
        }

        if found.is_empty() {
            for mirror in mirrors.iter().filter(|mirror| mirror.state.phase != MirrorPhase::Copying) {
                reports.remove(&*mirror.topic.name);
            }
            return Ok((mirrors, reports));
        }
        if needs_user || started.elapsed() >= args.timeout {
            for pattern in args.use_target.iter().chain(&args.use_source) {
                if !reports
                    .values()
                    .flat_map(|report| report.groups.keys())
                    .any(|group| topic_matches(pattern, group))
                {
                    screen.warn(format!("'{pattern}' matches no group of the source"));
                }
            }
            for (mirror, blocker) in found {
                screen.fail(&Failure::new(format!("{}: {}", mirror.topic.name, blocker.message)));
            }
            let failure =
                Failure::new("nothing was promoted").hint("`millrace mirror status` has the details");
            return Err(Failure { status: BLOCKED, ..failure });
        }
        if are_current && found.iter().all(|(_, blocker)| blocker.kind == Kind::Trial) {
            end_trials(session, &found).await?;
            reports.extend(journal.read().await?);
            since_ms.clear();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Deletes the commits of trials, so that the process imports those of the source again.
async fn end_trials(session: &Session, trials: &[(&MirrorTopic, Blocker)]) -> Result<(), Failure> {
    for (mirror, blocker) in trials {
        let Some(group) = &blocker.group else { continue };
        let results = session.admin().delete_group_offsets(group, partitions_of(&mirror.topic)).await;
        let deleted = results.and_then(|results| results.into_iter().try_for_each(|(_, result)| result));
        deleted.map_err(|error| {
            Failure::with_context(format!("cannot delete the commits of '{group}'"), error)
        })?;
    }
    Ok(())
}
