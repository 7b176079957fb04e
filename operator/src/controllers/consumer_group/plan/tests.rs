//! One test for each rule of the plan, and the operator that the simulations use.

use std::sync::Arc;

use expect_test::expect;
use millrace_client::TopicPartition;
use millrace_crds::{ConsumerGroupSpec, GroupAutoscaling};
use millrace_protocol::messages::group_topics::{GroupTopic, OffsetRange, TopicVerdict};

use super::*;
use crate::controllers::consumer_group::validate::validate;
use crate::kafka::groups::{DEAD, DeadLetterTopic, NextRecord, Position, STABLE, ShareSupport, StartedJobs};
use crate::model::conditions::{
    KEEPING_UP, READY, RECORDS_LOST, START_KNOWN, TOO_FEW_PARTITIONS, condition, find,
};

/// What an operator has of one ConsumerGroup.
pub(super) struct Operator {
    resource: ConsumerGroup,
    group: ValidatedGroup,
    pub(super) status: ConsumerGroupStatus,
    pub(super) memory: Option<Recommendations>,
    started: Instant,
}

impl Operator {
    pub(super) fn new(autoscaling: GroupAutoscaling) -> Self {
        let mut operator = Self::parse("topics: [t]");
        operator.group.autoscaling = Some(autoscaling);
        operator
    }

    fn parse(spec: &str) -> Self {
        let spec: ConsumerGroupSpec =
            serde_yaml::from_str(&format!("{{clusterRef: {{name: main}}, {spec}}}")).unwrap();
        let (group, resource) = (validate("readers", &spec).unwrap(), ConsumerGroup::new("readers", spec));
        Self {
            resource,
            group,
            status: ConsumerGroupStatus::default(),
            memory: None,
            started: Instant::now(),
        }
    }

    pub(super) fn spec(&mut self) -> &mut GroupAutoscaling {
        self.group.autoscaling.as_mut().unwrap()
    }

    pub(super) fn capacity(&self) -> Option<f64> {
        self.memory.as_ref()?.capacity(None)
    }

    pub(super) fn restart_with(&mut self, capacity: Option<f64>) {
        (self.status.member_capacity, self.memory) = (capacity, None);
    }

    fn at(&self, instant: Instant) -> Now {
        Now { instant, time: Timestamp::UNIX_EPOCH + (instant - self.started) }
    }

    /// Chooses the replicas, and leaves the status as it is.
    pub(super) fn decide(&mut self, seen: &GroupObservation, replicas: i32, now: Instant) -> Decision {
        let mut observed = Observed::new(&self.resource, &self.group, &self.status, seen);
        observed.target = found(replicas);
        let now = self.at(now);
        decide(&observed, &mut self.memory, now)
    }

    /// Reconciles a group whose Deployment can be scaled.
    pub(super) fn reconcile(
        &mut self,
        seen: &GroupObservation,
        judgement: &Judgement,
        replicas: i32,
        pods: Pods,
        now: Instant,
    ) -> Report {
        let mut observed = Observed::new(&self.resource, &self.group, &self.status, seen);
        (observed.target, observed.pods) = (found(replicas), observed.has_target().then_some(pods));
        observed.judgement = Some(judgement);

        let now = self.at(now);
        let decision = decide(&observed, &mut self.memory, now);
        let report = report(&observed, &decision, &Outcome::Done, &mut self.memory, now);
        self.status = report.status.clone();
        report
    }

    /// Reconciles, and returns the replicas that were set.
    fn run(&mut self, case: Case) -> (Option<i32>, Report) {
        let mut observed = Observed::new(&self.resource, &self.group, &self.status, &case.seen);
        if observed.workload().is_some() {
            observed.target = case.target;
        }
        (observed.judgement, observed.reset) = (case.judgement.as_ref(), case.reset);
        observed.start = case.start.map(|status| condition(START_KNOWN, status, "Reason", ""));
        (observed.described_topics, observed.growth_limits) = (case.described_topics, case.growth_limits);

        let now = self.at(self.started);
        let mut decision = decide(&observed, &mut self.memory, now);
        if decision.removes_workers() {
            decision.keep_busy_workers(case.busy_workers);
        }
        let report = report(&observed, &decision, &case.outcome, &mut self.memory, now);
        self.status = report.status.clone();
        (decision.change(), report)
    }
}

