//! Requests to other brokers. All connections from this broker to another one are opened here. This module also records which
//! brokers have just disconnected, because clients ask for new leaders before the controller has elected them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use millrace_client::config::ClientConfig;
use millrace_client::net::{
    ByteStream, Connection, ConnectionKind, ConnectionOptions, Connector, NodeAddress, Pool, RequestOptions,
};
use millrace_client::{Backoff, ClientError};
use millrace_metadata::image::ClusterImage;
use millrace_protocol::messages::describe_replicas::{
    DescribeReplicasRequest, DescribeReplicasRequestReplica, DescribeReplicasResponse,
};
use millrace_protocol::{ApiKey, Request};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};

use crate::config::ServerConfig;
use crate::controller::MetadataView;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long requests wait for the controller's decision after the connection to a broker was closed.
const DECISION_MAX: Duration = Duration::from_secs(1);
/// How long a request for the new leader waits before it checks for lost brokers. The connections of a dead broker are closed at
/// about the same time, so a client may notice it before this broker does.
const DETECTION: Duration = Duration::from_millis(2);
/// How often such a request checks whether the lost broker has reconnected.
const DECISION_CHECK: Duration = Duration::from_millis(10);
/// How long [`Peers::refuses_connections`] waits for an answer.
const DIAL_MAX: Duration = Duration::from_millis(300);

/// The connections to other brokers: at most one for each address and [`ConnectionKind`]. They are opened when they are
/// needed. After a failure, the next attempt waits for 20 ms, then twice as long each time, up to 200 ms.
#[derive(Debug)]
pub(crate) struct Peers {
    pool: Pool,
    client_id: String,
    /// The listener on which brokers reach each other.
    listener: String,
    /// The brokers whose partitions this one copies, and when they have closed the connection.
    leaders: Mutex<BTreeMap<i32, Option<Instant>>>,
    /// By leader: whether its fetcher is storing a response.
    storing: Mutex<BTreeMap<i32, Arc<AtomicBool>>>,
    /// Opens the connections instead of TCP.
    connector: Option<Arc<dyn Connector>>,
}

impl Peers {
    pub(crate) fn new(config: &ServerConfig, connector: Option<Arc<dyn Connector>>) -> Self {
        let mut client = ClientConfig::new("");
        let client_id = format!("broker-{}", config.node_id);
        client.client_id.clone_from(&client_id);
        client.reconnect = Backoff::from_ms(20, 200);
        client.connect = Backoff { first: CONNECT_TIMEOUT, longest: CONNECT_TIMEOUT };
        client.connector.clone_from(&connector);
        let listener = config.cluster.inter_broker_listener.clone();
        Self {
            pool: Pool::new(Arc::new(client)),
            client_id,
            listener,
            leaders: Mutex::default(),
            storing: Mutex::default(),
            connector,
        }
    }

    /// Records that the connection to a broker was opened, or closed by that broker.
    pub(crate) fn set_connected(&self, node_id: i32, is_connected: bool) {
        self.leaders.lock().insert(node_id, (!is_connected).then(Instant::now));
    }

    /// The flag that the fetcher for a leader sets while it stores a response.
    pub(crate) fn storing_responses(&self, leader: i32) -> Arc<AtomicBool> {
        Arc::clone(self.storing.lock().entry(leader).or_default())
    }

    /// Whether this broker copies partitions of others.
    pub(crate) fn has_leaders(&self) -> bool {
        !self.leaders.lock().is_empty()
    }

    /// Whether the controller has to decide if a broker is dead. Until then, the metadata may name it as a leader.
    fn awaits_decision(&self, image: &ClusterImage) -> bool {
        let is_lost = |(id, closed_at): (&i32, &Option<Instant>)| {
            closed_at.is_some_and(|closed_at| closed_at.elapsed() < DECISION_MAX) && image.is_active(*id)
        };
        self.leaders.lock().iter().any(is_lost)
    }

