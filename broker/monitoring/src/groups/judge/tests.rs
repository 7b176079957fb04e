//! Simulated groups on twelve partitions. Each situation runs with one member and with three, and with a sample every 15 seconds
//! and every 2.

use millrace_protocol::messages::group_topics::{LagPoint, StoredVerdict};

use super::Verdict::*;
use super::*;
use crate::groups::Explain;

const MINUTE: i64 = 60;
const HOUR: i64 = 3600;

#[derive(Clone, Copy, Default)]
struct Log {
    start: i64,
    end: i64,
    position: i64,
    committed: Option<i64>,
    has_read: bool,
    /// The consumer does not get past this offset.
    stuck_at: Option<i64>,
    open_transaction: Option<i64>,
    is_quiet: bool,
    is_offline: bool,
}

#[derive(Default)]
struct Group {
    logs: [Log; 12],
    size: usize,
    generation: usize,
    is_stopped: bool,
    assigns_by_hand: bool,
    is_listed: bool,
    /// Records per second and partition.
    writes: i64,
    reads: i64,
    /// Whether a member finishes a partition before it reads the next one.
    reads_in_order: bool,
    commit_interval: i64,
    sample_interval: i64,
    patience: Option<Duration>,
    now: i64,
    committed_at: i64,
    departed: Vec<MemberSample>,
    history: History,
    stored: StoredVerdict,
    stores: usize,
    last: GroupVerdict,
    bad_since: Option<i64>,
    has_alerted: bool,
    lost_records: i64,
}

fn situation(story: impl Fn(&mut Group)) {
    for (size, sample_interval) in [(1, 15), (3, 15), (1, 2), (3, 2)] {
        println!("{size} members, a sample every {sample_interval} seconds");
        let logs = [Log { committed: Some(0), ..Log::default() }; 12];
        story(&mut Group {
            logs,
            size,
            sample_interval,
            writes: 12,
            reads: 240,
            commit_interval: 5,
            ..Group::default()
        });
    }
}

impl Group {
    fn members(&self) -> Vec<MemberSample> {
        let share = 12 / self.size as i32;
        let members = (0..self.size as i32).map(|at| {
            let partitions = vec![("orders".to_owned(), (at * share..(at + 1) * share).collect())];
            MemberSample::new(
                &format!("{at}-{}", self.generation),
                &format!("app-{at}"),
                "/10.0.0.1",
                partitions,
            )
        });
        members.collect()
    }

    fn sample(&self) -> Sample {
        let partitions = self.logs.iter().zip(0..).map(|(log, index)| PartitionSample {
            is_blocked: log.open_transaction.is_some() && log.open_transaction == log.committed,
            reads_from_start: self.is_listed,
            ..PartitionSample::new(index, log.committed, (!log.is_offline).then_some(log.start..log.end))
        });
        let members = if self.is_stopped || self.assigns_by_hand { Vec::new() } else { self.members() };
        let mut topic = TopicSample::new("orders", !members.is_empty(), partitions.collect());
        (topic.is_listed, topic.commit_age_ms) =
            (self.is_listed, Some((self.now - self.committed_at) * 1000));
        topic.lost_records = self.lost_records;
        Sample::new(self.now * 1000, members, vec![topic])
    }

    fn consume(&mut self) {
        for (logs, member) in self.logs.chunks_mut(12 / self.size).zip(0..) {
            let mut budget = self.reads * logs.len() as i64;
            for log in logs {
                let unread = log.stuck_at.or(log.open_transaction).unwrap_or(log.end) - log.position;
                let read = unread.min(if self.reads_in_order { budget } else { self.reads });
                budget -= read;
                log.position += read;
                log.has_read |= read > 0;
                if log.has_read
                    && (self.now + 1 + member * (self.commit_interval / 3)) % self.commit_interval == 0
                {
                    (log.committed, self.committed_at) = (Some(log.position), self.now);
                }
            }
        }
    }

    /// Returns the verdicts in their order, without repetitions. A caught-up group counts as keeping up.
    fn run(&mut self, seconds: i64) -> Vec<Verdict> {
        let mut verdicts = Vec::new();
        for _ in 0..seconds {
            self.now += 1;
            self.logs.iter_mut().filter(|log| !log.is_quiet).for_each(|log| log.end += self.writes);
            if !self.is_stopped {
                self.consume();
            }
            if self.now % self.sample_interval == 0 {
                let verdict = self.judge();
                verdicts.push(if verdict == CaughtUp { KeepingUp } else { verdict });
            }
        }
        verdicts.dedup();
        verdicts
    }

