//! Scenarios in which a response, a producer or a coordinator's state outlives a leader.

use std::time::Duration;

use millrace_client::{ElectionType, OffsetSpec, Producer, ProducerConfig, Record, TopicPartition};
use millrace_metadata::image::SHARE_GROUP_STATE_TOPIC;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace_protocol::messages::metadata::MetadataRequest;
use millrace_tests::pipeline::list_offset;
use millrace_tests::records::{batch, idempotent_batch};
use tokio::time::{Instant, sleep};

use super::checks::{records, valid_batches};
use super::cluster::{CLIENT_PORT, Cluster, Crash};
use super::network::{HostId, Ports};
use super::topic::{Nodes, PARTITION, STEP_MAX, Topic, scenario, seconds, within};
use super::workload::{connect, until};

/// Waits until a replica has exactly these values.
async fn has_values(cluster: &Cluster, id: HostId, expected: &[&str]) {
    within(STEP_MAX, async || {
        let records = records(&valid_batches(cluster, id, PARTITION)?);
        let values: Vec<_> = records.into_values().filter_map(|record| record.value).collect();
        if values == expected { Ok(()) } else { Err(format!("broker {id} has {values:?}, not {expected:?}")) }
    })
    .await;
}

/// KAFKA-18723.
#[test]
fn a_response_that_changes_in_the_socket_is_not_appended() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let (old, new, paused) = (2, 3, 4);
        let topic = Topic::create(&mut cluster, &[old, new, paused], &[]).await;
        let write = async |id, acks, value: &str| {
            assert_eq!(topic.send(id, acks, batch(&[value.as_bytes()])).await, ErrorCode::NONE);
        };
        write(old, -1, "first").await;
        topic.prefer(new).await;
        cluster.network.pause(new, Ports::Only(CLIENT_PORT));
        write(old, 1, "x1").await;
        has_values(&cluster, paused, &["first", "x1"]).await;
        // The follower has sent its next Fetch, and learns neither the response nor the next leader.
        sleep(Duration::from_millis(20)).await;
        cluster.network.pause(paused, Ports::Only(CLIENT_PORT));
        cluster.network.cut(1, paused);
        write(old, 1, "x2").await;

        topic.elect(ElectionType::Preferred).await;
        cluster.network.resume(new);
        write(new, 1, "y1").await;
        write(new, 1, "y2").await;
        has_values(&cluster, old, &["first", "y1", "y2"]).await;
        cluster.network.resume(paused);
        sleep(Duration::from_millis(100)).await;
        cluster.network.repair();

        topic.in_sync().await;
        topic.move_leader(paused).await;
        write(paused, -1, "last").await;
        for id in [old, new, paused] {
            has_values(&cluster, id, &["first", "y1", "y2", "last"]).await;
        }
    });
}

/// What happens to the next leader after the producer's state has expired.
#[derive(Debug, Clone, Copy)]
enum Restart {
    None,
    Clean,
    Killed,
}

#[test]
fn an_expired_producer_continues_at_a_new_leader() {
    expired_producer(Restart::None);
}

#[test]
fn an_expired_producer_continues_at_a_new_leader_that_has_restarted() {
    expired_producer(Restart::Clean);
    expired_producer(Restart::Killed);
}

fn expired_producer(restart: Restart) {
    let settings = ["producer.id.expiration.ms=3000", "producer.id.expiration.check.interval.ms=500"];
    scenario(Nodes::Four, &settings, async move |mut cluster| {
        let topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
        let config = ProducerConfig { client: cluster.client(), ..ProducerConfig::new("") };
        let producer = Producer::new(config).await.unwrap();
        let write = async |value: &str| {
            let record = Record { value: Some(value.as_bytes()), ..Record::to("t") };
            producer.send(record).await.unwrap().await.unwrap();
        };
        write("before").await;
        sleep(seconds(6)).await;
        match restart {
            Restart::None => {}
            Restart::Clean => cluster.stop_broker(3).await,
            Restart::Killed => cluster.crash_broker(3, Crash::Kill),
        }
        if !cluster.is_running(3) {
            sleep(seconds(1)).await;
            cluster.start_broker(3);
            topic.in_sync().await;
        }
        topic.move_leader(3).await;
        let started = Instant::now();
        write("after").await;
        assert!(
            started.elapsed() < seconds(1),
            "{restart:?}: the producer has waited {:?}",
            started.elapsed()
        );

        // New producers, whose first batch is still on its way to the old leader. Each broker has its own block of ids.
        let client = cluster.client();
        for broker in cluster.brokers() {
            let id = until(async || {
                let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
                let response = connect(&client, broker).await.ok()?.send(request).await.ok()?;
                (response.error_code == ErrorCode::NONE).then_some(response.producer_id)
            });
            let id = id.await;
            let send = async |sequence| topic.send(3, -1, idempotent_batch(id, 0, sequence, 1)).await;
            assert_ne!(
                send(1).await,
                ErrorCode::NONE,
                "{restart:?}: a batch of {id} has overtaken the first"
            );
            assert_eq!([send(0).await, send(1).await], [ErrorCode::NONE; 2]);
        }
        has_values(&cluster, 3, &["before", "after", "0", "1", "0", "1", "0", "1", "0", "1"]).await;
    });
}

/// The default interval is five minutes, and a leader may not last that long.
#[test]
fn a_new_share_coordinator_prunes_its_log_after_a_minute() {
    scenario(Nodes::Three, &["share.coordinator.state.topic.num.partitions=1"], async |mut cluster| {
        let topic = Topic::create(&mut cluster, &[1, 2, 3], &[]).await;
        // Each reset writes a snapshot, which replaces the earlier records.
        for start in [0, 1] {
            let offsets = vec![(topic.partition.clone(), start)];
            topic.admin.alter_share_group_offsets("workers", offsets).await.unwrap().remove(0).1.unwrap();
        }
        let states = TopicPartition::new(SHARE_GROUP_STATE_TOPIC, 0);
        let last = list_offset(&topic.admin, &states, OffsetSpec::Latest).await - 1;
        assert!(list_offset(&topic.admin, &states, OffsetSpec::Earliest).await < last);

        let connection = connect(&cluster.client(), 1).await.unwrap();
        let response = connection.send(MetadataRequest { topics: None, ..MetadataRequest::default() }).await;
        let topics = response.unwrap().topics;
        let described = topics.iter().find(|it| it.name.as_deref() == Some(SHARE_GROUP_STATE_TOPIC)).unwrap();
        cluster.stop_broker(HostId::try_from(described.partitions[0].leader_id).unwrap()).await;
        within(seconds(70), async || match list_offset(&topic.admin, &states, OffsetSpec::Earliest).await {
            start if start == last => Ok(()),
            start => Err(format!("the log starts at {start}, and its last snapshot is at {last}")),
        })
        .await;
    });
}
