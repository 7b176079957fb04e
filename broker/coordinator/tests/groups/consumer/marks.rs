//! The marks of partitions without a commit. `tests/python/durability/test_groups.py` has real clients.

use millrace_coordinator::{Commit, MarkTime, Start, TopicPositions};
use millrace_monitoring::groups::{History, judge};
use millrace_protocol::groups::{GroupVerdict, Verdict};
use millrace_protocol::messages::offset_fetch::OffsetFetchRequestGroup;

use super::*;

fn update(shard: &mut TestShard) {
    for record in shard.inner.update_topics(shard.now()) {
        shard.inner.replay_topic(&record);
    }
}

fn positions(shard: &TestShard) -> TopicPositions<'_> {
    shard.inner.positions_in(&shard.image, "g", "t").unwrap()
}

fn join(shard: &mut TestShard) -> i32 {
    let epoch = shard.consumer_heartbeat(joining("a", "t")).member_epoch;
    update(shard);
    epoch
}

fn leave(shard: &mut TestShard) {
    shard.consumer_heartbeat(beat("a", -1));
    update(shard);
}

fn mark(shard: &mut TestShard, ends: [i64; 4], time: MarkTime) {
    let logs = (0..).zip(ends.map(|end| 0..end)).collect();
    let record = positions(shard).store_marks(&logs, time).unwrap();
    shard.inner.replay_topic(&record);
}

/// A group whose member has this epoch. Only partition 3 was empty.
fn marked(time: MarkTime) -> (TestShard, i32) {
    let mut shard = shard();
    let epoch = join(&mut shard);
    mark(&mut shard, [50, 50, 50, 0], time);
    (shard, epoch)
}

/// Commits in partition 0.
fn commit(shard: &mut TestShard, member: &str, epoch: i32, offset: i64) {
    commit_in(shard, member, epoch, 0, offset);
}

fn commit_in(shard: &mut TestShard, member: &str, epoch: i32, index: i32, offset: i64) {
    let mut commit = crate::support::commit("g", member, epoch, &[("t", index, offset)]);
    commit.request.topics[0].topic_id = topic_id('t');
    let commit = Commit { api_version: 9, ..commit };
    assert_eq!(shard.commit_request(commit), [ErrorCode::NONE]);
    update(shard);
}

/// The verdict of a new coordinator after two minutes without a change.
fn verdict(shard: &TestShard, ends: [i64; 4]) -> GroupVerdict {
    let mut sample = shard.inner.sample(&shard.image, "g", &BTreeSet::new(), shard.now());
    for (partition, end) in sample.topics[0].partitions.iter_mut().zip(ends) {
        partition.readable = Some(partition.committed.unwrap_or(0)..end);
    }
    let mut history = History::default();
    for _ in 0..8 {
        judge(&mut history, &sample, None);
        sample.now_ms += 15_000;
    }
    judge(&mut history, &sample, None)
}

fn endangered(shard: &TestShard) -> Vec<i32> {
    verdict(shard, [60, 60, 50, 10]).endangered().map(|(_, partition, _)| partition).collect()
}

#[test]
fn a_commit_protects_the_partitions_that_were_empty_unless_the_setting_is_off() {
    let (mut shard, epoch) = marked(MarkTime::BeforeAnswer);
    assert!(!positions(&shard).start(3).is_first_record());
    assert_eq!(endangered(&shard), [0, 1, 3]);

    commit(&mut shard, "a", epoch, 55);
    assert_eq!(positions(&shard).describe().from_start, [3]);
    let starts = BTreeMap::from([(1, 58), (3, 7)]);
    assert_eq!(
        positions(&shard).settle(&starts, &BTreeMap::new(), shard.now()).unwrap().1,
        7,
        "lost records"
    );
    assert_eq!(endangered(&shard), [1]);

    shard.inner.set_reads_added_partitions(false);
    assert!(!positions(&shard).start(3).is_first_record());
    assert_eq!(endangered(&shard), [1, 3]);
}

