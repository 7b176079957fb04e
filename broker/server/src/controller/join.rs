//! Changes of the quorum's voters while it runs (KIP-853): on request, and when a node with the role controller starts.

mod unsupported;

use std::sync::Arc;
use std::time::Duration;

use millrace_client::net::NodeAddress;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::add_raft_voter::{self, AddRaftVoterRequest};
use millrace_protocol::messages::control_records::{Endpoint, VotersRecordVoter};
use millrace_protocol::messages::controller_registration::{self, ControllerRegistrationRequest, Feature};
use millrace_protocol::messages::describe_cluster::DescribeClusterRequest;
use millrace_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use millrace_protocol::messages::update_raft_voter::{self, KRaftVersionFeature, UpdateRaftVoterRequest};
use millrace_replication::raft::{VoterChange, VoterChangeError};
use tokio::time::Instant;
use tracing::{info, warn};

use super::bootstrap::CONTROLLERS;
use super::broker::check;
use super::voters::{VoterSet, key_of};
use super::{Controller, ControllerError, PLAINTEXT, RETRY_PAUSE};
use crate::rate_limit::RateLimited;

/// How long the active controller waits for a connection to a new voter.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// How long a node waits until it tries again to become a voter.
const JOIN_PAUSE: Duration = Duration::from_millis(500);

static NOT_CHANGED: RateLimited = RateLimited::new(Duration::from_secs(10));

