//! What the operator knows of the cluster that it takes over.

use std::collections::BTreeMap;

use millrace_client::{Feature, RegisteredBroker, TopicPartition};
use millrace_metadata::migration::KafkaCluster;
use serde_json::Value;

use crate::kafka::cluster::{Quorum, ReplicaSet};
use crate::kafka::configs::Configs;
use crate::kafka::topics::Reassignments;

#[derive(Debug, Clone)]
pub(crate) struct Survey {
    /// Strimzi's resource.
    pub(crate) kafka: Option<Value>,
    pub(crate) has_entity_operator: bool,
    pub(crate) has_network_policy: bool,
    /// The error says why the brokers do not respond.
    pub(crate) cluster: Result<MixedCluster, String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct MixedCluster {
    pub(crate) features: Vec<Feature>,
    pub(crate) brokers: Vec<RegisteredBroker>,
    pub(crate) quorum: Quorum,
    pub(crate) partitions: Vec<ReplicaSet>,
    pub(crate) moving: Reassignments,
    /// The configs of each running broker of Kafka, by its id.
    pub(crate) configs: BTreeMap<i32, BTreeMap<String, String>>,
    pub(crate) dynamic_configs: Configs,
    /// The input of the checks that `millrace migrate` runs too.
    pub(crate) kafka: KafkaCluster,
    /// The finding if the record format of some partitions is not known yet.
    pub(crate) unread_formats: Option<String>,
}

/// A partition whose new replicas are in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CopiedPartition {
    pub(crate) partition: TopicPartition,
    /// An old replica that is in sync.
    pub(crate) original: i32,
    pub(crate) copies: Vec<i32>,
}

/// For each partition whose comparison has ended, why its old replicas must remain.
pub(crate) type Verdicts = BTreeMap<TopicPartition, Result<(), String>>;
