//! The cluster monitor and other requests of the operator to brokers.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use millrace_client::{NewTopic, TopicPartition};
use millrace_crds::{ConsumerGroupStatus, TopicOrigin};
use millrace_protocol::ErrorCode;
use millrace_tests::{Millrace, free_port, requests_during, until};

use super::apply::row;
use super::fixture::{self, Fixture};
use crate::controllers::broker_cluster::observe::brokers::min_insync_replicas;
use crate::controllers::consumer_group::reset::{self, ResetState, status_before, target_offsets};
use crate::controllers::consumer_group::validate::{ResetTarget, ValidatedReset};
use crate::controllers::topic::apply::{Creation, apply};
use crate::controllers::topic::validate::validate;
use crate::kafka::cluster::ReplicaSet;
use crate::kafka::connect::connect;
use crate::kafka::groups::{self, GroupQuery, NextRecord};
use crate::kafka::monitor::{Change, ClusterMonitor, Health};
use crate::kafka::record_times::RecordTimes;
use crate::kafka::topics;
use crate::model::problem::error_text;

/// Less than the timeout of a request.
const FAST: Duration = Duration::from_secs(14);

fn monitor(cluster: &Fixture) -> ClusterMonitor {
    cluster.wait(async { ClusterMonitor::start(connect(&cluster.servers).unwrap(), None, Arc::new(|_| {})) })
}

fn query(group: &str) -> GroupQuery {
    GroupQuery { group: group.to_owned(), ..GroupQuery::default() }
}

pub(crate) fn a_topic_that_a_producer_creates_first_is_adopted(cluster: &Fixture) {
    let spec = "{clusterRef: {name: main}, partitions: 3, config: {retention.ms: 60000}}";
    let topic = validate("raced", &serde_yaml::from_str(spec).unwrap()).unwrap();
    let monitor = monitor(cluster);
    assert!(cluster.wait(monitor.topic("raced")).unwrap().is_none());
    cluster.create("raced", 1);
    cluster.set_config("raced", "cleanup.policy", "compact");
    let outcome =
        cluster.wait(apply(&monitor, &topic, None, TopicOrigin::Created, None, Duration::from_secs(10)));
    assert_eq!(outcome.creation, Creation::AlreadyExists);
    assert!(outcome.error.is_none() && outcome.problems.is_empty(), "{outcome:?}");
    assert_eq!(
        (cluster.partitions("raced"), cluster.configs("raced")),
        (3, vec!["cleanup.policy=compact".into(), "retention.ms=60000".into()])
    );
    cluster.delete("raced");
}

pub(crate) fn record_times_are_read_after_a_poll_has_dropped_the_metadata(cluster: &Fixture) {
    cluster.create("timed", 1);
    cluster.produce("timed", 0, 3);
    cluster.admin.client().retain_topics(|_| false);
    let (mut times, partition) = (RecordTimes::default(), TopicPartition::new("timed", 0));
    cluster.wait(times.update(&cluster.admin, &[(partition.clone(), 1)].into()));
    assert!(matches!(times.get(&partition, 1), NextRecord::Timestamp(_)), "{times:?}");
}

pub(crate) fn a_collision_names_the_other_topic(cluster: &Fixture) {
    let admin = cluster.wait(async { connect(&cluster.servers).unwrap() });
    let topic = |name: &str| NewTopic { name: name.to_owned(), ..NewTopic::default() };
    let mut created =
        cluster.wait(topics::create(&admin, vec![topic("c.d"), topic("c_d"), topic("c")], false));
    assert!(created.remove(2).is_ok() && created.remove(0).is_ok());
    let error = error_text(&created.remove(0).unwrap_err());
    assert!(error.contains("collides with existing topic: c.d"), "{error}");
    for name in ["c", "c.d"] {
        cluster.delete(name);
    }
}