struct Case {
    seen: GroupObservation,
    target: Target,
    judgement: Option<Judgement>,
    start: Option<ConditionStatus>,
    reset: Option<ResetState>,
    busy_workers: Option<i32>,
    described_topics: Vec<String>,
    growth_limits: BTreeMap<String, Option<GrowthLimit>>,
    outcome: Outcome,
}

fn found(replicas: i32) -> Target {
    Target::Found(Size { replicas, ..Size::default() })
}

/// A group with this lag in each of four partitions.
fn case(replicas: i32, lag: i64) -> Case {
    let position = Position { committed: Some(0), end: lag, ..Position::default() };
    let seen = GroupObservation {
        state: STABLE.into(),
        members: replicas,
        subscribed: [Arc::from("t")].into(),
        positions: (0..4).map(|number| (TopicPartition::new("t", number), position.clone())).collect(),
        partitions: Some(4),
        ..GroupObservation::default()
    };
    Case {
        seen,
        target: found(replicas),
        judgement: Some(Judgement::default()),
        start: Some(ConditionStatus::True),
        reset: None,
        busy_workers: Some(0),
        described_topics: Vec::new(),
        growth_limits: BTreeMap::new(),
        outcome: Outcome::Done,
    }
}

impl Case {
    fn without_commits(mut self, start: Option<ConditionStatus>) -> Self {
        self.seen.positions.values_mut().for_each(|position| position.committed = None);
        Self { start, ..self }
    }

    fn judged(self, change: impl FnOnce(&mut TopicVerdict)) -> Self {
        let (mut judgement, mut topic) = (Judgement::default(), TopicVerdict::default());
        topic.name = "t".into();
        change(&mut topic);
        judgement.verdict.topics.push(topic);
        Self { judgement: Some(judgement), ..self }
    }
}

const BY_LAG: &str =
    "autoscaling: {targetRef: {name: app}, minReplicas: 0, maxReplicas: 4, lagPerReplica: 100}";

fn scaled(more: &str) -> Operator {
    Operator::parse(&format!("topics: [t], {BY_LAG}, {more}"))
}

fn change(more: &str, case: Case) -> Option<i32> {
    scaled(more).run(case).0
}

fn reasons(report: &Report) -> Vec<&str> {
    report.events.iter().map(|event| event.reason.as_str()).collect()
}

fn ready(report: &Report) -> &str {
    &find(&report.status.conditions, READY).unwrap().reason
}

#[test]
fn a_change_has_an_event_and_a_settled_group_has_none() {
    let mut operator = scaled("");
    let (change, first) = operator.run(case(1, 500));
    assert_eq!((change, first.status.desired_replicas), (Some(4), Some(4)));
    expect!["Deployment app was scaled from 1 to 4: 2000 records wait in 4 partitions"]
        .assert_eq(&first.events[0].note);

    let (_, second) = operator.run(case(4, 500));
    let (change, third) = operator.run(case(4, 500));
    assert_eq!((change, third.events, third.status), (None, Vec::new(), second.status));
}

#[test]
fn the_size_stays_while_the_lag_is_unknown() {
    let unknown = Some(ConditionStatus::False);
    assert_eq!(change("", Case { start: unknown, ..case(2, 500) }), Some(4));
    assert_eq!(change("", Case { start: unknown, judgement: None, ..case(2, 500) }), None);

    let mut operator = scaled("");
    operator.run(Case { start: unknown, ..case(1, 500) });
    assert_eq!(operator.run(case(2, 500).without_commits(unknown)).0, None);
}

