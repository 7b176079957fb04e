//! A read buffer between a socket and rustls, which asks for at most one TLS record at a time.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

/// Limits of the buffer, whose size follows that of the previous read.
const READ_BYTES_MIN: usize = 32 * 1024;
const READ_BYTES_MAX: usize = 256 * 1024;

/// Reads a stream in large pieces. Unlike tokio's `BufReader`, it has no buffer while it waits.
pub(crate) struct ReadAhead<S> {
    stream: S,
    unread: BytesMut,
    read_bytes: usize,
}

impl<S> ReadAhead<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, unread: BytesMut::new(), read_bytes: READ_BYTES_MIN }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, unread, read_bytes } = self.get_mut();
        if unread.is_empty() {
            let mut received = BytesMut::with_capacity(*read_bytes);
            let bytes = ready!(pin!(stream.read_buf(&mut received)).poll(context))?;
            *read_bytes = if bytes < READ_BYTES_MIN { READ_BYTES_MIN } else { READ_BYTES_MAX };
            *unread = received;
        }
        let bytes = unread.len().min(buffer.remaining());
        buffer.put_slice(&unread[..bytes]);
        unread.advance(bytes);
        if unread.is_empty() {
            *unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use millrace_security::tls::{Credentials, TlsSettings};
    use millrace_tests::Pki;
    use rustls::pki_types::UnixTime;
    use tokio::io::AsyncWriteExt as _;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::net::Tls;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn a_mebibyte_takes_five_reads() {
        let sent = vec![7; MIB];
        let mut reader = ReadAhead::new(&sent[..]);
        let mut positions = Vec::new();
        while reader.read(&mut [0; 4096]).await.unwrap() > 0 {
            positions.push(reader.stream.len());
        }
        positions.dedup();
        assert_eq!(positions.len(), 5);
    }

    #[tokio::test]
    async fn records_key_updates_and_the_end_arrive_wherever_the_stream_is_cut() {
        let pki = Pki::default();
        pki.issue("broker", "ca");
        let lines = [
            pki.setting("ssl.keystore.location", "broker.pem"),
            pki.setting("ssl.truststore.location", "ca.crt"),
        ];
        let settings =
            TlsSettings::new(|key| lines.iter().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')))
                .unwrap();
        let contents = settings.read(Tls::read_file).unwrap();
        let credentials = Credentials::new(&settings, &contents, Vec::new, UnixTime::now()).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(credentials.server().unwrap()));
        let tls = Tls::load(&settings).unwrap();

        for (cut, length) in [(7, 40_000), (4099, MIB), (READ_BYTES_MIN + 1, MIB), (2 * MIB, MIB)] {
            let (near, far) = tokio::io::duplex(cut);
            let (client, server) = tokio::join!(tls.connect("127.0.0.1", near), acceptor.accept(far));
            let (mut client, mut server) = (client.unwrap(), server.unwrap());
            assert!(client.read_u8().now_or_never().is_none());
            assert_eq!(client.get_ref().0.unread.capacity(), 0, "an idle connection has no buffer");

            let sent: Vec<u8> = (0..length).map(|index| (index % 251) as u8).collect();
            let send = async {
                for part in sent.chunks(length / 3) {
                    server.write_all(part).await.unwrap();
                    server.get_mut().1.refresh_traffic_keys().unwrap();
                }
                server.shutdown().await.unwrap();
            };
            let mut received = Vec::new();
            tokio::join!(send, async { client.read_to_end(&mut received).await.unwrap() });
            assert!(received == sent, "cut every {cut} bytes");
        }
    }
}