    /// Waits until the controller has decided about brokers that have closed their connections, at most one second. Returns
    /// at once if there are no other brokers.
    ///
    /// Clients ask for the new leader as soon as they have lost the old one. If they received the old one again, they would
    /// wait for up to a second before they ask once more.
    pub(crate) async fn wait_for_elections(&self, metadata: &MetadataView) {
        if !self.has_leaders() {
            return;
        }
        tokio::time::sleep(DETECTION).await;
        let mut changed = metadata.subscribe();
        changed.mark_unchanged();
        while self.awaits_decision(&metadata.load()) {
            let _elapsed = timeout(DECISION_CHECK, changed.changed()).await.is_err();
        }
    }

    /// The address at which other brokers reach a broker. `None` if it is not registered.
    pub(crate) fn address(&self, image: &ClusterImage, node_id: i32) -> Option<NodeAddress> {
        let broker = image.broker(node_id)?;
        // A node that is only a controller may not know the name of the listener.
        let endpoint = broker.endpoint(&self.listener).or_else(|| broker.endpoints.first())?;
        Some(NodeAddress { id: Some(node_id), host: endpoint.host.as_str().into(), port: endpoint.port })
    }

    /// The addresses of all nodes that share a name, such as the pods of a Kubernetes service. One node can have an IPv4 and an
    /// IPv6 address.
    pub(crate) async fn resolve(&self, node: &NodeAddress) -> Vec<NodeAddress> {
        let by_name = vec![NodeAddress { id: None, ..node.clone() }];
        if self.connector.is_some() {
            return by_name;
        }
        let Ok(found) = lookup_host((&*node.host, node.port)).await else { return by_name };
        let (v4, v6): (Vec<_>, Vec<_>) = found.partition(SocketAddr::is_ipv4);
        let addresses = if v4.len() >= v6.len() { v4 } else { v6 };
        if addresses.len() < 2 {
            return by_name;
        }
        let addresses = addresses.into_iter();
        addresses
            .map(|address| NodeAddress {
                id: None,
                host: address.ip().to_string().into(),
                port: address.port(),
            })
            .collect()
    }

    /// Sends a request in the newest version that both sides support. `timeout` includes the time to connect. After a
    /// timeout, the connection is closed.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`], [`ClientError::Disconnected`], [`ClientError::TimedOut`],
    /// [`ClientError::Unsupported`], [`ClientError::Protocol`].
    pub(crate) async fn call<R: Request>(
        &self,
        to: &NodeAddress,
        request: R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let connection = tokio::time::timeout(timeout, self.pool.get(to, kind(R::API_KEY))).await;
        let connection = connection.map_err(|_| ClientError::TimedOut {
            what: format!("connecting to {to}"),
            after_ms: timeout.as_millis() as u64,
            last: None,
        })??;
        connection.send_with(RequestOptions::with_timeout(timeout), |_| request).await
    }

    /// Asks a broker which records its replicas have. `None` if it lacks the API: it is Apache Kafka, or an earlier version.
    ///
    /// # Errors
    /// As [`Peers::call`]; [`ClientError::Unknown`] if the broker has no address.
    pub(crate) async fn describe_replicas(
        &self,
        image: &ClusterImage,
        node_id: i32,
        replicas: Vec<DescribeReplicasRequestReplica>,
    ) -> Result<Option<DescribeReplicasResponse>, ClientError> {
        let address = self.known_address(image, node_id)?;
        match self.call(&address, DescribeReplicasRequest { replicas }, DESCRIBE_TIMEOUT).await {
            Err(ClientError::Unsupported { .. }) => Ok(None),
            response => response.map(Some),
        }
    }

    /// As [`Peers::address`], with an error for the log.
    pub(crate) fn known_address(
        &self,
        image: &ClusterImage,
        node_id: i32,
    ) -> Result<NodeAddress, ClientError> {
        let unknown = || ClientError::Unknown { what: format!("an address of broker {node_id}") };
        self.address(image, node_id).ok_or_else(unknown)
    }

