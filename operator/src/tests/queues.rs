//! ConsumerGroups with `type: Share`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_client::{
    AcknowledgeType, FeatureChange, ShareConsumer, ShareConsumerConfig, ShareRecord, TopicPartition,
};
use millrace_crds::{ConsumerGroup, GroupAutoscaling};
use millrace_tests::{Millrace, until};

use super::apply::row;
use super::fixture::{Fixture, group, topic};
use crate::controllers::consumer_group::initialize;
use crate::controllers::consumer_group::queue::{self as setup, QueueContext, QueueOutcome};
use crate::controllers::consumer_group::validate::{ValidatedGroup, validate};
use crate::kafka::connect::connect;
use crate::kafka::groups::{self, GroupObservation};
use crate::kafka::monitor::{ClusterMonitor, now_ms};
use crate::kafka::record_times::RecordTimes;
use crate::model::problem::Problem;
use crate::runtime::entity::EntityResource as _;
use crate::scaling::group::Recommendations;

const ACCEPTS: &str = "errors.deadletterqueue.group.enable";
const START: &str = "share.auto.offset.reset";
const TIMEOUT: Duration = Duration::from_secs(60);

fn queue(id: &str, topic: &str) -> ValidatedGroup {
    let spec = format!("{{clusterRef: {{name: main}}, type: Share, topics: [{topic}]}}");
    validate(id, &serde_yaml::from_str(&spec).unwrap()).unwrap()
}

fn observe(cluster: &Fixture, queue: &ValidatedGroup) -> GroupObservation {
    cluster
        .wait(groups::observe(&cluster.admin, &[queue.query()], &mut RecordTimes::default()))
        .remove(0)
        .unwrap()
}

fn until_lag(cluster: &Fixture, queue: &ValidatedGroup, lag: i64) -> GroupObservation {
    until(&format!("the lag is {lag}"), || {
        Some(observe(cluster, queue)).filter(|it| it.lag_records() == Some(lag))
    })
}

fn members_wanted(seen: &GroupObservation) -> i32 {
    let spec = GroupAutoscaling {
        min_replicas: Some(0),
        max_replicas: 500,
        lag_per_replica: 1,
        ..Default::default()
    };
    Recommendations::default().update(&spec, seen, 0, Instant::now())
}

/// Applies the manifests until the row of the group has this text. Brokers learn of changes with a delay.
fn until_row(cluster: &Fixture, name: &str, text: &str) -> i32 {
    until(&format!("{name} is {text}"), || {
        Some(cluster.apply(&[])).filter(|output| row(output, name).contains(text)).map(|output| output.code)
    })
}