#[test]
fn the_size_stays_while_a_rebalance_could_skip_records() {
    let endangered = |start| {
        Case { start, ..case(2, 500) }.judged(|topic| topic.endangered.push(OffsetRange::new(3, 7..9)))
    };
    let (change, report) = scaled("").run(endangered(Some(ConditionStatus::True)));
    assert_eq!((change, reasons(&report)), (Some(4), vec!["Scaled"]));

    let (change, report) = scaled("").run(endangered(Some(ConditionStatus::False)));
    assert_eq!((change, reasons(&report)), (None, vec![AUTOSCALING_BLOCKED]));
}

#[test]
fn the_first_member_waits_for_an_undecided_start_and_stays_for_an_unknown_one() {
    let mut new = case(0, 500).without_commits(Some(ConditionStatus::Unknown));
    new.seen.state = DEAD.into();
    assert_eq!(change("", new), None);

    assert_eq!(change("", case(0, 0)), None);
    for start in [ConditionStatus::Unknown, ConditionStatus::False] {
        assert_eq!(change("", Case { start: Some(start), ..case(0, 0) }), Some(1));
    }
}

#[test]
fn records_before_a_mark_start_no_member() {
    let old = || case(0, 500).without_commits(None);
    let marked = old()
        .judged(|topic| topic.before_marks.extend((0..4).map(|number| OffsetRange::new(number, 0..500))));
    assert_eq!((change("", old()), change("", marked)), (Some(4), None));
}

#[test]
fn unknown_starts_of_undeclared_topics_need_one_member() {
    assert_eq!(Operator::parse(BY_LAG).run(case(0, 500).without_commits(None)).0, Some(1));
}

#[test]
fn a_reset_gets_no_new_members_and_may_stop_the_others() {
    let waiting = || Case { reset: Some(ResetState::WaitingForMembers(2)), ..case(2, 500) };
    assert_eq!(change("offsetReset: {id: a, to: {offset: 0}}", waiting()), None);

    let stops = "offsetReset: {id: a, to: {offset: 0}, stopMembers: true}";
    let (stop, report) = scaled(stops).run(waiting());
    assert_eq!(stop, Some(0));
    assert!(report.events[0].note.ends_with("the members stop for the reset a"));

    let mut unreadable = waiting();
    unreadable.seen.errors.insert("t".into(), millrace_client::ClientError::Closed);
    assert_eq!(change(stops, unreadable), None, "the reset would not follow");
}

#[test]
fn a_queue_gets_no_worker_while_its_start_is_unknown() {
    let unknown = || case(0, 500).without_commits(Some(ConditionStatus::False));
    assert_eq!([change("", unknown()), change("type: Share", unknown())], [Some(1), None]);
}

#[test]
fn workers_that_hold_a_job_stay() {
    let shrunk = |busy_workers| {
        let mut operator = scaled("type: Share");
        operator.spec().stabilization_seconds = Some(0);
        let queue = || {
            let mut queue = Case { busy_workers, ..case(3, 0) };
            queue.seen.share = Some(ShareSupport::default());
            queue
        };
        operator.run(queue());
        operator.started += Duration::from_secs(1);
        operator.run(queue()).0
    };
    assert_eq!([Some(0), Some(2), Some(9), None].map(shrunk), [Some(0), Some(2), None, None]);
}

#[test]
fn only_a_size_from_another_client_is_reported_as_overridden() {
    let is_reported = |outcome, next: Case| {
        let mut operator = scaled("offsetReset: {id: a, to: {offset: 0}}");
        operator.run(Case { outcome, ..case(1, 500) });
        reasons(&operator.run(next).1).contains(&"ReplicasOverridden")
    };
    assert!(is_reported(Outcome::Done, case(2, 500)));
    assert!(!is_reported(Outcome::Unknown, case(1, 500)), "the request has failed");
    assert!(!is_reported(Outcome::Done, Case { reset: Some(ResetState::Committed(4)), ..case(0, 500) }));

    let replaced = Target::Found(Size { uid: Some("new".into()), replicas: 2, ..Size::default() });
    assert!(!is_reported(Outcome::Done, Case { target: replaced, ..case(2, 500) }));
}