    fn judge(&mut self) -> Verdict {
        let sample = Sample { departed: std::mem::take(&mut self.departed), ..self.sample() };
        self.history.resume(&sample.topics[0], &self.stored, sample.now_ms);
        self.last = judge(&mut self.history, &sample, self.patience);
        if let Some(stored) = self.history.to_store("orders", &self.stored, sample.now_ms) {
            (self.stored, self.stores) = (stored, self.stores + 1);
        }

        // The condition of MillraceConsumerGroupBehind.
        let verdict = self.last.verdict();
        let is_bad = verdict == Crashing || (verdict.is_problem() && self.last.wait_seconds() > 300.0);
        self.bad_since = is_bad.then(|| self.bad_since.unwrap_or(self.now));
        self.has_alerted |= self.bad_since.is_some_and(|since| self.now - since >= 5 * MINUTE);
        verdict
    }

    fn stop_for(&mut self, seconds: i64) -> Vec<Verdict> {
        self.departed.extend(self.members());
        self.is_stopped = true;
        let verdicts = self.run(seconds);
        (self.is_stopped, self.generation) = (false, self.generation + 1);
        verdicts
    }

    fn run_batch(&mut self) -> Vec<Verdict> {
        let mut verdicts = [self.stop_for(55 * MINUTE), self.run(5 * MINUTE)].concat();
        verdicts.dedup();
        verdicts
    }

    /// Restarts the members as Kubernetes does. Each lives for `lifetime` seconds.
    fn crash(&mut self, delays: &[i64], lifetime: i64) -> Vec<Verdict> {
        let mut verdicts: Vec<_> =
            delays.iter().flat_map(|delay| [self.run(lifetime), self.stop_for(*delay)].concat()).collect();
        verdicts.dedup();
        verdicts
    }

    fn start_without_commits(&mut self, position: i64, end: i64) {
        self.logs = [Log { position, end, ..Log::default() }; 12];
    }

    fn move_coordinator(&mut self) {
        self.history = History::default();
    }
}

#[test]
fn a_steady_group_keeps_up_and_a_quiet_one_is_caught_up() {
    situation(|group| {
        assert_eq!(group.run(HOUR + 10 * MINUTE), [NotMeasured, KeepingUp]);
        let (read, written) = group.last.rates().unwrap();
        assert!((read - 144.0).abs() < 10.0 && written == 144.0, "{read} {written}");
        let chart = group.history.chart();
        assert_eq!((chart.len(), chart[0].written_per_second), (60, 144.0));

        group.writes = 0;
        assert_eq!(group.run(HOUR), [KeepingUp]);
        assert_eq!((group.last.verdict(), group.stores, group.last.notes().len()), (CaughtUp, 0, 0));
    });
}

#[test]
fn deploys_with_a_gap_of_45_seconds_keep_up() {
    situation(|group| {
        group.run(MINUTE);
        assert_eq!(group.crash(&[45; 5], 2 * MINUTE + 7), [KeepingUp]);
    });
}

#[test]
fn an_hourly_batch_keeps_up_after_two_pauses_until_it_misses_a_run() {
    situation(|group| {
        group.run(MINUTE);
        for _ in 0..2 {
            let verdicts = group.run_batch();
            assert!(verdicts.contains(&NoMembers) && !verdicts.contains(&Stalled), "{verdicts:?}");
            assert!(std::mem::take(&mut group.has_alerted));
        }
        assert_eq!([group.run_batch(), group.run_batch()], [[KeepingUp]; 2]);

        group.move_coordinator();
        assert_eq!(group.run_batch(), [NotMeasured, KeepingUp]);
        assert_eq!(group.stop_for(2 * HOUR), [KeepingUp, NoMembers]);
        assert!(group.has_alerted);
    });
}

#[test]
fn a_configured_patience_applies_at_once_and_is_never_lengthened() {
    situation(|group| {
        group.patience = Some(Duration::from_secs(5400));
        group.run(MINUTE);
        assert_eq!([group.run_batch(), group.run_batch()], [[KeepingUp]; 2]);
        group.patience = Some(Duration::from_secs(120));
        assert!(group.run_batch().contains(&NoMembers));
    });
}

