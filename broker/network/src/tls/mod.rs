//! The certificates of a listener: their checks, and their reload when the files change.

mod handshake;
mod nodes;
mod stream;

use std::sync::Arc;

use millrace_client::net::Tls;
use millrace_security::tls::{ClientAuth, Contents, Credentials, TlsError, TlsSettings, Usage};
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use tokio::sync::watch;
use tracing::{error, info, warn};

pub(crate) use self::handshake::Accepted;
use self::handshake::Handshakes;
pub use self::nodes::{NodeAccess, NodePrincipal, TlsMigration};
pub use self::stream::TlsStream;

/// TLS on a listener of this node, or for its connections to that listener of other nodes.
#[derive(Debug, Clone)]
pub struct TlsConfig {
    /// The id of this node.
    pub node_id: i32,
    /// The name of the listener.
    pub listener: String,
    /// Its `ssl.*` settings.
    pub settings: TlsSettings,
    /// Whether this node has the listener.
    pub is_served: bool,
    /// The host that the certificate must name.
    pub host: Option<String>,
    /// Whether this node connects to the listener of other nodes.
    pub is_for_nodes: bool,
    /// How it recognises other nodes.
    pub nodes: NodeAccess,
}

/// A valid set of files.
struct Loaded {
    contents: Contents,
    credentials: Arc<Credentials>,
    server: Option<Arc<rustls::ServerConfig>>,
    client: Arc<rustls::ClientConfig>,
}

impl TlsConfig {
    fn load(&self, contents: Contents) -> Result<Arc<Loaded>, TlsError> {
        let (settings, now) = (&self.settings, UnixTime::now());
        let credentials = Credentials::new(settings, &contents, Tls::system_certificates, now)?;
        let server = self.is_served.then(|| credentials.server()).transpose()?.map(Arc::new);
        if let Some(host) = self.host.as_ref().filter(|_| settings.verifies_hosts) {
            credentials.check_host(host).map_err(|mut error| {
                error.reason += "; change the certificate or advertised.listeners, or leave \
                                 ssl.endpoint.identification.algorithm empty if no client checks the host";
                error
            })?;
        }
        if self.is_for_nodes && self.is_served {
            credentials.check_own_trust(Usage::Server, now)?;
            if settings.client_auth != ClientAuth::None {
                credentials.check_own_trust(Usage::Client, now)?;
            }
        }
        self.check_own_name(&credentials)?;
        let client = Arc::new(credentials.client()?);
        for warning in credentials.warnings() {
            warn!(listener = self.listener, "{warning}");
        }
        Ok(Arc::new(Loaded { contents, credentials: Arc::new(credentials), server, client }))
    }

    /// The other nodes would refuse a certificate of another node.
    fn check_own_name(&self, credentials: &Credentials) -> Result<(), TlsError> {
        let Some(principal) = &self.nodes.principal else { return Ok(()) };
        let own = credentials.chain().first().and_then(|own| self.settings.principals.name(&own.subject));
        let own = own.unwrap_or_else(|| "ANONYMOUS".to_owned());
        if principal.node_of(&own) == Some(self.node_id) {
            return Ok(());
        }
        let reason = format!("the certificate is that of User:{own}, and not that of node {}", self.node_id);
        Err(TlsError::new("node.principal", reason))
    }
}

/// The current certificates of a listener.
pub struct ListenerTls {
    config: TlsConfig,
    current: watch::Sender<Arc<Loaded>>,
    client: Arc<Tls>,
    /// Why the last reload has failed.
    problem: Mutex<Option<TlsError>>,
    handshakes: Handshakes,
}

impl std::fmt::Debug for ListenerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ListenerTls").field(&self.config.listener).finish()
    }
}

impl ListenerTls {
    /// Reads and checks the files. Blocks on the disk.
    ///
    /// # Errors
    /// The first problem.
    pub fn load(config: TlsConfig) -> Result<Self, TlsError> {
        let loaded = config.load(config.settings.read(Tls::read_file)?)?;
        Ok(Self {
            config,
            client: Arc::new(Tls::new(Arc::clone(&loaded.client))),
            current: watch::Sender::new(loaded),
            problem: Mutex::default(),
            handshakes: Handshakes::default(),
        })
    }

    /// The name of the listener.
    pub fn listener(&self) -> &str {
        &self.config.listener
    }

    /// For connections to this listener of other nodes. It follows the reloads. `None` while they are plaintext.
    pub fn client(&self) -> Option<Arc<Tls>> {
        (self.config.nodes.migration != Some(TlsMigration::Accept)).then(|| Arc::clone(&self.client))
    }

    /// The certificates that are in use.
    pub fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.current.borrow().credentials)
    }

    /// Whether the files are invalid, so that earlier ones are in use.
    pub fn has_invalid_files(&self) -> bool {
        self.problem.lock().is_some()
    }

    /// Uses the files if they have changed and are valid. Logs each problem once. Blocks on the disk.
    pub fn reload(&self) {
        let (listener, current) = (self.listener(), Arc::clone(&self.current.borrow()));
        let now = UnixTime::now().as_secs();
        let has_expired = current.credentials.chain().first().is_some_and(|own| own.not_after < now);
        let loaded = self.config.settings.read(Tls::read_file).and_then(|contents| {
            (has_expired || contents != current.contents).then(|| self.config.load(contents)).transpose()
        });
        let previous = std::mem::replace(&mut *self.problem.lock(), loaded.as_ref().err().cloned());
        match loaded {
            Ok(None) => {}
            Ok(Some(loaded)) => {
                let expiry = loaded.credentials.chain().first().map(|own| own.expiry());
                self.client.replace(Arc::clone(&loaded.client));
                self.current.send_replace(loaded);
                info!(listener, expiry, "reloaded the certificates");
            }
            Err(problem) if previous.as_ref() == Some(&problem) => {}
            Err(problem) => error!(listener, "keeping the previous certificates: {problem}"),
        }
    }
}