#[test]
fn a_group_that_may_run_at_the_source_of_a_mirror_is_not_started() {
    let mut mirrored = case(0, 500);
    mirrored.seen.mirrors.insert("t".into());
    assert_eq!(change("", mirrored), None);
}

#[test]
fn a_group_says_at_once_that_its_topic_keeps_it_below_max_replicas() {
    let message = |partitions: i32, growth: Option<GrowthLimit>| {
        let mut idle = case(1, 0);
        idle.seen.partitions = Some(partitions);
        idle.growth_limits = growth.map(|limit| ("t".to_owned(), Some(limit))).into_iter().collect();
        let (_, report) = scaled("").run(idle);
        find(&report.status.conditions, TOO_FEW_PARTITIONS).map(|condition| condition.message.clone())
    };
    let grows = |needs_target| Some(GrowthLimit { partitions: 100, needs_target });
    assert!(message(2, None).unwrap().contains("only 2 replicas"));
    assert_eq!((message(100, None), message(2, grows(false))), (None, None));
    assert!(message(2, grows(true)).is_some(), "only a group with targetSeconds makes this topic grow");
}

#[test]
fn the_status_says_why_a_deployment_was_not_scaled() {
    let problem = || Problem::new("ScaleForbidden", "no");
    let after = |case| {
        let (_, report) = scaled("").run(case);
        assert!(!reasons(&report).contains(&"Scaled") && report.status.lag_records == Some(2000));
        (ready(&report).to_owned(), report.status.desired_replicas)
    };
    let with_target = |target| after(Case { target, ..case(1, 500) });
    assert_eq!(with_target(Target::Taken("older".into())), ("ScaleTargetTaken".into(), None));
    assert_eq!(with_target(Target::Rejected(problem())), ("ScaleForbidden".into(), Some(4)));
    assert_eq!(with_target(Target::Unknown), ("Consuming".into(), None));

    let with_outcome = |outcome| after(Case { outcome, ..case(1, 500) });
    assert_eq!(with_outcome(Outcome::Rejected(problem())), ("ScaleForbidden".into(), Some(4)));
    assert_eq!(with_outcome(Outcome::Unknown), ("Consuming".into(), None));
}

#[test]
fn a_forbidden_watch_is_reported_and_does_not_stop_autoscaling() {
    let (operator, seen) = (scaled(""), case(1, 500).seen);
    let mut observed = Observed::new(&operator.resource, &operator.group, &operator.status, &seen);
    (observed.target, observed.watch_refusal) = (found(1), Some("cannot list deployments".into()));
    let (mut memory, now) = (None, operator.at(operator.started));
    let decision = decide(&observed, &mut memory, now);
    let report = report(&observed, &decision, &Outcome::Done, &mut memory, now);
    assert_eq!((decision.change(), ready(&report)), (Some(4), "Consuming"));
    assert!(find(&report.status.conditions, TARGET_POLLED).unwrap().message.ends_with("list deployments"));
}

#[test]
fn the_status_names_the_workload_while_it_has_the_zero_that_the_operator_has_set() {
    let stopped = |operator: &mut Operator, case| operator.run(case).1.status.stopped_target.is_some();
    let stop = || {
        let mut operator = scaled("");
        operator.spec().stabilization_seconds = Some(0);
        assert!(!stopped(&mut operator, case(0, 0)), "it had no replicas before");
        assert!(stopped(&mut operator, case(1, 0)) && stopped(&mut operator, case(0, 0)));
        operator
    };
    assert!(!stopped(&mut stop(), case(0, 500)));
    assert!(stopped(&mut stop(), Case { outcome: Outcome::Unknown, ..case(0, 500) }));

    let (mut removed, mut replaced) = (stop(), stop());
    (removed.group.autoscaling, replaced.spec().target_ref.name) = (None, "other".to_owned());
    assert!(stopped(&mut removed, case(0, 0)) && !stopped(&mut replaced, case(0, 0)));
}