#[test]
fn rare_commits_are_learned_and_forgotten() {
    situation(|group| {
        (group.assigns_by_hand, group.commit_interval) = (true, 5 * MINUTE);
        group.run(16 * MINUTE);
        assert_eq!(group.run(HOUR), [KeepingUp]);
        assert!(!group.has_alerted && group.last.notes()[0].contains("assign()"));

        group.commit_interval = 5;
        assert_eq!(group.run(20 * MINUTE), [KeepingUp]);
        group.logs[3].stuck_at = Some(group.logs[3].end);
        assert_eq!(group.run(2 * MINUTE), [KeepingUp, Stalled]);
    });
}

#[test]
fn transactions_of_three_minutes_block_until_they_are_learned() {
    situation(|group| {
        group.run(MINUTE);
        for round in 0..8 {
            group.logs.iter_mut().for_each(|log| log.open_transaction = Some(log.end));
            let verdicts = group.run(3 * MINUTE);
            match round {
                0 | 1 => assert_eq!(verdicts.into_iter().max(), Some(Blocked)),
                2 => assert_eq!(verdicts.last(), Some(&KeepingUp)),
                _ => assert_eq!(verdicts, [KeepingUp]),
            }
        }
        assert!(!group.has_alerted);
    });
}

#[test]
fn a_hanging_transaction_blocks() {
    situation(|group| {
        group.run(MINUTE);
        group.logs[2].open_transaction = Some(720);
        assert_eq!(group.run(12 * MINUTE), [KeepingUp, Blocked]);
        assert!(group.has_alerted);
    });
}

#[test]
fn a_new_group_that_starts_after_old_records_keeps_up() {
    situation(|group| {
        group.start_without_commits(500, 500);
        group.logs[1..].iter_mut().for_each(|log| log.is_quiet = true);
        assert!(!group.run(30).into_iter().any(Verdict::is_problem));
        assert_eq!([group.run(HOUR), group.crash(&[5; 4], 20)], [[KeepingUp]; 2]);

        (group.logs[7].stuck_at, group.logs[7].end) = (Some(500), 501);
        assert_eq!(group.run(2 * MINUTE), [KeepingUp, Stalled]);
        assert_eq!(group.last.topics[0].offset, 500);
    });
}

#[test]
fn a_group_that_never_commits_has_no_offsets() {
    situation(|group| {
        group.start_without_commits(0, 0);
        group.commit_interval = 1000 * HOUR;
        assert_eq!(group.crash(&[0; 6], 5 * MINUTE), [NoOffsets]);
    });
}

#[test]
fn a_member_that_hangs_on_its_first_record_is_stalled_only_in_a_listed_topic() {
    situation(|group| {
        group.start_without_commits(0, 10);
        group.reads = 0;
        assert_eq!(group.run(HOUR), [NoOffsets]);
        group.is_listed = true;
        assert_eq!(group.run(12 * MINUTE), [NotMeasured, Stalled]);
        assert!(group.has_alerted);
    });
}

#[test]
fn a_burst_or_a_rewind_is_caught_up_one_partition_after_another() {
    let burst: fn(&mut Log) = |log| log.end += 14_400;
    let rewind: fn(&mut Log) = |log| (log.position, log.committed) = (0, Some(0));
    for change in [burst, rewind] {
        situation(|group| {
            (group.reads, group.reads_in_order) = (24, true);
            group.run(20 * MINUTE);
            group.logs.iter_mut().for_each(change);
            assert_eq!(group.run(10 * MINUTE), [KeepingUp, NotMeasured, CatchingUp]);
            assert!((group.last.topics[0].catch_up_ms - 600_000).abs() < 30_000, "{:?}", group.last);
            assert_eq!(group.run(15 * MINUTE), [CatchingUp, KeepingUp]);
        });
    }
}

#[test]
fn a_new_group_catches_up_with_its_first_backlog() {
    for writes in [0, 12] {
        situation(|group| {
            group.start_without_commits(0, 14_400);
            (group.writes, group.reads, group.reads_in_order) = (writes, writes + 12, true);
            assert!(!group.run(90).into_iter().any(|verdict| verdict.is_problem() || verdict.is_good()));
            let verdicts = group.run(17 * MINUTE);
            assert!(
                verdicts.iter().all(|verdict| [CatchingUp, NotMeasured].contains(verdict)),
                "{verdicts:?}"
            );
            assert_eq!(group.run(10 * MINUTE), [CatchingUp, KeepingUp]);
        });
    }
}

