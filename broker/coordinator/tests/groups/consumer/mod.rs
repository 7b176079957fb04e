//! Groups of the consumer protocol (KIP-848), and what their tests share. Topics have one letter as their name, and a partition
//! is written as `t0`.

mod assignors;
mod heartbeats;
mod marks;
mod migration;
mod model;
mod offsets;
mod records;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_coordinator::{
    Client, ConsumerHeartbeat, ConsumerSettings, Input, Reply, Settings, TopicFilter,
};
use millrace_metadata::MetadataRecord;
use millrace_protocol::messages::consumer_group_describe::DescribedGroup;
use millrace_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse as Response, TopicPartitions,
};
use millrace_protocol::messages::group_records::{
    AssignmentTopicPartition, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    SubscriptionTopicPartition,
};
use millrace_protocol::messages::join_group::JoinGroupRequestProtocol;
use millrace_protocol::messages::metadata_records::{
    ConfigRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};
use millrace_protocol::{ErrorCode, Uuid, decode_from_bytes, encode_to_bytes};

use crate::support::TestShard;

pub(crate) type Partitions = BTreeSet<(char, i32)>;

/// The default `consumer.assignment.interval.ms`.
const ASSIGNMENT_INTERVAL_MS: i64 = 1000;
const SESSION_MS: i64 = 45_000;
const REBALANCE_MS: i32 = 30_000;

fn topic_id(topic: char) -> Uuid {
    Uuid([topic as u8; 16])
}

fn parse(text: &str) -> Partitions {
    text.split_whitespace().map(|name| (name.chars().next().unwrap(), name[1..].parse().unwrap())).collect()
}

pub(crate) fn text(partitions: &Partitions) -> String {
    partitions.iter().map(|(topic, index)| format!("{topic}{index}")).collect::<Vec<_>>().join(" ")
}

fn by_topic(partitions: &Partitions) -> impl Iterator<Item = (char, Vec<i32>)> {
    let mut topics = BTreeMap::<char, Vec<i32>>::new();
    partitions.iter().for_each(|(topic, index)| topics.entry(*topic).or_default().push(*index));
    topics.into_iter()
}

pub(crate) fn flatten<'a>(topics: impl Iterator<Item = (u8, &'a Vec<i32>)>) -> Partitions {
    topics.flat_map(|(topic, indexes)| indexes.iter().map(move |index| (char::from(topic), *index))).collect()
}

pub(crate) fn names(topics: &str) -> Vec<String> {
    topics.chars().map(String::from).collect()
}

fn owned(partitions: &Partitions) -> Option<Vec<TopicPartitions>> {
    let topic = |(topic, partitions)| TopicPartitions { topic_id: topic_id(topic), partitions };
    Some(by_topic(partitions).map(topic).collect())
}

fn assignment(response: &Response) -> Option<Partitions> {
    let topics = &response.assignment.as_ref()?.topic_partitions;
    Some(flatten(topics.iter().map(|topic| (topic.topic_id.0[0], &topic.partitions))))
}

/// A heartbeat in which nothing has changed.
fn beat(member: &str, member_epoch: i32) -> Request {
    Request { group_id: "g".into(), member_id: member.into(), member_epoch, ..Request::default() }
}

/// A heartbeat with the owned partitions.
fn owning(member: &str, epoch: i32, partitions: &str) -> Request {
    Request { topic_partitions: owned(&parse(partitions)), ..beat(member, epoch) }
}

/// The first heartbeat of a member. Each letter of `topics` is a topic.
fn joining(member: &str, topics: &str) -> Request {
    Request {
        rebalance_timeout_ms: REBALANCE_MS,
        subscribed_topic_names: Some(names(topics)),
        ..owning(member, 0, "")
    }
}

fn instance(id: &str, request: Request) -> Request {
    Request { instance_id: Some(id.into()), ..request }
}

/// The protocol of a classic member.
fn classic_protocol(topics: &str, owned: &Partitions) -> Vec<JoinGroupRequestProtocol> {
    let owned = by_topic(owned)
        .map(|(topic, partitions)| SubscriptionTopicPartition { topic: topic.into(), partitions });
    let subscription = ConsumerProtocolSubscription {
        topics: names(topics),
        owned_partitions: owned.collect(),
        ..Default::default()
    };
    let metadata = [&[0, 1][..], &encode_to_bytes(&subscription, 1).unwrap()].concat().into();
    vec![JoinGroupRequestProtocol { name: "sticky".into(), metadata }]
}

fn classic_assignment(partitions: &Partitions) -> Bytes {
    let topics = by_topic(partitions)
        .map(|(topic, partitions)| AssignmentTopicPartition { topic: topic.into(), partitions });
    let assignment = ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    [&[0, 1][..], &encode_to_bytes(&assignment, 1).unwrap()].concat().into()
}

