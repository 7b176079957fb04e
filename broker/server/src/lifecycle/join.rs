//! Makes a node with the role controller a voter of the quorum when it starts (KIP-853).

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::controller::supported_features;
use millrace_protocol::Uuid;
use millrace_protocol::messages::control_records::{Endpoint, VotersRecordVoter};
use millrace_protocol::messages::controller_registration::{self, ControllerRegistrationRequest, Feature};
use millrace_quorum::{ControllerError, Quorum, QuorumConfig, VoterSet, key_of};
use millrace_replication::raft::VoterChange;
use millrace_runtime::rate_limit::RateLimited;
use millrace_security::SecurityProtocol;
use tracing::{info, warn};

use crate::controller::{ControllerChannel, Origin};

/// How long a node waits until it tries again to become a voter.
const JOIN_PAUSE: Duration = Duration::from_millis(500);

static NOT_CHANGED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Makes this node a voter if it has the role controller, and updates its address. Does so once after each start, so
/// that a running controller can be removed from the voters. If the configuration lists several voters, the active
/// controller writes them to the log with their directory ids, so that a node that loses its disk has no vote.
pub(crate) async fn join_voters(
    config: QuorumConfig,
    quorum: Arc<Quorum>,
    controller: Arc<ControllerChannel>,
    incarnation_id: Uuid,
    protocol: SecurityProtocol,
) {
    let own = quorum.own();
    if !config.is_voter || own.endpoints.is_empty() {
        return;
    }
    if !config.is_only_voter()
        && let Err(error) = register_controller(&controller, own, incarnation_id, protocol).await
    {
        warn!("cannot register this controller: {error}");
    }
    let mut may_join = config.auto_join;
    while let Ok(status) = quorum.wait_for(|status| status.has_caught_up).await {
        let voters = quorum.voters();
        let change = next_change(&voters, own);
        // The new directory of a voter replaces the old one in any case.
        may_join |= matches!(change, Some(VoterChange::Remove(_)));
        let Some(change) = change.filter(|change| may_join || matches!(change, VoterChange::Update(_)))
        else {
            break;
        };
        let is_static = voters.offset < 0 && voters.contains(&key_of(own));
        if (!is_static || quorum.is_active())
            && let Err(error) =
                controller.change_voters(Origin::Broker, change, &own.endpoints, Duration::ZERO.into()).await
            && let Some(suppressed) = NOT_CHANGED.admit()
        {
            info!(suppressed, "cannot change the voters of the metadata quorum yet: {error}");
        }
        // The change takes effect on this node when it has copied the VotersRecord.
        let changed = quorum.wait_for(|new| new.voters_offset != status.voters_offset);
        if let Ok(Err(_)) = tokio::time::timeout(JOIN_PAUSE, changed).await {
            // This node has left the quorum.
            return;
        }
    }
    if config.voters.len() == 1 && quorum.wait_for(|_| quorum.voters().keys.len() > 1).await.is_ok() {
        warn!(
            "the cluster has several controllers, but the configuration of this node has at most one address: list \
             all controllers in controller.quorum.bootstrap.servers; otherwise this node may create a new cluster if \
             it loses its disk"
        );
    }
}

/// Registers this node with the active controller. It tells which levels of features this node supports (KIP-919).
async fn register_controller(
    controller: &ControllerChannel,
    own: &VotersRecordVoter,
    incarnation_id: Uuid,
    protocol: SecurityProtocol,
) -> Result<(), ControllerError> {
    let listeners = own.endpoints.iter().cloned().map(|Endpoint { name, host, port }| {
        controller_registration::Listener { name, host, port, security_protocol: protocol.id() }
    });
    let features = supported_features().into_iter().map(|feature| Feature {
        name: feature.name,
        min_supported_version: feature.min_version,
        max_supported_version: feature.max_version,
    });
    let request = ControllerRegistrationRequest {
        controller_id: own.voter_id,
        incarnation_id,
        zk_migration_ready: false,
        listeners: listeners.collect(),
        features: features.collect(),
    };
    ControllerError::check(controller.request(&request).await?.error_code)
}

/// The next change that is necessary to make `own` a voter with its current addresses. If the disk of the node was replaced, its
/// old directory is removed first.
fn next_change(voters: &VoterSet, own: &VotersRecordVoter) -> Option<VoterChange> {
    let key = key_of(own);
    match voters.voter(own.voter_id) {
        None => Some(VoterChange::Add(key)),
        Some(known) if !key_of(known).matches(&key) => Some(VoterChange::Remove(key_of(known))),
        // A single voter writes its own VotersRecord when it becomes the leader.
        Some(_) if voters.offset < 0 => (voters.keys.len() > 1).then_some(VoterChange::Update(key)),
        Some(known) => (known.endpoints != own.endpoints).then_some(VoterChange::Update(key)),
    }
}

#[cfg(test)]
mod tests {
    use millrace_replication::raft::ReplicaKey;

    use super::*;

    fn voter(id: i32, directory: u8, port: u16) -> VotersRecordVoter {
        VotersRecordVoter {
            voter_id: id,
            voter_directory_id: Uuid([directory; 16]),
            endpoints: vec![Endpoint { name: "CONTROLLER".to_owned(), host: "localhost".to_owned(), port }],
            ..VotersRecordVoter::default()
        }
    }

    #[test]
    fn a_controller_becomes_a_voter_step_by_step() {
        let own = voter(3, 7, 9093);
        let key = |directory| ReplicaKey { id: 3, directory_id: Uuid([directory; 16]) };
        let next = |voters| next_change(&VoterSet::new(5, voters), &own);
        assert_eq!(next(vec![voter(1, 1, 9091)]), Some(VoterChange::Add(key(7))));
        assert_eq!(next(vec![voter(1, 1, 9091), voter(3, 2, 9093)]), Some(VoterChange::Remove(key(2))));
        assert_eq!(next(vec![voter(3, 7, 9999)]), Some(VoterChange::Update(key(7))));
        assert_eq!(next(vec![voter(3, 7, 9093)]), None);
        let next_of_configured = |voters| next_change(&VoterSet::new(-1, voters), &own);
        assert_eq!(next_of_configured(vec![voter(3, 0, 9093)]), None);
        let several = vec![voter(1, 0, 9091), voter(3, 0, 9093)];
        assert_eq!(next_of_configured(several), Some(VoterChange::Update(key(7))));
    }
}