pub(crate) fn a_queue_starts_before_its_first_member(cluster: &Fixture) {
    let workers = queue("workers", "jobs");
    cluster.create("jobs", 1);
    cluster.produce("jobs", 0, 7);
    let spec = "type: Share, topics: [jobs], deadLetterTopic: dlq.jobs, \
                config: {share.delivery.count.limit: 3, share.auto.offset.reset: latest}";
    let dead_letters = topic("dlq.jobs", &format!("config: {{{ACCEPTS}: true}}"));
    cluster.write(&(dead_letters.clone() + &group("workers", spec)));
    let dry = cluster.dry_run(&[]);
    assert_eq!(dry.code, 1, "{}{}", dry.out, dry.err);
    for line in
        ["+ share.delivery.count.limit: 3", "+ errors.deadletterqueue.topic.name: dlq.jobs", "+ jobs-0: 7"]
    {
        assert!(dry.out.contains(line), "{line} is not in\n{}", dry.out);
    }
    let seen = observe(cluster, &workers);
    assert!(!seen.exists() && seen.configs.is_empty(), "a dry run changes nothing: {seen:?}");
    assert_eq!(until_row(cluster, "workers", "Inactive"), 0);
    assert_eq!(members_wanted(&until_lag(cluster, &workers, 0)), 0);
    assert_eq!(cluster.dry_run(&[]).code, 0, "nothing changes the second time");

    cluster.produce("jobs", 0, 300);
    let seen = until_lag(cluster, &workers, 300);
    assert_eq!((members_wanted(&seen), seen.lag_ms(i64::MAX / 2).is_some_and(|ms| ms > 0)), (200, true));

    // The member keeps the first record, rejects the second, and accepts the others.
    let config = ShareConsumerConfig::new(&cluster.servers, "workers");
    let mut member = cluster.wait(async { ShareConsumer::new(config, ["jobs"]).unwrap() });
    let mut records: Vec<ShareRecord> = Vec::new();
    until("the member has all jobs", || {
        records.extend(cluster.wait(member.poll(Duration::from_millis(200))).unwrap());
        (records.len() >= 300).then_some(())
    });
    assert_eq!((records[0].record.offset, observe(cluster, &workers).lag_records()), (7, Some(300)));
    let accepted = records[2..].iter().map(|record| (record, AcknowledgeType::Accept));
    let acknowledgements = [(&records[1], AcknowledgeType::Reject)].into_iter().chain(accepted);
    let results = cluster.wait(async { member.acknowledge(acknowledgements).await });
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    let seen = until_lag(cluster, &workers, 1);
    assert_eq!((seen.state.as_str(), seen.members, members_wanted(&seen)), ("Stable", 1, 1));

    let again = format!("{spec}, offsetReset: {{id: a, to: {{offset: 300}}}}");
    cluster.write(&(dead_letters + &group("workers", &again)));
    assert!(row(&cluster.apply(&["--reset-offsets"]), "workers").contains("WaitingForMembers"));
    cluster.wait(member.close(TIMEOUT)).unwrap();
    until("the member has left", || (observe(cluster, &workers).members == 0).then_some(()));
    let reset = cluster.apply(&["--reset-offsets"]);
    assert!(reset.code == 0 && reset.out.contains("+ jobs-0: 300"), "{}{}", reset.out, reset.err);
    until_lag(cluster, &workers, 7);

    cluster.add_partitions("jobs", 2);
    until("the partition exists", || (cluster.partitions("jobs") == 2).then_some(()));
    cluster.produce("jobs", 1, 5);
    // Millrace starts an added partition at its first record by itself. Kafka needs the operator for that.
    let has_start = observe(cluster, &workers).lag_records() == Some(12);
    let applied = cluster.apply(&[]);
    assert_eq!(applied.out.contains("+ jobs-1: 0"), !has_start, "{}", applied.out);
    until_lag(cluster, &workers, 12);

    cluster.wait(groups::delete(&cluster.admin, "workers")).unwrap();
    until("the group and its configs are gone", || {
        Some(observe(cluster, &workers)).filter(|seen| !seen.exists() && seen.configs.is_empty())
    });
}

pub(crate) fn a_group_of_another_type_is_left_alone(cluster: &Fixture) {
    cluster.create("typed", 1);
    cluster.produce("typed", 0, 3);
    cluster.commit("of-consumers", "typed", 0, 1);
    let share = "type: Share, topics: [typed], config: {share.auto.offset.reset: earliest}";
    cluster.write(&(group("of-consumers", share) + &group("of-shares", share)));
    let applied = cluster.apply(&[]);
    assert_eq!(applied.code, 1, "{}{}", applied.out, applied.err);
    assert!(row(&applied, "of-consumers").contains("GroupTypeConflict"), "{}", applied.out);
    assert!(observe(cluster, &queue("of-consumers", "typed")).configs.is_empty());
    until_lag(cluster, &queue("of-shares", "typed"), 3);

    cluster.write(&group("of-shares", "topics: [typed], offsetReset: {id: a, to: {position: Latest}}"));
    let applied = cluster.apply(&["--reset-offsets"]);
    assert!(row(&applied, "of-shares").contains("GroupTypeConflict"), "{}", applied.out);
    until_lag(cluster, &queue("of-shares", "typed"), 3);

    let survives_deletion = |type_: &str| {
        let spec = format!("{{clusterRef: {{name: main}}, type: {type_}}}");
        ["of-consumers", "of-shares", "unused"].map(|id| {
            let resource = ConsumerGroup::new(id, serde_yaml::from_str(&spec).unwrap());
            cluster.wait(resource.is_foreign(&Default::default(), &cluster.admin)).unwrap()
        })
    };
    assert_eq!(survives_deletion("Share"), [true, false, false]);
    assert_eq!(survives_deletion("Consumer"), [false, true, false]);
}