#[test]
fn a_slow_consumer_and_a_constant_backlog_fall_behind() {
    for (reads, backlog) in [(5, 12 * 24 * HOUR), (12, 12 * 10 * MINUTE)] {
        situation(|group| {
            group.logs.iter_mut().for_each(|log| log.end = backlog);
            (group.reads, group.commit_interval) = (reads, 7);
            assert_eq!(group.run(HOUR), [NotMeasured, FallingBehind]);
            assert!(group.has_alerted && group.stores < 20, "{}", group.stores);

            let bad_since = group.bad_since;
            group.move_coordinator();
            assert_eq!((group.run(20 * MINUTE), group.bad_since), (vec![FallingBehind], bad_since));
        });
    }
}

#[test]
fn one_stuck_partition_is_stalled() {
    situation(|group| {
        group.run(MINUTE);
        group.logs[3].stuck_at = Some(720);
        assert_eq!(group.run(12 * MINUTE), [KeepingUp, Stalled]);
        let words = group.last.explain();
        assert!(words.starts_with("Has not advanced for 11m"), "{words}");
        assert!(words.ends_with("at offset 720 of orders-3, read by app-0 (10.0.0.1)"), "{words}");
        assert_eq!(
            group.last.record_command().unwrap(),
            "millrace consume orders:3 --from 720 --count 1 --verbose"
        );
        assert_eq!((group.has_alerted, group.stores), (true, 1));

        let bad_since = group.bad_since;
        group.move_coordinator();
        // Retention is no progress.
        group.logs[3].start = 5000;
        assert_eq!((group.run(MINUTE), group.bad_since), (vec![Stalled], bad_since));

        group.logs[3].stuck_at = None;
        assert_eq!(group.run(2 * MINUTE).last(), Some(&KeepingUp));
        assert_eq!(group.stored.code, 0);
    });
}

#[test]
fn a_crash_loop_is_crashing_also_before_the_first_commit() {
    // A member leaves at once, commits its other partitions first, or is killed and stays until its session ends.
    for (lifetime, has_commits) in [(0, true), (6, true), (45, true), (0, false), (45, false)] {
        situation(|group| {
            if has_commits {
                group.run(MINUTE);
                group.logs[0].stuck_at = Some(720);
            } else {
                group.start_without_commits(0, 10);
                group.reads = 0;
            }
            group.crash(&[10, 20, 40, 80], lifetime);
            assert_eq!(group.crash(&[160, 300, 300, 300], lifetime), [Crashing], "{lifetime} {has_commits}");
            assert!(group.has_alerted);
            // Only progress in the other partitions shows which one has the record.
            let TopicVerdict { partition, offset, partitions, .. } = group.last.topics[0];
            if has_commits && lifetime > 0 {
                assert_eq!((partition, offset, partitions), (0, 720, 1));
            } else {
                assert_eq!(partitions, 12);
            }

            (group.logs[0].stuck_at, group.reads) = (None, 240);
            assert_eq!(group.run(5 * MINUTE).last(), Some(&KeepingUp));
        });
    }
}

#[test]
fn a_stopped_group_has_no_members_and_is_unused_after_a_day() {
    situation(|group| {
        group.run(MINUTE);
        assert_eq!(group.stop_for(HOUR), [KeepingUp, NoMembers]);
        assert!(group.has_alerted);
        group.now += 22 * HOUR + 50 * MINUTE;
        assert_eq!(group.stop_for(20 * MINUTE), [NoMembers, Unused]);
        group.is_listed = true;
        assert_eq!(group.stop_for(MINUTE), [NoMembers]);
    });
}

#[test]
fn a_partition_without_a_leader_is_unknown_and_that_time_does_not_count() {
    situation(|group| {
        group.run(MINUTE);
        group.logs[5] =
            Log { is_offline: true, is_quiet: true, stuck_at: Some(720), end: 730, ..group.logs[5] };
        assert_eq!(group.run(HOUR), [Unknown]);
        group.logs[5].is_offline = false;
        assert_eq!(group.run(30), [KeepingUp]);
    });
}

#[test]
fn an_overtaken_sample_changes_nothing() {
    situation(|group| {
        let old = group.sample();
        group.run(MINUTE);
        let before = format!("{:?}", group.history);
        judge(&mut group.history, &old, None);
        assert_eq!(format!("{:?}", group.history), before);
    });
}

