//! The keys of the records of Streams groups in `__consumer_offsets` (KIP-1071). Millrace does not read their values.

use bytes::Bytes;

use crate::Message;
use crate::messages::group_records::{
    ConsumerGroupMemberMetadataKey as MemberKey, GroupMetadataKey as GroupKey,
};
use crate::wire::{DecodeError, EncodeError, Reader, Writer};

/// The key of a record of a Streams group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamsKey {
    /// One of the constants.
    pub record_type: i16,
    /// The group, which is the application id.
    pub group_id: String,
    /// Set for the records of a member.
    pub member_id: Option<String>,
}

impl StreamsKey {
    /// `StreamsGroupMetadataKey`. Its tombstone deletes the group.
    pub const GROUP: i16 = 17;
    /// `StreamsGroupMemberMetadataKey`. Its tombstone removes the member.
    pub const MEMBER: i16 = 19;
    /// `StreamsGroupTargetAssignmentMetadataKey`.
    pub const TARGET_EPOCH: i16 = 20;
    /// `StreamsGroupTargetAssignmentMemberKey`.
    pub const TARGET_ASSIGNMENT: i16 = 21;
    /// `StreamsGroupCurrentMemberAssignmentKey`.
    pub const CURRENT_ASSIGNMENT: i16 = 22;
    /// `StreamsGroupTopologyKey`.
    pub const TOPOLOGY: i16 = 23;

    /// Decodes the key of a log record; `None` if it has another type.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn decode(key: Bytes) -> Result<Option<Self>, DecodeError> {
        let mut reader = Reader::new(key);
        let record_type = reader.read_i16()?;
        // These keys have the same fields as those of other groups.
        let (group_id, member_id) = match record_type {
            Self::GROUP | Self::TARGET_EPOCH | Self::TOPOLOGY => {
                (GroupKey::decode(&mut reader, 0)?.group, None)
            }
            Self::MEMBER | Self::TARGET_ASSIGNMENT | Self::CURRENT_ASSIGNMENT => {
                let key = MemberKey::decode(&mut reader, 0)?;
                (key.group_id, Some(key.member_id))
            }
            _ => return Ok(None),
        };
        Ok(Some(Self { record_type, group_id, member_id }))
    }

    /// The key of a log record.
    ///
    /// # Errors
    /// [`EncodeError`] if an id is too long.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        let (mut writer, group_id) = (Writer::default(), self.group_id.clone());
        writer.write_i16(self.record_type);
        match self.member_id.clone() {
            Some(member_id) => MemberKey { group_id, member_id }.encode(&mut writer, 0)?,
            None => GroupKey { group: group_id }.encode(&mut writer, 0)?,
        }
        writer.finish_in_memory()
    }
}