/// A resource that is created now, in a cluster without Topics.
fn new_resource() -> QueueContext<'static> {
    let created_ms = Some(now_ms());
    QueueContext {
        created_ms,
        is_young: false,
        awaits_promotion: false,
        is_described: &|_| Ok(false),
        dry_run: false,
    }
}

/// The steps of a reconcile that set a queue up and start it.
fn set_up(cluster: &Fixture, queue: &ValidatedGroup, context: &QueueContext<'_>) -> QueueOutcome {
    cluster.wait(async {
        let monitor = ClusterMonitor::start(connect(&cluster.servers).unwrap(), None, Arc::new(|_| {}));
        let mut seen = monitor.group(queue.query(), true).await.unwrap();
        let outcome = setup::set_up(&monitor, queue, &mut seen, context).await.unwrap();

        let mut offsets = initialize::start_offsets(&monitor, queue, &seen).await.unwrap();
        offsets.retain(|partition, _| !outcome.undecided.contains(&partition.topic));
        if !offsets.is_empty() {
            assert_eq!(initialize::apply(&monitor, queue, &offsets, &mut seen).await.unwrap(), None);
        }
        outcome
    })
}

fn changed(outcome: &QueueOutcome) -> Vec<&str> {
    outcome.changes.iter().map(|change| change.name.as_str()).collect()
}

pub(crate) fn a_queue_without_configs_runs_its_jobs_and_keeps_the_failed_ones(cluster: &Fixture) {
    let plain = queue("plain", "mails");
    cluster.create("mails", 1);
    let context = new_resource();
    cluster.produce("mails", 0, 2);
    let outcome = set_up(cluster, &plain, &context);
    assert_eq!((outcome.created.as_deref(), &outcome.problem), (Some("dlq.plain"), &None));
    assert!(changed(&outcome).contains(&"share.isolation.level"), "{outcome:?}");
    until_lag(cluster, &plain, 2);
    until("nothing changes again", || set_up(cluster, &plain, &context).changes.is_empty().then_some(()));

    let config = ShareConsumerConfig::new(&cluster.servers, "plain");
    let mut member = cluster.wait(async { ShareConsumer::new(config, ["mails"]).unwrap() });
    let records = until("the member has the jobs", || {
        Some(cluster.wait(member.poll(Duration::from_millis(200))).unwrap())
            .filter(|records| !records.is_empty())
    });
    let rejections = records.iter().map(|record| (record, AcknowledgeType::Reject));
    assert!(cluster.wait(async { member.acknowledge(rejections).await }).iter().all(Result::is_ok));
    cluster.wait(member.close(TIMEOUT)).unwrap();
    let letters = queue("audit", "dlq.plain");
    until("both jobs are dead letters", || {
        observe(cluster, &letters).positions.values().any(|position| position.end == 2).then_some(())
    });
}

fn a_queue_on_older_records_waits_for_the_choice_of_its_start(cluster: &Fixture) {
    let late = queue("late-comer", "history");
    cluster.create("history", 1);
    cluster.produce("history", 0, 3);
    let context = QueueContext { created_ms: Some(now_ms() + 1), ..new_resource() };
    let outcome = set_up(cluster, &late, &context);
    let seen = observe(cluster, &late);
    assert_eq!(outcome.unknown_start(&seen).map(|problem| problem.reason), Some("StartUnknown"));
    assert!(!seen.exists() && !changed(&outcome).contains(&START), "{outcome:?}");

    // As a reset does.
    let offsets = [(TopicPartition::new("history", 0), 2)].into();
    cluster.wait(groups::set_start_offsets(&cluster.admin, &late.id, &offsets)).unwrap();
    assert_eq!(outcome.unknown_start(&until_lag(cluster, &late, 1)), None);
    assert_eq!(changed(&set_up(cluster, &late, &context)), [START]);
    until_lag(cluster, &late, 1);
}

