//! Sends responses in order. Consecutive chunks in memory are sent in one system call, and ranges of files in calls of their own.
//! A small response is copied instead, and sent in one call.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};

use bytes::Buf;
#[cfg(feature = "simulation")]
use tokio::io::AsyncWriteExt as _;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::budget::BudgetPart;
use super::response::{Chunk, Response};
use super::send::{Native, SendCalls};
use super::stream::Stream;
use super::tls::TlsStream;

/// Maximum number of chunks in one `sendmsg`.
const SLICES_MAX: usize = 32;
/// Up to this size, a response with ranges of files is copied. That takes two system calls for one range, and `sendfile` five.
const COPIED_BYTES_MAX: usize = 20 * 1024;
/// Where a piece starts in its allocation. rustls copies it behind the 5 bytes of a record's header, and on AMD's Zen 3 and 4, glibc
/// is many times slower if the target lies just behind the source within a page (its bug 30994).
const PIECE_START: usize = 64 + 5;

thread_local! {
    /// The copy of a small response.
    static COPY: RefCell<Vec<u8>> = RefCell::new(vec![0; COPIED_BYTES_MAX]);
    /// The bytes to encrypt. A new buffer for each piece would have to be cleared first.
    static PIECE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The responses that wait to be sent on a connection.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    chunks: VecDeque<Chunk>,
    /// Memory of the responses, reserved until all have been sent.
    budget: Option<BudgetPart>,
    /// Whether the socket holds back packets that are not full.
    is_corked: bool,
    /// How much of the first chunk, a range of a file, is known to be cached.
    cached_to: usize,
}

impl Outbound {
    pub(crate) fn push(&mut self, response: Response) {
        self.chunks.extend(response.chunks);
        match (&mut self.budget, response.budget) {
            (Some(reserved), Some(more)) => reserved.merge(more),
            (none, Some(more)) => *none = Some(more),
            (_, None) => {}
        }
    }

