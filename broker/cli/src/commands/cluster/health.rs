//! `millrace cluster health`: whether the cluster works, as a word, a list of problems and an exit status.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use millrace_client::{ConfigResource, DescribeConfigsOptions, ResourceKind, Target, units};
use millrace_protocol::messages::describe_problems::{
    DescribeProblemsRequest, IDENTITY, IDENTITY_OF_CONTROLLERS, Problem, REPLICAS, TOPICS,
};
use serde_json::{Value, json};

use super::{Cluster, Partition, Quorum, observe};
use crate::cluster::groups::losses::{all_loss_warnings, all_skip_warnings};
use crate::cluster::groups::share::{dead_letter_problems, share_groups};
use crate::cluster::replication::State;
use crate::cluster::{backup, scheduled};
use crate::session::{RESPONSE_TIMEOUT, Session};
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;
use crate::terminal::style::Tone;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of topics that a problem names.
const TOPICS_SHOWN: usize = 3;

#[derive(Debug, Clone, Args)]
pub(super) struct HealthArgs {
    /// Print each change, until Ctrl-C or the end of --wait
    #[arg(short, long)]
    watch: bool,
    /// Wait until the cluster is healthy, at most this long (default: 5m)
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "5m")]
    #[arg(value_parser = units::parse_duration)]
    wait: Option<Duration>,
}

/// The best first. A known outage outranks what is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Healthy,
    Degraded,
    Unknown,
    Unavailable,
}

