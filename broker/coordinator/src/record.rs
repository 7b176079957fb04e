//! The records of `__consumer_offsets` and their encoding (Kafka's `GroupCoordinatorRecordSerde`).

use bytes::Bytes;
use millrace_protocol::messages::group_records::{
    GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue,
};
use millrace_protocol::wire::{DecodeError, EncodeError, Reader, Writer};
use millrace_protocol::{LogRecord, Message, StreamsKey};

use crate::consumer::ConsumerRecord;
use crate::share::members::ShareGroupRecord;

/// The type of offset records before Kafka 0.8.2.
const OLD_OFFSET_COMMIT_TYPE: i16 = 0;
/// Keys have only one version. The number in front of them is the record type.
pub(crate) const KEY_VERSION: i16 = 0;
/// The version of offset records in Kafka 4.1.
const OFFSET_COMMIT_VERSION: i16 = 4;
/// The only version with an expiry timestamp.
const EXPIRING_OFFSET_COMMIT_VERSION: i16 = 1;
/// The version of group records in Kafka 4.1.
const GROUP_METADATA_VERSION: i16 = 3;

/// Declares the records of one kind of group, whose keys and values are in the module `r`. All values have version 0; later
/// releases of Kafka only add tagged fields.
macro_rules! record_enum {
    ($(#[$enum_doc:meta])* $enum:ident { $($(#[$doc:meta])* $name:ident($key:ident, $value:ident),)* }) => {
        $(#[$enum_doc])*
        #[derive(Debug, Clone, PartialEq)]
        pub enum $enum {
            $($(#[$doc])* $name(r::$key, Option<r::$value>),)*
        }

        const _: () = {
            use bytes::Bytes;
            use millrace_protocol::wire::{EncodeError, Reader};
            use millrace_protocol::{LogRecord, Message};

            use $crate::record::{KEY_VERSION, RecordDecodeError, decode_value, encode_key, encode_value};

            impl $enum {
                pub(crate) fn group_id(&self) -> &str {
                    match self {
                        $(Self::$name(key, _) => &key.group_id,)*
                    }
                }

                pub(crate) fn is_tombstone(&self) -> bool {
                    match self {
                        $(Self::$name(_, value) => value.is_none(),)*
                    }
                }

                pub(crate) fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
                    match self {
                        $(Self::$name(key, value) => Ok((encode_key(key)?, encode_value(value.as_ref(), 0)?)),)*
                    }
                }

                /// `None` if `kind` is another type of record.
                pub(crate) fn decode(kind: i16, key: &mut Reader, value: Option<Bytes>) -> Result<Option<Self>, RecordDecodeError> {
                    $(if kind == r::$key::RECORD_TYPE {
                        let key = r::$key::decode(key, KEY_VERSION).map_err(RecordDecodeError::Key)?;
                        // The metadata of classic members must not keep a whole batch in memory.
                        let value = value.map(|value| Bytes::copy_from_slice(&value));
                        return Ok(Some(Self::$name(key, decode_value(value)?)));
                    })*
                    Ok(None)
                }
            }
        };
    };
}
pub(crate) use record_enum;

/// A record that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordDecodeError {
    /// The key is invalid.
    #[error("invalid key: {0}")]
    Key(DecodeError),
    /// The value is invalid.
    #[error("invalid value: {0}")]
    Value(DecodeError),
}

/// A record. Without a value it is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupRecord {
    /// A committed or deleted offset.
    OffsetCommit(OffsetCommitKey, Option<OffsetCommitValue>),
    /// A new generation of a group, or its deletion.
    GroupMetadata(GroupMetadataKey, Option<GroupMetadataValue>),
    /// A change of a group of the consumer protocol.
    Consumer(ConsumerRecord),
    /// A change of a share group.
    Share(ShareGroupRecord),
    /// A change of a Streams group, with the encoded value.
    Streams(StreamsKey, Option<Bytes>),
}

impl GroupRecord {
    /// Deletes the offset of a partition.
    #[must_use]
    pub fn offset_tombstone(group: &str, topic: &str, partition: i32) -> Self {
        Self::OffsetCommit(OffsetCommitKey { group: group.into(), topic: topic.into(), partition }, None)
    }

    /// Deletes a classic group.
    #[must_use]
    pub fn group_tombstone(group: &str) -> Self {
        Self::GroupMetadata(GroupMetadataKey { group: group.into() }, None)
    }

    /// Key and value of the log record.
    ///
    /// # Errors
    /// [`EncodeError`] if a string is too long for the format.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        match self {
            Self::OffsetCommit(key, value) => {
                let version = match value {
                    Some(value) if value.expire_timestamp >= 0 => EXPIRING_OFFSET_COMMIT_VERSION,
                    _ => OFFSET_COMMIT_VERSION,
                };
                Ok((encode_key(key)?, encode_value(value.as_ref(), version)?))
            }
            Self::GroupMetadata(key, value) => {
                Ok((encode_key(key)?, encode_value(value.as_ref(), GROUP_METADATA_VERSION)?))
            }
            Self::Consumer(record) => record.encode(),
            Self::Share(record) => record.encode(),
            Self::Streams(key, value) => Ok((key.encode()?, value.clone())),
        }
    }

    /// Decodes a record; `None` for an unknown type. The result does not share memory with
    /// `key` and `value`.
    ///
    /// # Errors
    /// [`RecordDecodeError`] if the fields are invalid.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, RecordDecodeError> {
        if let Some(key) = StreamsKey::decode(key.clone()).map_err(RecordDecodeError::Key)? {
            return Ok(Some(Self::Streams(key, value.map(|value| Bytes::copy_from_slice(&value)))));
        }
        let mut reader = Reader::new(key);
        let kind = reader.read_i16().map_err(RecordDecodeError::Key)?;
        if kind == OffsetCommitKey::RECORD_TYPE || kind == OLD_OFFSET_COMMIT_TYPE {
            let key = OffsetCommitKey::decode(&mut reader, KEY_VERSION).map_err(RecordDecodeError::Key)?;
            return Ok(Some(Self::OffsetCommit(key, decode_value(value)?)));
        }
        if kind == GroupMetadataKey::RECORD_TYPE {
            let key = GroupMetadataKey::decode(&mut reader, KEY_VERSION).map_err(RecordDecodeError::Key)?;
            let mut value: Option<GroupMetadataValue> = decode_value(value)?;
            for member in value.iter_mut().flat_map(|value| &mut value.members) {
                member.subscription = Bytes::copy_from_slice(&member.subscription);
                member.assignment = Bytes::copy_from_slice(&member.assignment);
            }
            return Ok(Some(Self::GroupMetadata(key, value)));
        }
        if let Some(record) = ShareGroupRecord::decode(kind, &mut reader, value.clone())? {
            return Ok(Some(Self::Share(record)));
        }
        Ok(ConsumerRecord::decode(kind, &mut reader, value)?.map(Self::Consumer))
    }

    /// The size of key and value; `None` if they cannot be encoded.
    pub(crate) fn size_bytes(&self) -> Option<usize> {
        let (key, value) = self.encode().ok()?;
        Some(key.len() + value.map_or(0, |value| value.len()))
    }
}

