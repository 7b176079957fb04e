//! Topics that grow: one with keys needs a waiver, and no reader waits afterwards.

use millrace_client::config::{ConsumerConfig, OffsetReset, ProducerConfig};
use millrace_client::{
    Admin, Client, CommittedOffset, Consumer, Growth, GrowthError, IsolationLevel, NewTopic, OffsetSpec,
    Producer, Record, Refusal, RefusalReason, TopicPartition, Waiver,
};
use millrace_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::seeds::run;
use super::topic::{SMALL_SEGMENTS, create_with, seconds, within};
use super::workload::{connect, until};

/// Brokers with the topic `t` that has one partition and one keyed record.
struct Node {
    cluster: Cluster,
    admin: Admin,
    producer: Producer,
}

fn on_brokers(count: u8, story: impl AsyncFnOnce(Node) + Send + 'static) {
    let settings = &[
        "offsets.topic.num.partitions=3",
        "log.retention.check.interval.ms=5000",
        "group.initial.rebalance.delay.ms=0",
    ];
    run(1, move |seed| async move {
        let mut cluster = Cluster::start(seed, count, count, settings);
        let admin = Admin::new(Client::new(cluster.client()).unwrap());
        let mut client = cluster.client();
        client.timeouts.metadata_max_age = seconds(1);
        let producer = Producer::new(ProducerConfig { client, ..ProducerConfig::new("") }).await.unwrap();
        let node = Node { cluster, admin, producer };
        node.create("t", 1, &[]).await;
        node.write(("t", 0), Some("key")).await;
        story(node).await;
    });
}

impl Node {
    async fn create(&self, name: &str, partitions: i32, settings: &[&str]) {
        let topic =
            NewTopic { name: name.to_owned(), num_partitions: Some(partitions), ..NewTopic::default() };
        create_with(&self.admin, topic, settings).await;
    }

    async fn write(&self, (topic, partition): (&str, i32), key: Option<&str>) {
        let (partition, key) = (Some(partition), key.map(str::as_bytes));
        let record = Record { partition, key, value: Some(&[0; 1000]), ..Record::to(topic) };
        until(async || self.producer.send(record).await.ok()).await.await.unwrap();
    }

    async fn commit(&self, group: &str, topic: &str, offset: i64) {
        let offsets = || vec![(TopicPartition::new(topic, 0), CommittedOffset::at(offset))];
        until(async || self.admin.alter_group_offsets(group, offsets()).await.ok()?.pop()?.1.ok()).await;
    }

    async fn first_offset(&self, topic: &str, partition: i32) -> i64 {
        let first = vec![(TopicPartition::new(topic, partition), OffsetSpec::Earliest)];
        self.admin
            .list_offsets(first, IsolationLevel::ReadUncommitted)
            .await
            .unwrap()
            .remove(0)
            .1
            .unwrap()
            .offset
    }

    async fn member(&mut self, group: &str) -> Consumer {
        let mut config =
            ConsumerConfig { client: self.cluster.client(), ..ConsumerConfig::new("") }.in_group(group);
        (config.offsets.reset, config.offsets.auto_commit) = (OffsetReset::Earliest, false);
        let mut consumer = Consumer::new(config).await.unwrap();
        consumer.subscribe(["t"]).unwrap();
        consumer
    }

    async fn grow(&self, topic: &str, partitions: i32) {
        let growth =
            Growth { topic: topic.to_owned(), partitions, waiver: Waiver::Order, ..Growth::default() };
        self.admin.grow_topic(&growth, false).await.unwrap();
    }

    async fn refusal(&self, topic: &str, waiver: Waiver) -> Option<Refusal> {
        let growth = Growth { topic: topic.to_owned(), partitions: 3, waiver, ..Growth::default() };
        match self.admin.grow_topic(&growth, true).await {
            Err(GrowthError::Refused(refusal)) => Some(refusal),
            allowed => allowed.map(|_| None).unwrap(),
        }
    }

    async fn reason(&self, topic: &str, waiver: Waiver) -> Option<RefusalReason> {
        self.refusal(topic, waiver).await.map(|refusal| refusal.reason)
    }
}

#[test]
fn a_topic_with_keys_needs_the_waiver_whatever_its_groups_do() {
    on_brokers(1, async |mut node| {
        let refused = Some(RefusalReason::HasKeys);
        assert_eq!(node.reason("t", Waiver::None).await, refused, "a group may come later");
        let mut member = node.member("g").await;
        while member.poll(seconds(1)).await.unwrap().is_empty() {}
        assert_eq!(node.reason("t", Waiver::None).await, refused, "it may restart before its first commit");
        member.commit().await.unwrap();
        assert_eq!(node.reason("t", Waiver::None).await, refused, "two producers may write the same keys");
        member.close(seconds(5)).await.unwrap();
        assert_eq!(node.reason("t", Waiver::None).await, refused, "it may stay away for days");
        assert_eq!(node.reason("t", Waiver::Order).await, None);

        node.create("logs", 2, &[]).await;
        assert_eq!(node.reason("logs", Waiver::None).await, None);
        node.write(("logs", 0), None).await;
        assert_eq!(node.reason("logs", Waiver::None).await, None);
        node.write(("logs", 1), Some("key")).await;
        assert_eq!(node.reason("logs", Waiver::None).await, refused);
    });
}

