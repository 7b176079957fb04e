//! A connection after its TLS handshake. It reads and writes in large pieces, and has no buffers while it is idle.

use std::io::{self, BufRead as _, ErrorKind, IoSlice, Write};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use rustls::ServerConnection;
use tokio::net::TcpStream;

use crate::stream::{READ_BYTES, read_socket};

/// An encrypted socket.
pub struct TlsStream {
    pub(crate) socket: TcpStream,
    session: ServerConnection,
    /// Not decrypted yet. rustls itself would read only 4 KiB with each system call.
    received: BytesMut,
}

impl TlsStream {
    /// The most that is read or encrypted at a time, and so the most that waits for a slow reader. With the overhead of its records,
    /// a piece fits into one of the kernel's packets of 64 KiB. A larger piece would need a second packet for a few bytes.
    pub(crate) const PIECE_BYTES: usize = 63 * 1024;

    pub(super) fn new(socket: TcpStream, mut session: ServerConnection) -> Self {
        // The size of a piece is the limit.
        session.set_buffer_limit(None);
        Self { socket, session, received: BytesMut::new() }
    }

    /// As [`crate::Stream::read`].
    pub(crate) async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        loop {
            let decrypted = self.decrypt(buffer);
            if self.received.is_empty() {
                self.received = BytesMut::new();
            }
            if let Some(bytes) = decrypted? {
                return Ok(bytes);
            }
            // It also yields, so a client that never stops sending empty records cannot keep the thread.
            if read_socket(&mut self.socket, &mut self.received, Self::PIECE_BYTES).await? == 0 {
                return Ok(0);
            }
        }
    }

    /// Fills the capacity of `buffer` from what has arrived. `None` if no whole record has, and 0 at the end of the stream.
    fn decrypt(&mut self, buffer: &mut BytesMut) -> io::Result<Option<usize>> {
        let mut total = 0;
        loop {
            let mut reader = self.session.reader();
            match reader.fill_buf() {
                Ok([]) => return Ok(Some(total)),
                Ok(_) if total > 0 && buffer.len() == buffer.capacity() => return Ok(Some(total)),
                Ok(plain) => {
                    if buffer.len() == buffer.capacity() {
                        buffer.reserve(READ_BYTES);
                    }
                    let bytes = plain.len().min(buffer.capacity() - buffer.len());
                    buffer.extend_from_slice(&plain[..bytes]);
                    reader.consume(bytes);
                    total += bytes;
                }
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.received.is_empty() => return Ok((total > 0).then_some(total)),
                Err(_) => {
                    let bytes = self.session.read_tls(&mut &self.received[..])?;
                    if bytes == 0 {
                        return Ok(Some(total));
                    }
                    self.received.advance(bytes);
                    self.session.process_new_packets().map_err(io::Error::other)?;
                }
            }
        }
    }

    /// Encrypts a piece. [`TlsStream::poll_flush`] must send it before the next one.
    pub(crate) fn encrypt(&mut self, piece: &[u8]) -> io::Result<()> {
        self.session.writer().write_all(piece)
    }

    /// Encrypts a piece of `slices`, when the socket has taken the previous one. [`TlsStream::poll_flush`] sends it.
    pub(crate) fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_flush(context))?;
        if slices.iter().map(|slice| slice.len()).sum::<usize>() <= Self::PIECE_BYTES {
            return Poll::Ready(self.session.writer().write_vectored(slices));
        }
        let first = slices.iter().find(|slice| !slice.is_empty()).map_or(&[][..], |slice| &slice[..]);
        Poll::Ready(self.session.writer().write(&first[..first.len().min(Self::PIECE_BYTES)]))
    }

    /// Waits until the socket has taken all that is encrypted.
    pub(crate) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.session.wants_write() {
            ready!(self.socket.poll_write_ready(context))?;
            self.try_send()?;
        }
        Poll::Ready(Ok(()))
    }

    fn try_send(&mut self) -> io::Result<()> {
        match self.session.write_tls(&mut NonBlocking(&self.socket)) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(()),
        }
    }
}

impl Drop for TlsStream {
    /// Without this message, clients log the end of the connection as an error.
    fn drop(&mut self) {
        self.session.send_close_notify();
        let _ = self.session.write_tls(&mut NonBlocking(&self.socket));
    }
}

struct NonBlocking<'a>(&'a TcpStream);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
