//! Tests single situations for what the properties do not check: which verdict a group gets, and how it is explained.

use millrace_monitoring::groups::Explain;
use millrace_protocol::groups::Verdict::{self, *};

use super::super::scenario::Event;
use super::super::{Commits, Consumer, Group, HOUR, Load, MINUTE, Topic};
use super::Run;

/// Runs a story twice: with a sample every 15 seconds, and with a sample every 2 seconds.
fn run_story(topics: &[Topic], consumer: Consumer, members: usize, story: impl Fn(&mut Run)) {
    for sample_seconds in [15, 2] {
        println!("a sample every {sample_seconds} seconds");
        let mut group = Group::new(0, topics.to_vec(), Consumer { topics: topics.len(), ..consumer });
        group.scale(members);
        group.pods.iter_mut().for_each(|pod| pod.pace = 1.0);
        story(&mut Run::new(group, sample_seconds));
    }
}

impl Run {
    /// Returns the verdicts in their order without repetitions, and for how many seconds the alert has fired.
    fn pass(&mut self, seconds: u32) -> (Vec<Verdict>, u32) {
        let first = self.moments.len();
        (0..seconds).for_each(|_| self.step());
        let moments = &self.moments[first..];
        let mut verdicts = Vec::from_iter(moments.iter().filter_map(|moment| moment.verdict));
        verdicts.dedup();
        (verdicts, moments.iter().filter(|moment| moment.is_firing).count() as u32)
    }

    fn why(&self) -> String {
        self.last.as_ref().unwrap().explain()
    }
}

#[test]
fn bursts_that_overload_a_group_keep_its_alert_until_more_members_help() {
    run_story(&[Topic::new(6, Load::Bursts(5 * MINUTE), 125.0)], Consumer::default(), 1, |run| {
        run.pass(35 * MINUTE);
        run.apply(Event::Move);
        assert_eq!(run.pass(HOUR), (vec![FallingBehind], HOUR));
        assert!(
            run.why().starts_with("Falls behind in orders-") && run.why().contains("read by app-1"),
            "{}",
            run.why()
        );

        run.apply(Event::Scale(6));
        run.pass(8 * MINUTE);
        assert_eq!(run.pass(HOUR).1, 0);
    });
}

#[test]
fn frequent_bursts_do_not_hide_a_slight_overload() {
    for seconds in [35, 40, 45, 48, 70] {
        run_story(&[Topic::new(1, Load::Bursts(seconds), 106.0)], Consumer::default(), 1, |run| {
            run.pass(150 * MINUTE);
            assert_eq!(run.pass(HOUR).1, HOUR, "every {seconds} seconds");
        });
    }
}

#[test]
fn bursts_that_a_group_works_off_are_no_problem() {
    for reads_in_order in [false, true] {
        run_story(
            &[Topic::new(6, Load::Bursts(15 * MINUTE), 75.0)],
            Consumer { reads_in_order, ..Consumer::default() },
            1,
            |run| {
                run.pass(MINUTE - 1);
                assert_eq!(run.pass(HOUR).0.into_iter().max(), Some(CatchingUp));
            },
        );
    }
}

#[test]
fn a_stuck_partition_stays_stalled_while_its_member_works_off_bursts() {
    run_story(&[Topic::new(6, Load::Bursts(5 * MINUTE), 70.0)], Consumer::default(), 1, |run| {
        run.apply(Event::Stuck(true));
        run.pass(7 * MINUTE);
        assert_eq!(run.pass(HOUR).0, [Stalled]);
        assert!(run.why().contains("at offset 0 of orders-0"), "{}", run.why());
    });
}

#[test]
fn members_that_miss_their_polls_keep_the_alert_and_get_no_advice_to_skip() {
    for poll_seconds in [10, 5 * MINUTE] {
        let consumer = Consumer { poll_seconds, has_slow_records: true, ..Consumer::default() };
        run_story(&[Topic::new(6, Load::Steady, 5.0)], consumer, 2, |run| {
            run.pass(20 * MINUTE);
            for _ in 0..4 {
                run.apply(Event::Move);
                assert_eq!(run.pass(7 * MINUTE).1, 7 * MINUTE);
                assert!(run.why().contains("do not poll within max.poll.interval.ms"), "{}", run.why());
                assert_eq!(run.last.as_ref().unwrap().record_command(), None);
            }
        });
    }
}