#[test]
fn a_change_for_a_limit_names_that_limit() {
    let reason = |min, max, case| {
        let mut operator = scaled("");
        (operator.spec().min_replicas, operator.spec().max_replicas) = (Some(min), max);
        operator.run(case).1.events[0].note.split_once(": ").unwrap().1.to_owned()
    };
    assert_eq!(reason(2, 4, case(0, 0)), "minReplicas is 2");
    assert_eq!(reason(0, 2, case(4, 500)), "maxReplicas is 2");
    assert_eq!(reason(0, 9, case(6, 500)), "further members would get no partition");
    assert!(
        reason(0, 4, Case { start: Some(ConditionStatus::False), ..case(0, 0) }).ends_with("see StartKnown")
    );
}

#[test]
fn a_stored_limit_outlasts_a_restart_but_not_a_new_spec() {
    let is_limited = |generation| {
        let mut operator = Operator::parse(&BY_LAG.replace("lagPerReplica", "targetSeconds"));
        operator.status.conditions.push(is_true(SCALING_LIMITED, "MaxReplicas", "needs 9 replicas"));
        operator.resource.metadata.generation = generation;
        find(&operator.run(case(4, 500)).1.status.conditions, SCALING_LIMITED).is_some()
    };
    assert_eq!([None, Some(2)].map(is_limited), [true, false]);
}

#[test]
fn a_missing_topic_is_no_warning_if_a_topic_resource_describes_it() {
    let events = |described_topics| {
        let mut missing = Case { described_topics, ..case(1, 0) };
        missing.seen.missing_topics.insert("t".into());
        Operator::parse("topics: [t]").run(missing).1.events.len()
    };
    assert_eq!((events(Vec::new()), events(vec!["t".into()])), (1, 0));
}

#[test]
fn a_lag_beyond_its_limit_has_an_event_at_each_end() {
    let mut operator = Operator::parse("maxLag: {records: 100}");
    let events = [500, 500, 0].map(|lag| reasons(&operator.run(case(1, lag)).1).concat());
    assert_eq!(events, ["Lagging", "", "CaughtUp"]);
}

#[test]
fn the_next_check_comes_when_time_alone_can_change_the_plan() {
    let seconds = |spec: &str, case| Operator::parse(spec).run(case).1.next_check.as_secs();
    assert_eq!(seconds("", case(1, 5)), RESYNC_PERIOD.as_secs());
    assert_eq!(seconds(BY_LAG, case(1, 5)), 10);
    assert_eq!(seconds("", Case { start: Some(ConditionStatus::Unknown), ..case(1, 5) }), 10);

    let due = Judgement { first_commit_due: Some(Instant::now()), ..Judgement::default() };
    assert_eq!(seconds("", Case { judgement: Some(due), ..case(1, 5) }), 30);

    let mut aging = case(1, 5);
    aging.seen.positions.values_mut().for_each(|position| position.next = NextRecord::Timestamp(0));
    for (mut operator, age, expected) in
        [(Operator::parse("maxLag: {seconds: 60}"), 20, 41), (scaled("maxLag: {seconds: 60}"), 58, 10)]
    {
        let observed = Observed::new(&operator.resource, &operator.group, &operator.status, &aging.seen);
        let now = operator.at(operator.started + Duration::from_secs(age));
        let report = report(&observed, &Decision::default(), &Outcome::Done, &mut operator.memory, now);
        assert_eq!(report.next_check.as_secs(), expected);
    }
}

fn with_verdict(case: Case, verdict: Verdict) -> Case {
    case.judged(|topic| topic.code = verdict as i8)
}

#[test]
fn a_group_without_a_target_is_measured_for_its_topics_only_while_it_is_behind() {
    let behind = |members| with_verdict(case(members, 500), Verdict::FallingBehind);
    let mut operator = Operator::parse("topics: [t]");
    let report = operator.run(behind(2)).1;
    assert!(report.load.is_some() && report.next_check == AUTOSCALING_PERIOD);

    let report = operator.run(with_verdict(case(2, 5), Verdict::KeepingUp)).1;
    assert!(report.load.is_none() && operator.memory.is_none());
    assert!(scaled("").run(with_verdict(case(2, 5), Verdict::KeepingUp)).1.load.is_none());
    assert!(operator.run(behind(0)).1.load.is_none());
    assert!(Operator::parse("topics: [t], type: Share").run(behind(2)).1.load.is_none());
}

