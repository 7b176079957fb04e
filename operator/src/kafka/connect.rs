//! The operator's Kafka client.

use std::sync::Arc;
use std::time::Duration;

use millrace_client::net::Tls;
use millrace_client::{Admin, Client, ClientConfig, ClientError};

use super::monitor::ClusterMonitor;

/// For one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// For a call with its retries. Not longer, because a waiting reconcile holds one of the limited permits.
const API_TIMEOUT: Duration = Duration::from_secs(15);

/// A client of the cluster at `bootstrap` (`host:port,host:port`). It connects when it is first used.
pub(crate) fn connect(bootstrap: &str) -> Result<Admin, ClientError> {
    connect_with(bootstrap, None)
}

/// Like [`connect`], with the operator's certificate for a secured cluster.
pub(crate) fn connect_with(bootstrap: &str, tls: Option<Arc<Tls>>) -> Result<Admin, ClientError> {
    let mut config = ClientConfig::new(bootstrap);
    config.security.tls = tls;
    config.client_id = "millrace-operator".to_owned();
    config.timeouts.request = REQUEST_TIMEOUT;
    config.timeouts.api = API_TIMEOUT;
    Ok(Admin::new(Client::new(config)?))
}

impl ClusterMonitor {
    pub(crate) fn has_bootstrap(&self, address: &str) -> bool {
        self.admin().client().config().bootstrap_servers == [address]
    }

    /// The operator's certificate; `None` if it connects in plaintext.
    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.admin().client().config().security.tls.as_deref()
    }
}