fn the_start_that_the_operator_has_stored_is_no_choice(cluster: &Fixture) {
    let context = QueueContext { created_ms: Some(now_ms() + 1), ..new_resource() };
    assert!(changed(&set_up(cluster, &queue("mistyped", "histroy"), &context)).contains(&START));
    let mut corrected = queue("mistyped", "history");
    until("the start is stored", || observe(cluster, &corrected).configs.contains_key(START).then_some(()));

    let outcome = set_up(cluster, &corrected, &context);
    let seen = observe(cluster, &corrected);
    assert!(!seen.exists() && outcome.unknown_start(&seen).is_some(), "{outcome:?}");

    corrected.configs.insert(START.to_owned(), Some("earliest".to_owned()));
    set_up(cluster, &corrected, &context);
    until_lag(cluster, &corrected, 3);
}

fn a_dead_letter_topic_is_created_only_if_it_is_free(cluster: &Fixture) {
    cluster.create("tasks", 1);
    let with = |name: &str, is_described: &(dyn Fn(&String) -> Result<bool, Problem> + Sync)| {
        let outcome =
            set_up(cluster, &queue(name, "tasks"), &QueueContext { is_described, ..new_resource() });
        let is_named = changed(&outcome).contains(&"errors.deadletterqueue.topic.name");
        (is_named, outcome.created, outcome.problem.map(|problem| problem.reason))
    };
    let refused = (false, None, Some("DeadLettersNotReady"));

    assert_eq!(with("described", &|_| Ok(true)), (true, None, None));
    assert_eq!(with("tenant", &|_| Err(Problem::new("NotAllowed", "no"))), refused);
    cluster.create("dlq.foreign", 1);
    assert_eq!(with("foreign", &|_| Ok(false)), refused);
    assert_eq!(cluster.configs("dlq.foreign"), [""; 0]);
}

fn a_compacted_topic_refuses_a_new_queue_and_is_reported_for_an_existing_one(cluster: &Fixture) {
    let table = topic("table", "config: {cleanup.policy: compact}");
    cluster.write(&(table + &group("keyed", "type: Share, topics: [table]")));
    let applied = cluster.apply(&[]);
    assert!(applied.code == 1 && row(&applied, "keyed").contains("TopicCompacted"), "{}", applied.out);
    let keyed = queue("keyed", "table");
    let seen = observe(cluster, &keyed);
    assert!(!seen.exists() && seen.configs.is_empty(), "{seen:?}");

    // As a share consumer of Kafka does, which needs no setup.
    let offsets = [(TopicPartition::new("table", 0), 0)].into();
    cluster.wait(groups::set_start_offsets(&cluster.admin, &keyed.id, &offsets)).unwrap();
    until_lag(cluster, &keyed, 0);
    let outcome = set_up(cluster, &keyed, &new_resource());
    assert!(!outcome.is_refused && outcome.created.is_some(), "{outcome:?}");
    assert_eq!(outcome.problem.map(|problem| problem.reason), Some("TopicCompacted"));

    cluster.set_config("table", "cleanup.policy", "delete");
    until("the problem ends", || set_up(cluster, &keyed, &new_resource()).problem.is_none().then_some(()));
}

fn the_jobs_that_a_worker_holds_are_started(cluster: &Fixture) {
    let (holders, context) = (queue("holders", "held"), new_resource());
    cluster.create("held", 1);
    cluster.produce("held", 0, 3);
    set_up(cluster, &holders, &context);
    let started = |seen: GroupObservation| {
        seen.share.map(|share| (share.started_jobs.map(|jobs| jobs.running), share.has_http_workers))
    };
    assert_eq!(started(until_lag(cluster, &holders, 3)), Some((Some(0), false)));

    let config = ShareConsumerConfig::new(&cluster.servers, "holders");
    let mut member = cluster.wait(async { ShareConsumer::new(config, ["held"]).unwrap() });
    let jobs = until("the member has jobs", || {
        Some(cluster.wait(member.poll(Duration::from_millis(200))).unwrap()).filter(|jobs| !jobs.is_empty())
    });
    assert_eq!(started(observe(cluster, &holders)), Some((Some(jobs.len() as i64), false)));
    cluster.wait(member.close(TIMEOUT)).unwrap();
}

