//! The target assignments of `uniform` and `range`.

use proptest::prelude::*;

use super::*;

fn ranged(member: &str, topics: &str) -> Request {
    Request { server_assignor: Some("range".into()), ..joining(member, topics) }
}

fn listed(shard: &TestShard) -> Vec<String> {
    shard.targets().values().map(text).collect()
}

#[test]
fn range_gives_equal_partitions_of_each_topic_and_orders_static_members_first() {
    let mut shard = shard();
    for request in [ranged("a", "tu"), instance("2", ranged("b", "tu")), instance("1", ranged("c", "tu"))] {
        shard.ask(request);
    }
    assert_eq!(shard.described().assignor_name, "range");
    assert_eq!(listed(&shard), ["t3 u3", "t2 u2", "t0 t1 u0 u1"]);
    shard.ask(joining("d", "u"));
    shard.ask(joining("e", "u"));
    assert_eq!(listed(&shard), ["t3 u2", "t2 u1", "t0 t1 u0", "u3", ""]);
}

#[test]
fn the_most_popular_assignor_is_used() {
    let mut shard = shard();
    shard.ask(ranged("a", "t"));
    shard.ask(Request { server_assignor: Some("uniform".into()), ..joining("b", "t") });
    assert_eq!(shard.described().assignor_name, "uniform");
    shard.ask(Request { server_assignor: Some("range".into()), ..beat("b", 3) });
    let group = shard.described();
    assert_eq!((group.assignor_name.as_str(), group.assignment_epoch), ("range", 4));
}

#[test]
fn uniform_shares_each_topic() {
    let mut shard = shard();
    shard.ask(joining("a", "tu"));
    shard.ask(joining("b", "tu"));
    assert_eq!(listed(&shard), ["t0 t1 u0 u1", "t2 t3 u2 u3"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn uniform_moves_only_what_it_must(sizes in [1..30, 1..30], changes in prop::collection::vec(0..8_u8, 1..20)) {
        let mut shard = shard();
        shard.set_partitions('v', sizes[0]);
        shard.set_partitions('w', sizes[1]);
        let total = (sizes[0] + sizes[1]) as usize;
        shard.ask(joining("first", "vw"));
        for member in changes.iter().map(u8::to_string) {
            let before = shard.targets();
            let leaves = before.contains_key(&member);
            shard.consumer_heartbeat(if leaves { beat(&member, -1) } else { joining(&member, "vw") });
            shard.ask(joining("first", "vw"));
            let after = shard.targets();
            prop_assert_eq!(after.values().flatten().collect::<BTreeSet<_>>().len(), total);
            prop_assert_eq!(after.values().map(Partitions::len).sum::<usize>(), total);
            for (id, partitions) in &after {
                prop_assert!((total / after.len()..=total.div_ceil(after.len())).contains(&partitions.len()));
                match before.get(id) {
                    Some(old) if leaves => prop_assert!(partitions.is_superset(old)),
                    Some(old) => prop_assert!(partitions.is_subset(old)),
                    None => prop_assert_eq!(partitions.len(), total / after.len()),
                }
            }
        }
    }

    #[test]
    fn uniform_balances_different_subscriptions(sizes in [1..40, 1..40, 1..40], members in prop::collection::vec("[vwx]{1,3}", 1..12)) {
        let mut shard = shard();
        "vwx".chars().zip(sizes).for_each(|(topic, size)| shard.set_partitions(topic, size));
        for (id, topics) in members.iter().enumerate() {
            shard.ask(joining(&id.to_string(), topics));
        }
        let targets = shard.targets();
        let target = |id: usize| &targets[&id.to_string()];
        for topic in members.concat().chars() {
            let subscribers = || (0..members.len()).filter(|id| members[*id].contains(topic));
            let least = subscribers().map(|id| target(id).len()).min().unwrap();
            for index in 0..shard.partition_count(topic) {
                let owners: Vec<_> = (0..members.len()).filter(|id| target(*id).contains(&(topic, index))).collect();
                prop_assert!(owners.len() == 1 && members[owners[0]].contains(topic));
                prop_assert!(target(owners[0]).len() <= least + 1, "{targets:?}");
            }
        }
    }
}
