//! The client and header of a request.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::net::SocketAddr;
use std::sync::Arc;

use millrace_protocol::ApiKey;
use tokio_util::sync::CancellationToken;

use super::refused_batches::RefusedBatches;

/// The client of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    /// The client's address in Kafka's format: `/127.0.0.1`.
    pub(crate) host: String,
    /// Whether the client runs on the broker's machine.
    pub(crate) is_local: bool,
    /// Name of the listener that accepted the connection. Responses contain the addresses of this listener.
    pub(crate) listener: Arc<str>,
    /// Whether other brokers reach the controller on this listener.
    pub(crate) is_for_controller: bool,
    /// Cancelled when the connection is closed.
    pub(crate) closed: CancellationToken,
    pub(super) refused_batches: RefusedBatches,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, listener: Arc<str>, is_for_controller: bool) -> Self {
        let is_local = address.ip().to_canonical().is_loopback();
        let host = format!("/{}", address.ip());
        Self {
            host,
            is_local,
            listener,
            is_for_controller,
            closed: CancellationToken::new(),
            refused_batches: RefusedBatches::default(),
        }
    }
}

/// A request without its body.
#[derive(Debug, Clone)]
pub(crate) struct RequestContext {
    pub(crate) peer: Arc<Peer>,
    pub(crate) api_key: ApiKey,
    /// A version that the broker supports.
    pub(crate) api_version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) client_id: Option<String>,
}

/// A key of a fixed size for values that a client chooses.
pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
