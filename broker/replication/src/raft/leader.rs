//! What the leader of the quorum knows about the other replicas.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::messages::{Fetch, LogView, ReplicaKey};

/// A replica is forgotten after this time without a Fetch.
const FORGET_AFTER_MS: u64 = 300_000;

/// The state of a leader.
#[derive(Debug)]
pub(super) struct Leader {
    /// The offset of the LeaderChangeMessage, the first record of the epoch.
    pub(super) epoch_start: i64,
    /// This replica's records below this offset are on disk.
    pub(super) synced: i64,
    /// Unknown until a record of the epoch is committed.
    pub(super) high_watermark: Option<i64>,
    /// Fetches that wait for records or for a new high watermark, at most one for each replica.
    pub(super) waiting: Vec<WaitingFetch>,
    /// When BeginQuorumEpoch is sent to silent voters again.
    pub(super) announce_at: u64,
    /// When the leader resigns, unless a majority of the voters sends a Fetch.
    pub(super) resign_at: Option<u64>,
    elected_at: u64,
    /// Two processes can have the same node id. Neither may hide the progress of the other.
    replicas: BTreeMap<ReplicaKey, Progress>,
}

/// The last Fetch of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The replica.
    pub replica: ReplicaKey,
    /// It has all records below this offset on disk.
    pub end_offset: i64,
    /// Time of its last Fetch.
    pub fetched_at_ms: u64,
}

#[derive(Debug)]
pub(super) struct WaitingFetch {
    pub(super) id: u64,
    pub(super) fetch: Fetch,
    pub(super) respond_at: u64,
}

impl Leader {
    pub(super) fn new(epoch_start: i64, now: u64) -> Self {
        Self {
            epoch_start,
            synced: epoch_start,
            high_watermark: None,
            waiting: Vec::new(),
            announce_at: now,
            resign_at: None,
            elected_at: now,
            replicas: BTreeMap::new(),
        }
    }

    /// The next time when the leader has something to do.
    pub(super) fn deadline(&self) -> Option<u64> {
        let waiting = self.waiting.iter().map(|waiting| waiting.respond_at);
        let announce_at = self.resign_at.map(|_| self.announce_at);
        waiting.chain(self.resign_at).chain(announce_at).min()
    }

    /// Records that a replica sent a Fetch, and the end of its log if that agrees with the leader's log. Forgets other
    /// directories of its node that were silent for `silent_ms`, because the disk was replaced.
    pub(super) fn observe_fetch(
        &mut self,
        replica: ReplicaKey,
        end_offset: Option<i64>,
        silent_ms: u64,
        now: u64,
    ) {
        self.replicas.retain(|key, progress| {
            let is_replaced = key.id == replica.id && *key != replica;
            progress.fetched_at_ms + if is_replaced { silent_ms } else { FORGET_AFTER_MS } > now
        });
        let end_offset =
            end_offset.or(self.replicas.get(&replica).map(|known| known.end_offset)).unwrap_or(0);
        self.replicas.insert(replica, Progress { replica, end_offset, fetched_at_ms: now });
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &Progress> {
        self.replicas.values()
    }

    /// A key without a directory id matches the directory that has fetched last.
    pub(super) fn progress(&self, replica: &ReplicaKey) -> Option<&Progress> {
        self.replicas().filter(|known| known.replica.matches(replica)).max_by_key(|known| known.fetched_at_ms)
    }

    /// The offset up to which a majority of the voters has all records on disk.
    pub(super) fn majority_offset(&self, log: &impl LogView, own: &ReplicaKey) -> i64 {
        majority(log.voters().iter().map(|voter| {
            if voter.matches(own) {
                self.synced
            } else {
                self.progress(voter).map_or(0, |known| known.end_offset)
            }
        }))
    }

    /// The latest time at which a majority of `voters`, with this one, had sent a Fetch.
    pub(super) fn majority_fetched_at(&self, voters: &[ReplicaKey], own: &ReplicaKey, now: u64) -> u64 {
        majority(voters.iter().map(|voter| if voter.matches(own) { now } else { self.fetched_at(voter) }))
    }

    /// The time of a voter's last Fetch, or of the election.
    pub(super) fn fetched_at(&self, voter: &ReplicaKey) -> u64 {
        self.progress(voter).map_or(self.elected_at, |known| known.fetched_at_ms)
    }

    /// The other voters, the most complete log first.
    pub(super) fn successors(&self, log: &impl LogView, own: &ReplicaKey) -> Vec<ReplicaKey> {
        let mut others: Vec<_> = log.voters().iter().filter(|voter| !voter.matches(own)).copied().collect();
        others.sort_by_key(|voter| Reverse(self.progress(voter).map_or(0, |known| known.end_offset)));
        others
    }
}

/// The largest value that a majority has reached.
fn majority<T: Ord + Default + Copy>(values: impl Iterator<Item = T>) -> T {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable_by_key(|value| Reverse(*value));
    values.get(values.len() / 2).copied().unwrap_or_default()
}
