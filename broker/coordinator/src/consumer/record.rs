//! The records of consumer groups in `__consumer_offsets`.

use millrace_protocol::messages::group_records as r;

use crate::record::record_enum;

record_enum! {
    /// A record of a consumer group. Without a value it is a tombstone.
    ConsumerRecord {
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
}