#[test]
fn a_hidden_topic_does_not_show_in_the_verdict() {
    let topic = |name: &str, verdict: Verdict| TopicVerdict {
        name: name.to_owned(),
        code: verdict as i8,
        client: "app".to_owned(),
        catch_up_ms: 5000,
        ..TopicVerdict::default()
    };
    let mut group = GroupVerdict {
        topics: vec![topic("secret", Crashing), topic("open", CaughtUp)],
        chart: vec![LagPoint::default()],
        ..GroupVerdict::default()
    };
    assert_eq!(group.verdict(), Crashing);
    group.retain_topics(|name| name == "open");
    assert_eq!((group.verdict(), group.record_command(), &*group.topics[0].client), (CaughtUp, None, ""));
    assert_eq!(group.topics[0].catch_up_ms, -1, "the estimate includes the member's other topics");
    assert_eq!(group.chart, []);
}

#[test]
fn a_queue_waits_only_for_jobs_that_no_worker_has_started() {
    let after_five_minutes = |has_workers: bool, started: i64, log: fn(i64) -> (i64, i64)| {
        let mut history = History::default();
        let verdicts = (0..=300).step_by(15).map(|second| {
            let topic =
                TopicSample::of_queue("jobs", has_workers, [Some(log(second)), Some((7, 0))], started);
            judge(&mut history, &Sample::new(second * 1000, Vec::new(), vec![topic]), None).verdict()
        });
        verdicts.collect::<Vec<_>>()[20]
    };
    assert_eq!(after_five_minutes(true, 0, |_| (10, 0)), CaughtUp);
    assert_eq!(after_five_minutes(true, 1, |_| (10, 1)), KeepingUp, "one long job");
    assert_eq!(after_five_minutes(true, 500, |second| (1000 + second, 502)), KeepingUp, "retries in an hour");
    assert_eq!(after_five_minutes(true, 1, |second| (1000, 1000 - second)), CatchingUp);
    assert_eq!(after_five_minutes(true, 1, |second| (5 * second, 4 * second)), FallingBehind);
    assert_eq!(after_five_minutes(true, 1, |_| (10, 5)), Stalled);
    assert_eq!(after_five_minutes(false, 0, |_| (10, 5)), NoMembers);
}

#[test]
fn a_crash_loop_without_back_off_is_crashing() {
    situation(|group| {
        group.run(MINUTE);
        group.logs[0].stuck_at = Some(720);
        group.crash(&[0; 12], 10);
        assert_eq!(group.crash(&[0; 40], 10), [Crashing]);
        assert!(group.has_alerted);
    });
}

#[test]
fn three_crashes_between_the_first_two_samples_are_crashing() {
    situation(|group| {
        group.start_without_commits(0, 10);
        group.judge();
        for _ in 0..3 {
            group.stop_for(0);
        }

        (group.is_stopped, group.now) = (true, 3);
        assert_eq!(group.judge(), Crashing);
    });
}

#[test]
fn a_departure_that_is_reported_a_sample_later_counts_once() {
    situation(|group| {
        group.start_without_commits(0, 10);
        group.judge();
        group.stop_for(0);
        let first_members = std::mem::take(&mut group.departed);
        group.stop_for(0);

        (group.is_stopped, group.now) = (true, 3);
        assert_ne!(group.judge(), Crashing);
        (group.departed, group.now) = (first_members, 6);
        assert_ne!(group.judge(), Crashing);
    });
}

#[test]
fn a_group_that_reads_old_records_is_stalled_where_it_never_commits() {
    situation(|group| {
        group.start_without_commits(0, 14_400);
        (group.writes, group.reads) = (0, 0);
        group.run(30);
        (group.reads, group.logs[3].stuck_at) = (240, Some(0));
        assert_eq!(group.run(5 * MINUTE).last(), Some(&Stalled));
        group.move_coordinator();
        assert_eq!((group.run(MINUTE), group.last.topics[0].offset), (vec![Stalled], 0));
    });
}

#[test]
fn a_slow_start_at_the_end_does_not_make_old_records_count() {
    situation(|group| {
        group.start_without_commits(500, 500);
        group.logs[1..].iter_mut().for_each(|log| log.is_quiet = true);
        for reads in [0, 1, 240] {
            group.reads = reads;
            group.run(30);
        }
        assert_eq!(group.run(10 * MINUTE).last(), Some(&KeepingUp));
    });
}

#[test]
fn a_stall_without_a_commit_outlasts_its_coordinator() {
    situation(|group| {
        group.logs[7] =
            Log { position: 500, end: 500, stuck_at: Some(500), is_quiet: true, ..Log::default() };
        group.run(MINUTE);
        group.logs[7].end = 501;
        assert_eq!(group.run(2 * MINUTE), [KeepingUp, Stalled]);
        group.move_coordinator();
        assert_eq!((group.run(MINUTE), group.last.topics[0].offset), (vec![Stalled], 500));
    });
}

