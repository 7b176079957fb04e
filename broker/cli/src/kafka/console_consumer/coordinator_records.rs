//! Records of `__consumer_offsets` and `__transaction_state` as JSON, like `OffsetsMessageFormatter`,
//! `GroupMetadataMessageFormatter` and `TransactionLogMessageFormatter`.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::{Buf, Bytes};
use millrace_client::ConsumerRecord;
use millrace_protocol::messages::group_records::{
    GroupMetadataKey, GroupMetadataValue, MemberMetadata, OffsetCommitKey, OffsetCommitValue,
};
use millrace_protocol::messages::transaction_records::{TransactionLogKey, TransactionLogValue};
use millrace_protocol::wire::DecodeError;
use millrace_protocol::{LogRecord, decode_from_bytes};
use serde_json::{Map, Value, json};

/// Which records are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordKind {
    Offsets,
    GroupMetadata,
    Transactions,
}

/// Appends the JSON of a record, without a newline. Records of other kinds are skipped.
pub(super) fn write(kind: RecordKind, record: &ConsumerRecord, out: &mut Vec<u8>) -> Result<(), String> {
    let Some(key) = &record.key else { return Ok(()) };
    let json = to_json(kind, key.clone(), record.value.clone()).map_err(|error| error.to_string())?;
    out.extend(millrace_client::escape::json(&json.map_or(String::new(), |json| json.to_string())).bytes());
    Ok(())
}

fn to_json(kind: RecordKind, mut key: Bytes, value: Option<Bytes>) -> Result<Option<Value>, DecodeError> {
    let record_type = read_i16(&mut key)?;
    let key = match (kind, record_type) {
        // 0 and 1 are both versions of the offset key.
        (RecordKind::Offsets, 0 | OffsetCommitValue::RECORD_TYPE) => {
            let key: OffsetCommitKey = decode_from_bytes(key, 0)?;
            json!({ "group": key.group, "topic": key.topic, "partition": key.partition })
        }
        (RecordKind::GroupMetadata, GroupMetadataValue::RECORD_TYPE) => {
            let key: GroupMetadataKey = decode_from_bytes(key, 0)?;
            json!({ "group": key.group })
        }
        (RecordKind::Transactions, TransactionLogValue::RECORD_TYPE) => {
            let key: TransactionLogKey = decode_from_bytes(key, 0)?;
            json!({ "transactionalId": key.transactional_id })
        }
        _ => return Ok(None),
    };
    let value = match value {
        None => Value::Null,
        Some(mut value) => {
            let version = read_i16(&mut value)?;
            let data = match kind {
                RecordKind::Offsets => offset(decode_from_bytes(value, version)?, version),
                RecordKind::Transactions => transaction(decode_from_bytes(value, version)?),
                RecordKind::GroupMetadata => group(decode_from_bytes(value, version)?, version),
            };
            json!({ "version": version, "data": data })
        }
    };
    Ok(Some(json!({ "key": { "type": record_type, "data": key }, "value": value })))
}

fn read_i16(bytes: &mut Bytes) -> Result<i16, DecodeError> {
    bytes.try_get_i16().map_err(|_| DecodeError::Truncated { needed: 2, remaining: bytes.len() })
}

/// The fields that exist in a version of the record.
fn fields<const N: usize>(fields: [(&str, bool, Value); N]) -> Value {
    let fields = fields.into_iter().filter(|(_, exists, _)| *exists);
    Value::Object(fields.map(|(name, _, value)| (name.to_owned(), value)).collect::<Map<_, _>>())
}

fn offset(value: OffsetCommitValue, version: i16) -> Value {
    fields([
        ("offset", true, json!(value.offset)),
        ("leaderEpoch", version >= 3, json!(value.leader_epoch)),
        ("metadata", true, json!(value.metadata)),
        ("commitTimestamp", true, json!(value.commit_timestamp)),
        ("expireTimestamp", version == 1, json!(value.expire_timestamp)),
        ("topicId", version >= 4 && !value.topic_id.is_zero(), json!(value.topic_id.to_string())),
    ])
}

fn group(value: GroupMetadataValue, version: i16) -> Value {
    let members: Vec<Value> = value.members.iter().map(|record| member(record, version)).collect();
    fields([
        ("protocolType", true, json!(value.protocol_type)),
        ("generation", true, json!(value.generation)),
        ("protocol", true, json!(value.protocol)),
        ("leader", true, json!(value.leader)),
        ("currentStateTimestamp", version >= 2, json!(value.current_state_timestamp)),
        ("members", true, json!(members)),
    ])
}

fn member(member: &MemberMetadata, version: i16) -> Value {
    fields([
        ("memberId", true, json!(member.member_id)),
        ("groupInstanceId", version >= 3, json!(member.group_instance_id)),
        ("clientId", true, json!(member.client_id)),
        ("clientHost", true, json!(member.client_host)),
        ("rebalanceTimeout", version >= 1, json!(member.rebalance_timeout)),
        ("sessionTimeout", true, json!(member.session_timeout)),
        ("subscription", true, json!(BASE64_STANDARD.encode(&member.subscription))),
        ("assignment", true, json!(BASE64_STANDARD.encode(&member.assignment))),
    ])
}

/// Tagged fields with their default value are left out.
fn transaction(value: TransactionLogValue) -> Value {
    let topics = value.transaction_partitions.map(|topics| {
        topics
            .iter()
            .map(|it| json!({ "topic": it.topic, "partitionIds": it.partition_ids }))
            .collect::<Value>()
    });
    fields([
        ("producerId", true, json!(value.producer_id)),
        ("previousProducerId", value.previous_producer_id != -1, json!(value.previous_producer_id)),
        ("nextProducerId", value.next_producer_id != -1, json!(value.next_producer_id)),
        ("producerEpoch", true, json!(value.producer_epoch)),
        ("nextProducerEpoch", value.next_producer_epoch != -1, json!(value.next_producer_epoch)),
        ("transactionTimeoutMs", true, json!(value.transaction_timeout_ms)),
        ("transactionStatus", true, json!(value.transaction_status)),
        ("transactionPartitions", true, json!(topics)),
        ("transactionLastUpdateTimestampMs", true, json!(value.transaction_last_update_timestamp_ms)),
        ("transactionStartTimestampMs", true, json!(value.transaction_start_timestamp_ms)),
        (
            "clientTransactionVersion",
            value.client_transaction_version != 0,
            json!(value.client_transaction_version),
        ),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_offsets_and_skips_other_records() {
        let key = Bytes::from_static(b"\0\x01\0\x01g\0\x01t\0\0\0\x05");
        let value = Bytes::from_static(b"\0\x03\0\0\0\0\0\0\0\x2a\xff\xff\xff\xff\0\0\0\0\0\0\0\0\0\x07");
        assert_eq!(
            to_json(RecordKind::Offsets, key.clone(), Some(value)).unwrap().unwrap(),
            json!({
                "key": { "type": 1, "data": { "group": "g", "topic": "t", "partition": 5 } },
                "value": {
                    "version": 3,
                    "data": { "offset": 42, "leaderEpoch": -1, "metadata": "", "commitTimestamp": 7 },
                },
            })
        );
        assert_eq!(to_json(RecordKind::GroupMetadata, key.clone(), None).unwrap(), None);
        assert!(to_json(RecordKind::Offsets, key.slice(..5), None).is_err());
    }
}
