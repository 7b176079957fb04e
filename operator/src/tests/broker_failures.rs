//! Brokers that fail while a topic is created or changed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use millrace_client::{Admin, Client, ClientConfig};
use millrace_crds::{TopicOrigin, TopicStatus};
use millrace_protocol::ApiKey;
use millrace_tests::{Millrace, free_port};

use super::fixture::Fixture;
use super::proxy::{Fault, Proxy};
use crate::commands::apply::applier::{Applier, ResourceSet};
use crate::controllers::topic::ValidatedTopic;
use crate::controllers::topic::apply::{ApplyOutcome, Creation, apply};
use crate::controllers::topic::ownership::before_creation;
use crate::controllers::topic::plan::TopicChange;
use crate::controllers::topic::status::{StatusInput, status};
use crate::controllers::topic::validate::validate;
use crate::kafka::monitor::ClusterMonitor;

const VISIBLE_TIMEOUT: Duration = Duration::from_secs(10);

/// A broker behind a proxy.
struct Cluster {
    _broker: Millrace,
    proxy: Proxy,
    fixture: Fixture,
    monitor: ClusterMonitor,
}

impl Cluster {
    fn start() -> Self {
        let address = ([127, 0, 0, 1], free_port()).into();
        let proxy = Proxy::listen(address);
        let advertised = format!("advertised.listeners=PLAINTEXT://{}", proxy.address);
        let broker = Millrace::start_at(address, &[&advertised]);
        let fixture = Fixture::new(&proxy.address.to_string());
        let mut config = ClientConfig::new(&fixture.servers);
        config.timeouts.request = Duration::from_secs(2);
        config.timeouts.api = Duration::from_secs(2);
        let monitor = fixture.wait(async {
            ClusterMonitor::start(Admin::new(Client::new(config).unwrap()), None, Arc::new(|_| {}))
        });
        Self { _broker: broker, proxy, fixture, monitor }
    }

    fn apply(&self, demanded: Option<i32>) -> ApplyOutcome {
        let topic = orders();
        self.fixture.wait(async {
            let current = self.monitor.topic(&topic.name).await.unwrap();
            apply(&self.monitor, &topic, current, TopicOrigin::Created, demanded, VISIBLE_TIMEOUT).await
        })
    }
}

fn orders() -> ValidatedTopic {
    let spec = "{clusterRef: {name: main}, partitions: 2, config: {retention.ms: 60000}}";
    validate("orders", &serde_yaml::from_str(spec).unwrap()).unwrap()
}

fn after(before: &TopicStatus, outcome: &ApplyOutcome) -> TopicStatus {
    let input = StatusInput { generation: Some(1), ..StatusInput::new("orders", outcome) };
    status(before, &input, Timestamp::now())
}

fn new_status() -> TopicStatus {
    before_creation(&TopicStatus::default(), "orders")
}

#[test]
fn a_topic_is_known_to_be_created_if_the_broker_fails_afterwards() {
    let cluster = Cluster::start();
    cluster.proxy.inject(ApiKey::CreateTopics, Fault::DownAfter);
    let outcome = cluster.apply(None);
    assert!(
        outcome.error.is_some() && matches!(outcome.applied[..], [TopicChange::Create(_)]),
        "{outcome:?}"
    );
    let first = after(&new_status(), &outcome);
    assert_eq!(
        (first.origin, first.conditions[0].reason.as_str()),
        (Some(TopicOrigin::Created), "BrokerError")
    );
    assert!(first.topic_id.is_some());

    cluster.proxy.repair();
    let outcome = cluster.apply(None);
    assert!(outcome.applied.is_empty() && outcome.error.is_none(), "{outcome:?}");
    let second = after(&first, &outcome);
    assert_eq!((second.origin, second.conditions[0].reason.as_str()), (Some(TopicOrigin::Created), "Ready"));
    assert_eq!(second.topic_id, first.topic_id);
}

#[test]
fn a_topic_is_not_adopted_if_there_was_no_response_to_its_creation() {
    let cluster = Cluster::start();
    cluster.proxy.inject(ApiKey::CreateTopics, Fault::DownBefore);
    let outcome = cluster.apply(None);
    assert_eq!((&outcome.creation, outcome.applied.len()), (&Creation::Unknown, 0), "{outcome:?}");
    let first = after(&new_status(), &outcome);
    cluster.proxy.repair();
    let second = after(&first, &cluster.apply(None));
    assert_eq!((second.origin, second.partitions), (Some(TopicOrigin::Created), Some(2)));
}

#[test]
fn a_topic_is_not_adopted_if_the_request_was_repeated() {
    let cluster = Cluster::start();
    cluster.proxy.inject(ApiKey::CreateTopics, Fault::Lost);
    let outcome = cluster.apply(None);
    assert!(
        outcome.problems.is_empty() && matches!(outcome.applied[..], [TopicChange::Create(_)]),
        "{outcome:?}"
    );
    assert_eq!(after(&new_status(), &outcome).origin, Some(TopicOrigin::Created));
    cluster.proxy.repair();
}

#[test]
fn added_partitions_are_reported_even_if_the_broker_fails() {
    let cluster = Cluster::start();
    cluster.apply(None);
    let added = |from, to| [TopicChange::AddPartitions { from, to }];
    cluster.proxy.inject(ApiKey::CreatePartitions, Fault::DownAfter);
    let outcome = cluster.apply(Some(3));
    assert!(outcome.error.is_some(), "{outcome:?}");
    assert_eq!(outcome.applied, added(2, 3));

    cluster.proxy.repair();
    cluster.proxy.inject(ApiKey::CreatePartitions, Fault::DownBefore);
    let outcome = cluster.apply(Some(4));
    assert!(outcome.error.is_some() && outcome.applied.is_empty(), "{outcome:?}");

    cluster.proxy.repair();
    cluster.proxy.inject(ApiKey::CreatePartitions, Fault::Lost);
    let outcome = cluster.apply(Some(5));
    assert!(outcome.error.is_none() && outcome.problems.is_empty(), "{outcome:?}");
    assert_eq!(outcome.applied, added(4, 5), "the request was repeated");
    cluster.proxy.repair();
}

#[test]
fn apply_shows_changes_before_it_makes_them() {
    let cluster = Cluster::start();
    let set = ResourceSet { topics: vec![orders()], ..ResourceSet::default() };
    let shown = Mutex::new(String::new());
    let applier = Applier {
        monitor: &cluster.monitor,
        dry_run: false,
        reset_offsets: false,
        color: false,
        show: &|text| shown.lock().unwrap().push_str(text),
    };
    cluster.proxy.inject(ApiKey::CreateTopics, Fault::DownBefore);
    assert!(cluster.fixture.wait(applier.apply(&set)).is_err());
    assert!(std::mem::take(&mut *shown.lock().unwrap()).contains("topic orders (new)"));
    cluster.proxy.repair();
    let rows = cluster.fixture.wait(applier.apply(&set)).unwrap();
    assert!(rows[0].is_ready, "{rows:?}");
    assert_eq!(*shown.lock().unwrap(), "", "the topic was created before");
}
