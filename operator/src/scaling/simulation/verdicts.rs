//! Compares the verdict and the alert `MillraceConsumerGroupBehind` with the real waits and backlogs in the model.

mod stories;

use std::ops::Range;

use millrace_monitoring::groups::{History, MemberSample, PartitionSample, Sample, TopicSample, judge};
use millrace_protocol::groups::{GroupVerdict, Verdict};
use millrace_protocol::messages::group_topics::StoredVerdict;

use super::scenario::{Event, Scenario};
use super::{Commits, Group, MINUTE, Pod};

const PATIENCE: u32 = MINUTE;
/// The chart's `lagSeconds`, the alert's `for`, and its subquery.
const LAG_SECONDS: f64 = 300.0;
const PENDING: u32 = 5 * MINUTE;
const BRIDGED: u32 = MINUTE;
/// A group has no verdict for this long after it moves to another coordinator.
const MOVE_SECONDS: u32 = 15;
const HALF_HOUR: usize = 30 * MINUTE as usize;

/// One second of a run.
#[derive(Debug, Clone, Copy)]
struct Moment {
    wait: u32,
    /// The unread records and their longest wait in the topics that have commits.
    backlog: f64,
    committed_wait: u32,
    /// The members that have partitions.
    members: usize,
    /// The longest time that a member now needs from one commit to the next.
    commit_distance: u32,
    /// Whether all partitions have a member that can read them.
    is_read: bool,
    verdict: Option<Verdict>,
    is_firing: bool,
}

/// A group with its coordinator and Prometheus.
struct Run {
    group: Group,
    /// The coordinator judges every 15 seconds, and more often if something asks it.
    sample_seconds: u32,
    history: History,
    stored: Vec<StoredVerdict>,
    loaded_at: u32,
    last: Option<GroupVerdict>,
    /// The first and the last second in which the alert's condition has held, ignoring gaps of up to `BRIDGED` seconds.
    behind: Option<(u32, u32)>,
    moments: Vec<Moment>,
}

fn topic_name(at: usize) -> String {
    ["orders", "payments", "returns"][at].to_owned()
}

fn sample_member(pod: &Pod) -> MemberSample {
    let id = format!("app-{}", pod.member_id.unwrap());
    let partitions = pod.partitions.iter().map(|(topic, number)| (topic_name(*topic), vec![*number as i32]));
    let mut member = MemberSample::new(&id, &id, "/10.0.0.1", partitions.collect());
    (member.poll_interval_ms, member.has_missed_poll) = (pod.consumer.poll_seconds * 1000, pod.is_expelled);
    member
}

impl Run {
    fn new(group: Group, sample_seconds: u32) -> Self {
        Self {
            stored: vec![StoredVerdict::default(); group.topics.len()],
            group,
            sample_seconds,
            history: History::default(),
            loaded_at: 0,
            last: None,
            behind: None,
            moments: Vec::new(),
        }
    }

    fn apply(&mut self, event: Event) {
        self.group.apply(event);
        if event == Event::Move {
            (self.history, self.last) = (History::default(), None);
            self.loaded_at = self.group.second + MOVE_SECONDS;
        }
    }

    fn step(&mut self) {
        self.group.step();
        let now = self.group.second;
        if now < self.loaded_at {
            self.group.departed.clear();
        } else if (now - self.loaded_at).is_multiple_of(self.sample_seconds) {
            self.judge();
        }

        let is_behind = self.last.as_ref().is_some_and(|judged| {
            let verdict = judged.verdict();
            verdict == Verdict::Crashing || (verdict.is_problem() && judged.wait_seconds() > LAG_SECONDS)
        });
        self.behind.take_if(|(_, last)| now > *last + BRIDGED);
        if is_behind {
            self.behind.get_or_insert((now, now)).1 = now;
        }
        self.moments.push(self.moment());
    }

    fn moment(&self) -> Moment {
        let Group { second, consumer, .. } = self.group;
        let topics = self.group.needed_topics();
        let committed = || topics.iter().filter(|topic| topic.has_commits);
        let slowest =
            self.group.pods.iter().map(|pod| pod.consumer.speed * pod.pace).fold(f64::MAX, f64::min);
        let slowest = slowest.min(self.group.database_speed / self.group.pods.len() as f64);
        let is_sound = |pod: &Pod| pod.member_id.is_some() && !pod.consumer.has_slow_records;
        Moment {
            wait: self.group.wait_seconds(),
            members: self.group.members().filter(|member| !member.partitions.is_empty()).count(),
            backlog: committed().map(super::Topic::backlog).sum(),
            committed_wait: committed().map(|topic| topic.wait_seconds(second)).max().unwrap_or(0),
            commit_distance: match consumer.commits {
                Commits::Every(seconds) => seconds,
                Commits::AfterPoll | Commits::AfterBatch => (500.0 / slowest) as u32,
            },
            is_read: !topics[0].partitions[0].is_stuck && self.group.pods.iter().all(is_sound),
            verdict: self.last.as_ref().map(GroupVerdict::verdict),
            is_firing: self.behind.is_some_and(|(first, _)| second >= first + PENDING),
        }
    }