/// The operator crashes after the offsets were committed, and members continue.
pub(crate) fn an_interrupted_reset_is_not_applied_twice(cluster: &Fixture) {
    cluster.create("interrupted", 2);
    cluster.produce("interrupted", 0, 10);
    cluster.commit("sleepers", "interrupted", 0, 8);
    cluster.commit("sleepers", "interrupted", 1, 0);
    let monitor = monitor(cluster);
    let observe = || cluster.wait(monitor.group(query("sleepers"), true)).unwrap();
    let reset = ValidatedReset { id: "back-three".into(), to: ResetTarget::ShiftBy(-3), topics: None };

    let group = observe();
    let started = status_before(&ConsumerGroupStatus::default(), &reset, &group, Timestamp::now());
    let ResetState::Ready(partitions) = reset::state(&reset, &started, &group) else { panic!("{group:?}") };
    let offsets = cluster.wait(target_offsets(monitor.admin(), &reset, &partitions, &group)).unwrap();
    let metadata = reset::metadata(&reset.id);
    cluster.wait(groups::commit(monitor.admin(), "sleepers", &offsets, &metadata)).unwrap();
    assert_eq!(cluster.committed("sleepers", "interrupted"), [5, 0]);

    cluster.commit("sleepers", "interrupted", 0, 10);
    assert_eq!(reset::state(&reset, &started, &observe()), ResetState::Committed(1));
    cluster.commit("sleepers", "interrupted", 1, 0);
    assert_eq!(reset::state(&reset, &started, &observe()), ResetState::Interrupted);
}

pub(crate) fn the_min_insync_replicas_of_topics_are_read(cluster: &Fixture) {
    cluster.create("roll-own", 1);
    cluster.create("roll-default", 1);
    cluster.set_config("roll-own", "min.insync.replicas", "2");
    until("the config is set", || (cluster.configs("roll-own") == ["min.insync.replicas=2"]).then_some(()));
    // Topics with one replica would be skipped.
    let set = |topic: &str| ReplicaSet {
        partition: TopicPartition::new(topic, 0),
        replicas: vec![0, 1],
        isr: vec![0, 1],
    };
    let partitions = [set("roll-own"), set("roll-default"), set("roll-deleted")];
    let replicas = cluster.wait(min_insync_replicas(&cluster.admin, &partitions, 3)).unwrap();
    assert_eq!((replicas.default, replicas.by_topic), (1, [("roll-own".to_owned(), 2)].into()));
}

pub(crate) fn only_changes_are_reported(cluster: &Fixture) {
    cluster.create("idle", 1);
    cluster.create("busy", 1);
    cluster.commit("reported", "busy", 0, 0);
    let changes = Arc::new(Mutex::new(HashMap::<Change, u32>::new()));
    let reported = Arc::clone(&changes);
    let monitor = cluster.wait(async {
        let listener = Arc::new(move |change| *reported.lock().unwrap().entry(change).or_default() += 1);
        ClusterMonitor::start(connect(&cluster.servers).unwrap(), None, listener)
    });
    until("the cluster responds", || (monitor.health() == Health::Reachable).then_some(()));
    let count = |change: &Change| changes.lock().unwrap().get(change).copied().unwrap_or(0);
    assert_eq!(count(&Change::Reachability), 1);
    cluster.wait(async {
        assert!(monitor.topic("idle").await.unwrap().is_some());
        assert!(monitor.topic("busy").await.unwrap().is_some());
        assert!(monitor.topic("missing").await.unwrap().is_none());
        monitor.group(query("reported"), true).await.unwrap();
    });
    until("the first verdict is reported", || {
        monitor.poll_now();
        changes.lock().unwrap().remove(&Change::Group("reported".into()))
    });

    cluster.add_partitions("busy", 2);
    cluster.create("missing", 1);
    cluster.produce("busy", 0, 3);
    for change in
        [Change::Topic("busy".into()), Change::Topic("missing".into()), Change::Group("reported".into())]
    {
        until(&format!("{change:?} is reported"), || {
            monitor.poll_now();
            (count(&change) > 0).then_some(())
        });
    }
    // The verdict and the lag come from separate requests, so either can be reported first.
    until("a poll has the lag", || {
        monitor.poll_now();
        let group = cluster.wait(monitor.group(query("reported"), false)).unwrap();
        (group.lag_records() == Some(3)).then_some(())
    });
    until("the end offsets are known", || {
        monitor.poll_now();
        (monitor.topic_stats("busy").end_offsets == Some(3)).then_some(())
    });

    // The first poll reads the sizes, which may be reported.
    let idle = Change::Topic("idle".into());
    assert!(count(&idle) <= 1, "the idle topic was reported {} times", count(&idle));
    assert_eq!(count(&Change::Reachability), 1);
    monitor.forget_topic("busy");
    cluster.delete("busy");
}

