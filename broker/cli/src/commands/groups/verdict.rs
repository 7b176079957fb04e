//! The verdicts on groups. Apache Kafka and earlier versions send none, so the command then judges its own samples.

use std::collections::HashMap;
use std::time::Instant;

use millrace_client::units;
use millrace_monitoring::groups::{
    Explain, History, MemberSample, PartitionSample, Sample, TopicSample, judge,
};
use millrace_protocol::groups::{GroupVerdict, Verdict};
use serde_json::{Value, json};

use crate::cluster::groups::lag::{GroupLag, count_seconds_from_marks};
use crate::session::{RESPONSE_TIMEOUT, Session};
use crate::terminal::style::Tone;
use crate::terminal::table::Cell;

/// The command's own samples, by group.
pub(super) struct Histories {
    started: Instant,
    groups: HashMap<String, History>,
}

impl Histories {
    pub(super) fn new() -> Self {
        Self { started: Instant::now(), groups: HashMap::new() }
    }

    /// Sets the verdict of each group.
    pub(super) async fn judge(&mut self, session: &Session, mut groups: Vec<&mut GroupLag>) {
        // After waiting for a leader in vain, the command does not wait long for a coordinator.
        let failing_fast = session.failing_fast(RESPONSE_TIMEOUT);
        let is_known = groups.iter().all(|lag| lag.check_known().is_ok());
        let admin = if is_known { session.admin() } else { &failing_fast };
        let names = groups.iter().map(|lag| lag.group.group.clone()).collect();
        let sent: HashMap<_, _> = admin.group_verdicts(names).await.into_iter().collect();

        let now_ms = self.started.elapsed().as_millis() as i64;
        for lag in &mut groups {
            if let Some(Ok(Some(verdict))) = sent.get(&lag.group.group) {
                lag.verdict = verdict.clone();
            } else {
                lag.verdict = judge(
                    self.groups.entry(lag.group.group.clone()).or_default(),
                    &sample(lag, now_ms),
                    None,
                );
                lag.verdict.is_queue = lag.is_share();
            }
            for unknown in lag.partitions.iter().filter(|partition| partition.lacks_leader()) {
                lag.verdict.doubt(&unknown.topic, unknown.partition);
            }
            for behind in lag.partitions.iter().filter(|partition| partition.lag > Some(0)) {
                lag.verdict.note_lag(&behind.topic);
            }
        }
        count_seconds_from_marks(session, &mut groups).await;
    }
}

pub(super) fn sample(lag: &GroupLag, now_ms: i64) -> Sample {
    let members = lag.group.members.iter().map(|member| {
        let partitions =
            member.assignment.iter().map(|assigned| (assigned.topic.to_string(), vec![assigned.partition]));
        MemberSample::new(&member.member_id, &member.client_id, &member.host, partitions.collect())
    });

    let has_members = !lag.group.members.is_empty();
    let topics = lag.partitions.chunk_by(|one, next| one.topic == next.topic);
    let topics = topics.filter(|rows| !rows[0].is_deleted && !rows[0].is_denied).map(|rows| {
        if lag.is_share() {
            return TopicSample::of_queue(
                &rows[0].topic,
                has_members,
                rows.iter().map(|row| row.end.zip(row.lag)),
                0,
            );
        }
        let described = lag.topics.iter().flatten().find(|topic| topic.name == rows[0].topic);
        let from_start = described.map(|topic| &topic.from_start);
        let partitions = rows.iter().map(|row| {
            let mut partition = PartitionSample::new(
                row.partition,
                row.committed,
                row.end.zip(row.lag).map(|(end, lag)| end - lag..end),
            );
            partition.is_beyond_end = row.committed.zip(row.end).is_some_and(|(offset, end)| offset > end);
            partition.reads_from_start = from_start.is_some_and(|indexes| indexes.contains(&row.partition));
            partition
        });
        TopicSample::new(&rows[0].topic, has_members, partitions.collect())
    });
    Sample::new(now_ms, members.collect(), topics.collect())
}

/// A verdict in its color.
pub(super) fn cell(verdict: Verdict) -> Cell {
    let tone = match verdict {
        _ if verdict.is_problem() => Tone::Bad,
        _ if verdict.is_good() => Tone::Good,
        _ => Tone::Plain,
    };
    Cell::toned(verdict.name(), tone)
}

/// Adds a verdict to the JSON object of its group.
pub(super) fn add_json(group: &mut Value, verdict: &GroupVerdict) {
    group["verdict"] = json!(verdict.verdict().name());
    group["why"] = json!(verdict.explain());
    group["wait_seconds"] = json!(verdict.wait_seconds());
    if let Some(command) = verdict.record_command() {
        group["record_command"] = json!(command);
    }
    if let notes @ [_, ..] = &verdict.notes()[..] {
        group["notes"] = json!(notes);
    }

    let endangered = Vec::from_iter(verdict.endangered().map(|(topic, partition, offsets)| {
        json!({ "topic": topic, "partition": partition, "start_offset": offsets.start, "end_offset": offsets.end })
    }));
    if !endangered.is_empty() {
        group["endangered"] = endangered.into();
    }
}

/// The line of `--watch`.
pub(super) fn trend(verdict: &GroupVerdict) -> Option<String> {
    match (verdict.verdict(), verdict.worst()?.catch_up_ms) {
        (Verdict::CaughtUp, _) => Some("caught up".to_owned()),
        (Verdict::CatchingUp, ms @ 0..) => Some(format!("caught up in {}", units::duration(ms))),
        (other, _) => other.is_problem().then(|| "not catching up".to_owned()),
    }
}
