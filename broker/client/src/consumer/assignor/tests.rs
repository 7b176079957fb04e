//! Assignments of the assignors, compared with Kafka's.

use std::fmt::Write as _;
use std::io::Write as _;
use std::process::{Command, Stdio};

use millrace_tests::paths;
use proptest::prelude::*;

use super::*;

fn member(id: &str, topics: &[&str]) -> GroupMember {
    let mut topics: Vec<Arc<str>> = topics.iter().map(|topic| Arc::from(*topic)).collect();
    topics.sort();
    let subscription = Subscription { topics, ..Default::default() };
    GroupMember { id: id.to_owned(), instance_id: None, subscription }
}

fn counts(topics: &[(&str, i32)]) -> PartitionCounts {
    topics.iter().map(|(topic, count)| (Arc::from(*topic), *count)).collect()
}

fn names(assignment: &Assignment) -> Vec<String> {
    assignment
        .iter()
        .map(|partitions| {
            let mut names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
            names.sort();
            names.join(",")
        })
        .collect()
}

#[test]
fn range_and_round_robin_follow_the_order_of_members() {
    let members = [member("b", &["t", "u"]), member("a", &["t", "u"]), member("c", &["u"])];
    let counts = counts(&[("t", 3), ("u", 4), ("without-subscribers", 5)]);
    let range = assign(AssignorKind::Range, &counts, &members);
    assert_eq!(names(&range), ["t-2,u-2", "t-0,t-1,u-0,u-1", "u-3"]);
    let round_robin = assign(AssignorKind::RoundRobin, &counts, &members);
    assert_eq!(names(&round_robin), ["t-1,u-0,u-3", "t-0,t-2,u-2", "u-1"]);
    let mut with_static = members.clone();
    with_static[2].instance_id = Some("z".to_owned());
    let range = assign(AssignorKind::Range, &counts, &with_static);
    assert_eq!(names(&range)[2], "u-0,u-1", "static members come first");
}

#[test]
fn cooperative_members_get_a_partition_after_its_owner_has_revoked_it() {
    let counts = counts(&[("t", 4)]);
    let mut members = vec![member("a", &["t"]), member("b", &["t"])];
    members[0].subscription.owned = partitions(&Arc::from("t"), 4).collect();
    members[0].subscription.generation = Some(1);
    let assignment = assign(AssignorKind::CooperativeSticky, &counts, &members);
    assert_eq!(names(&assignment), ["t-0,t-1", ""]);
    members[0].subscription.owned.truncate(2);
    members.iter_mut().for_each(|member| member.subscription.generation = Some(2));
    let assignment = assign(AssignorKind::CooperativeSticky, &counts, &members);
    assert_eq!(names(&assignment), ["t-0,t-1", "t-2,t-3"]);
    // Both claim t-1 for the same generation: both have to revoke it.
    members[1].subscription.owned = vec![TopicPartition::new("t", 1)];
    let assignment = assign(AssignorKind::CooperativeSticky, &counts, &members);
    assert!(!assignment.concat().contains(&TopicPartition::new("t", 1)), "{assignment:?}");
    // The claim for the newer generation counts.
    members[1].subscription.generation = Some(3);
    let assignment = assign(AssignorKind::CooperativeSticky, &counts, &members);
    assert!(assignment[1].contains(&TopicPartition::new("t", 1)), "{assignment:?}");
}

#[test]
fn the_user_data_of_sticky_members_can_be_decoded() {
    let partitions = vec![TopicPartition::new("a", 1), TopicPartition::new("b", 0)];
    let last = |data: Bytes| {
        last_of_eager_member(&Subscription { user_data: Some(data), ..Subscription::default() })
    };
    let data = user_data(AssignorKind::Sticky, Some(&(partitions.clone(), 7))).unwrap();
    assert_eq!(last(data.clone()), (partitions.clone(), 7));
    assert_eq!(last(data.slice(..data.len() - 4)), (partitions, NO_GENERATION), "version 0");
    assert_eq!(last(data.slice(..data.len() - 7)), (Vec::new(), NO_GENERATION), "truncated");
    let data = user_data(AssignorKind::CooperativeSticky, Some(&(Vec::new(), 3)));
    let subscription = Subscription { user_data: data, ..Subscription::default() };
    assert_eq!(last_of_cooperative_member(&subscription).1, 3);
}

