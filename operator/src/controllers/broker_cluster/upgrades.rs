//! A new release of the operator may change the pods of all clusters. Clusters are restarted one after
//! another: each one waits until the one before is ready again.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::plan::roll::{Step, Upgrade};
use crate::kubernetes::error::ReconcileError;
use crate::model::resource::ObjectKey;

#[derive(Debug, Default)]
pub(crate) struct Upgrades(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// All clusters were listed, so that `in_progress` is complete.
    is_complete: bool,
    /// Clusters that were restarted and are not ready yet.
    in_progress: BTreeSet<ObjectKey>,
    waiting: BTreeSet<ObjectKey>,
}

impl Upgrades {
    /// Adds an upgrade that the status of a cluster reports. Ignored when all clusters are known, because the
    /// status may be old.
    pub(crate) fn resume(&self, cluster: &ObjectKey) {
        let mut state = self.0.lock();
        if !state.is_complete {
            state.in_progress.insert(cluster.clone());
        }
    }

    /// Allows upgrades. To be called when all clusters are known.
    pub(crate) fn start(&self) {
        self.0.lock().is_complete = true;
    }

    /// Starts the upgrade of a cluster if possible. Returns `None` if the cluster can be upgraded, but did
    /// not work before: then the others do not wait for it.
    pub(crate) fn begin(
        &self,
        cluster: &ObjectKey,
        is_ready: bool,
    ) -> Result<Option<Upgrade>, ReconcileError> {
        let mut state = self.0.lock();
        if !state.is_complete {
            return Err(ReconcileError::busy());
        }
        if let Some(other) = state.in_progress.iter().find(|other| *other != cluster).cloned() {
            state.waiting.insert(cluster.clone());
            return Ok(Some(Upgrade::WaitingFor(other)));
        }
        if is_ready {
            state.in_progress.insert(cluster.clone());
        }
        Ok(state.in_progress.contains(cluster).then_some(Upgrade::InProgress))
    }

    /// Lets other clusters go on while the topics of this one block its next `step`. Afterwards, the cluster waits for its turn
    /// again. A broker that is not ready stops all upgrades, because the release may be the cause. Returns the clusters that can
    /// go on.
    pub(crate) fn follow_roll(
        &self,
        cluster: &ObjectKey,
        upgrade: &mut Option<Upgrade>,
        step: &mut Step,
        is_ready: bool,
    ) -> Result<BTreeSet<ObjectKey>, ReconcileError> {
        match (&*upgrade, &*step) {
            (Some(Upgrade::InProgress), Step::Blocked(_)) if is_ready => {
                *upgrade = Some(Upgrade::Blocked);
                return Ok(self.finish(cluster));
            }
            (Some(Upgrade::Blocked), Step::Done) => *upgrade = None,
            (Some(Upgrade::Blocked), Step::Restart(_)) if is_ready => match self.begin(cluster, true)? {
                Some(Upgrade::WaitingFor(other)) => {
                    *step =
                        Step::Wait(format!("waiting until BrokerCluster {other} is ready after its upgrade"));
                }
                begun => *upgrade = begun,
            },
            _ => {}
        }
        Ok(BTreeSet::new())
    }

    pub(crate) fn is_in_progress(&self, cluster: &ObjectKey) -> bool {
        self.0.lock().in_progress.contains(cluster)
    }

    /// The cluster is ready or deleted. Returns the clusters that waited for it.
    pub(crate) fn finish(&self, cluster: &ObjectKey) -> BTreeSet<ObjectKey> {
        let mut state = self.0.lock();
        if state.in_progress.remove(cluster) { std::mem::take(&mut state.waiting) } else { BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new("shop", name)
    }

    #[test]
    fn the_next_cluster_waits_until_the_one_before_is_ready() {
        let (upgrades, waiting) = (Upgrades::default(), || Some(Upgrade::WaitingFor(key("a"))));
        let begin = |name: &str, is_ready| upgrades.begin(&key(name), is_ready).unwrap();
        assert!(upgrades.begin(&key("a"), true).is_err(), "another cluster may be in progress");
        upgrades.start();
        assert_eq!(begin("a", true), Some(Upgrade::InProgress));
        assert_eq!((begin("b", true), begin("c", false)), (waiting(), waiting()));
        assert_eq!(begin("a", false), Some(Upgrade::InProgress), "a newer release may repair it");
        assert_eq!(upgrades.finish(&key("b")), BTreeSet::new());
        assert_eq!(upgrades.finish(&key("a")), [key("b"), key("c")].into());
        assert_eq!((begin("c", false), begin("b", true)), (None, Some(Upgrade::InProgress)));
    }

    #[test]
    fn other_clusters_go_on_while_topics_block_an_upgrade() {
        let upgrades = Upgrades::default();
        upgrades.start();
        let mut upgrade = upgrades.begin(&key("a"), true).unwrap();
        let mut follow = |mut step: Step, is_ready| {
            let released = upgrades.follow_roll(&key("a"), &mut upgrade, &mut step, is_ready).unwrap();
            (upgrade.clone().unwrap(), step, released.len())
        };
        let blocked = || Step::Blocked(String::new());
        assert_eq!(upgrades.begin(&key("b"), true).unwrap(), Some(Upgrade::WaitingFor(key("a"))));
        assert_eq!(follow(blocked(), false), (Upgrade::InProgress, blocked(), 0), "a broker fails");
        assert_eq!(follow(blocked(), true), (Upgrade::Blocked, blocked(), 1));
        assert_eq!(upgrades.begin(&key("b"), true).unwrap(), Some(Upgrade::InProgress));
        assert!(matches!(follow(Step::Restart(1), true), (Upgrade::Blocked, Step::Wait(_), 0)));
        assert_eq!(upgrades.finish(&key("b")), [key("a")].into());
        assert_eq!(follow(Step::Restart(1), true), (Upgrade::InProgress, Step::Restart(1), 0));
    }

    #[test]
    fn an_upgrade_continues_after_a_restart_of_the_operator() {
        let upgrades = Upgrades::default();
        upgrades.resume(&key("a"));
        upgrades.start();
        assert_eq!(upgrades.begin(&key("b"), true).unwrap(), Some(Upgrade::WaitingFor(key("a"))));
        upgrades.finish(&key("a"));
        upgrades.resume(&key("a"));
        assert_eq!(upgrades.begin(&key("b"), true).unwrap(), Some(Upgrade::InProgress), "an old status");
    }
}
