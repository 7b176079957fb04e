//! The byte stream of a connection.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::ready;

use bytes::BytesMut;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::TlsStream;

/// Size of the first read on an idle connection.
pub(crate) const READ_BYTES: usize = 16 * 1024;

/// The byte stream of a connection.
pub enum Stream {
    /// A socket.
    Tcp(TcpStream),
    /// A socket with TLS.
    Tls(Box<TlsStream>),
    /// A connection of the simulation.
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn SimulatedStream>),
}

/// A socket of the simulation.
#[cfg(feature = "simulation")]
pub trait SimulatedStream: millrace_client::net::ByteStream {
    /// Sends a reference to a range of a file, as `sendfile` does: the other side receives what the file contains on delivery.
    fn send_file(&mut self, range: millrace_log::FileRange) -> io::Result<()>;
}

impl Stream {
    pub(crate) fn socket(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(socket) => Some(socket),
            Self::Tls(stream) => Some(&stream.socket),
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => None,
        }
    }

    /// Reads once. Returns 0 at the end of the stream. An empty `buffer` is allocated when bytes have arrived. Cancel safe.
    pub(crate) async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Tcp(socket) => read_socket(socket, buffer, READ_BYTES).await,
            Self::Tls(stream) => stream.read(buffer).await,
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => stream.read_buf(buffer).await,
        }
    }
}

/// Reads once. An empty `buffer` gets `first_bytes` only when bytes have arrived, because there may be tens of thousands of idle
/// connections. Cancel safe.
pub(crate) async fn read_socket(
    socket: &mut TcpStream,
    buffer: &mut BytesMut,
    first_bytes: usize,
) -> io::Result<usize> {
    poll_fn(|context| {
        ready!(socket.poll_read_ready(context))?;
        if buffer.is_empty() {
            buffer.reserve(first_bytes);
        }
        // Unlike `try_read_buf`, this knows that a short read has emptied the socket, and saves the call that would block.
        let read = pin!(socket.read_buf(buffer)).poll(context);
        if buffer.is_empty() {
            *buffer = BytesMut::new();
        }
        read
    })
    .await
}