impl Health {
    /// Name, color and exit status.
    fn attributes(self) -> (&'static str, Tone, u8) {
        match self {
            Self::Healthy => ("healthy", Tone::Good, 0),
            Self::Degraded => ("degraded", Tone::Warn, 3),
            Self::Unknown => ("unknown", Tone::Bad, 1),
            Self::Unavailable => ("unavailable", Tone::Bad, 4),
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Report {
    /// The brokers that run, and all registered ones. Like the other numbers, `None` if unknown.
    brokers: Option<(usize, usize)>,
    controller: Option<i32>,
    partitions: Option<usize>,
    moving: Option<usize>,
    /// The time of the newest complete restore point.
    backup_ms: Option<i64>,
    /// The time up to which the cluster has read its backup back.
    verified_ms: Option<i64>,
    problems: Vec<(Health, String)>,
}

impl Report {
    fn health(&self) -> Health {
        self.problems.iter().map(|(health, _)| *health).max().unwrap_or(Health::Healthy)
    }
}

pub(super) async fn run(
    session: &Session,
    args: &HealthArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let started = Instant::now();
    let (mut newest, mut shown) = (None, None);
    loop {
        let checked = match newest.as_ref().unwrap_or(session).reconnect().await {
            Ok(session) => check(newest.insert(session)).await,
            Err(failure) => Err(failure),
        };
        let report = checked.unwrap_or_else(|failure| Report {
            problems: vec![(Health::Unknown, failure.message)],
            ..Report::default()
        });
        let health = report.health();
        let is_last =
            args.wait.map_or(!args.watch, |limit| health == Health::Healthy || started.elapsed() >= limit);
        if (args.watch || is_last) && shown.as_ref() != Some(&report) {
            show(&report, args.watch, screen);
            shown = Some(report);
        }
        if is_last || screen.io().is_broken() {
            let (.., status) = health.attributes();
            return if status == 0 { Ok(()) } else { Err(Failure::silent(status)) };
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn check(session: &Session) -> Result<Report, Failure> {
    let cluster = observe(session).await?;
    let behind =
        cluster.affected_partitions.iter().filter(|partition| partition.state == State::UnderReplicated);
    let mut topics: Vec<_> = behind
        .map(|partition| ConfigResource { kind: ResourceKind::Topic, name: partition.topic.clone() })
        .collect();
    topics.dedup();
    let mut in_sync_min = BTreeMap::new();
    for (topic, entries) in
        session.admin().describe_configs(topics, DescribeConfigsOptions::default()).await?
    {
        let entry = entries.into_iter().flatten().find(|entry| entry.name == "min.insync.replicas");
        in_sync_min.extend(entry.and_then(|entry| Some((topic.name, entry.value?.parse().ok()?))));
    }
    let mut report = report(&cluster, &in_sync_min);
    if let Some(quorum) = &cluster.quorum {
        let problems = missing_votes(session, &cluster, quorum).await;
        report.problems.extend(problems.into_iter().map(|problem| (Health::Degraded, problem)));
    }
    report.problems.extend(node_problems(session, &cluster).await);
    // The settings of one application do not make the cluster unhealthy: that would stop rolling restarts.
    let shares = share_groups(session).await.unwrap_or_default().into_iter().map(|group| group.group);
    let mut problems = dead_letter_problems(session, shares.collect()).await;
    let admin = session.failing_fast(RESPONSE_TIMEOUT);
    let (losses, of_queues, of_schedules) =
        tokio::join!(all_loss_warnings(&admin), admin.list_queue_problems(), scheduled::problems(session));
    problems.extend(losses);
    problems.extend(of_queues.into_iter().flatten().map(|problem| problem.message));
    // This asks all leaders, and must not delay the report of an outage.
    if report.health() <= Health::Degraded {
        problems.extend(all_skip_warnings(&admin).await);
    }
    problems.extend(of_schedules);
    report.problems.extend(problems.into_iter().map(|problem| (Health::Healthy, problem)));
    check_backup(session, &mut report).await;
    Ok(report)
}

/// A store that is down affects no client, and must not stop rolling restarts either.
async fn check_backup(session: &Session, report: &mut Report) {
    if !session.may_describe_cluster() || report.controller.is_none() {
        return;
    }
    // Apache Kafka and earlier versions have no backup.
    let Ok(state) = session.failing_fast(RESPONSE_TIMEOUT).describe_backup().await else {
        return;
    };
    report.backup_ms = (state.complete_point >= 0 && !state.is_fenced).then_some(state.complete_point_ms);
    report.verified_ms = report.backup_ms.and(Some(state.verified_ms)).filter(|time_ms| *time_ms >= 0);
    if state.is_restoring {
        let problem = format!("the cluster is being restored from {}", state.restored_from);
        report.problems.push((Health::Unavailable, problem));
    }
    report.problems.extend(backup::problems(&state).into_iter().map(|problem| (Health::Healthy, problem)));
}

/// Asks each node whether it meets a second cluster, or could create one, and each broker about its replicas and topics. A broker that lacks
/// DescribeProblems, as Apache Kafka does, adds nothing.
async fn node_problems(session: &Session, cluster: &Cluster) -> Vec<(Health, String)> {
    if !session.may_describe_cluster() {
        return Vec::new();
    }
    let running = cluster.brokers.iter().filter(|broker| broker.state == "running");
    let mut questions = Vec::new();
    for subject in [IDENTITY, REPLICAS, TOPICS] {
        questions.extend(running.clone().map(|broker| (broker.id, subject)));
    }
    // Only a broker that has the API can ask the controllers, and during an upgrade that may be any of them.
    let is_broker = |id: i32| cluster.brokers.iter().any(|broker| broker.id == id);
    if cluster.quorum.iter().flat_map(|quorum| &quorum.voters).any(|voter| !is_broker(voter.id)) {
        questions.extend(running.map(|broker| (broker.id, IDENTITY_OF_CONTROLLERS)));
    }

    let requests = Vec::from_iter(questions.iter().map(|&(broker, subject)| {
        let response = session.client().send(Target::Broker(broker), DescribeProblemsRequest { subject });
        tokio::time::timeout(RESPONSE_TIMEOUT, response)
    }));
    let responses = futures_util::future::join_all(requests).await;

    let mut problems = Vec::new();
    for ((_, subject), response) in questions.into_iter().zip(responses) {
        let Ok(Ok(response)) = response else { continue };
        for Problem { is_error, what, example, help, .. } in response.problems {
            // Damaged replicas must not stop a rolling restart.
            let health = if is_error && subject != REPLICAS { Health::Degraded } else { Health::Healthy };
            let problem = (health, format!("{what}{example}. {help}"));
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
    }
    problems
}

/// Describes the running controllers that are not voters.
async fn missing_votes(session: &Session, cluster: &Cluster, quorum: &Quorum) -> Vec<String> {
    let mut problems = Vec::new();
    for &id in &quorum.observers {
        let voter = quorum.voters.iter().find(|voter| voter.id == id);
        problems.push(match (voter, cluster.brokers.iter().find(|broker| broker.id == id)) {
            (Some(voter), _) if voter.lag.is_some() => {
                format!("two processes have the node id of controller {id}; one of them has no vote")
            }
            (Some(_), _) => format!("controller {id} has no vote, because its data directory is new"),
            (None, None) => format!("controller {id} has no vote, or it is a broker that has not registered"),
            (None, Some(broker))
                if broker.state == "running" && must_vote(session, id, quorum.voters.len()).await =>
            {
                format!("controller {id} has no vote")
            }
            (None, Some(_)) => continue,
        });
    }
    problems
}

/// Whether the settings of a broker make it a voter. False if they cannot be read, which needs another permission.
async fn must_vote(session: &Session, id: i32, voter_count: usize) -> bool {
    let broker = ConfigResource { kind: ResourceKind::Broker, name: id.to_string() };
    let admin = session.failing_fast(RESPONSE_TIMEOUT);
    let described = admin.describe_configs(vec![broker], DescribeConfigsOptions::default()).await;
    let entries: Vec<_> =
        described.into_iter().flatten().flat_map(|(_, entries)| entries).flatten().collect();
    let value = |name: &str| {
        let entry = entries.iter().find(|entry| entry.name == name);
        entry.and_then(|entry| entry.value.as_deref()).unwrap_or_default()
    };
    // Without `process.roles`, the list of voters decides about the role.
    let is_controller = match value("controller.quorum.voters") {
        "" => value("process.roles").contains("controller"),
        listed => listed.split(',').any(|voter| voter.trim().starts_with(&format!("{id}@"))),
    };
    // If an operator chooses the voters, it keeps their number odd, and other brokers have the role in reserve.
    let joins = value("controller.quorum.auto.join.enable").eq_ignore_ascii_case("true");
    is_controller && (joins || voter_count.is_multiple_of(2))
}

/// `in_sync_min` has `min.insync.replicas` of the topics with under-replicated partitions.
fn report(cluster: &Cluster, in_sync_min: &BTreeMap<String, usize>) -> Report {
    let mut problems = Vec::new();
    let mut add = |health, text: String| problems.push((health, text));
    if !cluster.controller_known {
        add(Health::Unknown, "it is unknown whether a controller is active".to_owned());
    } else if cluster.controller.is_none() {
        add(
            Health::Unavailable,
            "no controller is active: topics, settings and leaders cannot change".to_owned(),
        );
    }
    for broker in &cluster.brokers {
        if let Some(state) = Some(broker.state).filter(|state| *state != "running") {
            add(Health::Degraded, format!("broker {} is {state}", broker.id));
        }
        match (broker.disk_error, broker.unwritable.len()) {
            (None, _) => {}
            (Some(error), 0) => add(Health::Degraded, format!("broker {}: {error}", broker.id)),
            (Some(error), led) => {
                let led = units::plural(led as i64, "partition");
                add(Health::Unavailable, format!("broker {}: {error}; it leads {led} there", broker.id));
            }
        }
    }
    for voter in cluster.quorum.iter().flat_map(|quorum| &quorum.voters).filter(|voter| voter.lag.is_none()) {
        add(Health::Degraded, format!("controller {} is not connected to the active one", voter.id));
    }
    let rejects_writes = |partition: &Partition| {
        let min = in_sync_min.get(&partition.topic).map_or(1, |min| partition.replicas.len().min(*min));
        partition.state == State::UnderReplicated && partition.in_sync.len() < min
    };
    for (state, is_rejecting, health, what) in [
        (State::Offline, false, Health::Unavailable, "without a leader"),
        (State::UnderReplicated, true, Health::Unavailable, "below min.insync.replicas"),
        (State::Unknown, false, Health::Unknown, "in an unknown state"),
        (State::UnderReplicated, false, Health::Degraded, "under-replicated"),
    ] {
        let partitions = cluster.affected_partitions.iter();
        let partitions = partitions
            .filter(|partition| partition.state == state && rejects_writes(partition) == is_rejecting);
        let mut topics: Vec<&str> = partitions.map(|partition| &*partition.topic).collect();
        let count = units::plural(topics.len() as i64, "partition");
        topics.dedup();
        if !topics.is_empty() {
            let more = if topics.len() > TOPICS_SHOWN { ", ..." } else { "" };
            topics.truncate(TOPICS_SHOWN);
            add(health, format!("{count} {what}: {}{more}", topics.join(", ")));
        }
    }
    let running = cluster.brokers.iter().filter(|broker| broker.state == "running").count();
    Report {
        brokers: Some((running, cluster.brokers.len())),
        controller: cluster.controller,
        partitions: Some(cluster.partitions),
        moving: Some(
            cluster.affected_partitions.iter().filter(|partition| partition.state == State::Moving).count(),
        ),
        backup_ms: None,
        verified_ms: None,
        problems,
    }
}

fn show(report: &Report, is_watching: bool, screen: &mut Screen<'_>) {
    let ((name, tone, _), now_ms) = (report.health().attributes(), units::now_ms());
    if screen.is_json() {
        let problem = |(health, message): &(Health, String)| json!({ "health": health.attributes().0, "message": message });
        let json = json!({
            "health": name,
            "time": units::rfc3339(now_ms),
            "running_brokers": report.brokers.map(|(running, _)| running),
            "brokers": report.brokers.map(|(_, all)| all),
            "controller": report.controller,
            "partitions": report.partitions,
            "moving": report.moving,
            "backup_time": report.backup_ms.map(units::rfc3339),
            "backup_verified_time": report.verified_ms.map(units::rfc3339),
            "problems": report.problems.iter().map(problem).collect::<Value>(),
        });
        if is_watching { screen.json_line(&json) } else { screen.json(&json) }
    } else {
        let mut line = screen.styled(name, tone);
        if is_watching {
            line = format!("{}  {line}", units::local_time(now_ms));
        }
        if let Some(((running, all), partitions)) = report.brokers.zip(report.partitions) {
            let (all, partitions) =
                (units::plural(all as i64, "broker"), units::plural(partitions as i64, "partition"));
            line += &format!(": {running} of {all} running, {partitions}");
        }
        if let Some(moving @ 1..) = report.moving {
            line += &format!(", {moving} moving");
        }
        if let Some(backup_ms) = report.backup_ms {
            line += &format!(", backed up {} ago", units::duration((now_ms - backup_ms).max(0)));
        }
        if let Some(verified_ms) = report.verified_ms {
            line += &format!(", verified {} ago", units::duration((now_ms - verified_ms).max(0)));
        }
        screen.styled_line(line);
        report.problems.iter().for_each(|(_, problem)| screen.line(format!("  {problem}")));
    }
    screen.io().flush();
}