#[test]
fn a_group_cannot_block_the_growth_of_a_topic_in_which_it_has_no_commit() {
    let others = |shard: &TestShard| Some(shard.inner.describe_reader(&shard.image, "g", "t")?.other_topics);
    let mut shard = shard();
    let epoch = shard.consumer_heartbeat(joining("a", "tu")).member_epoch;
    update(&mut shard);
    assert_eq!(others(&shard), None);
    commit(&mut shard, "a", epoch, 5);
    assert_eq!(others(&shard).unwrap(), ["u"]);
}

#[test]
fn only_the_first_commit_of_a_member_below_a_timely_mark_proves_that_it_reads_history() {
    let (mut shard, epoch) = marked(MarkTime::BeforeAnswer);
    commit(&mut shard, "a", epoch, 20);
    commit(&mut shard, "a", epoch, 50);
    assert_eq!(endangered(&shard), [0; 0]);
    assert_eq!(verdict(&shard, [50, 50, 50, 0]).verdict(), Verdict::Stalled);

    let (mut shard, epoch) = marked(MarkTime::AfterStart);
    commit(&mut shard, "a", epoch, 20);
    assert_eq!(endangered(&shard), [1]);

    let (mut shard, epoch) = marked(MarkTime::BeforeAnswer);
    commit_in(&mut shard, "a", epoch, 2, 50);
    leave(&mut shard);
    commit(&mut shard, "", -1, 10);
    shard.advance(ASSIGNMENT_INTERVAL_MS);
    let epoch = join(&mut shard);
    commit(&mut shard, "a", epoch, 20);
    assert_eq!(endangered(&shard), [1]);
}

#[test]
fn records_that_arrive_while_a_member_starts_count_only_after_a_commit_among_them() {
    for (first_commit, expected) in [(60, Verdict::KeepingUp), (52, Verdict::Stalled)] {
        let (mut shard, epoch) = marked(MarkTime::BeforeAnswer);
        mark(&mut shard, [55, 51, 50, 1], MarkTime::AfterStart);
        commit(&mut shard, "a", epoch, first_commit);
        commit(&mut shard, "a", epoch, 60);
        assert_eq!(verdict(&shard, [60, 51, 50, 1]).verdict(), expected);
        assert_eq!(verdict(&shard, [60, 51, 51, 1]).verdict(), Verdict::Stalled);
    }
}

#[test]
fn a_group_without_commits_keeps_its_marks_for_an_hour_unless_it_is_deleted() {
    for (minutes, is_deleted, is_kept) in [(59, false, true), (71, false, false), (0, true, false)] {
        let (mut shard, _) = marked(MarkTime::BeforeAnswer);
        leave(&mut shard);
        if is_deleted {
            shard.send(Input::DeleteGroups(vec!["g".to_owned()]));
        }
        shard.advance(minutes * 60_000);
        update(&mut shard);

        join(&mut shard);
        assert_eq!(positions(&shard).lacks_mark(3, MarkTime::BeforeAnswer), !is_kept);
        assert!(positions(&shard).lacks_mark(0, MarkTime::BeforeAnswer), "the new member starts elsewhere");
    }
}

#[test]
fn marks_expire_with_the_offsets() {
    let (mut shard, epoch) = marked(MarkTime::BeforeAnswer);
    commit(&mut shard, "a", epoch, 55);
    leave(&mut shard);
    shard.wall_clock_offset_ms = Settings::default().unread_offsets_retention_ms;
    shard.advance(600_000);
    update(&mut shard);

    join(&mut shard);
    assert!(positions(&shard).lacks_mark(3, MarkTime::BeforeAnswer));
}

#[test]
fn a_topic_gets_no_marks_that_would_exceed_a_record() {
    let mut shard = shard();
    shard.set_partitions('t', 100);
    join(&mut shard);
    shard.inner.set_record_bytes_max(2000);
    assert!(!positions(&shard).lacks_mark(0, MarkTime::BeforeAnswer));
}

