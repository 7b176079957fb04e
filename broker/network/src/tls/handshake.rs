//! The handshake of a new connection, and the certificate of its client for as long as it is open.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use millrace_security::tls::{Certificate, Usage, describe};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::{ListenerTls, TlsStream};
use crate::Principal;
use crate::refusals::Refusal;

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of handshakes in progress on a listener. Each needs up to 64 KiB.
const HANDSHAKES_MAX: usize = 1000;
/// How long a refused client has to read the reason.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// How often an open connection compares the clock with the expiry of its certificate. The clock may jump.
const EXPIRY_CHECK_SECONDS: u64 = 600;
/// The first byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The handshakes in progress, oldest first. At the limit the oldest one ends, so that clients that never finish cannot
/// keep others out.
#[derive(Default)]
pub(super) struct Handshakes(Mutex<BTreeMap<u64, oneshot::Sender<()>>>);

struct Started<'a> {
    handshakes: &'a Handshakes,
    number: u64,
    displaced: oneshot::Receiver<()>,
}

impl Handshakes {
    fn start(&self) -> Started<'_> {
        let (sender, displaced) = oneshot::channel();
        let mut open = self.0.lock();
        let number = open.last_key_value().map_or(0, |(last, _)| last + 1);
        open.insert(number, sender);
        if open.len() > HANDSHAKES_MAX {
            open.pop_first();
        }
        Started { handshakes: self, number, displaced }
    }
}

impl Drop for Started<'_> {
    fn drop(&mut self) {
        let mut open = self.handshakes.0.lock();
        // The number of a displaced handshake may belong to another one by now.
        if self.displaced.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
            open.remove(&self.number);
        }
    }
}

/// The verified certificates that a client has sent.
pub(crate) struct ClientCertificate {
    pub(crate) principal: Principal,
    chain: Vec<CertificateDer<'static>>,
}

/// A connection after its first bytes.
pub(crate) enum Accepted {
    Tls(Box<TlsStream>, Option<ClientCertificate>),
    /// From a node that has not changed to TLS yet.
    Plaintext(TcpStream, Principal),
}

impl ListenerTls {
    /// Runs the handshake. `None` if the client has left without a word, as probes do.
    pub(crate) async fn accept(&self, socket: TcpStream) -> Result<Option<Accepted>, Refusal> {
        let accept = async {
            // A silent connection has no buffers.
            let mut first = [0];
            if socket.peek(&mut first).await.unwrap_or(0) == 0 {
                return Ok(None);
            }
            if first != [HANDSHAKE_RECORD] {
                if let Some(principal) = self.config.nodes.of_plaintext() {
                    return Ok(Some(Accepted::Plaintext(socket, principal)));
                }
                let hint = "the client does not use TLS; set its security.protocol to SSL or SASL_SSL";
                return Err(Refusal::new("wrong_protocol", hint));
            }
            let mut started = self.handshakes.start();
            tokio::select! {
                accepted = Box::pin(self.handshake(socket)) => accepted.map(Some),
                _ = &mut started.displaced => {
                    let reason = format!("its TLS handshake was the oldest of {HANDSHAKES_MAX} in progress");
                    Err(Refusal::new("too_many_handshakes", reason))
                }
            }
        };
        let late = |_| Refusal::new("timeout", format!("the TLS handshake took more than {HANDSHAKE_MAX:?}"));
        timeout(HANDSHAKE_MAX, accept).await.map_err(late)?
    }

    async fn handshake(&self, socket: TcpStream) -> Result<Accepted, Refusal> {
        let config = self.current.borrow().server.clone();
        let config = config.ok_or_else(|| Refusal::new("handshake", "the listener has no certificate"))?;
        let (socket, session) = match TlsAcceptor::from(config).accept(socket).into_fallible().await {
            Ok(stream) => stream.into_inner(),
            Err((error, socket)) => {
                let _ = timeout(LINGER_MAX, linger(socket)).await;
                return Err(refusal(&error));
            }
        };
        let certificate = session.peer_certificates().map(|chain| self.identify(chain)).transpose()?;
        Ok(Accepted::Tls(Box::new(TlsStream::new(socket, session)), certificate))
    }

    fn identify(&self, chain: &[CertificateDer<'static>]) -> Result<ClientCertificate, Refusal> {
        let subject = chain.first().and_then(|der| Certificate::parse(der)).map(|first| first.subject);
        let subject = subject.ok_or_else(|| Refusal::new("certificate", "its certificate is malformed"))?;
        let name = self.config.settings.principals.name(&subject).ok_or_else(|| {
            Refusal::new("certificate", format!("no rule in ssl.principal.mapping.rules matches {subject:?}"))
        })?;
        Ok(ClientCertificate { principal: self.config.nodes.of_certificate(&name), chain: chain.to_vec() })
    }

    /// Waits until the certificate of a client has expired or is no longer trusted.
    pub(crate) async fn until_invalid(
        &self,
        ClientCertificate { principal: Principal { name, .. }, chain }: ClientCertificate,
    ) -> Refusal {
        let mut reloads = self.current.subscribe();
        // The first check finds a truststore that has changed during the handshake.
        loop {
            let (credentials, now) = (Arc::clone(&reloads.borrow_and_update().credentials), UnixTime::now());
            if let Err(reason) = credentials.verify(Usage::Client, &chain, now) {
                return Refusal::new("certificate", format!("the certificate of {name:?} {reason}"));
            }
            drop(credentials);
            let left =
                chain.iter().filter_map(|der| Certificate::parse(der)?.not_after.checked_sub(now.as_secs()));
            let seconds = left.fold(EXPIRY_CHECK_SECONDS, u64::min) + 1;
            let _ = timeout(Duration::from_secs(seconds), reloads.changed()).await;
        }
    }
}

/// Closing a socket with unread bytes resets the connection, and the client would lose the alert with the reason.
async fn linger(mut socket: TcpStream) -> io::Result<u64> {
    socket.shutdown().await?;
    tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
}

fn refusal(error: &io::Error) -> Refusal {
    let error_of_tls: Option<&rustls::Error> = error.get_ref().and_then(|error| error.downcast_ref());
    let kind = match error_of_tls {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => "certificate",
        _ => "handshake",
    };
    let closed = || "it has closed the connection; perhaps it does not accept our certificate".to_owned();
    Refusal::new(
        kind,
        format!("the TLS handshake with the client failed: {}", error_of_tls.map_or_else(closed, describe)),
    )
}
