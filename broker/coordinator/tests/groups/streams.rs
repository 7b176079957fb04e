//! Streams groups that Apache Kafka has written.

use bytes::Bytes;
use millrace_coordinator::{GroupRecord, Input, Outcome, Settings};
use millrace_protocol::StreamsKey;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::list_groups::ListGroupsRequest;

use crate::support::{Join, TestShard};

/// A shard that has loaded the group `g` with an offset, and with a member that may have left.
fn loaded(has_left: bool) -> TestShard {
    let record = |key: &'static [u8], value: Option<&'static [u8]>| {
        let (key, value) = (Bytes::from_static(key), value.map(Bytes::from_static));
        let record = GroupRecord::decode(key.clone(), value.clone()).unwrap().unwrap();
        assert_eq!(record.encode().unwrap(), (key, value));
        record
    };
    let mut shard = TestShard::new();
    assert!(shard.commit_offset("g", "", -1, 7).is_ok());
    let member = b"\0\x13\0\x01g\0\x01m";
    let mut records = vec![record(member, Some(b"member")), record(b"\0\x11\0\x01g", Some(b"group"))];
    records.extend(has_left.then(|| record(member, None)));
    shard.commit(Outcome { records, ..Outcome::default() });
    shard.restart();
    shard
}

fn listed(shard: &TestShard) -> Vec<String> {
    let groups = shard.inner.list_groups(&ListGroupsRequest::default());
    groups.iter().map(|group| format!("{} {}", group.group_type, group.group_state)).collect()
}

fn offset(shard: &TestShard) -> Option<i64> {
    shard.inner.committed_state().offset("g", "t", 0).map(|committed| committed.offset)
}

/// The types of the tombstones of Streams groups at the start of `records`.
fn tombstones(records: &[GroupRecord]) -> Vec<i16> {
    let types = records.iter().map_while(|record| match record {
        GroupRecord::Streams(StreamsKey { record_type, .. }, None) => Some(*record_type),
        _ => None,
    });
    types.collect()
}

mod long {
    use super::*;

    #[test]
    fn a_group_with_members_never_expires() {
        let mut shard = loaded(false);
        let written = shard.log.len();
        shard.advance(2 * Settings::default().offsets_retention_ms);
        assert_eq!((listed(&shard), offset(&shard)), (vec!["streams NotReady".to_owned()], Some(7)));
        assert_eq!(shard.log.len(), written);
    }

    #[test]
    fn an_empty_group_expires_with_its_offsets() {
        let (mut shard, settings) = (loaded(true), Settings::default());
        let written = shard.log.len();
        shard.advance(settings.offsets_retention_ms - 1);
        assert_eq!((listed(&shard), offset(&shard)), (vec!["streams Empty".to_owned()], Some(7)));
        shard.advance(settings.offsets_retention_check_interval_ms + 1);
        assert_eq!(tombstones(&shard.log[written..]), [20, 17, 23]);
        shard.restart();
        assert_eq!((listed(&shard), offset(&shard)), (Vec::new(), None));
    }

    #[test]
    fn the_group_ends_before_its_id_is_deleted_or_gets_another_kind() {
        type End = fn(&mut TestShard);
        let delete: End = |shard| {
            shard.send(Input::DeleteGroups(vec!["g".to_owned()]));
        };
        let classic: End = |shard| drop(shard.stable_pair(&Join::new()));
        let consumer: End = |shard| {
            let response = shard.consumer_heartbeat(ConsumerGroupHeartbeatRequest {
                group_id: "g".to_owned(),
                member_id: "a".to_owned(),
                rebalance_timeout_ms: 30_000,
                subscribed_topic_names: Some(vec!["t".to_owned()]),
                topic_partitions: Some(Vec::new()),
                ..Default::default()
            });
            assert!(response.error_code.is_ok(), "{response:?}");
        };
        for (end, kind) in [(delete, None), (classic, Some("classic")), (consumer, Some("consumer"))] {
            let mut shard = loaded(false);
            let written = shard.log.len();
            end(&mut shard);
            assert_eq!(tombstones(&shard.log[written..]), [22, 21, 20, 19, 17, 23], "{kind:?}");
            shard.restart();
            assert_eq!(listed(&shard).first().and_then(|group| group.split(' ').next()), kind);
            assert_eq!(offset(&shard), kind.map(|_| 7));
        }
    }
}
