//! The broker's connections. An [`Acceptor`] serves a listener, and passes each request to a [`Handler`]; [`Peers`] sends
//! requests to other nodes. This crate does not know what the requests mean.

mod budget;
mod client_sockets;
mod connection;
mod frame;
mod handler;
mod limits;
mod listener;
mod logins;
mod outbound;
mod peers;
mod refusals;
mod resolver;
mod response;
mod revocations;
mod send;
mod session;
mod stream;
mod tls;
mod tokens;

pub use budget::{BudgetPart, ByteBudget};
pub use handler::{Dispatched, Handler, Mute, PendingResponse, ResponseResult};
pub use limits::{Connections, Limits};
pub use listener::{Acceptor, BoundListener, HttpClient, HttpStream, Listener, LoginError, SocketConfig};
pub use logins::SaslListener;
pub use peers::{PeerSecurity, Peers};
pub use refusals::Refusals;
pub use response::{Chunk, Response};
pub use session::{Identity, Principal, Session};
#[cfg(feature = "simulation")]
pub use stream::SimulatedStream;
pub use stream::Stream;
pub use tls::{ListenerTls, NodeAccess, NodePrincipal, TlsConfig, TlsMigration, TlsStream};
pub use tokens::{KeyCounts, KeySource, TokenConfig, TokenVerifier};