#[test]
fn the_growing_pauses_of_a_slow_batch_job_are_not_learned() {
    let consumer = Consumer { commits: Commits::AfterBatch, poll_seconds: 2 * HOUR, ..Consumer::default() };
    run_story(&[Topic::new(1, Load::Steady, 130.0)], consumer, 1, |run| {
        run.pass(7 * MINUTE);
        let (verdicts, alert_seconds) = run.pass(HOUR);
        assert!(
            verdicts.iter().all(|verdict| !verdict.is_good()) && alert_seconds > 40 * MINUTE,
            "{verdicts:?}"
        );
    });
}

#[test]
fn a_member_that_works_on_one_poll_is_not_stalled_within_its_poll_interval() {
    let consumer = Consumer {
        speed: 1.0 / 0.3,
        commits: Commits::AfterPoll,
        reads_in_order: true,
        ..Consumer::default()
    };
    run_story(&[Topic::new(3, Load::Steady, 1.0)], consumer, 1, |run| {
        run.pass(5 * MINUTE);
        run.apply(Event::Backlog(3000));
        run.pass(2 * MINUTE);
        assert!(
            run.why().ends_with("may be working on one poll, so lower max.poll.records"),
            "{}",
            run.why()
        );
        assert_eq!(run.pass(30 * MINUTE).0.into_iter().max(), Some(CatchingUp));

        run.group.pods[0].pace = 0.0;
        run.group.pods[0].consumer.poll_seconds = HOUR;
        assert_eq!(run.pass(11 * MINUTE).0.last(), Some(&Stalled), "ten minutes are the limit");
    });
}

#[test]
fn a_dropped_topic_is_named_and_does_not_count() {
    run_story(
        &[Topic::new(4, Load::Steady, 20.0), Topic::new(4, Load::Steady, 20.0)],
        Consumer::default(),
        2,
        |run| {
            run.pass(5 * MINUTE);
            assert_eq!(run.last.as_ref().unwrap().notes(), [""; 0]);
            run.apply(Event::Unsubscribe);
            assert!(run.pass(HOUR).0.into_iter().all(|verdict| verdict <= Rebalancing));
            assert!(run.last.as_ref().unwrap().notes()[0].ends_with(" --topic payments"));
        },
    );
}

#[test]
fn a_topic_with_only_old_records_is_green_until_a_newer_one_gets_no_commit() {
    let old = Topic::new(2, Load::Steady, 0.0).with_old_records(1000);
    run_story(&[Topic::new(4, Load::Steady, 20.0), old], Consumer::default(), 1, |run| {
        run.pass(2 * MINUTE);
        assert_eq!(run.pass(HOUR).0, [KeepingUp]);

        (run.group.topics[1].has_commits, run.group.topics[1].rate) = (false, 5.0);
        run.pass(MINUTE);
        for _ in 0..4 {
            run.apply(Event::Deploy(1.0));
            assert_eq!(run.pass(3 * MINUTE), (vec![NoOffsets], 0));
        }
    });
}

#[test]
fn a_consumer_without_commits_crashes_only_while_it_keeps_leaving() {
    let mut topic = Topic::new(1, Load::Steady, 0.0).with_old_records(200);
    topic.has_commits = false;
    run_story(&[topic], Consumer { start_seconds: 5, ..Consumer::default() }, 1, |run| {
        for replicas in [1, 0, 1, 0, 1, 0] {
            run.apply(Event::Scale(replicas));
            run.pass(20);
        }
        let (verdicts, alert_seconds) = run.pass(HOUR);
        assert_eq!((verdicts[0], verdicts.len(), alert_seconds), (Crashing, 2, 0));
    });
}

#[test]
fn members_without_a_partition_are_explained() {
    run_story(&[Topic::new(1, Load::Steady, 5.0)], Consumer::default(), 2, |run| {
        run.pass(2 * MINUTE);
        assert_eq!(run.last.as_ref().unwrap().notes(), ["1 member is idle, because orders has 1 partition"]);
    });
}

#[test]
fn a_crash_loop_in_a_new_topic_is_crashing_although_the_group_commits_in_another() {
    let mut new = Topic::new(1, Load::Steady, 1.0).with_old_records(1);
    new.partitions[0].is_stuck = true;
    run_story(
        &[Topic::new(1, Load::Steady, 0.0), new],
        Consumer { start_seconds: 1, ..Consumer::default() },
        0,
        |run| {
            let restarts = [10, 20, 40, 80, 160, 300, 300].map(|delay| {
                run.apply(Event::Scale(1));
                run.pass(20);
                run.apply(Event::Scale(0));
                run.pass(delay)
            });
            assert_eq!(restarts[6], (vec![Crashing], 300));
        },
    );
}