fn with_target() -> Operator {
    let mut operator = Operator::parse(&BY_LAG.replace("lagPerReplica", "targetSeconds"));
    operator.status.member_capacity = Some(10.0);
    operator.status.conditions.push(is_true(SCALING_LIMITED, "MaxReplicas", "needs 9 replicas"));
    operator.run(case(4, 500));
    operator
}

#[test]
fn limit_capacity_and_load_are_reported_only_while_they_apply() {
    let reported = |report: Report| {
        let is_limited = find(&report.status.conditions, SCALING_LIMITED).is_some();
        (is_limited, report.status.member_capacity, report.load.is_some())
    };
    let after = |target| reported(with_target().run(Case { target, ..case(4, 500) }).1);
    assert_eq!(after(found(4)), (true, Some(10.0), true));
    assert_eq!(after(Target::Unknown), (true, Some(10.0), false));
    assert_eq!(after(Target::Rejected(Problem::new("ScaleForbidden", "no"))), (false, Some(10.0), false));
    assert_eq!(after(Target::Taken("older".into())), (false, None, false));
    assert_eq!(after(Target::None), (false, None, false));

    let mut by_lag = with_target();
    (by_lag.spec().target_seconds, by_lag.spec().lag_per_replica) = (None, 100);
    assert_eq!(reported(by_lag.run(with_verdict(case(4, 500), Verdict::KeepingUp)).1), (false, None, false));

    let mut unscaled = with_target();
    unscaled.group.autoscaling = None;
    assert_eq!(
        reported(unscaled.run(with_verdict(case(4, 500), Verdict::KeepingUp)).1),
        (false, None, false)
    );
}

#[test]
fn a_limit_has_one_event_for_each_reason() {
    let mut operator = with_target();
    assert_eq!(reasons(&operator.run(case(4, 500)).1), [""; 0]);
    operator.status.conditions.retain(|condition| condition.type_ != SCALING_LIMITED);
    assert_eq!(reasons(&operator.run(case(4, 500)).1), [SCALING_LIMITED]);
}

#[test]
fn a_failed_request_keeps_the_desired_replicas_and_another_operator_overrides_nothing() {
    let mut operator = scaled("");
    operator.run(case(1, 500));
    assert_eq!(
        operator.run(Case { target: Target::Unknown, ..case(4, 500) }).1.status.desired_replicas,
        Some(4)
    );

    operator.status.desired_replicas = Some(2);
    assert_eq!(reasons(&operator.run(case(2, 500)).1), ["Scaled"]);
}

#[test]
fn the_status_has_the_verdict_and_its_warnings_with_one_event_each() {
    let stalled = || {
        let mut stalled =
            case(1, 500).judged(|topic| (topic.code, topic.still_ms) = (Verdict::Stalled as i8, 200_000));
        let topic =
            GroupTopic { name: "t".into(), lost_records: 7, lost_timestamp_ms: 0, ..GroupTopic::default() };
        stalled.seen.topics = Some(vec![topic]);
        stalled
    };
    let mut operator = Operator::parse("topics: [t]");
    let report = operator.run(stalled()).1;
    assert_eq!(reasons(&report), [STALLED, RECORDS_LOST]);
    assert_eq!((report.status.verdict.as_deref(), report.status.lost_records), (Some("stalled"), Some(7)));
    assert_eq!(find(&report.status.conditions, KEEPING_UP).unwrap().status, ConditionStatus::False);
    assert_eq!(reasons(&operator.run(stalled()).1), [""; 0]);

    let queue = Operator::parse("topics: [t], type: Share").run(stalled()).1;
    assert_eq!(queue.status.stalled_partition, None, "a queue has no offset that could stall");
}