    /// Does what a coordinator does with a group.
    fn judge(&mut self) {
        let now_ms = i64::from(self.group.second) * 1000;
        let topics = (0..self.group.topics.len()).map(|at| self.sample_topic(at)).collect();
        let mut sample = Sample::new(now_ms, self.group.members().map(sample_member).collect(), topics);
        sample.is_rebalancing = self.group.is_rebalancing() && !sample.members.is_empty();
        sample.departed = self.group.departed.drain(..).map(|pod| sample_member(&pod)).collect();

        for (topic, stored) in sample.topics.iter_mut().zip(&self.stored) {
            self.history.add_marks(topic);
            self.history.resume(topic, stored, now_ms);
        }
        self.last = Some(judge(&mut self.history, &sample, None));
        for (topic, stored) in sample.topics.iter().zip(&mut self.stored) {
            *stored = self.history.to_store(&topic.name, stored, now_ms).unwrap_or_else(|| stored.clone());
        }
    }

    fn sample_topic(&self, at: usize) -> TopicSample {
        let logs = &self.group.topics[at].partitions;
        let partitions = (0..).zip(logs).map(|(index, log)| {
            let mut partition = PartitionSample::new(index, log.committed, Some(0..log.end));
            (partition.reads_from_start, partition.is_protected) = (log.is_added, log.is_added);
            (partition.mark, partition.counted_from) = (log.mark, log.mark);
            partition
        });

        let has_members = self.group.members().any(|member| at < member.consumer.topics);
        let mut topic = TopicSample::new(&topic_name(at), has_members, partitions.collect());
        let commits = logs.iter().filter(|log| log.committed.is_some());
        topic.commit_age_ms = commits.map(|log| i64::from(self.group.second - log.committed_at) * 1000).min();
        topic.reads_history = Some(false);
        topic.is_dropped = !has_members && at >= self.group.consumer.topics;
        topic
    }
}

/// Finds the first second that violates a property, and counts the seconds to which it applies.
#[derive(Debug, Default, Clone, Copy)]
struct Finding {
    seconds: usize,
    violated_at: Option<usize>,
}

impl Finding {
    fn of(moments: &[Moment], applies: impl Fn(usize) -> bool, holds: impl Fn(&Moment) -> bool) -> Self {
        let seconds = Vec::from_iter((0..moments.len()).step_by(15).filter(|at| applies(*at)));
        Self {
            seconds: 15 * seconds.len(),
            violated_at: seconds.into_iter().find(|at| !holds(&moments[*at])),
        }
    }
}

/// The moments of the last `seconds` before `at`, as far as the run has them.
fn before(moments: &[Moment], at: usize, seconds: usize) -> &[Moment] {
    &moments[at.saturating_sub(seconds)..=at]
}

/// If no record has waited for longer than the patience for three minutes, there is no bad verdict and no alert. The exception is
/// `NoMembers`, which a coordinator that has never seen a member correctly reports at once.
fn a_punctual_group_has_no_problem(moments: &[Moment]) -> Finding {
    let is_punctual =
        |at| before(moments, at, 3 * MINUTE as usize).iter().all(|moment| moment.wait <= PATIENCE);
    Finding::of(moments, is_punctual, |moment| {
        let is_true = moment.verdict == Some(Verdict::NoMembers) && !moment.is_read;
        !moment.is_firing && (is_true || !moment.verdict.is_some_and(Verdict::is_problem))
    })
}

/// The period of the trend. A group that commits rarely has a patience of one and a half of its pauses.
fn period(moment: &Moment) -> usize {
    PATIENCE.max(moment.commit_distance.saturating_mul(3) / 2) as usize
}

/// Whether the backlog has fallen in the minute before `at`, fast enough to end within this many minutes.
fn shrinks(moments: &[Moment], at: usize, minutes: f64) -> bool {
    let (earlier, now) = (before(moments, at, MINUTE as usize)[0].backlog, moments[at].backlog);
    earlier > now && now <= minutes * (earlier - now)
}

/// Whether the backlog has shrunk for three periods and two minutes, fast enough to end within 30 minutes.
fn shrinks_steadily(moments: &[Moment], at: usize) -> bool {
    let Some(began) = at.checked_sub(3 * period(&moments[at]) + 2 * MINUTE as usize) else { return false };
    (began..=at).step_by(15).all(|now| moments[now].is_read && shrinks(moments, now, 30.0))
}

