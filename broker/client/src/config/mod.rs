//! Settings of clients, producers and consumers, and how to read them from Kafka's properties. Invalid values
//! and misspelled keys are errors; other unknown keys are returned for a warning.

mod consumer;
pub mod file;
mod producer;
mod properties;
pub mod providers;
mod sasl;
pub mod secrets;
mod share_consumer;

use std::sync::Arc;
use std::time::Duration;

use millrace_security::SecurityProtocol;
use millrace_security::tls::TlsSettings;

pub use consumer::{AssignorKind, ConsumerConfig, FetchConfig, GroupConfig, OffsetReset, OffsetsConfig};
pub(crate) use producer::IDEMPOTENT_IN_FLIGHT_MAX;
pub use producer::{
    Acks, BatchCallback, BatchReport, Batching, Partitioning, ProducerConfig, RetryCallback, RetryReport,
};
use properties::{Properties, invalid, rejected};
pub use properties::{check_key_length, is_for_other_client};
pub use share_consumer::{AcquireMode, ShareConsumerConfig};

use crate::backoff::Backoff;
use crate::error::ClientError;
use crate::net::{Connector, Security, Tls};
pub use crate::producer::Partitioner;

/// Connection settings, which all clients share.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// `host:port` of the brokers to connect to first (`bootstrap.servers`).
    pub bootstrap_servers: Vec<String>,
    /// The name of the client in the brokers' logs and metrics (`client.id`).
    pub client_id: String,
    /// Backoff between attempts of a request (`retry.backoff.ms`, `retry.backoff.max.ms`).
    pub retry: Backoff,
    /// Backoff between connection attempts to a broker (`reconnect.backoff.ms`,
    /// `reconnect.backoff.max.ms`).
    pub reconnect: Backoff,
    /// Timeout for opening a connection, which grows after failures (`socket.connection.setup.timeout.ms`,
    /// `socket.connection.setup.timeout.max.ms`).
    pub connect: Backoff,
    /// Timeouts.
    pub timeouts: Timeouts,
    /// `SO_SNDBUF` in bytes (`send.buffer.bytes`); `None` means the system's default.
    pub send_buffer_bytes: Option<u32>,
    /// `SO_RCVBUF` in bytes (`receive.buffer.bytes`); `None` means the system's default.
    pub receive_buffer_bytes: Option<u32>,
    /// Maximum number of requests in flight per connection (`max.in.flight.requests.per.connection`).
    pub in_flight_max: usize,
    /// Opens all connections instead of TCP.
    pub connector: Option<Arc<dyn Connector>>,
    /// Encryption and login (`security.protocol`, `ssl.*`, `sasl.*`).
    pub security: Security,
    /// Properties that Kafka's clients do not know.
    pub unknown: Vec<String>,
}

/// Timeouts of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// For the response to a request (`request.timeout.ms`).
    pub request: Duration,
    /// For a call with all its retries (`default.api.timeout.ms`).
    pub api: Duration,
    /// Metadata is requested again after this time (`metadata.max.age.ms`).
    pub metadata_max_age: Duration,
    /// Connections are not reused after this idle time (`connections.max.idle.ms`).
    pub connection_max_idle: Duration,
}

impl ClientConfig {
    /// Kafka's defaults with these bootstrap servers (`host:port,host:port`).
    #[must_use]
    pub fn new(bootstrap_servers: &str) -> Self {
        Self {
            bootstrap_servers: bootstrap_servers.split(',').map(|entry| entry.trim().to_owned()).collect(),
            client_id: "millrace".to_owned(),
            retry: Backoff::from_ms(100, 1_000),
            reconnect: Backoff::from_ms(50, 1_000),
            connect: Backoff::from_ms(10_000, 30_000),
            timeouts: Timeouts {
                request: Duration::from_secs(30),
                api: Duration::from_secs(60),
                metadata_max_age: Duration::from_secs(300),
                connection_max_idle: Duration::from_secs(540),
            },
            send_buffer_bytes: None,
            receive_buffer_bytes: None,
            in_flight_max: 100,
            connector: None,
            security: Security::default(),
            unknown: Vec::new(),
        }
    }

    /// Settings from property pairs. Later pairs take precedence.
    ///
    /// # Errors
    /// [`ClientError::Config`].
    pub fn from_properties<K: Into<String>, V: Into<String>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, ClientError> {
        let mut config = Self::new("");
        config.apply(&Properties::new(pairs))?;
        Ok(config)
    }

