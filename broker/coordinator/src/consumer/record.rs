//! The records of consumer groups in `__consumer_offsets`.

use bytes::Bytes;
use millrace_protocol::messages::group_records as r;
use millrace_protocol::wire::{EncodeError, Reader};
use millrace_protocol::{LogRecord, Message};

use crate::record::{KEY_VERSION, RecordDecodeError, decode_value, encode_key, encode_value};

/// All values have this version. Later releases of Kafka only add tagged fields.
const VALUE_VERSION: i16 = 0;

macro_rules! consumer_records {
    ($($(#[$doc:meta])* $name:ident($key:ident, $value:ident),)*) => {
        /// A record of a consumer group. Without a value it is a tombstone.
        #[derive(Debug, Clone, PartialEq)]
        pub enum ConsumerRecord {
            $($(#[$doc])* $name(r::$key, Option<r::$value>),)*
        }

        impl ConsumerRecord {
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
                    $(Self::$name(key, value) => Ok((encode_key(key)?, encode_value(value.as_ref(), VALUE_VERSION)?)),)*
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
}

consumer_records! {
    /// The group epoch, and a hash of the subscribed topics. The tombstone deletes the group.
    Group(ConsumerGroupMetadataKey, ConsumerGroupMetadataValue),
    /// The subscribed topics, which Kafka wrote before 4.1. Only its tombstone is still written.
    Topics(ConsumerGroupPartitionMetadataKey, ConsumerGroupPartitionMetadataValue),
    /// A member and its subscription.
    Member(ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue),
    /// The epoch of the target assignment.
    TargetEpoch(ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue),
    /// A member's part of the target assignment.
    Target(ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue),
    /// A member's epoch, and the partitions that it owns.
    Assignment(ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue),
    /// The topics that match a regular expression.
    Regex(ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue),
}