#[test]
fn outages_of_a_quiet_group_that_are_far_apart_teach_no_patience() {
    situation(|group| {
        group.writes = 0;
        for _ in 0..3 {
            group.run(2 * HOUR);
            group.logs[0].end += 1;
            assert_eq!(group.stop_for(HOUR), [KeepingUp, NoMembers]);
        }
    });
}

#[test]
fn an_idle_partition_forgets_a_resumed_patience() {
    for assigns_by_hand in [false, true] {
        situation(|group| {
            (group.assigns_by_hand, group.logs[3].is_quiet) = (assigns_by_hand, true);
            (group.stored.pause_ms, group.stored.learned_patience_ms) = (600_000, 900_000);
            group.run(HOUR);
            assert_eq!(group.stored.learned_patience_ms, 0);
        });
    }
}

#[test]
fn an_empty_group_does_not_wait_for_records_that_it_may_have_skipped() {
    situation(|group| {
        group.logs[7] = Log { position: 500, end: 500, ..Log::default() };
        (group.writes, group.is_stopped) = (0, true);
        assert_eq!(group.run(HOUR), [NotMeasured]);
        group.logs[7].end += 1;
        assert_eq!(group.run(2 * MINUTE).last(), Some(&NoMembers));

        (group.logs[7].position, group.is_stopped) = (501, false);
        assert_eq!(group.run(2 * MINUTE).last(), Some(&KeepingUp));
    });
}

#[test]
fn a_consumer_that_replays_the_same_records_falls_behind() {
    situation(|group| {
        group.logs.iter_mut().for_each(|log| log.end = 400_000);
        for round in 0..8 {
            group.logs.iter_mut().for_each(|log| (log.position, log.committed) = (0, Some(0)));
            let verdicts = group.run(4 * MINUTE);
            assert!(round < 3 || verdicts == [FallingBehind], "{round}: {verdicts:?}");
        }
        assert!(group.has_alerted);
        assert_eq!(group.run(HOUR), [FallingBehind, CatchingUp, KeepingUp]);
    });
}

#[test]
fn a_recent_commit_shows_a_new_coordinator_that_a_group_is_read() {
    situation(|group| {
        (group.assigns_by_hand, group.commit_interval) = (true, 30);
        group.run(5 * MINUTE);
        group.move_coordinator();
        assert_eq!(group.run(5 * MINUTE), [NotMeasured, KeepingUp]);
    });
}

#[test]
fn a_group_has_one_chart_which_forgets_a_dropped_topic() {
    let mut history = History::default();
    let topic = |name| TopicSample::new(name, true, vec![PartitionSample::new(0, Some(0), Some(0..7))]);
    for now_ms in [0, 30_000, 60_000] {
        judge(&mut history, &Sample::new(now_ms, Vec::new(), vec![topic("open"), topic("secret")]), None);
    }
    assert_eq!(history.chart()[0].lag, 14);
    judge(&mut history, &Sample::new(75_000, Vec::new(), vec![topic("open")]), None);
    assert_eq!(history.chart(), []);
}

#[test]
fn only_a_confirmed_commit_beyond_the_end_is_unknown() {
    for (is_beyond_end, expected) in [(false, CaughtUp), (true, Unknown)] {
        let partition = PartitionSample { is_beyond_end, ..PartitionSample::new(0, Some(9), Some(0..7)) };
        let sample = Sample::new(0, Vec::new(), vec![TopicSample::new("orders", true, vec![partition])]);
        assert_eq!(judge(&mut History::default(), &sample, None).verdict(), expected);
    }
}

#[test]
fn progress_in_one_partition_of_a_queue_does_not_hide_a_stuck_one() {
    // The first partition has five unfinished jobs, and the second one has `log`.
    let worst = |started: i64, stable_end: Option<i64>, log: fn(i64) -> (i64, i64)| {
        let mut history = History::default();
        let verdicts = (0..=300).step_by(15).map(|second| {
            let logs = [Some((10, 5)), Some(log(second))];
            let mut topic = TopicSample::of_queue("jobs", true, logs, started);
            topic.partitions.push(PartitionSample::of_queue(0, logs[0], started));
            topic.partitions.push(PartitionSample::of_queue(1, logs[1], 0));
            topic.block_queue(|index| stable_end.filter(|_| index == 0));
            judge(&mut history, &Sample::new(second * 1000, Vec::new(), vec![topic]), None).verdict()
        });
        verdicts.skip(1).max().unwrap()
    };
    assert_eq!(worst(2, None, |second| (second, 0)), Stalled);
    assert_eq!(worst(0, Some(5), |second| (second, 0)), Blocked);
    assert_eq!(worst(0, Some(5), |_| (0, 0)), Blocked);
    assert_eq!(worst(5, None, |second| (second, 0)), KeepingUp, "long jobs");
    assert_eq!(worst(0, None, |second| (1000, 1000 - second)), CatchingUp, "one partition after another");
}