    fn apply(&mut self, properties: &Properties) -> Result<(), ClientError> {
        self.unknown = properties.unknown()?;
        self.security = read_security(properties)?;
        self.bootstrap_servers = properties.list("bootstrap.servers");
        self.addresses()?;
        if let Some(id) = properties.get("client.id").filter(|id| !id.is_empty()) {
            self.client_id = id.to_owned();
        }
        properties.millis("retry.backoff.ms", &mut self.retry.first)?;
        properties.millis("retry.backoff.max.ms", &mut self.retry.longest)?;
        properties.millis("reconnect.backoff.ms", &mut self.reconnect.first)?;
        properties.millis("reconnect.backoff.max.ms", &mut self.reconnect.longest)?;
        properties.millis("socket.connection.setup.timeout.ms", &mut self.connect.first)?;
        properties.millis("socket.connection.setup.timeout.max.ms", &mut self.connect.longest)?;
        properties.millis("request.timeout.ms", &mut self.timeouts.request)?;
        properties.millis("default.api.timeout.ms", &mut self.timeouts.api)?;
        properties.millis("metadata.max.age.ms", &mut self.timeouts.metadata_max_age)?;
        if properties.get("connections.max.idle.ms") == Some("-1") {
            self.timeouts.connection_max_idle = Duration::MAX;
        } else {
            properties.millis("connections.max.idle.ms", &mut self.timeouts.connection_max_idle)?;
        }
        if properties.get("default.api.timeout.ms").is_some() && self.timeouts.api < self.timeouts.request {
            let message = "default.api.timeout.ms must not be less than request.timeout.ms";
            return Err(rejected("default.api.timeout.ms", message));
        }
        for (key, field) in [
            ("send.buffer.bytes", &mut self.send_buffer_bytes),
            ("receive.buffer.bytes", &mut self.receive_buffer_bytes),
        ] {
            let mut bytes = -1_i64;
            properties.number(key, -1..=i64::from(i32::MAX), &mut bytes)?;
            *field = u32::try_from(bytes).ok();
        }
        Ok(())
    }

    /// The host and port of each bootstrap server.
    pub(crate) fn addresses(&self) -> Result<Vec<(String, u16)>, ClientError> {
        if self.bootstrap_servers.is_empty() {
            return Err(rejected("bootstrap.servers", "bootstrap.servers is missing"));
        }
        self.bootstrap_servers.iter().map(|server| split_address(server, &self.security)).collect()
    }
}

fn read_security(properties: &Properties) -> Result<Security, ClientError> {
    let key = "security.protocol";
    // Kafka's clients would connect without encryption and login, which the user does not expect.
    if let (None, Some(set)) = (properties.get(key), properties.security_key()) {
        let message = format!(
            "{set} is set and security.protocol is not: set it to the protocol of the listener, or to PLAINTEXT to \
             connect without encryption or login"
        );
        return Err(rejected(set, message));
    }
    let mut protocol = SecurityProtocol::Plaintext;
    properties.choice(key, &SecurityProtocol::ALL.map(|it| (it.name(), it)), &mut protocol)?;
    let sasl = protocol.has_sasl().then(|| sasl::login(properties)).transpose()?;
    let tls = protocol.has_tls().then(|| Tls::load(&TlsSettings::new(|key| properties.get(key))?));
    let tls = tls.transpose().map_err(|error| rejected(error.key, error.to_string()))?;
    Ok(Security { tls: tls.map(Arc::new), sasl: sasl.map(Arc::new) })
}

/// Adds port 9092 to each address of a comma-separated list that has no port. Kafka's clients require a port.
#[must_use]
pub fn with_default_ports(addresses: &str) -> String {
    let with_port = |address: &str| {
        // The colons of an IPv6 address are in brackets.
        let host_end = address.rfind(']').unwrap_or(0);
        let is_complete = address.is_empty() || address[host_end..].contains(':');
        if is_complete { address.to_owned() } else { format!("{address}:9092") }
    };
    addresses.split(',').map(|address| with_port(address.trim())).collect::<Vec<_>>().join(",")
}

/// Host and port of `host:port`, `[v6]:port` or `PROTOCOL://host:port`
/// (`org.apache.kafka.common.utils.Utils.getHost`).
fn split_address(address: &str, security: &Security) -> Result<(String, u16), ClientError> {
    let (protocol, plain) = address.split_once("://").unwrap_or(("", address));
    // Java's clients ignore the protocol, and would connect to SSL:// without encryption.
    if let Some(protocol) = SecurityProtocol::from_name(protocol)
        && (protocol.has_tls() && security.tls.is_none() || protocol.has_sasl() && security.sasl.is_none())
    {
        let message = format!("{address} needs security.protocol={protocol}");
        return Err(rejected("bootstrap.servers", message));
    }
    let parts = plain.rsplit_once(':').and_then(|(host, port)| {
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let port = port.parse::<u16>().ok()?;
        (!host.is_empty() && !host.contains(['/', ' '])).then(|| (host.to_owned(), port))
    });
    parts.ok_or_else(|| rejected("bootstrap.servers", format!("Invalid url in bootstrap.servers: {address}")))
}

#[cfg(test)]
mod tests;
