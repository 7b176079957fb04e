//! Everything that the operator does to a cluster, and the results that later decisions need.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::DynamicObject;
use millrace_client::{Assignment, ClientError, TopicPartition};
use millrace_crds::{BrokerClusterStatus, Condition, ConditionStatus};
use millrace_protocol::messages::add_raft_voter::Listener;
use serde_json::Value;

use super::objects::Change;
use super::quorum::VoterChange;
use super::roll::{Step, Upgrade};
use super::secrets::{Certificates, Confidential};
use super::volumes::UnboundClaims;
use crate::controllers::broker_cluster::claims::Claim;
use crate::kubernetes::error::ReconcileError;
use crate::model::conditions::has_new_reason;
use crate::model::problem::Problem;

/// Actions are executed in order. An error ends the pass, unless the action says otherwise.
#[derive(Debug)]
pub(crate) enum Action {
    /// Ends the pass with this error.
    Fail(ReconcileError),

    Object(Change),
    ApplySecret(Confidential<Value>),
    /// The ConfigMap with the state of a rebalance or a migration.
    StoreState(Value),
    /// Removes the owners of Strimzi's bootstrap Service and of its Secret with the CA for clients, so that both outlive the Kafka.
    /// The Service gets the ports of the wanted one, and the Secret the CAs that clients must trust.
    Release {
        service: Value,
        secret: String,
        trusted: String,
    },
    /// Makes `wanted` the cluster's objects of a kind whose API may not be installed.
    ApplyOptional {
        group: &'static str,
        kind: &'static str,
        wanted: Vec<Value>,
    },
    /// Evicts the pod, so that the StatefulSet replaces it. Publishes the note if that succeeds.
    Restart {
        pod: String,
        uid: String,
        note: String,
        /// Deletes the pod instead, whatever disruption budgets say.
        is_repair: bool,
    },
    DeleteUnboundClaims(UnboundClaims),
    DeleteClaim(String),
    /// Stores the cluster id of the claim, and whether it is drained.
    AnnotateClaim(Claim),
    MarkClaim {
        name: String,
        is_secured: bool,
    },
    /// The pass continues if Kubernetes rejects the size.
    ResizeClaim {
        name: String,
        size: String,
    },
    /// Requests a VolumeAttributesClass. The pass continues if Kubernetes rejects that.
    ModifyClaim {
        name: String,
        class: String,
    },

    Brokers(Request),

    /// With reason and note.
    Event(&'static str, String),
    /// With reason and note.
    Warning(String, String),
    /// Logs an error after which the pass continues.
    Log(&'static str, ClientError),
    /// Sets Ready to false, with a warning if the reason is new.
    Report(Problem),
    SetConditions(Vec<Condition>),
    SetStatus(Box<BrokerClusterStatus>),

    /// Passes the certificates to the monitor, the Users and the metrics.
    PublishCertificates(Confidential<Box<Certificates>>),
    ForgetCertificates,
    /// Asks for the cluster's turn among all clusters that have to be upgraded.
    BeginUpgrade {
        is_ready: bool,
    },
    /// Gives up that turn, or asks for it again, depending on the next step of the rolling restart.
    FollowRoll {
        upgrade: Option<Upgrade>,
        step: Step,
        is_ready: bool,
    },
    FinishUpgrade,
}

/// An action that needs a connection to the brokers.
#[derive(Debug)]
pub(crate) enum Request {
    PollNow,
    /// The pass continues after an error.
    SetConfigs {
        wanted: BTreeMap<String, String>,
        are_all_running: bool,
    },
    /// The pass continues after an error.
    SetMinInsyncReplicas {
        topic: &'static str,
        wanted: usize,
    },
    /// By name, with the level. The pass continues after an error.
    EnableFeatures(Vec<(String, i16)>),
    /// With the listener of a new voter. The pass continues after an error.
    ChangeVoter(VoterChange, Listener),
    /// Raises `kraft.version`, after which the voters can change. The pass continues after an error.
    MakeQuorumDynamic,
    Unregister(i32),
    Reassign {
        next: Vec<Assignment>,
        may_resize: bool,
    },
    /// Cancels the moves to these brokers. The pass continues after an error.
    CancelMovesTo(BTreeSet<i32>),
    /// Cancels the moves of these partitions. The pass continues after an error.
    CancelMovesOf(BTreeSet<TopicPartition>),
    /// The pass continues after an error.
    ElectLeaders(Vec<TopicPartition>),
    /// Limits the reassignments in progress. The pass continues after an error.
    Throttle,
    /// Deletes all passwords and ACLs, except the ACLs of clients without a login.
    RemoveUsers,
    /// The pass continues after an error unless `is_required`.
    SetAnonymousAcls {
        is_allowed: bool,
        is_required: bool,
    },
}

/// The results of the actions of one stage. Only the next stage sees them.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// Whether an [`Action::Object`] changed its object.
    pub(crate) has_changed: bool,
    /// The objects of [`Action::ApplyOptional`] with their status; `None` if their API does not exist.
    pub(crate) optional_objects: Option<Vec<DynamicObject>>,
    /// [`Action::Restart`] did not find the pod.
    pub(crate) was_pod_replaced: bool,
    /// Why [`Action::Restart`] could not evict the pod.
    pub(crate) eviction_refusal: Option<String>,
    pub(crate) resized_claims: Vec<String>,
    pub(crate) resize_rejection: Option<String>,
    /// Of [`Action::ModifyClaim`].
    pub(crate) class_rejection: Option<String>,
    /// Of [`Action::BeginUpgrade`] and [`Action::FollowRoll`].
    pub(crate) upgrade: Option<Upgrade>,
    /// The step that [`Action::FollowRoll`] allows.
    pub(crate) step: Option<Step>,
    /// Of [`Request::SetConfigs`], [`Request::ChangeVoter`] and [`Request::MakeQuorumDynamic`].
    pub(crate) error: Option<ClientError>,
    pub(crate) config_rejection: Option<Problem>,
    pub(crate) canceled_moves: usize,
    /// Whether reassignments may be limited.
    pub(crate) is_throttled: bool,
    /// The numbers of users and of ACLs.
    pub(crate) removed_users: (usize, usize),
    pub(crate) has_anonymous_acls: bool,
}

impl Action {
    pub(super) fn fail(error: impl Into<ReconcileError>) -> Self {
        Self::Fail(error.into())
    }

    pub(super) fn warning(reason: &str, note: String) -> Self {
        Self::Warning(reason.to_owned(), note)
    }

    /// The warning for a condition that is not True and has a new reason.
    pub(super) fn warning_if_new(before: &[Condition], condition: Option<&Condition>) -> Option<Self> {
        let new =
            condition.filter(|one| one.status != ConditionStatus::True && has_new_reason(before, one))?;
        Some(Self::warning(&new.reason, new.message.clone()))
    }
}