proptest! {
    #[test]
    fn invalid_user_data_is_harmless(data: Vec<u8>) {
        let length = data.len();
        let subscription = Subscription { user_data: Some(data.into()), ..Subscription::default() };
        prop_assert!(last_of_eager_member(&subscription).0.len() <= length / 4);
    }
}

/// A group after some rebalances. Members have left, missed a generation or lost a partition since.
fn random_group(random: &mut fastrand::Rng, kind: AssignorKind) -> (PartitionCounts, Vec<GroupMember>) {
    let topics: Vec<String> = (0..random.usize(1..6)).map(|number| format!("topic-{number}")).collect();
    let counts: PartitionCounts =
        topics.iter().map(|topic| (Arc::from(topic.as_str()), random.i32(0..9))).collect();
    let has_same_topics = random.bool();
    let mut members: Vec<GroupMember> = (0..random.usize(1..24))
        .map(|_| {
            let always = random.usize(..topics.len());
            let subscribed: Vec<&str> = topics
                .iter()
                .enumerate()
                .filter(|(index, _)| has_same_topics || *index == always || random.u8(0..3) > 0)
                .map(|(_, topic)| topic.as_str())
                .collect();
            let mut new = member(&format!("consumer-{:08x}", random.u32(..)), &subscribed);
            new.instance_id = (random.u8(0..4) == 0).then(|| format!("static-{:016x}", random.u64(..)));
            new
        })
        .collect();
    for generation in 1..random.i32(1..4) {
        let assignment = assign(kind, &counts, &members);
        for (member, mut partitions) in members.iter_mut().zip(assignment) {
            if random.u8(0..5) == 0 {
                continue;
            }
            if random.u8(0..5) == 0 {
                partitions.pop();
            }
            let last = (partitions, generation);
            member.subscription.user_data = user_data(kind, Some(&last));
            member.subscription.generation = Some(generation);
            if kind == AssignorKind::CooperativeSticky {
                member.subscription.owned = last.0;
            }
        }
        if members.len() > 2 && random.bool() {
            members.swap_remove(random.usize(..members.len()));
        }
    }
    (counts, members)
}