fn parse_classic_assignment(bytes: &Bytes) -> Partitions {
    let assignment: ConsumerProtocolAssignment = decode_from_bytes(bytes.slice(2..), 1).unwrap();
    flatten(assignment.assigned_partitions.iter().map(|it| (it.topic.as_bytes()[0], &it.partitions)))
}

/// A shard with the topics `t` and `u`, of four partitions each.
fn shard() -> TestShard {
    shard_with(ConsumerSettings::default())
}

fn shard_with(consumer: ConsumerSettings) -> TestShard {
    let mut shard = TestShard::with(Settings { consumer, ..Settings::default() });
    shard.set_partitions('t', 4);
    shard.set_partitions('u', 4);
    shard
}

/// `a` has `t0 t1` and `b` has `t2 t3`, in epoch 3.
fn stable_pair() -> TestShard {
    let mut shard = shard();
    assert_eq!(shard.ask(joining("a", "t")), "2: t0 t1 t2 t3");
    assert_eq!(shard.ask(joining("b", "t")), "3: ");
    assert_eq!(shard.ask(beat("a", 2)), "2: t0 t1");
    assert_eq!(shard.ask(owning("a", 2, "t0 t1")), "3");
    assert_eq!(shard.ask(beat("b", 3)), "3: t2 t3");
    assert_eq!(shard.described().group_state, "Stable");
    shard
}

impl TestShard {
    pub(crate) fn change_metadata(&mut self, records: &[MetadataRecord]) {
        self.image = Arc::new(self.image.apply(records).unwrap().0);
        self.inner.set_image(Arc::clone(&self.image));
    }

    fn partition_count(&self, topic: char) -> i32 {
        self.image.topics.by_id(topic_id(topic)).map_or(0, |topic| topic.partition_count())
    }

    /// Creates or grows a topic.
    pub(crate) fn set_partitions(&mut self, topic: char, count: i32) {
        let (topic_id, known) = (topic_id(topic), self.partition_count(topic));
        let created =
            (known == 0).then(|| MetadataRecord::Topic(TopicRecord { name: topic.into(), topic_id }));
        let partition = |partition_id| {
            MetadataRecord::Partition(PartitionRecord { topic_id, partition_id, ..Default::default() })
        };
        self.change_metadata(&created.into_iter().chain((known..count).map(partition)).collect::<Vec<_>>());
    }

    pub(crate) fn delete_topic(&mut self, topic: char) {
        self.change_metadata(&[MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: topic_id(topic) })]);
    }

    pub(crate) fn configure_group(&mut self, name: &str, value: &str) {
        let (name, value) = (name.into(), Some(value.into()));
        self.change_metadata(&[MetadataRecord::Config(ConfigRecord {
            resource_type: 32,
            resource_name: "g".into(),
            name,
            value,
        })]);
    }

    fn heartbeat_with(&mut self, request: Request, describable: TopicFilter) -> Response {
        let heartbeat = ConsumerHeartbeat { client: Client::default(), api_version: 1, request, describable };
        let token = self.send(Input::ConsumerHeartbeat(Box::new(heartbeat)));
        let Reply::ConsumerHeartbeat(response) = self.reply(token) else { panic!("another reply") };
        response
    }

    pub(crate) fn consumer_heartbeat(&mut self, request: Request) -> Response {
        self.heartbeat_with(request, TopicFilter::new(|_| true))
    }

    /// Sends a heartbeat after the assignment interval. Returns the error, or the epoch and the assignment if there is one.
    fn ask(&mut self, request: Request) -> String {
        self.advance(ASSIGNMENT_INTERVAL_MS);
        summary(&self.consumer_heartbeat(request))
    }

    fn described(&self) -> DescribedGroup {
        self.inner.describe_consumer_group("g")
    }

    /// The target assignment of each member.
    fn targets(&self) -> BTreeMap<String, Partitions> {
        let members = self.described().members.into_iter().map(|member| {
            let topics = member.target_assignment.topic_partitions.iter();
            (member.member_id, flatten(topics.map(|it| (it.topic_id.0[0], &it.partitions))))
        });
        members.collect()
    }

    /// Keeps the last record of each key.
    pub(crate) fn compact(&mut self, keeps_tombstones: bool) {
        let mut seen = BTreeSet::new();
        self.log.reverse();
        self.log.retain(|record| {
            let (key, value) = record.encode().unwrap();
            seen.insert(key) && (keeps_tombstones || value.is_some())
        });
        self.log.reverse();
    }
}

fn summary(response: &Response) -> String {
    match assignment(response) {
        _ if response.error_code != ErrorCode::NONE => format!("{:?}", response.error_code),
        Some(partitions) => format!("{}: {}", response.member_epoch, text(&partitions)),
        None => response.member_epoch.to_string(),
    }
}
