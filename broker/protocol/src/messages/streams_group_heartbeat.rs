//! StreamsGroupHeartbeat: joins or leaves a Streams group, and exchanges topologies and tasks (KIP-1071).

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "0+")]
pub struct StreamsGroupHeartbeatRequest {
    pub group_id: String,
    pub member_id: String,
    pub member_epoch: i32,
    pub endpoint_information_epoch: i32,
    #[field(nullable = "0+")]
    pub instance_id: Option<String>,
    #[field(nullable = "0+")]
    pub rack_id: Option<String>,
    #[field(default = -1)]
    pub rebalance_timeout_ms: i32,
    #[field(nullable = "0+")]
    pub topology: Option<Topology>,
    #[field(nullable = "0+")]
    pub active_tasks: Option<Vec<TaskIds>>,
    #[field(nullable = "0+")]
    pub standby_tasks: Option<Vec<TaskIds>>,
    #[field(nullable = "0+")]
    pub warmup_tasks: Option<Vec<TaskIds>>,
    #[field(nullable = "0+")]
    pub process_id: Option<String>,
    #[field(nullable = "0+")]
    pub user_endpoint: Option<Endpoint>,
    #[field(nullable = "0+")]
    pub client_tags: Option<Vec<KeyValue>>,
    #[field(nullable = "0+")]
    pub task_offsets: Option<Vec<TaskOffset>>,
    #[field(nullable = "0+")]
    pub task_end_offsets: Option<Vec<TaskOffset>>,
    pub shutdown_application: bool,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: Vec<Subtopology>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct Subtopology {
    pub subtopology_id: String,
    pub source_topics: Vec<String>,
    pub source_topic_regex: Vec<String>,
    pub state_changelog_topics: Vec<TopicInfo>,
    pub repartition_sink_topics: Vec<String>,
    pub repartition_source_topics: Vec<TopicInfo>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct TopicInfo {
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    pub topic_configs: Vec<KeyValue>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct KeyValue {
    pub key: String,
    pub value: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct CopartitionGroup {
    pub source_topics: Vec<i16>,
    pub source_topic_regex: Vec<i16>,
    pub repartition_source_topics: Vec<i16>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct TaskIds {
    pub subtopology_id: String,
    pub partitions: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct TaskOffset {
    pub subtopology_id: String,
    pub partition: i32,
    pub offset: i64,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "0+")]
pub struct StreamsGroupHeartbeatResponse {
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
    #[field(nullable = "0+")]
    pub error_message: Option<String>,
    pub member_id: String,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    #[field(versions = "0")]
    pub acceptable_recovery_lag_legacy: i32,
    pub task_offset_interval_ms: i32,
    #[field(versions = "1+", default = -1, ignorable)]
    pub acceptable_recovery_lag: i64,
    #[field(nullable = "0+")]
    pub status: Option<Vec<Status>>,
    #[field(nullable = "0+")]
    pub active_tasks: Option<Vec<TaskIds>>,
    #[field(nullable = "0+")]
    pub standby_tasks: Option<Vec<TaskIds>>,
    #[field(nullable = "0+")]
    pub warmup_tasks: Option<Vec<TaskIds>>,
    #[field(versions = "1+")]
    pub topology_description_required: bool,
    pub endpoint_information_epoch: i32,
    #[field(nullable = "0+")]
    pub partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct Status {
    pub status_code: i8,
    pub status_detail: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct EndpointToPartitions {
    pub user_endpoint: Endpoint,
    pub active_partitions: Vec<TopicPartition>,
    pub standby_partitions: Vec<TopicPartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct TopicPartition {
    pub topic: String,
    pub partitions: Vec<i32>,
}
