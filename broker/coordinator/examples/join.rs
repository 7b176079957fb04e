//! Measures how long a shard is busy when one member joins a consumer group of 1,000 members and 10,000 partitions:
//!
//! `cargo run --release -p millrace-coordinator --example join`

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_coordinator::{
    Client, ConsumerHeartbeat, Input, Now, Reply, Settings, Shard, Token, TopicFilter,
};
use millrace_metadata::MetadataRecord;
use millrace_metadata::image::ClusterImage;
use millrace_protocol::Uuid;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::metadata_records::{PartitionRecord, TopicRecord};

const MEMBERS: usize = 1000;
const TOPICS: usize = 100;
const PARTITIONS_PER_TOPIC: i32 = 100;
const SAMPLES: usize = 11;

fn main() -> Result<(), Box<dyn Error>> {
    let mut records = Vec::new();
    for number in 0..TOPICS {
        let topic_id = Uuid::from_random(number as u128);
        records.push(MetadataRecord::Topic(TopicRecord { name: topic(number), topic_id }));
        let partition =
            |partition_id| PartitionRecord { topic_id, partition_id, ..PartitionRecord::default() };
        records.extend((0..PARTITIONS_PER_TOPIC).map(partition).map(MetadataRecord::Partition));
    }
    let image = Arc::new(ClusterImage::new("").apply(&records)?.0);
    for assignor in ["uniform", "range"] {
        for (subscriptions, topics) in
            [("equal subscriptions", TOPICS), ("100 different subscriptions", TOPICS / 2)]
        {
            let mut shard = Shard::new(Settings::default(), 1);
            shard.set_image(Arc::clone(&image));
            shard.on_loaded(Now { wall_ms: 0, steady_ms: 0 });
            let mut times = Vec::new();
            for member in 0..MEMBERS + SAMPLES {
                // The first members join within one assignment interval, each later one in its own.
                let wall_ms = 1000 * (member + 3).saturating_sub(MEMBERS).max(1) as i64;
                let names = (member..member + topics).map(|number| topic(number % TOPICS)).collect();
                // The member that is first in the order of `range` moves the most partitions.
                times.push(join(&mut shard, format!("{:05}", 99_999 - member), names, assignor, wall_ms)?);
            }
            let times = &mut times[MEMBERS..];
            times.sort_unstable();
            println!(
                "{assignor}, {subscriptions}: median {:.1?}, longest {:.1?}",
                times[SAMPLES / 2],
                times[SAMPLES - 1]
            );
        }
    }
    Ok(())
}

fn topic(number: usize) -> String {
    format!("topic-{number}")
}

/// The time to handle the first heartbeat of a member, and to encode and replay its records.
fn join(
    shard: &mut Shard,
    member_id: String,
    topics: Vec<String>,
    assignor: &str,
    wall_ms: i64,
) -> Result<Duration, Box<dyn Error>> {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "group".to_owned(),
        member_id,
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(topics),
        server_assignor: Some(assignor.to_owned()),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let describable = TopicFilter::new(|_| true);
    let heartbeat = ConsumerHeartbeat { client: Client::default(), api_version: 1, request, describable };
    let start = Instant::now();
    let outcome =
        shard.handle(Token(0), Input::ConsumerHeartbeat(Box::new(heartbeat)), Now { wall_ms, steady_ms: 0 });
    for record in &outcome.records {
        std::hint::black_box(record.encode()?);
        shard.replay(record);
    }
    match &outcome.replies[..] {
        [(_, Reply::ConsumerHeartbeat(response))] if response.error_code.is_ok() => Ok(start.elapsed()),
        other => Err(format!("the member has not joined: {other:?}").into()),
    }
}
