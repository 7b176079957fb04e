//! Records of `__consumer_offsets`, and the metadata that consumers exchange through the coordinator
//! (`ConsumerProtocol`). The version of a key is the type of the record.

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 1, versions = "0")]
pub struct OffsetCommitKey {
    pub group: String,
    pub topic: String,
    pub partition: i32,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 1, versions = "0-4", flexible = "4+")]
pub struct OffsetCommitValue {
    pub offset: i64,
    #[field(versions = "3+", default = -1, ignorable)]
    pub leader_epoch: i32,
    pub metadata: String,
    pub commit_timestamp: i64,
    #[field(versions = "1", default = -1, ignorable)]
    pub expire_timestamp: i64,
    #[field(versions = "4+", tag = 0, ignorable)]
    pub topic_id: Uuid,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 2, versions = "0")]
pub struct GroupMetadataKey {
    pub group: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 2, versions = "0-4", flexible = "4+")]
pub struct GroupMetadataValue {
    pub protocol_type: String,
    pub generation: i32,
    #[field(nullable = "0+")]
    pub protocol: Option<String>,
    #[field(nullable = "0+")]
    pub leader: Option<String>,
    #[field(versions = "2+", default = -1, ignorable)]
    pub current_state_timestamp: i64,
    pub members: Vec<MemberMetadata>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct MemberMetadata {
    pub member_id: String,
    #[field(versions = "3+", nullable = "0+", ignorable)]
    pub group_instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    #[field(versions = "1+", default = -1, ignorable)]
    pub rebalance_timeout: i32,
    pub session_timeout: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 3, versions = "0")]
pub struct ConsumerGroupMetadataKey {
    pub group_id: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 3, versions = "0", flexible = "0+")]
pub struct ConsumerGroupMetadataValue {
    pub epoch: i32,
    #[field(tag = 0)]
    pub metadata_hash: i64,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 4, versions = "0")]
pub struct ConsumerGroupPartitionMetadataKey {
    pub group_id: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 4, versions = "0", flexible = "0+")]
pub struct ConsumerGroupPartitionMetadataValue {
    pub topics: Vec<TopicMetadata>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct TopicMetadata {
    pub topic_id: Uuid,
    pub topic_name: String,
    pub num_partitions: i32,
    pub partition_metadata: Vec<PartitionMetadata>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct PartitionMetadata {
    pub partition: i32,
    pub racks: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 5, versions = "0")]
pub struct ConsumerGroupMemberMetadataKey {
    pub group_id: String,
    pub member_id: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 5, versions = "0", flexible = "0+")]
pub struct ConsumerGroupMemberMetadataValue {
    #[field(nullable = "0+")]
    pub instance_id: Option<String>,
    #[field(nullable = "0+")]
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub subscribed_topic_names: Vec<String>,
    #[field(nullable = "0+")]
    pub subscribed_topic_regex: Option<String>,
    #[field(default = -1)]
    pub rebalance_timeout_ms: i32,
    #[field(nullable = "0+")]
    pub server_assignor: Option<String>,
    /// Null for a member with the consumer protocol. As in Kafka, that is not the default.
    #[field(nullable = "0+", tag = 0, default = Some(ClassicMemberMetadata::default()))]
    pub classic_member_metadata: Option<ClassicMemberMetadata>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct ClassicMemberMetadata {
    pub session_timeout_ms: i32,
    pub supported_protocols: Vec<ClassicProtocol>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct ClassicProtocol {
    pub name: String,
    pub metadata: Bytes,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 6, versions = "0")]
pub struct ConsumerGroupTargetAssignmentMetadataKey {
    pub group_id: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 6, versions = "0", flexible = "0+")]
pub struct ConsumerGroupTargetAssignmentMetadataValue {
    pub assignment_epoch: i32,
    #[field(tag = 0, ignorable)]
    pub assignment_timestamp: i64,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 7, versions = "0")]
pub struct ConsumerGroupTargetAssignmentMemberKey {
    pub group_id: String,
    pub member_id: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 7, versions = "0", flexible = "0+")]
pub struct ConsumerGroupTargetAssignmentMemberValue {
    pub topic_partitions: Vec<TopicPartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct TopicPartition {
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 8, versions = "0")]
pub struct ConsumerGroupCurrentMemberAssignmentKey {
    pub group_id: String,
    pub member_id: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 8, versions = "0", flexible = "0+")]
pub struct ConsumerGroupCurrentMemberAssignmentValue {
    pub member_epoch: i32,
    pub previous_member_epoch: i32,
    pub state: i8,
    pub assigned_partitions: Vec<TopicPartitions>,
    pub partitions_pending_revocation: Vec<TopicPartitions>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct TopicPartitions {
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
    /// One for each partition; empty in records of Kafka 4.1.
    #[field(nullable = "0+", tag = 0, default = Some(Vec::new()))]
    pub assignment_epochs: Option<Vec<i32>>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 16, versions = "0")]
pub struct ConsumerGroupRegularExpressionKey {
    pub group_id: String,
    pub regular_expression: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 16, versions = "0", flexible = "0+")]
pub struct ConsumerGroupRegularExpressionValue {
    pub topics: Vec<String>,
    pub version: i64,
    pub timestamp: i64,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-3")]
pub struct ConsumerProtocolSubscription {
    pub topics: Vec<String>,
    #[field(nullable = "0+")]
    pub user_data: Option<Bytes>,
    #[field(versions = "1+", ignorable)]
    pub owned_partitions: Vec<SubscriptionTopicPartition>,
    #[field(versions = "2+", default = -1, ignorable)]
    pub generation_id: i32,
    #[field(versions = "3+", nullable = "0+", ignorable)]
    pub rack_id: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct SubscriptionTopicPartition {
    pub topic: String,
    pub partitions: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-3")]
pub struct ConsumerProtocolAssignment {
    pub assigned_partitions: Vec<AssignmentTopicPartition>,
    #[field(nullable = "0+")]
    pub user_data: Option<Bytes>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct AssignmentTopicPartition {
    pub topic: String,
    pub partitions: Vec<i32>,
}