#[test]
fn hundreds_of_groups_need_few_requests() {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let broker = Millrace::start(&[&format!("http.listen={http}")]);
    let cluster = Fixture::new(&broker.address.to_string());
    cluster.create("shared", 2);
    cluster.produce("shared", 0, 5);
    let queries: Vec<GroupQuery> = (0..300).map(|number| query(&format!("group-{number}"))).collect();
    for query in &queries {
        cluster.commit(&query.group, "shared", 0, 2);
    }
    let admin = cluster.wait(async { connect(&cluster.servers).unwrap() });
    let (observed, sent) = requests_during(http, || {
        cluster.wait(groups::observe(&admin, &queries, &mut RecordTimes::default()))
    });
    assert!(observed.iter().all(|group| group.as_ref().unwrap().lag_records() == Some(3)), "{observed:?}");
    assert!(sent["OffsetFetch"] > 0, "{sent:?}");
    assert!(sent.values().sum::<u64>() <= 16 && sent.values().all(|count| *count <= 4), "{sent:?}");
}

#[test]
fn apply_needs_few_requests_for_a_hundred_topics() {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let broker = Millrace::start(&[&format!("http.listen={http}")]);
    let cluster = Fixture::new(&broker.address.to_string());
    let write = |bytes: u32| {
        let manifests = (0..100).map(|number| {
            let value = if number == 50 { "many".to_owned() } else { bytes.to_string() };
            let spec = format!("partitions: 1, config: {{max.message.bytes: '{value}'}}");
            fixture::topic(&format!("topic-{number}"), &spec)
        });
        cluster.write(&manifests.collect::<String>());
    };

    for (bytes, api) in [(1000, "CreateTopics"), (2000, "IncrementalAlterConfigs")] {
        write(bytes);
        let (outputs, sent) = requests_during(http, || [cluster.dry_run(&[]), cluster.apply(&[])]);
        for (output, code) in outputs.into_iter().zip([2, 1]) {
            assert_eq!(output.code, code, "{}{}", output.out, output.err);
            assert_eq!(output.out.matches("InvalidConfig").count(), 1, "{}", output.out);
        }
        assert!(sent[api] > 0 && sent.values().all(|count| *count < 60), "{sent:?}");
        assert_eq!(cluster.configs("topic-99"), [format!("max.message.bytes={bytes}")]);
    }
}

#[test]
fn apply_needs_few_requests_to_count_the_records_of_a_hundred_topics() {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let broker = Millrace::start(&[&format!("http.listen={http}")]);
    let cluster = Fixture::new(&broker.address.to_string());
    let write = |config: fn(u32) -> &'static str| {
        let manifests = (0..100).map(|number| {
            let spec = format!("partitions: 1, config: {{{}}}", config(number));
            fixture::topic(&format!("topic-{number}"), &spec)
        });
        cluster.write(&manifests.collect::<String>());
    };
    write(|_| "retention.ms: -1");
    assert_eq!(cluster.apply(&[]).code, 0);
    for (topic, records) in [("topic-10", 3), ("topic-20", 5), ("topic-30", 7)] {
        cluster.produce(topic, 0, records);
    }

    write(|number| match number {
        10 => "retention.ms: 0",
        20 => "retention.ms: -1, retention.bytes: 0",
        _ => "retention.ms: 3600000",
    });
    let (output, sent) = requests_during(http, || cluster.apply(&[]));
    assert!(row(&output, "topic-10").contains("up to 3 records of topic-10"), "{}", output.out);
    assert!(row(&output, "topic-20").contains("up to 5 records of topic-20"), "{}", output.out);
    assert_eq!(output.out.matches("WouldDeleteRecords").count(), 2, "{}", output.out);
    assert_eq!(cluster.configs("topic-10"), ["retention.ms=-1"]);
    assert_eq!(cluster.configs("topic-30"), ["retention.ms=3600000"]);
    assert!(sent["ListOffsets"] > 0 && sent.values().all(|count| *count < 60), "{sent:?}");
}

