//! Chooses the voters of the metadata quorum, which elect the active controller. Has no side effects.

use std::fmt;

use millrace_protocol::Uuid;

use crate::kafka::cluster::Quorum;

/// A change of one voter (KIP-853), with its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VoterChange {
    Add(i32, Uuid),
    Remove(i32, Uuid),
}

impl fmt::Display for VoterChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(broker, _) => write!(f, "added broker {broker} to the controllers"),
            Self::Remove(broker, _) => write!(f, "removed broker {broker} from the controllers"),
        }
    }
}

/// The next change that makes the `wanted` nodes the voters. `None` if they are, or if no new voter is ready. Other voters are
/// removed when all wanted ones have a vote.
pub(crate) fn next_change(
    quorum: &Quorum,
    wanted: &[i32],
    is_ready: impl Fn(i32) -> bool,
) -> Option<VoterChange> {
    if let Some((broker, directory)) = quorum.replaced().find(|(broker, _)| is_ready(*broker)) {
        return Some(VoterChange::Remove(broker, directory));
    }
    let new: Vec<i32> = wanted.iter().copied().filter(|broker| !quorum.voters.contains_key(broker)).collect();
    let ready = new.iter().filter(|broker| is_ready(**broker));
    let ready = ready.filter_map(|broker| Some(VoterChange::Add(*broker, *quorum.directories.get(broker)?)));
    let ready: Vec<VoterChange> = ready.collect();
    // Voters that are down go first, and the active controller goes last, so that there is only one election.
    let unwanted = quorum.voters.iter().filter(|(broker, _)| !wanted.contains(broker));
    let unwanted = unwanted.max_by_key(|(broker, _)| (quorum.leader != Some(**broker), !is_ready(**broker)));
    // An even number of voters tolerates no more failures than one voter fewer, so voters are added in pairs, or in exchange for
    // others.
    let is_exchange = unwanted.is_some() && ready.len() == new.len();
    if !ready.is_empty() && (ready.len() > 1 || quorum.voters.len().is_multiple_of(2) || is_exchange) {
        return ready.first().copied();
    }
    unwanted.filter(|_| new.is_empty()).map(|(broker, directory)| VoterChange::Remove(*broker, *directory))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::broker_cluster::pools::voter_count;

    /// The id of a broker's directory, and of the one after its disk was replaced.
    fn directory(broker: i32, is_new: bool) -> Uuid {
        Uuid([u8::try_from(broker).unwrap() + if is_new { 101 } else { 1 }; 16])
    }

    /// A quorum with these voters, in a cluster with this many brokers.
    fn quorum(voters: impl IntoIterator<Item = i32>, brokers: i32) -> Quorum {
        let with_directory = |broker| (broker, directory(broker, false));
        Quorum {
            leader: Some(0),
            voters: voters.into_iter().map(with_directory).collect(),
            directories: (0..brokers).map(with_directory).collect(),
        }
    }

    /// Makes all changes, and returns the voters after each.
    fn change(mut quorum: Quorum, count: i32) -> Vec<Vec<i32>> {
        let mut steps = Vec::new();
        let wanted = Vec::from_iter(0..count);
        while let Some(change) = next_change(&quorum, &wanted, |_| true) {
            match change {
                VoterChange::Add(broker, directory) => {
                    assert_eq!(quorum.directories[&broker], directory);
                    assert_eq!(quorum.voters.insert(broker, directory), None);
                }
                VoterChange::Remove(broker, directory) => {
                    assert_eq!(quorum.voters.remove(&broker), Some(directory));
                }
            }
            steps.push(quorum.voters.keys().copied().collect());
        }
        assert!(quorum.has_voters(&wanted));
        steps
    }

    #[test]
    fn the_quorum_grows_and_shrinks_with_the_cluster() {
        assert_eq!([1, 2, 3, 4, 5, 100].map(voter_count), [1, 1, 3, 3, 5, 5]);
        assert_eq!(change(quorum([0], 3), 3), [vec![0, 1], vec![0, 1, 2]]);
        assert_eq!(change(quorum(0..3, 5), 5), [vec![0, 1, 2, 3], vec![0, 1, 2, 3, 4]]);
        assert_eq!(change(quorum(0..5, 5), 3), [vec![0, 1, 2, 3], vec![0, 1, 2]]);
        assert_eq!(change(quorum([0], 2), 1), Vec::<Vec<i32>>::new());
    }

    #[test]
    fn a_voter_with_a_new_disk_is_added_again() {
        let mut replaced = quorum(0..3, 3);
        replaced.directories.insert(1, directory(1, true));
        assert!(!replaced.has_voters(&[0, 1, 2]));
        assert_eq!(next_change(&replaced, &[0, 1, 2], |broker| broker != 1), None, "it is still starting");
        assert_eq!(change(replaced, 3), [vec![0, 2], vec![0, 1, 2]]);
    }

    #[test]
    fn the_number_of_voters_is_odd_while_brokers_are_missing() {
        let next = |quorum: &Quorum, count: i32, ready: &[i32]| {
            next_change(quorum, &Vec::from_iter(0..count), |broker| ready.contains(&broker))
                .map(|change| change.to_string())
        };
        let added = |broker| Some(format!("added broker {broker} to the controllers"));
        assert_eq!(next(&quorum([0], 3), 3, &[0, 1]), None);
        assert_eq!(next(&quorum([0], 2), 3, &[0, 1, 2]), None, "broker 2 has not copied the metadata yet");
        assert_eq!(next(&quorum([0], 3), 3, &[1, 2]), added(1));
        assert_eq!(next(&quorum([0, 1], 5), 5, &[0, 1, 2, 3]), added(2), "broker 4 is not scheduled");
        assert_eq!(next(&quorum(0..3, 5), 5, &[0, 1, 2, 3]), None);
        assert_eq!(next(&quorum([0, 2], 5), 5, &[0, 1, 2]), added(1), "its disk was replaced meanwhile");
    }
}
