//! The decisions that the stages of one pass leave for later stages.

use std::time::Duration;

use millrace_crds::{Condition, MigrationStatus, SecurityPhase};

use super::action::Action;
use super::evictions::Evictions;
use super::observed::{Observed, Read};
use super::pause::Pause;
use super::rebalance_state::State;
use super::roll::{Step, Upgrade};
use super::secrets::Certificates;
use super::security_status::SecurityReport;
use crate::certificates::Files;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::properties::Advertised;
use crate::controllers::broker_cluster::children::Children;
use crate::controllers::broker_cluster::claims::Claim;
use crate::kafka::monitor::Health;
use crate::model::problem::Problem;

/// A stage that returns a [`Read`] runs again from its start, so it changes the pass only after its last read.
pub(crate) type Stage = fn(&mut Pass, &Observed<'_>) -> Planned;
pub(crate) type Planned = Result<Vec<Action>, Read>;

pub(crate) struct Pass {
    /// The index of the next stage.
    pub(super) next_stage: usize,
    /// Stages hold back its replicas, image and phase until the brokers can follow.
    pub(crate) cluster: ValidatedCluster,
    pub(super) children: Children,
    /// Also those of removed nodes.
    pub(crate) claims: Vec<Claim>,
    pub(super) identity: Identity,
    pub(super) resize: Resize,
    /// `None` without security.
    pub(super) certificates: Option<Certificates>,
    /// Before the objects were changed.
    pub(super) health: Health,
    /// Whether the whole cluster is being restored from a backup.
    pub(super) is_restoring: bool,
    pub(super) evictions: Evictions,
    pub(super) pause: Pause,

    pub(super) migration: MigrationReport,
    pub(super) removal: Step,
    pub(super) voters: Step,
    /// How often this pass has changed the voters.
    pub(super) voter_changes: i32,
    /// `None` unless a new release of the operator changes the pods.
    pub(super) upgrade: Option<Upgrade>,
    /// The phase that begins unless users had to be removed.
    pub(super) next_phase: Option<SecurityPhase>,

    /// The objects after the prerequisites were applied; `None` if none of them changed.
    pub(super) newer_children: Option<Children>,
    pub(super) advertised: Advertised,
    /// The files of cert-manager's Secret if that exists, or why there will be none; `None` without an issuer.
    pub(super) issued: Option<Result<Option<Files>, String>>,

    pub(super) pod_rejection: Option<String>,
    pub(super) roll: Step,
    /// The partitions that have no other replica than the broker that restarts.
    pub(super) unavailable: usize,

    /// The condition RoutesAccepted.
    pub(super) routes: Option<Condition>,
    pub(super) security: SecurityReport,
    /// The brokers rejected a config.
    pub(super) problem: Option<Problem>,
    /// The condition ConfigApplied, unless all configs are set.
    pub(super) config: Option<Condition>,
    pub(super) rebalance: Rebalance,
    /// The result of the pass: when the next one is due.
    pub(crate) requeue: Duration,
}

#[derive(Default)]
pub(super) struct Identity {
    /// The only cluster that the nodes may be in; `None` if they may create one.
    pub(super) cluster_id: Option<String>,
    /// Why that cluster does not run. It replaces the condition Ready.
    pub(super) problem: Option<Problem>,
}

#[derive(Default)]
pub(super) struct Resize {
    /// The claims that wait for the size that they have requested.
    pub(super) pending: Vec<String>,
    /// Why a volume that is filling up does not grow.
    pub(super) problem: Option<Problem>,
}

#[derive(Default)]
pub(super) struct MigrationReport {
    pub(super) status: Option<MigrationStatus>,
    /// The condition Migrated.
    pub(super) condition: Option<Condition>,
    /// The last step is confirmed, and no broker of Kafka is left.
    pub(super) may_change_voters: bool,
}

#[derive(Default)]
pub(super) struct Rebalance {
    /// When the pass began.
    pub(super) stored: State,
    pub(super) state: State,
    /// Brokers were added, or partitions were moving.
    pub(super) is_due: bool,
    /// The annotation has stopped it in this pass.
    pub(super) is_stopped: bool,
    /// The condition Rebalancing, while partitions move.
    pub(super) condition: Option<Condition>,
}

impl Pass {
    pub(crate) fn new(
        cluster: ValidatedCluster,
        children: Children,
        certificates: Option<Certificates>,
    ) -> Self {
        Self {
            next_stage: 0,
            cluster,
            children,
            claims: Vec::new(),
            identity: Identity::default(),
            resize: Resize::default(),
            certificates,
            health: Health::Unknown,
            is_restoring: false,
            evictions: Evictions::OneAtATime,
            pause: Pause::default(),
            migration: MigrationReport::default(),
            removal: Step::Done,
            voters: Step::Done,
            voter_changes: 0,
            upgrade: None,
            next_phase: None,
            newer_children: None,
            advertised: Advertised::new(),
            issued: None,
            pod_rejection: None,
            roll: Step::Done,
            unavailable: 0,
            routes: None,
            security: SecurityReport::default(),
            problem: None,
            config: None,
            rebalance: Rebalance::default(),
            requeue: Duration::ZERO,
        }
    }

    /// When the disruption budget has to change, even if a later stage fails.
    pub(crate) fn rest_of_pause(&self) -> Option<Duration> {
        self.pause.remaining()
    }

    /// Runs the current stage again after its actions.
    pub(super) fn repeat_stage(&mut self) {
        self.next_stage -= 1;
    }

    /// Skips all later stages.
    pub(super) fn end(&mut self, requeue: Duration) {
        (self.next_stage, self.requeue) = (usize::MAX, requeue);
    }

    /// Whether all brokers run with the current spec, and have their data.
    pub(super) fn is_ready(&self) -> bool {
        self.health == Health::Reachable
            && self.roll == Step::Done
            && self.children.are_ready(&self.cluster)
            && !self.is_restoring
    }
}
