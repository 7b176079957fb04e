//! Accepts connections, and starts a task for each.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;

use millrace_http::client_address;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;
#[cfg(test)]
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use super::client_sockets::SocketKind;
use super::connection::Connection;
use super::limits::ConnectionSlot;
use crate::config::{Listener, SocketConfig};
use crate::net::Stream;
use crate::rate_limit::RateLimited;
use crate::requests::{Peer, Services};

/// How long to wait after an error, for example when the process has no file descriptors left.
const ACCEPT_BACK_OFF: Duration = Duration::from_millis(50);

static REJECTED: RateLimited = RateLimited::new(Duration::from_secs(10));
static FAILED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// An open listener.
#[derive(Debug)]
pub(crate) struct BoundListener {
    pub(crate) name: Arc<str>,
    pub(crate) address: SocketAddr,
    pub(crate) is_for_controller: bool,
    socket: ListenerSocket,
}

#[derive(Debug)]
enum ListenerSocket {
    Tcp(TcpListener),
    #[cfg(test)]
    Simulated(Mutex<mpsc::Receiver<(Stream, SocketAddr)>>),
}

impl BoundListener {
    /// A listener of the simulation.
    #[cfg(test)]
    pub(crate) fn simulated(listener: &Listener, connections: mpsc::Receiver<(Stream, SocketAddr)>) -> Self {
        let &Listener { ref name, bind: address, is_for_controller, .. } = listener;
        let socket = ListenerSocket::Simulated(Mutex::new(connections));
        Self { name: name.as_str().into(), address, is_for_controller, socket }
    }

    /// Waits for the next connection. Cancel safe.
    pub(super) async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match &self.socket {
            ListenerSocket::Tcp(socket) => {
                let (stream, address) = socket.accept().await?;
                let address = client_address(address);
                if let Err(error) = stream.set_nodelay(true) {
                    debug!(client = %address, "TCP_NODELAY: {error}");
                }
                Ok((Stream::Tcp(stream), address))
            }
            #[cfg(test)]
            ListenerSocket::Simulated(connections) => match connections.lock().await.recv().await {
                Some(accepted) => Ok(accepted),
                None => std::future::pending().await,
            },
        }
    }
}

/// Opens a listener. With port 0, the system chooses a free port.
pub(crate) fn bind(listener: &Listener, config: &SocketConfig) -> io::Result<BoundListener> {
    let &Listener { ref name, bind: address, is_for_controller, .. } = listener;
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    // Connections inherit the buffer sizes.
    if let Some(bytes) = config.send_buffer_bytes {
        socket.set_send_buffer_size(bytes)?;
    }
    if let Some(bytes) = config.receive_buffer_bytes {
        socket.set_recv_buffer_size(bytes)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(config.backlog)?;
    let socket = TcpListener::from_std(socket.into())?;
    let (name, address) = (name.as_str().into(), socket.local_addr()?);
    Ok(BoundListener { name, address, is_for_controller, socket: ListenerSocket::Tcp(socket) })
}

/// Accepts connections until `shutdown`.
pub(crate) struct Acceptor {
    pub(crate) services: Arc<Services>,
    pub(crate) tasks: TaskTracker,
    pub(crate) shutdown: CancellationToken,
}

impl Acceptor {
    pub(crate) async fn run(self, listener: BoundListener) {
        let mut rate = AcceptRate { second_start: Instant::now(), accepted: 0 };
        let _registration = match &listener.socket {
            ListenerSocket::Tcp(socket) if !listener.is_for_controller => {
                Some(self.services.client_sockets.register(socket.as_raw_fd(), SocketKind::Listener))
            }
            _ => None,
        };
        loop {
            rate.wait(self.rate_max(&listener)).await;
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                accepted = listener.accept() => match accepted {
                    Ok((stream, address)) => self.admit(stream, address, &listener),
                    Err(error) => self.handle_accept_error(&error).await,
                },
            }
        }
    }

    /// New connections per second.
    fn rate_max(&self, listener: &BoundListener) -> usize {
        let limits = &self.services.config.load().limits;
        let own = limits.of_listener(&listener.name, "max.connection.creation.rate");
        if self.is_protected(listener) { own } else { own.min(limits.connection_rate_max) }
    }

    /// Whether the broker's limits on the number and rate of connections do not apply, so that clients cannot stop replication
    /// or the quorum (Kafka's `ConnectionQuotas.protectedListener`).
    fn is_protected(&self, listener: &BoundListener) -> bool {
        let config = self.services.config.load();
        let has_several = config.listeners.iter().filter(|it| !it.is_for_controller).count() > 1;
        listener.is_for_controller || has_several && *listener.name == *config.cluster.inter_broker_listener
    }

    fn admit(&self, stream: Stream, address: SocketAddr, listener: &BoundListener) {
        match self.services.connections.admit(
            address.ip(),
            &listener.name,
            self.is_protected(listener),
            &self.services.config.load().limits,
        ) {
            Ok(slot) => {
                let connection = Connection::new(
                    stream,
                    Peer::new(address, Arc::clone(&listener.name), listener.is_for_controller),
                    Arc::clone(&self.services),
                );
                self.tasks.spawn(serve(connection, address, slot, self.shutdown.clone()));
            }
            Err(reason) => {
                if let Some(suppressed) = REJECTED.admit() {
                    warn!(client = %address, listener = %listener.name, suppressed, "connection refused: {reason}");
                }
            }
        }
    }

    async fn handle_accept_error(&self, error: &io::Error) {
        if let Some(suppressed) = REJECTED.admit() {
            warn!(suppressed, "cannot accept a connection: {error}");
        }
        tokio::time::sleep(ACCEPT_BACK_OFF).await;
    }
}

/// Limits new connections per second (`max.connection.creation.rate`). The others wait in the socket's backlog.
struct AcceptRate {
    second_start: Instant,
    accepted: usize,
}

impl AcceptRate {
    async fn wait(&mut self, per_second_max: usize) {
        if self.accepted >= per_second_max {
            tokio::time::sleep_until(self.second_start + Duration::from_secs(1)).await;
        }
        if self.second_start.elapsed() >= Duration::from_secs(1) {
            self.second_start = Instant::now();
            self.accepted = 0;
        }
        self.accepted += 1;
    }
}

async fn serve(
    connection: Connection,
    address: SocketAddr,
    slot: ConnectionSlot,
    shutdown: CancellationToken,
) {
    match connection.run(&shutdown).await {
        Ok(()) => {}
        Err(error) if error.is_expected() => debug!(client = %address, "connection ended: {error}"),
        Err(error) => {
            if let Some(suppressed) = FAILED.admit() {
                warn!(client = %address, suppressed, "connection closed: {error}");
            }
        }
    }
    drop(slot);
}