pub(crate) fn encode_key<K: LogRecord>(key: &K) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::default();
    writer.write_i16(K::RECORD_TYPE);
    key.encode(&mut writer, KEY_VERSION)?;
    writer.finish_in_memory()
}

pub(crate) fn encode_value<V: Message>(
    value: Option<&V>,
    version: i16,
) -> Result<Option<Bytes>, EncodeError> {
    let Some(value) = value else { return Ok(None) };
    let mut writer = Writer::default();
    writer.write_i16(version);
    value.encode(&mut writer, version)?;
    writer.finish_in_memory().map(Some)
}

pub(crate) fn decode_value<V: Message>(value: Option<Bytes>) -> Result<Option<V>, RecordDecodeError> {
    let Some(value) = value else { return Ok(None) };
    let mut reader = Reader::new(value);
    let version = reader.read_i16().map_err(RecordDecodeError::Value)?;
    V::decode(&mut reader, version).map(Some).map_err(RecordDecodeError::Value)
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::group_records::MemberMetadata;

    use super::*;

    fn round_trip(record: &GroupRecord) -> GroupRecord {
        let (key, value) = record.encode().unwrap();
        GroupRecord::decode(key, value).unwrap().unwrap()
    }

    fn offset(expire_timestamp: i64) -> GroupRecord {
        GroupRecord::OffsetCommit(
            OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 3 },
            Some(OffsetCommitValue {
                offset: 42,
                leader_epoch: if expire_timestamp < 0 { 7 } else { -1 },
                metadata: "note".into(),
                commit_timestamp: 1000,
                expire_timestamp,
                ..OffsetCommitValue::default()
            }),
        )
    }

    #[test]
    fn records_survive_a_round_trip() {
        let group = GroupRecord::GroupMetadata(
            GroupMetadataKey { group: "g".into() },
            Some(GroupMetadataValue {
                protocol_type: "consumer".into(),
                generation: 5,
                protocol: Some("range".into()),
                leader: Some("m".into()),
                current_state_timestamp: 9,
                members: vec![MemberMetadata { member_id: "m".into(), ..MemberMetadata::default() }],
            }),
        );
        let tombstones = [GroupRecord::offset_tombstone("g", "t", 1), GroupRecord::group_tombstone("g")];
        for record in [offset(-1), offset(5000), group].iter().chain(&tombstones) {
            assert_eq!(round_trip(record), *record);
        }
    }

    #[test]
    fn writes_the_versions_of_kafka_4_1() {
        let version = |record: &GroupRecord| record.encode().unwrap().1.unwrap()[..2].to_vec();
        assert_eq!(version(&offset(-1)), [0, 4]);
        assert_eq!(version(&offset(5000)), [0, 1]);
        assert_eq!(offset(-1).encode().unwrap().0[..], *b"\0\x01\0\x01g\0\x01t\0\0\0\x03");
    }

    #[test]
    fn skips_other_types_and_rejects_invalid_records() {
        assert_eq!(GroupRecord::decode(Bytes::from_static(&[0, 99, 0, 1, b'g']), None), Ok(None));
        let cut = GroupRecord::decode(Bytes::from_static(&[0, 2, 0, 9]), None);
        assert!(matches!(cut, Err(RecordDecodeError::Key(_))), "{cut:?}");
        let newer = GroupRecord::decode(Bytes::from_static(&[0, 2, 0, 0]), Some(Bytes::from_static(&[0, 9])));
        assert!(matches!(newer, Err(RecordDecodeError::Value(_))), "{newer:?}");
    }
}