#[test]
fn crashes_before_any_commit_outlast_coordinators_until_ten_minutes_after_the_last() {
    situation(|group| {
        group.start_without_commits(0, 100);
        group.reads = 0;
        group.crash(&[20, 40, 80, 160], 5);
        for _ in 0..4 {
            group.move_coordinator();
            assert_eq!(group.crash(&[300], 5), [Crashing]);
        }

        group.move_coordinator();
        group.is_stopped = true;
        assert_eq!(group.run(4 * MINUTE), [Crashing]);
        assert_eq!(group.run(2 * MINUTE), [Crashing, Unused]);
        assert_eq!(group.stored.code, 0);
    });
}

#[test]
fn a_group_never_commits_if_it_has_had_records_for_an_hour() {
    situation(|group| {
        group.start_without_commits(0, 0);
        (group.reads, group.writes) = (0, 0);
        group.run(5 * MINUTE);
        group.writes = 1;
        group.run(59 * MINUTE);
        assert!(!group.history.never_commits("orders"));
        group.run(2 * MINUTE);
        assert!(group.history.never_commits("orders"));
    });
}

#[test]
fn members_that_have_committed_and_left_before_the_first_sample_are_no_crashes() {
    situation(|group| {
        (group.writes, group.logs[0].end) = (0, 10);
        for offset in 1..=4 {
            group.logs[0].committed = Some(offset);
            group.stop_for(0);
        }
        group.is_stopped = true;
        assert_eq!(group.run(2 * MINUTE).last(), Some(&NoMembers));
    });
}

#[test]
fn members_have_six_minutes_to_notice_an_added_partition() {
    let member = MemberSample::new("a", "app", "/10.0.0.1", vec![("orders".to_owned(), vec![0])]);
    let added = PartitionSample { reads_from_start: true, ..PartitionSample::new(1, None, Some(0..5)) };
    let topic = TopicSample::new("orders", true, vec![PartitionSample::new(0, Some(7), Some(7..7)), added]);
    let mut sample = Sample::new(0, vec![member], vec![topic]);
    let mut history = History::default();
    for second in (0..=420).step_by(15) {
        sample.now_ms = second * 1000;
        let verdict = judge(&mut history, &sample, None);
        assert_eq!(verdict.verdict().is_problem(), second > 360);
        assert_eq!(verdict.explain().starts_with("No member is assigned to orders-1"), second > 60);
        assert_eq!(verdict.record_command(), None);
    }
}

#[test]
fn the_hour_without_commits_begins_again_with_a_growth_and_pauses_during_a_backlog_elsewhere() {
    let never_commits = |backlog: i64, partitions: fn(i64) -> i32| {
        let mut history = History::default();
        for second in (0..=70 * MINUTE).step_by(15) {
            let read = PartitionSample::new(0, Some(second), Some(second..second + backlog));
            let added = |index| PartitionSample {
                reads_from_start: true,
                ..PartitionSample::new(index, None, Some(0..5))
            };
            let topics = vec![
                TopicSample::new("orders", true, vec![read]),
                TopicSample::new("changelog", true, (0..partitions(second)).map(added).collect()),
            ];
            judge(&mut history, &Sample::new(second * 1000, Vec::new(), topics), None);
        }
        (history.never_commits("orders"), history.never_commits("changelog"))
    };
    assert_eq!(never_commits(0, |_| 1), (false, true));
    assert_eq!(never_commits(0, |second| 1 + i32::from(second > 30 * MINUTE)), (false, false));
    assert_eq!(never_commits(10_000, |_| 1), (false, false));
}

#[test]
fn a_crash_loop_is_found_although_the_first_sample_sees_its_second_member() {
    situation(|group| {
        group.start_without_commits(0, 10);
        group.reads = 0;
        group.stop_for(0);
        group.crash(&[0], 15);
        group.crash(&[15], 15);
        assert_eq!(group.last.verdict(), Crashing);
    });
}