#[test]
fn a_job_that_commits_only_at_the_end_offsets_reaches_them_while_another_group_is_stopped() {
    on_brokers(1, async |mut node| {
        for group in ["job", "stopped", "healthy"] {
            node.commit(group, "t", 0).await;
        }
        node.grow("t", 4).await;
        for partition in 0..4 {
            node.write(("t", partition), Some("key")).await;
        }

        for group in ["job", "healthy"] {
            let (mut member, mut count) = (node.member(group).await, 0);
            for _ in 0..5 {
                count += member.poll(seconds(1)).await.unwrap().len();
            }
            assert_eq!(count, 5, "{group}");
        }
    });
}

#[test]
fn retention_bytes_limits_the_added_partitions_at_once() {
    on_brokers(1, async |node| {
        node.create("limited", 1, &["retention.bytes=5000", SMALL_SEGMENTS]).await;
        node.write(("limited", 0), Some("key")).await;
        node.commit("stopped", "limited", 0).await;
        node.grow("limited", 2).await;
        for _ in 0..30 {
            node.write(("limited", 1), Some("key")).await;
            sleep(seconds(1)).await;
        }
        within(seconds(40), async || match node.first_offset("limited", 1).await {
            24.. => Ok(()),
            first => Err(format!("the partition starts at {first}")),
        })
        .await;
    });
}

#[test]
fn a_topic_that_retention_has_emptied_needs_the_waiver_or_another_record() {
    on_brokers(1, async |node| {
        node.create("refunds", 1, &["retention.ms=1", "cleanup.policy=compact,delete"]).await;
        node.write(("refunds", 0), Some("key")).await;
        sleep(seconds(120)).await;
        assert_eq!(node.first_offset("refunds", 0).await, 1);
        assert_eq!(node.reason("refunds", Waiver::None).await, Some(RefusalReason::KeysUnknown));
        assert_eq!(node.reason("refunds", Waiver::Order).await, None);
    });
}

#[test]
fn the_groups_of_all_coordinators_show_joins_and_state() {
    on_brokers(3, async |node| {
        node.create("table", 2, &["cleanup.policy=compact"]).await;
        assert_eq!(node.reason("table", Waiver::None).await, None);
        node.write(("table", 0), Some("key")).await;
        assert_eq!(node.reason("table", Waiver::OrderAndJoins).await, Some(RefusalReason::Compacted));

        for (name, partitions, key) in
            [("wider", 2, Some("key")), ("keyless", 1, None), ("events", 1, Some("key"))]
        {
            node.create(name, partitions, &[]).await;
            node.write((name, 0), key).await;
        }
        // Each of these groups has another partition of the offsets topic.
        for group in ["a", "b", "c"] {
            for topic in ["t", "wider", "keyless"] {
                node.commit(group, topic, 1).await;
            }
            assert_eq!(node.reason("t", Waiver::Order).await, None);

            for (other, risk) in [("events", "may join"), ("table", "keeps state")] {
                node.commit(group, other, 1).await;
                let Refusal { reason, message, .. } = node.refusal("t", Waiver::Order).await.unwrap();
                assert_eq!(reason, RefusalReason::CoPartitioned);
                assert!(message.starts_with(&format!("group '{group}' also reads '{other}'")), "{message}");
                assert!(message.contains(risk), "{message}");
                assert_eq!(node.reason("t", Waiver::OrderAndJoins).await, None);
            }
            node.admin.delete_groups(vec![group.to_owned()]).await.unwrap().remove(0).1.unwrap();
        }
    });
}

#[test]
fn no_waiver_covers_kafka_streams() {
    on_brokers(1, async |mut node| {
        node.commit("g", "t", 1).await;
        // Version 0 of a subscription to `t`.
        let metadata = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff".as_slice().into();
        let mut join = JoinGroupRequest {
            group_id: "g".to_owned(),
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupRequestProtocol { name: "stream".to_owned(), metadata }],
            ..JoinGroupRequest::default()
        };
        let connection = connect(&node.cluster.client(), 1).await.unwrap();
        join.member_id = connection.send(join.clone()).await.unwrap().member_id;
        assert!(connection.send(join).await.unwrap().error_code.is_ok());
        assert_eq!(node.reason("t", Waiver::OrderAndJoins).await, Some(RefusalReason::KafkaStreams));

        // The member's session ends.
        sleep(seconds(60)).await;
        assert_eq!(node.reason("t", Waiver::Order).await, None);
        node.create("g-counts-changelog", 1, &[]).await;
        assert_eq!(node.reason("t", Waiver::OrderAndJoins).await, Some(RefusalReason::KafkaStreams));
    });
}