// Unlike in Kafka: An empty group without offsets expires only after an hour. Assumption: Its members have crashed or hung on
// their first record, and you want to find it in the meantime.
#[test]
fn the_records_of_a_group_that_has_left_without_a_commit_stay_visible_for_an_hour() {
    let mut shard = shard();
    join(&mut shard);
    leave(&mut shard);
    for _ in 0..5 {
        shard.advance(600_000);
        update(&mut shard);
    }
    assert_eq!(
        (shard.inner.group_ids().count(), positions(&shard).describe().start_unknown),
        (1, vec![0, 1, 2, 3])
    );
    assert_eq!(verdict(&shard, [200, 0, 0, 0]).verdict(), Verdict::NoOffsets);
    assert_eq!(verdict(&shard, [0; 4]).verdict(), Verdict::Unused);

    for _ in 0..3 {
        shard.advance(600_000);
        update(&mut shard);
    }
    assert_eq!((shard.inner.group_ids().count(), shard.inner.positions(&shard.image, "g").count()), (0, 0));
}

#[test]
fn each_start_has_its_reason() {
    fn list(shard: &mut TestShard) {
        shard.change_metadata(&[MetadataRecord::Config(ConfigRecord {
            resource_type: 32,
            resource_name: "g".into(),
            name: "consumer.earliest.topics".into(),
            value: Some("t".into()),
        })]);
    }
    fn reset(shard: &mut TestShard, offset: i64) {
        leave(shard);
        commit(shard, "", -1, offset);
    }
    type Change = fn(&mut TestShard);
    use Start::{Added, Listed, NewTopic, OffsetReset, WasEmpty};

    // The group has a commit at 55 in partition 0. Partition 1 had records, 3 was empty, and 4 is added.
    let rows: [(&str, Change, _); 7] = [
        ("running", |_| {}, [OffsetReset, WasEmpty(0), Added]),
        ("stopped", leave, [OffsetReset, WasEmpty(0), Added]),
        ("listed", list, [Listed, Listed, Added]),
        ("setting is off", |shard| shard.inner.set_reads_added_partitions(false), [OffsetReset; 3]),
        (
            "never commits",
            |shard| {
                let record = positions(shard).end_protection().unwrap();
                shard.inner.replay_topic(&record);
            },
            [OffsetReset; 3],
        ),
        ("reset backwards", |shard| reset(shard, 0), [OffsetReset, WasEmpty(0), Added]),
        ("reset to the end", |shard| reset(shard, 155), [OffsetReset, WasEmpty(0), Added]),
    ];
    for (case, change, expected) in rows {
        let (mut shard, epoch) = marked(MarkTime::BeforeAnswer);
        assert_eq!(positions(&shard).start(3), OffsetReset, "before the first commit");
        commit(&mut shard, "a", epoch, 55);
        shard.set_partitions('t', 5);
        change(&mut shard);
        assert_eq!([1, 3, 4].map(|index| positions(&shard).start(index)), expected, "{case}");
    }

    let mut shard = TestShard::new();
    join(&mut shard);
    shard.set_partitions('t', 2);
    update(&mut shard);
    reset(&mut shard, 0);
    commit(&mut shard, "", -1, 100);
    assert_eq!(positions(&shard).start(1), NewTopic, "an awaited topic, also after a reset");
    assert_eq!([NewTopic, WasEmpty(7), Added].map(Start::first_log_start), [Some(0), Some(7), None]);
}

