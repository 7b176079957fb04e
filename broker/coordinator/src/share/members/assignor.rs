//! Computes the target assignment of a share group (the rules of Kafka's `SimpleAssignor`). Topics with the same subscribers form
//! a pool. Each partition of a pool gets the same number of members: the fewest that give every member a partition.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use millrace_metadata::image::TopicsImage;

use super::group::ShareGroup;
use crate::consumer::{Partition, Partitions};

/// The name in ShareGroupDescribe.
pub(super) const NAME: &str = "simple";

/// The partitions of every member.
pub(super) fn assign(group: &ShareGroup, image: &TopicsImage) -> Vec<(Arc<str>, Partitions)> {
    let mut subscribers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (number, member) in group.members.values().enumerate() {
        for name in &member.subscription.subscribed_topic_names {
            subscribers.entry(name).or_default().push(number);
        }
    }
    let mut pools: BTreeMap<Vec<usize>, Vec<Partition>> = BTreeMap::new();
    for (name, members) in subscribers {
        if let Some(topic) = image.by_name(name) {
            pools.entry(members).or_default().extend(group.topics.assignable(topic));
        }
    }
    let mut targets: Vec<_> = group.members.keys().map(|id| (Arc::clone(id), Partitions::new())).collect();
    for (members, mut partitions) in pools.into_iter().filter(|(_, partitions)| !partitions.is_empty()) {
        // Neighbours belong to different topics, so that every member gets a share of a busy topic.
        partitions.sort_unstable_by_key(|(topic, index)| (*index, *topic));
        let numbers: HashMap<_, _> = partitions.iter().copied().zip(0..).collect();
        let previous = members.iter().map(|member| {
            group
                .target(&targets[*member].0)
                .filter_map(|partition| numbers.get(&partition).copied())
                .collect()
        });
        for (member, shares) in members.iter().zip(divide(partitions.len(), previous.collect())) {
            targets[*member].1.extend(shares.into_iter().map(|number| partitions[number]));
        }
    }
    targets
}

/// Divides the numbered partitions of a pool. Members keep their `previous` ones as far as the balance allows.
fn divide(partitions: usize, mut previous: Vec<BTreeSet<usize>>) -> Vec<BTreeSet<usize>> {
    let members = previous.len();
    let sharing = members.div_ceil(partitions);
    // Each member has `quota` partitions, and `extras` of them have one more.
    let (quota, mut extras) = (sharing * partitions / members, sharing * partitions % members);
    let (mut vacancies, mut shares) = (vec![sharing; partitions], vec![BTreeSet::new(); members]);
    let mut keep_one = |previous: &mut BTreeSet<usize>, shares: &mut BTreeSet<usize>| {
        let kept = std::iter::from_fn(|| previous.pop_first()).find(|partition| vacancies[*partition] > 0);
        let Some(partition) = kept else { return false };
        vacancies[partition] -= 1;
        shares.insert(partition)
    };
    for (previous, shares) in previous.iter_mut().zip(&mut shares) {
        while shares.len() < quota && keep_one(previous, shares) {}
    }
    for (previous, shares) in previous.iter_mut().zip(&mut shares) {
        if extras > 0 && keep_one(previous, shares) {
            extras -= 1;
        }
    }
    let mut by_load: BTreeSet<(usize, usize)> = shares.iter().map(BTreeSet::len).zip(0..).collect();
    for (partition, count) in vacancies.into_iter().enumerate() {
        let others = by_load.iter().filter(|(_, member)| !shares[*member].contains(&partition));
        for (load, member) in others.take(count).copied().collect::<Vec<_>>() {
            shares[member].insert(partition);
            by_load.remove(&(load, member));
            by_load.insert((load + 1, member));
        }
    }
    shares
}