#[test]
fn a_reset_of_a_stopped_group_is_not_reading() {
    for offset in [100, 2_000] {
        situation(|group| {
            group.run(MINUTE);
            group.stop_for(5 * MINUTE);
            group.is_stopped = true;
            for offset in [offset, offset + 500] {
                group.logs.iter_mut().for_each(|log| (log.position, log.committed) = (offset, Some(offset)));
                assert_eq!(group.run(50), [NoMembers]);
                assert_eq!(group.last.rates(), Some((0.0, 144.0)));
            }

            group.is_stopped = false;
            assert_eq!(group.run(3 * MINUTE).last(), Some(&KeepingUp));
        });
    }
}

#[test]
fn a_group_that_returns_is_said_to_read_too_little_only_if_it_does() {
    for (reads, last) in [(90, CatchingUp), (9, FallingBehind)] {
        situation(|group| {
            group.run(30 * MINUTE);
            group.stop_for(2 * MINUTE);
            group.is_stopped = true;
            group.logs.iter_mut().for_each(|log| (log.position, log.committed) = (0, Some(0)));
            group.run(30);

            (group.is_stopped, group.reads) = (false, reads);
            group.run(30);
            let words = group.last.explain();
            assert!(last == FallingBehind || !words.starts_with("Falls behind"), "{words}");
            assert_eq!(group.run(30).last(), Some(&last));
            assert!(!group.last.explain().contains("too early"), "{:?}", group.last);

            for _ in 0..10 {
                let before_ms = group.last.topics[0].catch_up_ms;
                group.run(group.sample_interval);
                assert!(
                    last == FallingBehind || group.last.topics[0].catch_up_ms != before_ms,
                    "{before_ms}"
                );
            }
        });
    }
}

#[test]
fn a_stopped_group_can_continue_without_joining() {
    situation(|group| {
        group.run(MINUTE);
        group.stop_for(5 * MINUTE);
        group.assigns_by_hand = true;
        group.run(2 * MINUTE);
        assert_eq!(group.run(2 * MINUTE), [KeepingUp]);
        assert!(group.last.rates().unwrap().0 > 100.0);
    });
}

#[test]
fn a_group_that_retention_keeps_overtaking_is_never_green() {
    situation(|group| {
        group.run(MINUTE);
        group.lost_records = 10;
        assert_eq!(group.run(5 * MINUTE), [FallingBehind, KeepingUp], "one loss may be intended");

        for _ in 0..5 {
            group.lost_records += 10;
            assert_eq!(group.run(5 * MINUTE), [FallingBehind]);
        }
        assert_eq!(group.last.explain(), "Falls behind: records of orders are deleted before it reads them");
        assert_eq!(group.run(6 * MINUTE), [FallingBehind, KeepingUp]);
    });
}

#[test]
fn a_slow_group_is_not_green_after_its_first_loss_and_its_jump_is_not_reading() {
    for buffered_seconds in [0, 30] {
        situation(|group| {
            group.reads = 9;
            group.run(3 * MINUTE);
            group.lost_records = 1000;
            group.logs.iter_mut().for_each(|log| log.start = log.end - 12);
            group.run(buffered_seconds);

            group.logs.iter_mut().for_each(|log| log.position = log.end);
            assert_eq!(group.run(30), [FallingBehind]);
            let (read, _) = group.last.rates().unwrap();
            assert!(read < 120.0, "{read}");
            assert_eq!(group.run(10 * MINUTE), [FallingBehind]);

            group.reads = 240;
            assert_eq!(group.run(5 * MINUTE).last(), Some(&KeepingUp));
        });
    }
}

#[test]
fn a_loss_before_the_members_came_does_not_count_against_them() {
    situation(|group| {
        group.run(MINUTE);
        group.stop_for(30);
        group.lost_records = 10;
        assert_eq!(group.run(MINUTE), [KeepingUp]);
    });
}

#[test]
fn the_sentence_agrees_with_the_rates_and_the_members() {
    situation(|group| {
        (group.writes, group.reads) = (20, 15);
        for _ in 0..20 {
            group.run(15);
            let (words, has_rates) = (group.last.explain(), group.last.rates().is_some());
            assert!(!(has_rates && words.contains("not known")), "{words}");
            assert!(group.last.wait_seconds() <= 15.0 || words.ends_with("240/s are written"), "{words}");
        }
    });
    situation(|group| {
        group.run(MINUTE);
        group.stop_for(30);
        assert_eq!(group.last.explain(), "Has no members, but no record is late yet");
    });
}