    /// Opens a connection that only the caller uses, because its requests wait for a long time. The caller waits between
    /// attempts.
    ///
    /// # Errors
    /// [`ClientError::Unknown`] if the broker has no address for other brokers; otherwise as [`Connection::connect`].
    pub(crate) async fn connect(
        &self,
        image: &ClusterImage,
        node_id: i32,
    ) -> Result<Connection, ClientError> {
        let address = self.known_address(image, node_id)?;
        let options = ConnectionOptions {
            client_id: self.client_id.clone(),
            connect_timeout: CONNECT_TIMEOUT,
            connector: self.connector.clone(),
            ..ConnectionOptions::default()
        };
        Connection::connect(address, &options).await
    }

    /// Whether nothing listens at the address of a broker. While a process ends, its listener may accept connections a
    /// little longer than the others; these are closed at once, and the next attempt is refused.
    pub(crate) async fn refuses_connections(&self, address: &NodeAddress) -> bool {
        let dial = async {
            loop {
                match self.open_stream(address).await {
                    Ok(mut stream) => drop(stream.read_u8().await),
                    Err(error) => return error.kind() == std::io::ErrorKind::ConnectionRefused,
                }
            }
        };
        tokio::time::timeout(DIAL_MAX, dial).await.unwrap_or(false)
    }

    async fn open_stream(&self, address: &NodeAddress) -> std::io::Result<Box<dyn ByteStream>> {
        match &self.connector {
            Some(connector) => connector.connect(address).await,
            None => Ok(Box::new(TcpStream::connect((&*address.host, address.port)).await?)),
        }
    }

    /// Closes the connections to addresses that the cluster does not use any more.
    pub(crate) fn retain(&self, image: &ClusterImage) {
        self.pool
            .retain(|address| address.id.is_none_or(|id| self.address(image, id).as_ref() == Some(address)));
    }
}

/// A broker answers the requests of a connection in order, so each kind has its own.
fn kind(api: ApiKey) -> ConnectionKind {
    match api {
        ApiKey::Fetch | ApiKey::FetchSnapshot => ConnectionKind::Fetch,
        ApiKey::AllocateProducerIds
        | ApiKey::AlterPartition
        | ApiKey::AssignReplicasToDirs
        | ApiKey::BrokerHeartbeat
        | ApiKey::BrokerRegistration
        | ApiKey::ControllerRegistration
        | ApiKey::ResignReplicas => ConnectionKind::Controller,
        ApiKey::AddRaftVoter
        | ApiKey::BeginQuorumEpoch
        | ApiKey::EndQuorumEpoch
        | ApiKey::RemoveRaftVoter
        | ApiKey::UpdateRaftVoter
        | ApiKey::Vote => ConnectionKind::Quorum,
        _ => ConnectionKind::Shared,
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::metadata_records::{
        BrokerRegistrationChangeRecord, RegisterBrokerRecord,
    };

    use super::*;
    use crate::config::{Inputs, LiveConfig};

    #[test]
    fn the_controller_decides_about_brokers_that_have_closed_their_connection() {
        let (config, _) = LiveConfig::load_from(Inputs::default()).unwrap();
        let peers = Peers::new(&config.load(), None);
        let registered =
            RegisterBrokerRecord { broker_id: 2, broker_epoch: 7, fenced: false, ..Default::default() };
        let (image, _) = ClusterImage::new("c").apply(&[registered.into()]).unwrap();
        peers.set_connected(2, true);
        assert!(!peers.awaits_decision(&image));
        peers.set_connected(2, false);
        assert!(peers.awaits_decision(&image));
        let fenced =
            BrokerRegistrationChangeRecord { broker_id: 2, broker_epoch: 7, fenced: 1, ..Default::default() };
        let (decided, _) = image.apply(&[fenced.into()]).unwrap();
        assert!(!peers.awaits_decision(&decided));
        peers.set_connected(2, true);
        assert!(!peers.awaits_decision(&image), "the connection was only interrupted");
    }
}