#[test]
fn apply_needs_few_requests_to_grow_a_hundred_topics() {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let broker = Millrace::start(&[&format!("http.listen={http}")]);
    let cluster = Fixture::new(&broker.address.to_string());
    let write = |spec: &str| {
        cluster.write(&String::from_iter(
            (0..100).map(|number| fixture::topic(&format!("topic-{number}"), spec)),
        ));
    };
    write("partitions: 1");
    assert_eq!(cluster.apply(&[]).code, 0);

    write("partitions: 2");
    let (output, mut sent) = requests_during(http, || cluster.apply(&[]));
    assert_eq!(output.out.matches("2 partitions, 1 replicas").count(), 100, "{}{}", output.out, output.err);
    // This API has one topic. Its requests are in flight together.
    assert_eq!(sent.remove("DescribeGrowth"), Some(100));
    assert!(sent["CreatePartitions"] > 0 && sent.values().all(|count| *count < 60), "{sent:?}");
}

#[test]
fn apply_needs_few_requests_for_a_hundred_groups() {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let broker = Millrace::start(&[&format!("http.listen={http}")]);
    let cluster = Fixture::new(&broker.address.to_string());
    cluster.create("shared", 1);
    cluster.produce("shared", 0, 5);
    let ids = Vec::from_iter((0..100).map(|number| format!("group-{number}")));
    for id in &ids {
        cluster.commit(id, "shared", 0, 2);
    }
    cluster.write(&ids.iter().map(|id| fixture::group(id, "topics: [shared]")).collect::<String>());

    let changed = cluster.apply(&[]);
    let shown = changed.out.lines().filter_map(|line| line.strip_prefix("configs of group "));
    assert_eq!(Vec::from_iter(shown), ids, "{}{}", changed.out, changed.err);

    let (output, sent) = requests_during(http, || cluster.apply(&[]));
    assert_eq!(output.out.matches("0 members, 3 records").count(), ids.len(), "{}{}", output.out, output.err);
    assert!(sent["OffsetFetch"] > 0 && sent.values().all(|count| *count < 60), "{sent:?}");
}

#[test]
fn apply_resets_offsets_between_the_earlier_and_the_later_groups() {
    let broker = Millrace::start(&[]);
    let cluster = Fixture::new(&broker.address.to_string());
    cluster.create("shared", 1);
    cluster.produce("shared", 0, 5);
    let reset = "topics: [shared], offsetReset: {id: a, to: {position: Earliest}}";
    let groups = [("first", "topics: [shared]"), ("second", reset), ("third", "topics: [shared]")];
    for (id, _) in groups {
        cluster.commit(id, "shared", 0, 2);
    }
    cluster.write(&groups.map(|(id, spec)| fixture::group(id, spec)).concat());

    let output = cluster.apply(&["--reset-offsets"]);
    let titles = ["configs of group first", "committed offsets of group second", "configs of group third"];
    let shown = Vec::from_iter(output.out.lines().filter(|line| titles.contains(line)));
    assert_eq!(shown, titles, "{}{}", output.out, output.err);
    assert_eq!(cluster.committed("second", "shared"), [0]);
}