// Unlike in Kafka: The offsets of a stopped group include partitions without a commit. Assumption: A tool that resets all of
// them also means the partitions that the group would otherwise read from their start.
#[test]
fn all_offsets_of_a_stopped_group_include_the_partitions_that_were_empty() {
    let all_offsets = |shard: &TestShard| {
        let request = OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
        let mut response = shard.inner.fetch_offsets(&request);
        shard.inner.add_empty_partitions(&shard.image, &mut response);
        let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
        Vec::from_iter(partitions.map(|partition| (partition.partition_index, partition.committed_offset)))
    };
    let (mut shard, epoch) = marked(MarkTime::BeforeAnswer);
    commit(&mut shard, "a", epoch, 55);
    shard.set_partitions('t', 5);
    assert_eq!(all_offsets(&shard), [(0, 55)], "a running member may have started after the mark");

    leave(&mut shard);
    assert_eq!(all_offsets(&shard), [(0, 55), (3, 0)]);
    commit_in(&mut shard, "", -1, 3, 100);
    assert_eq!(all_offsets(&shard), [(0, 55), (3, 100)]);
    assert_eq!(positions(&shard).describe().from_start, [4]);
}

#[test]
fn a_late_first_commit_replays_nothing() {
    let (mut shard, epoch) = marked(MarkTime::BeforeAnswer);
    let record = positions(&shard).end_protection().unwrap();
    shard.inner.replay_topic(&record);
    commit(&mut shard, "a", epoch, 55);
    assert!(!positions(&shard).start(3).is_first_record());
}

#[test]
fn all_partitions_of_an_awaited_topic_count_as_added_unless_it_is_a_copy() {
    let config = |resource_type, resource_name: String, name: &str, value: String| {
        MetadataRecord::Config(ConfigRecord {
            resource_type,
            resource_name,
            name: name.into(),
            value: Some(value),
        })
    };
    let mirror = millrace_metadata::config::MirrorState::new("source".into(), String::new(), 2);
    let restore = format!("object.storage.restore/{}", topic_id('t'));
    let origins = [
        (Vec::new(), vec![0, 1]),
        (vec![config(2, "t".into(), "mirror.state", mirror.to_string())], Vec::new()),
        (
            vec![
                config(8, restore.clone(), "origin.backup", "daily".into()),
                config(8, restore, "origin.topic", topic_id('u').to_string()),
            ],
            Vec::new(),
        ),
    ];
    for (origin, from_start) in origins {
        let mut shard = TestShard::new();
        join(&mut shard);
        shard.change_metadata(&origin);
        shard.set_partitions('t', 2);
        update(&mut shard);
        assert_eq!(positions(&shard).describe().from_start, from_start);
        assert_eq!(positions(&shard).store_as_new(&shard.image), None);
    }
}

#[test]
fn a_group_that_has_left_awaits_no_topic() {
    let mut shard = TestShard::new();
    join(&mut shard);
    leave(&mut shard);
    shard.set_partitions('t', 2);
    shard.advance(ASSIGNMENT_INTERVAL_MS);
    join(&mut shard);
    assert_eq!(positions(&shard).describe().start_unknown, [0, 1]);
}

#[test]
fn an_awaited_topic_stays_new_for_an_hour_after_a_crash_without_a_commit() {
    for (minutes, from_start) in [(1, vec![0, 1]), (71, Vec::new())] {
        let mut shard = TestShard::new();
        join(&mut shard);
        shard.set_partitions('t', 2);
        update(&mut shard);
        leave(&mut shard);
        shard.advance(minutes * 60_000);
        update(&mut shard);

        join(&mut shard);
        assert_eq!(positions(&shard).describe().from_start, from_start);
    }
}

#[test]
fn a_shard_awaits_only_valid_names_and_at_most_a_thousand() {
    let mut shard = TestShard::new();
    let mut records_after_joining = |member, names: Vec<String>| {
        shard.consumer_heartbeat(Request { subscribed_topic_names: Some(names), ..joining(member, "") });
        let records = shard.inner.update_topics(shard.now());
        for record in &records {
            shard.inner.replay_topic(record);
        }
        records.len()
    };
    assert_eq!(records_after_joining("a", vec!["no name".to_owned(), "x".repeat(250)]), 0);
    assert_eq!(records_after_joining("b", (0..1001).map(|index| format!("t{index}")).collect()), 1000);
    assert_eq!(records_after_joining("c", vec!["another".to_owned()]), 0);
}