#[test]
fn setup() {
    let broker = Millrace::start(&[]);
    let cluster = Fixture::new(&broker.address.to_string());
    a_queue_on_older_records_waits_for_the_choice_of_its_start(&cluster);
    the_start_that_the_operator_has_stored_is_no_choice(&cluster);
    a_dead_letter_topic_is_created_only_if_it_is_free(&cluster);
    a_compacted_topic_refuses_a_new_queue_and_is_reported_for_an_existing_one(&cluster);
    the_jobs_that_a_worker_holds_are_started(&cluster);
}

fn a_topic_that_was_missing_starts_at_its_first_record(cluster: &Fixture) {
    let early = queue("early", "late");
    let monitor = cluster
        .wait(async { ClusterMonitor::start(connect(&cluster.servers).unwrap(), None, Arc::new(|_| {})) });
    let observe = || cluster.wait(monitor.group(early.query(), true)).unwrap();
    assert!(!initialize::is_due(&observe()));
    cluster.create("late", 1);
    cluster.produce("late", 0, 4);
    let offsets = cluster.wait(initialize::start_offsets(&monitor, &early, &observe())).unwrap();
    assert_eq!(Vec::from_iter(offsets.into_values()), [0]);
}

fn rejected_configs_keep_a_queue_from_starting(cluster: &Fixture) {
    cluster.write(&group("eager", "type: Share, topics: [late], config: {share.delivery.count.limit: 1000}"));
    assert_eq!(until_row(cluster, "eager", "InvalidConfig"), 1);
    assert!(!observe(cluster, &queue("eager", "late")).exists());
    cluster.write(&group("patient", "config: {consumer.session.timeout.ms: 50000}"));
    assert_eq!([cluster.dry_run(&[]).code, cluster.apply(&[]).code, cluster.dry_run(&[]).code], [1, 0, 0]);
}

fn the_obstacles_to_dead_letters_and_queues_are_named(cluster: &Fixture) {
    cluster.write(&group("careful", "type: Share, topics: [late]"));
    assert_eq!(until_row(cluster, "careful", "StartUnknown"), 1);

    let write = |target: &str| {
        let spec =
            format!("type: Share, topics: [late], deadLetterTopic: {target}, config: {{{START}: latest}}");
        cluster.write(&group("careful", &spec));
    };
    let set_level = |level| {
        let levels = [("share.version".to_owned(), level)];
        cluster.wait(cluster.admin.update_features(&levels, FeatureChange::SafeDowngrade, false)).unwrap();
    };
    write("failures");
    assert_eq!(until_row(cluster, "careful", "DeadLettersNotReady,WrongPrefix"), 1);
    write("dlq.created");
    assert_eq!(until_row(cluster, "careful", "Inactive"), 0);
    assert_eq!(cluster.partitions("dlq.created"), 1);
    write("dlq.late");
    cluster.create("dlq.late", 1);
    assert_eq!(until_row(cluster, "careful", "DeadLettersNotReady,TopicNotEnabled"), 1);
    cluster.set_config("dlq.late", ACCEPTS, "true");
    assert_eq!(until_row(cluster, "careful", "Inactive"), 0);
    set_level(1);
    assert_eq!(until_row(cluster, "careful", "DeadLettersNotReady,DeadLettersDisabled"), 1);
    set_level(0);
    assert_eq!(until_row(cluster, "careful", "ShareGroupsDisabled"), 1);
}

#[test]
fn obstacles() {
    let broker = Millrace::start(&[
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ]);
    let cluster = Fixture::new(&broker.address.to_string());
    a_topic_that_was_missing_starts_at_its_first_record(&cluster);
    rejected_configs_keep_a_queue_from_starting(&cluster);
    the_obstacles_to_dead_letters_and_queues_are_named(&cluster);
}
