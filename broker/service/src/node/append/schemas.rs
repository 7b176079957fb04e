//! Appends to `_schemas`. While Millrace writes the schema registry, the leader accepts only conditional batches of brokers. Each
//! names the offset at which its sender has stopped reading, so two brokers can never give out the same id.
//!
//! The condition is the batch's base offset, plus one. Apache Kafka and earlier versions refuse a base offset other than 0, so a
//! leader never ignores the condition.

use bytes::{BufMut as _, BytesMut};
use millrace_metadata::config::{broker_def, effective};
use millrace_metadata::image::ClusterImage;
use millrace_partitions::{AppendResult, Failure, FetchIsolation, Partition};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::Batch;
use millrace_runtime::blocking;
use millrace_schemas::TOPIC;
use parking_lot::Mutex;

use super::{Appender, Records, TopicAppends};
use crate::config::ServerConfig;
use crate::node::authorization::Access;

/// The setting that says which registry writes `_schemas`.
pub const REGISTRY_MODE: &str = "schema.registry.mode";
/// The log has records that the sender has not read. Nothing was appended.
pub(crate) const CONFLICT: ErrorCode = ErrorCode::OFFSET_OUT_OF_RANGE;

/// Held from the check of a condition to the append.
static CONDITION: Mutex<()> = Mutex::new(());

/// Whether [`REGISTRY_MODE`] is `write`. `None` if it is not set.
pub fn writes_registry(image: &ClusterImage, config: &ServerConfig) -> Option<bool> {
    let layers = image.configs.broker_layers(&config.node_id.to_string(), &config.properties);
    Some(effective(broker_def(REGISTRY_MODE)?, &layers)?.to_string() == "write")
}

/// Marks the conditional batches of a request, and refuses those that the mode does not allow.
pub(super) fn admit(appender: &Appender, access: &Access, topics: &mut [TopicAppends]) {
    for append in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let Ok((partition, records)) = &mut append.input else { continue };
        if partition.topic() != TOPIC {
            continue;
        }
        let image = appender.metadata.load();
        let is_ours = writes_registry(&image, &appender.config.load()) == Some(true);
        match records {
            Records::Batch(batch) if is_ours && batch.header.base_offset > 0 && access.is_node() => {
                // A new leader can append before Metadata names its epoch, on which the confirmation of a leader relies.
                let known = image.topics.by_name(TOPIC).and_then(|topic| topic.partition(0));
                if known.is_some_and(|known| known.leader_epoch == partition.leader_epoch()) {
                    *records = Records::Conditional(batch.clone());
                } else {
                    append.input = Err(CONFLICT.into());
                }
            }
            Records::Mirror(write) if write.is_seal => {}
            _ if is_ours => {
                let message = format!("Only the brokers write to {TOPIC}, because {REGISTRY_MODE} is write");
                append.input = Err(Failure::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
            }
            _ => {}
        }
    }
}

/// Appends the batch if the log ends where its base offset says.
pub(super) fn append_if_next(
    partition: &Partition,
    batch: &Batch,
    decompression_budget: &mut usize,
) -> Result<AppendResult, Failure> {
    let expected = batch.header.base_offset - 1;
    // The checksum does not cover the base offset.
    let mut bytes = BytesMut::with_capacity(batch.bytes.len());
    bytes.put_i64(0);
    bytes.put_slice(&batch.bytes[size_of::<i64>()..]);
    let batch = Batch::parse(&bytes.freeze()).map_err(|error| Failure::from_records(&error))?;
    let _condition = blocking::lock(&CONDITION);
    if partition.upper_bound(FetchIsolation::LogEnd) != expected {
        return Err(CONFLICT.into());
    }
    let appended = partition.append(batch, None, decompression_budget)?;
    if appended.base_offset == expected {
        Ok(appended)
    } else {
        Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into())
    }
}