#[test]
fn apply_creates_dead_letter_topics_before_later_groups_use_them() {
    let broker = Millrace::start(&[]);
    let cluster = Fixture::new(&broker.address.to_string());
    cluster.create("jobs", 1);
    let groups = [
        ("first", "type: Share, topics: [jobs], deadLetterTopic: dlq.all"),
        ("second", "type: Share, topics: [jobs], deadLetterTopic: dlq.all"),
        ("own", "type: Share, topics: [jobs]"),
        ("audit", "topics: [dlq.all, dlq.own]"),
    ];
    cluster.write(&groups.map(|(id, spec)| fixture::group(id, spec)).concat());

    let output = cluster.apply(&[]);
    assert_eq!(output.code, 0, "{}{}", output.out, output.err);
    assert!(output.out.contains("topic dlq.all, for the dead letters of group first"), "{}", output.out);
    assert!(row(&output, "audit").contains("0 members, 0 records"), "{}", output.out);
}

#[test]
fn topics_with_too_many_partitions_for_one_request_are_split() {
    let broker = Millrace::start(&[]);
    let cluster = Fixture::new(&broker.address.to_string());
    let topics = [("first", 6000), ("huge", 10_001), ("last", 6000)].map(|(name, partitions)| NewTopic {
        name: name.to_owned(),
        num_partitions: Some(partitions),
        ..NewTopic::default()
    });
    // The broker rejects this one without the controller.
    let configs = vec![("object.storage.restore.from".to_owned(), "missing".to_owned())];
    let mut topics = topics.to_vec();
    topics.push(NewTopic { name: "restored".to_owned(), configs, ..NewTopic::default() });
    let mut results = cluster.wait(topics::create(&cluster.admin, topics, true));
    assert!(results.pop().unwrap().is_err());
    let codes = Vec::from_iter(results.iter().map(|result| result.as_ref().err().map(|error| error.code())));
    assert_eq!(codes, [None, Some(Some(ErrorCode::POLICY_VIOLATION)), None]);
}

/// A broker restarts with an empty disk in the place of the one with its topics.
#[test]
fn a_partition_without_a_leader_does_not_delay_other_topics() {
    let scratch = tempfile::tempdir().unwrap();
    let metadata = format!("metadata.log.dir={}", scratch.path().join("metadata").display());
    let disk = |name: &str| format!("log.dirs={}", scratch.path().join(name).display());
    let mut broker = Millrace::start_in(scratch.path(), &[&disk("lost"), &metadata]);
    broker.create_partitions("torn", 2, &[]);
    assert_eq!(broker.process.terminate(), Some(0));
    let broker = Millrace::start_in(scratch.path(), &[&disk("other"), &metadata, "format.new.log.dirs=true"]);
    let cluster = Fixture::new(&broker.address.to_string());
    cluster.add_partitions("torn", 3);
    cluster.create("whole", 1);
    cluster.produce("torn", 2, 4);
    cluster.produce("whole", 0, 3);
    for partition in [0, 2] {
        cluster.commit("incomplete", "torn", partition, 1);
    }
    cluster.commit("complete", "whole", 0, 0);

    let monitor = monitor(&cluster);
    let started = Instant::now();
    let (incomplete, complete) = cluster.wait(async {
        tokio::join!(monitor.group(query("incomplete"), true), monitor.group(query("complete"), true))
    });
    assert!(started.elapsed() < FAST, "{:?}", started.elapsed());
    let incomplete = incomplete.unwrap();
    let error = incomplete.errors.get("torn").and_then(|error| error.code());
    assert_eq!(error, Some(ErrorCode::LEADER_NOT_AVAILABLE), "{incomplete:?}");
    assert_eq!(incomplete.lag_by_topic().get(&Arc::from("torn")), Some(&3));
    assert_eq!(complete.unwrap().lag_records(), Some(3));

    for topic in ["torn", "whole"] {
        assert!(cluster.wait(monitor.topic(topic)).unwrap().is_some());
    }
    cluster.produce("whole", 0, 2);
    until("polls return the new records", || {
        monitor.poll_now();
        let group = cluster.wait(monitor.group(query("complete"), false)).unwrap();
        let polled = (group.lag_records(), monitor.topic_stats("whole").end_offsets);
        (polled == (Some(5), Some(5))).then_some(())
    });
}