    /// Releases the memory of the responses. Call it when all have been sent.
    pub(crate) fn release(&mut self) {
        self.budget = None;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Waits until the stream is writable, and sends once.
    pub(crate) async fn send_next(&mut self, stream: &mut Stream) -> io::Result<()> {
        match stream {
            Stream::Tcp(stream) => self.send_to_socket::<Native>(stream).await,
            Stream::Tls(stream) => self.send_encrypted(stream).await,
            #[cfg(feature = "simulation")]
            Stream::Simulated(stream) => match self.chunks.pop_front() {
                Some(Chunk::Memory(bytes)) => stream.write_all(&bytes).await,
                Some(Chunk::File(range, _)) => stream.send_file(range),
                None => Ok(()),
            },
        }
    }

    /// Encrypts the next piece, and waits until the socket has taken it.
    async fn send_encrypted(&mut self, stream: &mut TlsStream) -> io::Result<()> {
        PIECE.with_borrow_mut(|buffer| {
            buffer.resize(PIECE_START + TlsStream::PIECE_BYTES, 0);
            let piece = &mut buffer[PIECE_START..];
            let len = self.take_piece(piece)?;
            stream.encrypt(&piece[..len])
        })?;
        poll_fn(|context| stream.poll_flush(context)).await
    }

    /// Moves the next bytes into `piece`, and returns their number. Ranges of files are read.
    fn take_piece(&mut self, piece: &mut [u8]) -> io::Result<usize> {
        let mut len = 0;
        while let (Some(chunk), room @ [_, ..]) = (self.chunks.front_mut(), &mut piece[len..]) {
            let (taken, is_complete) = match chunk {
                Chunk::Memory(bytes) => {
                    let taken = room.len().min(bytes.len());
                    bytes.copy_to_slice(&mut room[..taken]);
                    (taken, bytes.is_empty())
                }
                Chunk::File(range, sent) => {
                    let taken = range.read_at(room, *sent)?;
                    *sent += taken;
                    (taken, *sent == range.len)
                }
            };
            len += taken;
            if is_complete {
                self.chunks.pop_front();
            }
        }
        Ok(len)
    }

    async fn send_to_socket<C: SendCalls>(&mut self, stream: &TcpStream) -> io::Result<()> {
        loop {
            poll_fn(|context| stream.poll_write_ready(context)).await?;
            let is_copied = self.is_small_with_files();
            // Otherwise each range ends a packet, and the few bytes after it wake the receiver again.
            if !is_copied && matches!(self.chunks.front(), Some(Chunk::File(..))) && self.chunks.len() > 1 {
                self.set_corked::<C>(stream, true)?;
            }
            let sent = stream.try_io(Interest::WRITABLE, || {
                if is_copied { self.send_copy::<C>(stream) } else { self.send_once::<C>(stream) }
            });
            // A small socket buffer does not become writable while its last packet is held back.
            if self.chunks.is_empty() || sent.is_err() {
                self.set_corked::<C>(stream, false)?;
            }
            match sent {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                sent => return sent,
            }
        }
    }

    fn set_corked<C: SendCalls>(&mut self, stream: &TcpStream, is_corked: bool) -> io::Result<()> {
        if std::mem::replace(&mut self.is_corked, is_corked) == is_corked {
            Ok(())
        } else {
            C::cork(stream, is_corked)
        }
    }

    /// Whether the chunks are copied. A range counts in full, so that the end of a large one is not.
    fn is_small_with_files(&self) -> bool {
        let room = self.chunks.iter().try_fold(COPIED_BYTES_MAX, |room, chunk| match chunk {
            Chunk::Memory(bytes) => room.checked_sub(bytes.len()),
            Chunk::File(range, _) => room.checked_sub(range.len),
        });
        room.is_some() && self.chunks.iter().any(|chunk| matches!(chunk, Chunk::File(..)))
    }

    /// Sends a copy of all chunks. What the socket does not take is read again, so that a slow client holds no memory.
    fn send_copy<C: SendCalls>(&mut self, stream: &TcpStream) -> io::Result<()> {
        let sent = COPY.with_borrow_mut(|copy| {
            let mut len = 0;
            for chunk in &self.chunks {
                len += match chunk {
                    Chunk::Memory(bytes) => io::Read::read(&mut &bytes[..], &mut copy[len..])?,
                    Chunk::File(range, sent) => range.read_at(&mut copy[len..], *sent)?,
                };
            }
            C::send_slices(stream, &[IoSlice::new(&copy[..len])], false)
        })?;
        self.advance(sent);
        Ok(())
    }

    fn send_once<C: SendCalls>(&mut self, stream: &TcpStream) -> io::Result<()> {
        let sent = match self.chunks.front() {
            Some(Chunk::File(range, sent)) => C::send_file(stream, range, *sent, &mut self.cached_to)?,
            _ => self.send_memory::<C>(stream)?,
        };
        self.advance(sent);
        Ok(())
    }

    /// Removes the first `count` bytes, which have been sent.
    fn advance(&mut self, mut count: usize) {
        while let Some(chunk) = self.chunks.front_mut() {
            match chunk {
                Chunk::Memory(bytes) if count < bytes.len() => return bytes.advance(count),
                Chunk::Memory(bytes) => count -= bytes.len(),
                Chunk::File(range, sent) if *sent + count < range.len => {
                    *sent += count;
                    return;
                }
                Chunk::File(range, sent) => count -= range.len - *sent,
            }
            self.cached_to = 0;
            self.chunks.pop_front();
        }
    }

    /// Sends the chunks in memory before the next file.
    fn send_memory<C: SendCalls>(&self, stream: &TcpStream) -> io::Result<usize> {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        let mut has_more = false;
        for chunk in &self.chunks {
            match chunk {
                Chunk::Memory(bytes) if count < SLICES_MAX => {
                    slices[count] = IoSlice::new(bytes);
                    count += 1;
                }
                Chunk::Memory(_) | Chunk::File(..) => {
                    has_more = true;
                    break;
                }
            }
        }
        C::send_slices(stream, &slices[..count], has_more)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use bytes::Bytes;
    use millrace_log::disk::OsDisk;
    use millrace_log::{
        AppendOptions, AppendOrigin, FilePool, FileRange, Log, OpenLog, ReadRequest, TopicPartition,
    };
    use millrace_tests::records::batch;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpSocket;

    use super::super::send::Portable;
    use super::*;

    fn random(length: usize) -> Bytes {
        std::iter::repeat_with(|| fastrand::u8(..)).take(length).collect()
    }

    /// 3 MB of a segment, which do not start at its first byte.
    fn range_in(dir: &Path) -> FileRange {
        let params = OpenLog {
            partition: TopicPartition::new("t", 0),
            dir: dir.into(),
            config: Arc::default(),
            recovery_point: 0,
            log_start_offset: -1,
            high_watermark: -1,
            first_dirty_offset: 0,
            clean: false,
            now_ms: millrace_runtime::clock::now_ms(),
        };
        let options = AppendOptions { origin: AppendOrigin::Client, leader_epoch: 0, now_ms: params.now_ms };
        let log = Log::open(&FilePool::new(Arc::new(OsDisk), 16), params).unwrap();
        for _ in 0..7 {
            log.append(batch(&[&random(500_000)]), &options).unwrap();
        }
        let request =
            ReadRequest { offset: 1, max_bytes: 8 << 20, upper_bound: i64::MAX, min_one_batch: true };
        log.read(&request).unwrap().unwrap()
    }

    /// Sends through small socket buffers, so that most calls send only a part. Returns what has arrived.
    async fn transfer<C: SendCalls>(chunks: Vec<Chunk>) -> io::Result<Vec<u8>> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let socket = TcpSocket::new_v4()?;
        socket.set_send_buffer_size(20_000)?;
        let sender = socket.connect(listener.local_addr()?).await?;
        sender.set_nodelay(true)?;
        let (mut receiver, _) = listener.accept().await?;
        let send = async move {
            let mut outbound = Outbound { chunks: chunks.into(), ..Outbound::default() };
            while !outbound.is_empty() {
                outbound.send_to_socket::<C>(&sender).await?;
            }
            Ok(())
        };
        let mut received = Vec::new();
        tokio::try_join!(send, receiver.read_to_end(&mut received))?;
        Ok(received)
    }

    async fn check<C: SendCalls>() {
        let dir = tempfile::tempdir().unwrap();
        let range = range_in(&dir.path().join("t-0"));
        let (mut chunks, mut expected) = (Vec::new(), Vec::new());
        for _ in 0..2 {
            for bytes in (1..SLICES_MAX + 10).map(|number| random(number * number * 13)) {
                expected.extend_from_slice(&bytes);
                chunks.push(Chunk::Memory(bytes));
            }
            expected.extend_from_slice(&range.read_to_bytes().unwrap());
            chunks.push(Chunk::File(range.clone(), 0));
        }
        assert!(expected.len() > 6_000_000);
        assert!(transfer::<C>(chunks).await.unwrap() == expected);

        let segment =
            std::fs::File::options().write(true).open(dir.path().join("t-0/00000000000000000000.log"));
        segment.unwrap().set_len(1_000_000).unwrap();
        let error = transfer::<C>(vec![Chunk::File(range, 0)]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[tokio::test]
    async fn native_calls_send_all_bytes_or_fail() {
        check::<Native>().await;
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_parts_of_a_response_share_a_packet() {
        let dir = tempfile::tempdir().unwrap();
        let mut range = range_in(&dir.path().join("t-0"));
        range.len = 11_000;
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        sender.set_nodelay(true).unwrap();
        let (receiver, _) = listener.accept().unwrap();
        receiver.set_nonblocking(true).unwrap();
        let (memory, file) = (|| Chunk::Memory(random(50)), || Chunk::File(range.clone(), 0));
        let chunks = [memory(), file(), memory(), file(), memory()];
        let mut outbound = Outbound { chunks: chunks.into(), ..Outbound::default() };
        while !outbound.is_empty() {
            assert!(receiver.peek(&mut [0]).is_err(), "bytes have arrived before the end");
            outbound.send_to_socket::<Native>(&sender).await.unwrap();
        }
        assert!(!rustix::net::sockopt::tcp_cork(&sender).unwrap());
        receiver.set_nonblocking(false).unwrap();
        assert_eq!(receiver.peek(&mut [0; 30_000]).unwrap(), 22_150);
    }

    #[tokio::test]
    async fn a_small_response_is_copied_and_continues_after_a_partial_send() {
        /// A socket that takes 37 bytes at a time.
        struct Partial;

        impl SendCalls for Partial {
            fn send_slices(stream: &TcpStream, slices: &[IoSlice<'_>], _: bool) -> io::Result<usize> {
                Native::send_slices(stream, &[IoSlice::new(&slices[0][..slices[0].len().min(37)])], false)
            }

            fn send_file(_: &TcpStream, _: &FileRange, _: usize, _: &mut usize) -> io::Result<usize> {
                Err(io::Error::other("the range was not copied"))
            }
        }

        let dir = tempfile::tempdir().unwrap();
        let (mut range, fields) = (range_in(&dir.path().join("t-0")), random(50));
        range.len = 1000;
        let expected = [fields.clone(), range.read_to_bytes().unwrap()].concat().repeat(2);
        let chunks = (0..2).flat_map(|_| [Chunk::Memory(fields.clone()), Chunk::File(range.clone(), 0)]);
        assert!(transfer::<Partial>(chunks.collect()).await.unwrap() == expected);
    }

    #[tokio::test]
    async fn portable_calls_send_all_bytes_or_fail() {
        check::<Portable>().await;
    }
}