/// A backlog that shrinks steadily and will end within 30 minutes has no alert. The exception is a relapse: the backlog has
/// been shrinking at a lower level before, and since then the group has not been punctual for a whole minute.
fn an_ending_backlog_has_no_alert(moments: &[Moment]) -> Finding {
    let ends = |at: usize| moments[at..].iter().take(HALF_HOUR).any(|moment| moment.wait <= PATIENCE);
    let is_relapse = |at: usize| {
        let began = at.saturating_sub(3 * period(&moments[at]) + 3 * MINUTE as usize);
        let was_late = |now: &usize| {
            before(moments, *now, MINUTE as usize).iter().any(|moment| moment.wait > PATIENCE / 2)
        };
        let mut earlier = (0..began).rev().step_by(15).take_while(was_late);
        earlier.any(|now| shrinks(moments, now, 120.0) && moments[now].backlog < moments[began].backlog)
    };
    Finding::of(
        moments,
        |at| shrinks_steadily(moments, at) && ends(at) && !is_relapse(at),
        |moment| !moment.is_firing,
    )
}

/// If records have waited for 30 minutes beyond the patience, and the lag has been above its earlier value for 30 minutes, the
/// alert fires. The exception is the first recovery that ends or avoids the alert: nothing shows that it will not last, and
/// the alert needs its time after it.
fn a_growing_backlog_has_an_alert(moments: &[Moment]) -> Finding {
    let is_growing = |at: usize| {
        let Some(began) = at.checked_sub(HALF_HOUR) else { return false };
        let is_above = |now: usize, earlier: usize| moments[now].backlog > moments[earlier].backlog;
        let mut seconds = (began + 15..=at).step_by(15);
        moments[at].committed_wait > PATIENCE + HALF_HOUR as u32
            && (seconds.clone().all(|now| is_above(now, began))
                || seconds.all(|now| is_above(now, now.saturating_sub(HALF_HOUR))))
    };
    let is_relapse = |at: usize| {
        let mut earlier = (0..at)
            .rev()
            .step_by(15)
            .take_while(|now| moments[*now].committed_wait > 2 * period(&moments[*now]) as u32);
        earlier.any(|now| {
            moments[now].backlog < moments[at].backlog
                && !moments[now].is_firing
                && shrinks_steadily(moments, now)
                && moments[now..=at].iter().all(|moment| moment.members <= moments[now].members)
        })
    };
    let has_just_recovered = |at: usize| {
        let recent = at.saturating_sub(PENDING as usize + 4 * period(&moments[at]))..=at;
        recent.step_by(15).any(|now| shrinks(moments, now, 120.0) && !is_relapse(now))
    };
    Finding::of(moments, |at| is_growing(at) && !has_just_recovered(at), |moment| moment.is_firing)
}

type Property = fn(&[Moment]) -> Finding;

const PROPERTIES: [(&str, Property); 3] = [
    ("a punctual group has no problem", a_punctual_group_has_no_problem),
    ("an ending backlog has no alert", an_ending_backlog_has_no_alert),
    ("a growing backlog has an alert", a_growing_backlog_has_an_alert),
];

fn run_seed(seed: u64) -> Vec<Moment> {
    let Scenario { group, events } = Scenario::new(seed);
    let mut run = Run::new(group, [15, 15, 5][seed as usize % 3]);
    let mut events = events.into_iter().peekable();
    while run.group.second < Scenario::SECONDS {
        while let Some((_, event)) = events.next_if(|(at, _)| *at <= run.group.second) {
            run.apply(event);
        }
        run.step();
    }
    run.moments
}

/// With seed 2549, a group with rare commits moves to another coordinator while it catches up. With seed 839, members
/// return, commit once, and hang.
const RARE_SEEDS: [u64; 2] = [839, 2549];

/// `FIRST_SEED` chooses other seeds.
fn check_seeds(count: u64) {
    let first = std::env::var("FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let seeds: Range<u64> = first..first + count;
    let mut violations = [const { Vec::new() }; 3];
    let mut seconds = [0; 3];
    for seed in seeds.clone().chain(RARE_SEEDS) {
        let moments = run_seed(seed);
        for (at, (_, property)) in PROPERTIES.iter().enumerate() {
            let finding = property(&moments);
            seconds[at] += finding.seconds;
            violations[at].extend(finding.violated_at.map(|second| (seed, second)));
        }
    }

    println!("seeds {seeds:?}");
    for (at, (name, _)) in PROPERTIES.iter().enumerate() {
        let (minutes, failed) = (seconds[at] / 60, &violations[at]);
        println!(
            "{name}: applies to {minutes} minutes, and fails for {} seeds, in these seconds: {failed:?}",
            failed.len()
        );
    }
    assert!(violations.iter().all(Vec::is_empty) && !seconds.contains(&0));
}

#[test]
fn the_verdict_and_the_alert_agree_with_the_truth() {
    check_seeds(48);
}

mod long {
    #[test]
    fn the_verdict_and_the_alert_agree_with_the_truth() {
        super::check_seeds(2000);
    }
}
