//! Keeps a consumer of kafka-python 3.0 from abandoning a rebalance that it has started itself.
//!
//! That client does not set its flag `rejoin_needed` when it rejoins for new partitions or another subscription. If a poll times
//! out before the assignment arrives, the next poll does not wait for it, the heartbeats stay off, and the consumer never
//! recovers. An error in SyncGroup sets the flag. The client then repeats JoinGroup, which returns the same generation at once.
//! An error in JoinGroup would not do: the client would forget its generation, which an open transaction needs.

use std::sync::atomic::{AtomicBool, Ordering};

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::api_versions_v5::ApiVersionsRequest;
use millrace_protocol::messages::join_group::JoinGroupRequest;

/// Follows the client's flag by the requests of one connection.
#[derive(Debug, Default)]
pub(super) struct RejoinState {
    is_affected_client: AtomicBool,
    /// Whether the client is known to have set `rejoin_needed`.
    is_rejoin_needed: AtomicBool,
}

impl RejoinState {
    pub(super) fn on_api_versions(&self, request: &ApiVersionsRequest) {
        let is_affected = request.client_software_name == "kafka-python"
            && request.client_software_version.starts_with("3.0.");
        self.is_affected_client.store(is_affected, Ordering::Relaxed);
    }

    pub(super) fn on_join(&self, request: &JoinGroupRequest) {
        self.is_rejoin_needed.fetch_or(request.member_id.is_empty(), Ordering::Relaxed);
    }

    /// Call it with each response to Heartbeat and SyncGroup.
    pub(super) fn on_response(&self, error_code: ErrorCode) {
        self.is_rejoin_needed.store(error_code == ErrorCode::REBALANCE_IN_PROGRESS, Ordering::Relaxed);
    }

    /// Whether the next SyncGroup has to get `REBALANCE_IN_PROGRESS`.
    pub(super) fn refuses_sync(&self) -> bool {
        self.is_affected_client.load(Ordering::Relaxed) && !self.is_rejoin_needed.load(Ordering::Relaxed)
    }
}