impl Controller {
    /// Changes the voters through the active controller, and waits until the change is committed. `endpoints` are the addresses
    /// of a new or updated voter. Retries until `timeout` if the new voter has not caught up, or if another change is in
    /// progress.
    ///
    /// # Errors
    /// The reason why the voters are not changed. If no controller responds, they may be changed nevertheless.
    pub(crate) async fn change_voters(
        &self,
        change: VoterChange,
        endpoints: &[Endpoint],
        timeout: Duration,
    ) -> Result<(), ControllerError> {
        let deadline = Instant::now() + timeout;
        loop {
            let result = if self.is_active() {
                self.check_address(change, endpoints).await?;
                self.append_voters(change, endpoints).await
            } else {
                self.ask_to_change_voters(change, endpoints).await
            };
            match result {
                Err(error) if error.code() == ErrorCode::REQUEST_TIMED_OUT && Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    /// Checks that the active controller can connect to a new or updated voter. Otherwise, the quorum could not elect a
    /// controller.
    async fn check_address(
        &self,
        change: VoterChange,
        endpoints: &[Endpoint],
    ) -> Result<(), ControllerError> {
        let (VoterChange::Add(voter) | VoterChange::Update(voter)) = change else { return Ok(()) };
        if voter.id == self.node_id() {
            return Ok(());
        }
        let rejected = |message: String| ControllerError::VotersNotChanged {
            code: ErrorCode::INVALID_REQUEST,
            message: format!("the active controller cannot connect to controller {}: {message}", voter.id),
        };
        let Some(Endpoint { host, port, .. }) = endpoints.first() else {
            return Err(rejected("it has no listener for controllers".to_owned()));
        };
        let address = NodeAddress { id: None, host: host.as_str().into(), port: *port };
        let request =
            DescribeClusterRequest { endpoint_type: CONTROLLERS, ..DescribeClusterRequest::default() };
        match self.peers.call(&address, request, CONNECT_MAX).await {
            Ok(cluster) if cluster.cluster_id == *self.image().cluster_id => Ok(()),
            Ok(_) => Err(rejected(format!("{address} belongs to another cluster"))),
            Err(error) => Err(rejected(format!("{error}; set advertised.listeners"))),
        }
    }

    async fn ask_to_change_voters(
        &self,
        change: VoterChange,
        endpoints: &[Endpoint],
    ) -> Result<(), ControllerError> {
        let cluster_id = Some(self.image().cluster_id.to_string());
        let (code, message) = match change {
            VoterChange::Add(voter) => {
                let listeners = endpoints.iter().cloned();
                let request = AddRaftVoterRequest {
                    cluster_id,
                    // The votes of this node use the same connection, and would wait for the response.
                    timeout_ms: 0,
                    voter_id: voter.id,
                    voter_directory_id: voter.directory_id,
                    listeners: listeners
                        .map(|Endpoint { name, host, port }| add_raft_voter::Listener { name, host, port })
                        .collect(),
                };
                let response = self.send_to_active_controller(request).await?;
                (response.error_code, response.error_message)
            }
            VoterChange::Remove(voter) => {
                let request = RemoveRaftVoterRequest {
                    cluster_id,
                    voter_id: voter.id,
                    voter_directory_id: voter.directory_id,
                };
                let response = self.send_to_active_controller(request).await?;
                (response.error_code, response.error_message)
            }
            VoterChange::Update(voter) => {
                let listeners = endpoints.iter().cloned();
                let request = UpdateRaftVoterRequest {
                    cluster_id,
                    current_leader_epoch: self.quorum.status().epoch,
                    voter_id: voter.id,
                    voter_directory_id: voter.directory_id,
                    listeners: listeners
                        .map(|Endpoint { name, host, port }| update_raft_voter::Listener { name, host, port })
                        .collect(),
                    k_raft_version_feature: KRaftVersionFeature {
                        min_supported_version: 0,
                        max_supported_version: 1,
                    },
                };
                (self.send_to_active_controller(request).await?.error_code, None)
            }
        };
        match code {
            ErrorCode::NONE => Ok(()),
            ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::NOT_CONTROLLER => {
                Err(ControllerError::NotController)
            }
            code => {
                let message = message.unwrap_or_else(|| code.message().to_owned());
                Err(ControllerError::VotersNotChanged { code, message })
            }
        }
    }

    /// Makes this node a voter if it has the role controller, and updates its address. Does so once after each start, so
    /// that a running controller can be removed from the voters. If the configuration lists several voters, the active
    /// controller writes them to the log with their directory ids, so that a node that loses its disk has no vote.
    pub(crate) async fn join_voters(self: Arc<Self>) {
        let config = self.config.load().cluster.quorum.clone();
        let own = self.quorum.own();
        if !config.is_voter || own.endpoints.is_empty() {
            return;
        }
        if !config.is_only_voter()
            && let Err(error) = self.register_controller().await
        {
            warn!("cannot register this controller: {error}");
        }
        let mut may_join = config.auto_join;
        while let Ok(status) = self.quorum.wait_for(|status| status.has_caught_up).await {
            let voters = self.quorum.voters();
            let change = next_change(&voters, own);
            // The new directory of a voter replaces the old one in any case.
            may_join |= matches!(change, Some(VoterChange::Remove(_)));
            let Some(change) = change.filter(|change| may_join || matches!(change, VoterChange::Update(_)))
            else {
                break;
            };
            let is_static = voters.offset < 0 && voters.contains(&key_of(own));
            if (!is_static || self.is_active())
                && let Err(error) = self.change_voters(change, &own.endpoints, Duration::ZERO).await
                && let Some(suppressed) = NOT_CHANGED.admit()
            {
                info!(suppressed, "cannot change the voters of the metadata quorum yet: {error}");
            }
            // The change takes effect on this node when it has copied the VotersRecord.
            let changed = self.quorum.wait_for(|new| new.voters_offset != status.voters_offset);
            if let Ok(Err(_)) = tokio::time::timeout(JOIN_PAUSE, changed).await {
                // This node has left the quorum.
                return;
            }
        }
        if config.voters.len() == 1
            && self.quorum.wait_for(|_| self.quorum.voters().keys.len() > 1).await.is_ok()
        {
            warn!(
                "the cluster has several controllers, but the configuration of this node has at most one address: list \
                 all controllers in controller.quorum.bootstrap.servers; otherwise this node may create a new cluster if \
                 it loses its disk"
            );
        }
    }

    /// Registers this node with the active controller. Only Kafka's controllers and tools use the registration (KIP-919).
    async fn register_controller(&self) -> Result<(), ControllerError> {
        let own = self.quorum.own();
        let listeners = own.endpoints.iter().cloned().map(|Endpoint { name, host, port }| {
            controller_registration::Listener { name, host, port, security_protocol: PLAINTEXT }
        });
        let features = self.registration.features.iter().map(|feature| Feature {
            name: feature.name.clone(),
            min_supported_version: feature.min_version,
            max_supported_version: feature.max_version,
        });
        let request = ControllerRegistrationRequest {
            controller_id: own.voter_id,
            incarnation_id: self.registration.incarnation_id,
            zk_migration_ready: false,
            listeners: listeners.collect(),
            features: features.collect(),
        };
        check(self.request(&request).await?.error_code)
    }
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

impl From<VoterChangeError> for ControllerError {
    fn from(error: VoterChangeError) -> Self {
        match error {
            VoterChangeError::NotLeader => Self::NotController,
            _ => Self::VotersNotChanged { code: error.code(), message: error.to_string() },
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::Uuid;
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