#[test]
fn a_reset_has_one_event_when_it_is_done_or_interrupted() {
    let events = |state: fn() -> ResetState| {
        let mut operator = Operator::parse("topics: [t], offsetReset: {id: a, to: {offset: 0}}");
        [state(), state()]
            .map(|state| reasons(&operator.run(Case { reset: Some(state), ..case(0, 5) }).1).concat())
    };
    assert_eq!(events(|| ResetState::Committed(4))[0], "OffsetsReset");
    assert_eq!(events(|| ResetState::Interrupted), ["Interrupted", ""]);
}

#[test]
fn members_stop_only_while_a_reset_waits_for_them_and_then_all_of_them() {
    const STOPS: &str = "offsetReset: {id: a, to: {offset: 0}, stopMembers: true}";
    assert_eq!(change(STOPS, Case { reset: Some(ResetState::Done), ..case(4, 500) }), None);

    let waiting = |replicas| Case {
        reset: Some(ResetState::WaitingForMembers(2)),
        busy_workers: Some(2),
        ..case(replicas, 500)
    };
    assert_eq!(
        change(&format!("type: Share, {}", STOPS.replace("{offset: 0}", "{position: Earliest}")), waiting(2)),
        Some(0)
    );

    let mut operator = scaled(STOPS);
    operator.run(Case { reset: Some(ResetState::Done), ..case(4, 500) });
    assert!(!reasons(&operator.run(waiting(2)).1).contains(&"ReplicasOverridden"));
}

#[test]
fn busy_workers_stay_only_in_a_queue_and_within_max_replicas() {
    let busy = || Case { busy_workers: Some(6), ..case(6, 500) };
    assert_eq!(change("type: Share", busy()), Some(4));

    let mut two_partitions = busy();
    two_partitions.seen.partitions = Some(2);
    assert_eq!(change("", two_partitions), Some(2));
}

#[test]
fn a_missing_dead_letter_topic_is_no_warning_if_a_topic_resource_describes_it() {
    let events = |described_topics| {
        let mut missing = Case { described_topics, ..case(1, 0) };
        missing.seen.share =
            Some(ShareSupport { dead_letters: Some(DeadLetterTopic::NotFound), ..ShareSupport::default() });
        Operator::parse("topics: [t], type: Share, deadLetterTopic: dlq.t").run(missing).1.events.len()
    };
    assert_eq!((events(Vec::new()), events(vec!["dlq.t".into()])), (1, 0));
}

#[test]
fn a_queue_with_http_workers_is_measured_for_each_pod() {
    let scaling = "autoscaling: {targetRef: {name: app}, minReplicas: 4, maxReplicas: 4, targetSeconds: 60}";
    let mut operator = Operator::parse(&format!("topics: [t], type: Share, {scaling}"));
    let mut seen = GroupObservation { members: 1, ..case(4, 500).seen };
    seen.share = Some(ShareSupport {
        has_http_workers: true,
        started_jobs: Some(StartedJobs { running: 4, retrying: 0 }),
        ..ShareSupport::default()
    });

    // In each of the four partitions, two jobs are finished per second.
    for second in (0..60_u8).step_by(5) {
        seen.positions.values_mut().for_each(|position| position.committed = Some(2 * i64::from(second)));
        let (pods, now) =
            (Pods { template: None, running: 4 }, operator.started + Duration::from_secs(second.into()));
        operator.reconcile(&seen, &Judgement::default(), 4, pods, now);
    }
    assert_eq!(operator.status.member_capacity, Some(2.0));
}

#[test]
fn a_new_pod_template_is_measured_again() {
    let (mut operator, seen) = (with_target(), case(4, 500).seen);
    let capacities = ["first", "first", "second"].map(|template| {
        let pods = Pods { template: Some(template.to_owned()), ..Pods::default() };
        let status = operator.reconcile(&seen, &Judgement::default(), 4, pods, operator.started).status;
        assert_eq!(status.scaling.unwrap().pod_template_hash.as_deref(), Some(template));
        status.member_capacity
    });
    assert_eq!(capacities, [Some(10.0), Some(10.0), None]);
}
