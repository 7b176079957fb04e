//! ResignReplicas: a broker asks the controller to remove its replicas from the in-sync replicas, and to elect other leaders.
//! Apache Kafka does not have this API.

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct ResignReplicasRequest {
    pub broker_id: i32,
    pub broker_epoch: i64,
    /// If true, the replicas are not eligible to lead either. Otherwise they resign only where another one can lead.
    pub has_lost_records: bool,
    pub replicas: Vec<ResignReplicasRequestReplica>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct ResignReplicasRequestReplica {
    pub topic_id: Uuid,
    pub partition_index: i32,
    /// Without lost records, the replica resigns only if it leads in this epoch.
    pub leader_epoch: i32,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct ResignReplicasResponse {
    pub error_code: ErrorCode,
    /// For each replica of the request, whether it has resigned.
    pub has_resigned: Vec<bool>,
}