/// A case in the format of the oracle.
fn line(kind: AssignorKind, counts: &PartitionCounts, members: &[GroupMember]) -> String {
    let or_none = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let exists =
        |topic: &Arc<str>, count: i32| count > 0 && members.iter().any(|member| member.subscribes_to(topic));
    let topics: Vec<String> = counts
        .iter()
        .filter(|(topic, count)| exists(topic, **count))
        .map(|(topic, count)| format!("{topic}={count}"))
        .collect();
    let mut line = format!("{}|{}", kind.name(), or_none(topics.join(" ")));
    for member in members {
        let subscription = &member.subscription;
        let hex = |data: &Bytes| data.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        write!(
            line,
            "|{};{};{};{};{};{}",
            member.id,
            member.instance_id.as_deref().unwrap_or("-"),
            subscription.generation.unwrap_or(-1),
            or_none(subscription.user_data.as_ref().map_or(String::new(), hex)),
            or_none(subscription.topics.join(",")),
            or_none(subscription.owned.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")),
        )
        .unwrap();
    }
    line
}

/// The results of Kafka's assignors.
fn kafka_assignors(libs: &std::path::Path, cases: &str) -> Vec<String> {
    let oracle = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/oracle/Assignors.java");
    let mut java = Command::new("java")
        .args(["-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-cp"])
        .arg(libs.join("*"))
        .arg(oracle)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = java.stdin.take().unwrap();
    let cases = cases.to_owned();
    let writer = std::thread::spawn(move || stdin.write_all(cases.as_bytes()).unwrap());
    let output = java.wait_with_output().unwrap();
    writer.join().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

/// How many partitions stay with the member that had them.
fn kept(kind: AssignorKind, members: &[GroupMember], assignment: &[String]) -> usize {
    let last = match kind {
        AssignorKind::Sticky => last_owners(members, last_of_eager_member),
        _ => last_owners(members, last_of_cooperative_member),
    };
    let keeps = |(partition, (_, owner)): &(&TopicPartition, &(i32, Option<usize>))| {
        let name = partition.to_string();
        owner.is_some_and(|owner| assignment[owner].split(',').any(|assigned| assigned == name))
    };
    last.iter().filter(keeps).count()
}

/// Each partition has one subscriber, and no member can get one from a member that has at least two more.
fn assert_balanced(counts: &PartitionCounts, members: &[GroupMember], assignment: &Assignment) {
    let mut assigned = assignment.concat();
    assigned.sort();
    let has_subscriber = |topic: &Arc<str>| members.iter().any(|member| member.subscribes_to(topic));
    let existing = counts.iter().filter(|(topic, _)| has_subscriber(topic));
    let expected: Vec<_> = existing.flat_map(|(topic, count)| partitions(topic, *count)).collect();
    assert_eq!(assigned, expected);
    for (member, mine) in members.iter().zip(assignment) {
        assert!(mine.iter().all(|partition| member.subscribes_to(&partition.topic)));
        for others in assignment.iter().filter(|others| others.len() > mine.len() + 1) {
            assert!(!others.iter().any(|partition| member.subscribes_to(&partition.topic)), "{assignment:?}");
        }
    }
}

/// `range` and `roundrobin` return the same as Kafka's assignors. The sticky ones are balanced and, if all
/// members have the same topics, move no more partitions than Kafka's.
#[test]
fn plans_are_at_least_as_good_as_those_of_kafka() {
    let Some(libs) = paths::kafka_libs() else {
        return paths::missing_tool("Kafka");
    };
    let seed = std::env::var("SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let kinds = [
        AssignorKind::Range,
        AssignorKind::RoundRobin,
        AssignorKind::Sticky,
        AssignorKind::CooperativeSticky,
    ];
    let cases: Vec<_> = (0..2_000)
        .map(|number| {
            let kind = kinds[number % kinds.len()];
            (kind, random_group(&mut random, kind))
        })
        .collect();
    let text: String =
        cases.iter().map(|(kind, (counts, members))| line(*kind, counts, members) + "\n").collect();
    let results = kafka_assignors(&libs, &text);
    assert_eq!(results.len(), cases.len());
    for ((kind, (counts, members)), theirs) in cases.iter().zip(&results) {
        let assignment = assign(*kind, counts, members);
        let ours = names(&assignment);
        let theirs: Vec<String> = theirs
            .split(' ')
            .map(|member| member.split_once('=').unwrap_or_else(|| panic!("{theirs}")).1.to_owned())
            .collect();
        let case = line(*kind, counts, members);
        match kind {
            AssignorKind::Range | AssignorKind::RoundRobin => assert_eq!(ours, theirs, "{case}"),
            AssignorKind::Sticky => assert_balanced(counts, members, &assignment),
            AssignorKind::CooperativeSticky => {
                assert_balanced(
                    counts,
                    members,
                    &sticky(counts, members, &last_owners(members, last_of_cooperative_member)),
                );
            }
        }
        let has_same_topics =
            members.iter().all(|member| member.subscription.topics == members[0].subscription.topics);
        if has_same_topics {
            assert!(
                kept(*kind, members, &ours) >= kept(*kind, members, &theirs),
                "{case}: {ours:?} {theirs:?}"
            );
        }
    }
}
