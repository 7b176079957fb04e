//! Records of `__transaction_state`. The version of a key is the type of the record.

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 0, versions = "0")]
pub struct TransactionLogKey {
    pub transactional_id: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 0, versions = "0-1", flexible = "1+")]
pub struct TransactionLogValue {
    pub producer_id: i64,
    #[field(versions = "1+", tag = 0, default = -1)]
    pub previous_producer_id: i64,
    #[field(versions = "1+", tag = 1, default = -1)]
    pub next_producer_id: i64,
    pub producer_epoch: i16,
    #[field(versions = "1+", tag = 3, default = -1)]
    pub next_producer_epoch: i16,
    pub transaction_timeout_ms: i32,
    pub transaction_status: i8,
    #[field(nullable = "0+")]
    pub transaction_partitions: Option<Vec<PartitionsSchema>>,
    pub transaction_last_update_timestamp_ms: i64,
    pub transaction_start_timestamp_ms: i64,
    #[field(versions = "1+", tag = 2)]
    pub client_transaction_version: i16,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct PartitionsSchema {
    pub topic: String,
    pub partition_ids: Vec<i32>,
}
