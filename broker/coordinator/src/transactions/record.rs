//! The records of `__transaction_state` and their encoding (Kafka's `TransactionLog`).

use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::messages::transaction_records::{
    PartitionsSchema, TransactionLogKey, TransactionLogValue,
};
use millrace_protocol::wire::{DecodeError, EncodeError, Reader, Writer};
use millrace_protocol::{LogRecord as _, Message as _};

use super::metadata::{
    NO_EPOCH, NO_PRODUCER_ID, Producer, TopicPartitions, TransactionMetadata, TransactionState,
    group_by_topic,
};

/// Keys have only one version. The number in front of them is the record type.
const KEY_VERSION: i16 = 0;

/// A record that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransactionRecordError {
    /// The key or value is invalid.
    #[error(transparent)]
    Invalid(#[from] DecodeError),
    /// The number is not that of a state that is stored.
    #[error("unknown transaction state {0}")]
    State(i8),
}

/// The new state of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionRecord {
    /// The key.
    pub transactional_id: Arc<str>,
    /// `None` deletes the id.
    pub metadata: Option<TransactionMetadata>,
    /// Whether the value has version 1. Version 0 lacks what the new protocol needs.
    pub has_tagged_fields: bool,
}

impl TransactionRecord {
    pub(super) fn tombstone(transactional_id: &Arc<str>) -> Self {
        Self { transactional_id: Arc::clone(transactional_id), metadata: None, has_tagged_fields: false }
    }

    /// Key and value of the log record.
    ///
    /// # Errors
    /// [`EncodeError`] if a string is too long for the format.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        let mut writer = Writer::default();
        writer.write_i16(TransactionLogKey::RECORD_TYPE);
        TransactionLogKey { transactional_id: self.transactional_id.to_string() }
            .encode(&mut writer, KEY_VERSION)?;
        let key = writer.finish_in_memory()?;
        let Some(metadata) = &self.metadata else { return Ok((key, None)) };
        let topics = metadata.partitions.iter().map(|(topic, indexes)| PartitionsSchema {
            topic: topic.clone(),
            partition_ids: indexes.iter().copied().collect(),
        });
        let mut value = TransactionLogValue {
            producer_id: metadata.producer.id,
            producer_epoch: metadata.producer.epoch,
            transaction_timeout_ms: metadata.timeout_ms,
            transaction_status: metadata.state as i8,
            transaction_partitions: (metadata.state != TransactionState::Empty).then(|| topics.collect()),
            transaction_last_update_timestamp_ms: metadata.update_timestamp_ms,
            transaction_start_timestamp_ms: metadata.start_timestamp_ms,
            ..TransactionLogValue::default()
        };
        if self.has_tagged_fields {
            value.previous_producer_id = metadata.previous_producer_id;
            value.next_producer_id = metadata.next_producer_id;
            value.client_transaction_version = metadata.client_version;
        }
        let (mut writer, version) = (Writer::default(), i16::from(self.has_tagged_fields));
        writer.write_i16(version);
        value.encode(&mut writer, version)?;
        Ok((key, Some(writer.finish_in_memory()?)))
    }

    /// Decodes a record; `None` for another type of record.
    ///
    /// # Errors
    /// [`TransactionRecordError`] if the fields are invalid.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, TransactionRecordError> {
        let mut reader = Reader::new(key);
        if reader.read_i16()? != TransactionLogKey::RECORD_TYPE {
            return Ok(None);
        }
        let transactional_id = TransactionLogKey::decode(&mut reader, KEY_VERSION)?.transactional_id.into();
        let Some(value) = value else { return Ok(Some(Self::tombstone(&transactional_id))) };
        let mut reader = Reader::new(value);
        let version = reader.read_i16()?;
        let value = TransactionLogValue::decode(&mut reader, version)?;
        let state = TransactionState::ALL.into_iter().find(|state| *state as i8 == value.transaction_status);
        let state = state.ok_or(TransactionRecordError::State(value.transaction_status))?;
        let topics = value.transaction_partitions.iter().flatten().filter(|_| state.is_open());
        let mut metadata = TransactionMetadata {
            producer: Producer { id: value.producer_id, epoch: value.producer_epoch },
            previous_producer_id: value.previous_producer_id,
            next_producer_id: if state.is_prepared() { value.next_producer_id } else { NO_PRODUCER_ID },
            last_epoch: NO_EPOCH,
            timeout_ms: value.transaction_timeout_ms,
            state,
            partitions: group_by_topic(
                topics.flat_map(|it| it.partition_ids.iter().map(|index| (it.topic.as_str(), *index))),
            ),
            start_timestamp_ms: value.transaction_start_timestamp_ms,
            update_timestamp_ms: value.transaction_last_update_timestamp_ms,
            client_version: value.client_transaction_version,
        };
        metadata.restore_last_epoch();
        Ok(Some(Self { transactional_id, metadata: Some(metadata), has_tagged_fields: version > 0 }))
    }
}

/// An upper bound for the size of key and value, in any state and version.
pub(super) fn size_bytes_max(transactional_id: &str, partitions: &TopicPartitions) -> usize {
    let topics = partitions.iter().map(|(topic, indexes)| 8 + topic.len() + 4 * indexes.len());
    128 + transactional_id.len() + topics.sum::<usize>()
}
