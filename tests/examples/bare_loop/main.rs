//! The least work that a broker can do: receive, check, decompress and write batches, or send them with `sendfile`. For TLS it also
//! decrypts or encrypts them in place, and it can sync before it answers. `tests/bench/bare.py` compiles this program alone, and
//! replays a benchmark's requests.
#![allow(unsafe_code, reason = "the standard library has no sendfile, epoll, CRC-32C or dlopen")]

mod decompression;
mod syncs;

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use self::decompression::Samples;
use self::syncs::Syncs;

const USAGE: &str =
    "usage: bare_loop serve DIRECTORY BLOCK_BYTES [FOLLOWER_PORT]... | bare_loop send NAME=NUMBER...";
const TOPICS: [&str; 3] = ["load", "wide", "stored"];
/// Only the first topic rolls. It keeps one full segment, and the active one.
const SEGMENT_BYTES: usize = 64 << 20;
const IN_FLIGHT_MAX: usize = 5;
const ANSWER_BYTES: usize = 64;
const BUFFER_BYTES: usize = 1 << 20;
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// The first message of a window: topic, partitions, connections, and flags.
/// Each request: kind, batches, bytes of each, and checksum or position.
type Header = [usize; 4];
const HEADER_BYTES: usize = 16;
const PRODUCE: usize = 0;
const FETCH_STORED: usize = 1;
const FETCH_TAIL: usize = 2;
const HAS_TAIL: usize = 1;
const HAS_CIPHER: usize = 2;
/// The next bits of the flags are the id of the codec.
const CODEC_SHIFT: usize = 2;
const CODEC_MASK: usize = 7;
/// The highest bits are the number of threads that sync, or 0 without syncs.
const SYNC_THREADS_SHIFT: usize = 5;
/// The size of a TLS record, and of the tag at its end.
const RECORD_BYTES: usize = 16 << 10;
const TAG_BYTES: usize = 16;

#[repr(C)]
#[cfg_attr(target_arch = "x86_64", repr(packed))]
#[derive(Clone, Copy)]
struct Event {
    events: u32,
    connection: u64,
}

unsafe extern "C" {
    fn sendfile(socket: i32, file: i32, position: *mut i64, bytes: usize) -> isize;
    fn pwritev(file: i32, slices: *const std::ffi::c_void, count: i32, position: i64) -> isize;
    fn setsockopt(socket: i32, level: i32, name: i32, value: *const i32, bytes: u32) -> i32;
    fn epoll_create1(flags: i32) -> i32;
    fn epoll_ctl(epoll: i32, operation: i32, socket: i32, event: *mut Event) -> i32;
    fn epoll_wait(epoll: i32, events: *mut Event, count: i32, timeout_ms: i32) -> i32;
}
const IPPROTO_TCP: i32 = 6;
const TCP_CORK: i32 = 3;
const SOL_SOCKET: i32 = 1;
const SO_SNDBUF: i32 = 7;
const SO_RCVBUF: i32 = 8;
const EPOLL_CTL_ADD: i32 = 1;
const EPOLLIN: u32 = 1;

fn checked(result: impl TryInto<usize>) -> io::Result<usize> {
    result.try_into().map_err(|_| io::Error::last_os_error())
}

fn set_option(socket: &TcpStream, level: i32, name: i32, value: i32) -> io::Result<()> {
    // SAFETY: the pointer and the length are those of `value`.
    checked(unsafe { setsockopt(socket.as_raw_fd(), level, name, &value, 4) }).map(drop)
}

/// CRC-32C in three interleaved parts, which keeps the processor's CRC unit busy.
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse4.2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "crc"))]
unsafe fn checksum(batch: &[u8]) -> usize {
    #[cfg(target_arch = "aarch64")]
    use std::arch::aarch64::__crc32cd as step;
    #[cfg(target_arch = "x86_64")]
    use std::arch::x86_64::_mm_crc32_u64 as step;

    let mut parts = [0; 3];
    let mut chunks = batch.chunks_exact(24);
    for chunk in &mut chunks {
        for (part, word) in parts.iter_mut().zip(chunk.chunks_exact(8)) {
            *part = step(*part, u64::from_le_bytes(word.try_into().unwrap_or_default()));
        }
    }
    let rest = chunks.remainder().iter().fold(parts[0], |part, &byte| step(part, byte.into()));
    (rest ^ parts[1].rotate_left(1) ^ parts[2].rotate_left(2)) as u32 as usize
}

/// The cipher that Kafka's Java client chooses. Key and nonce are constant, because only the cost matters.
struct Cipher(LessSafeKey);

impl Cipher {
    fn new(flags: usize) -> Option<Self> {
        let key = UnboundKey::new(&AES_256_GCM, &[7; 32]).ok().filter(|_| flags & HAS_CIPHER != 0)?;
        Some(Self(LessSafeKey::new(key)))
    }

    /// The tag replaces the last bytes.
    fn encrypt(&self, record: &mut [u8]) -> io::Result<()> {
        let (text, end) = record.split_at_mut(record.len().saturating_sub(TAG_BYTES));
        let tag =
            self.0.seal_in_place_separate_tag(Nonce::assume_unique_for_key([0; 12]), Aad::empty(), text);
        end.copy_from_slice(&tag.map_err(|_| io::Error::other("cannot encrypt"))?.as_ref()[..end.len()]);
        Ok(())
    }

    fn decrypt(&self, record: &mut [u8]) -> io::Result<()> {
        let text = self.0.open_in_place(Nonce::assume_unique_for_key([0; 12]), Aad::empty(), record);
        text.map(drop).map_err(|_| io::Error::other("a batch has a wrong tag"))
    }

    /// Reads, encrypts and sends the ranges in pieces of the size of `buffer`.
    fn send_ranges(&self, socket: &mut TcpStream, ranges: &[Range], buffer: &mut [u8]) -> io::Result<()> {
        socket.write_all(&encode([ranges.iter().map(|range| range.2).sum(), 0, 0, 0]))?;
        let step = buffer.len();
        for (file, start, bytes) in ranges {
            for at in (0..*bytes).step_by(step) {
                let piece = &mut buffer[..step.min(bytes - at)];
                file.read_exact_at(piece, (start + at) as u64)?;
                piece.chunks_mut(RECORD_BYTES).try_for_each(|record| self.encrypt(record))?;
                socket.write_all(piece)?;
            }
        }
        Ok(())
    }
}

fn encode(header: Header) -> [u8; HEADER_BYTES] {
    std::array::from_fn(|at| (header[at / 4] as u32).to_le_bytes()[at % 4])
}

fn decode(bytes: &[u8]) -> Header {
    std::array::from_fn(|field| u32::from_le_bytes(std::array::from_fn(|at| bytes[field * 4 + at])) as usize)
}

fn read_header(socket: &mut TcpStream) -> io::Result<Header> {
    let mut bytes = [0; HEADER_BYTES];
    socket.read_exact(&mut bytes)?;
    Ok(decode(&bytes))
}

fn connect(port: usize) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(("127.0.0.1", port as u16))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// A file, a position and a length.
type Range = (Arc<File>, usize, usize);
/// A full segment to sync, and an older one to delete.
type Rolled = (Arc<File>, Option<PathBuf>);

struct Partition {
    directory: PathBuf,
    segment: usize,
    file: Arc<File>,
    bytes: usize,
    roll_at: usize,
    /// A write that enters a new block of this size fills it with zeros, so that Linux caches it in one folio.
    block_bytes: usize,
    /// What the consumer at the tail has not fetched yet.
    unread: Vec<Range>,
}

impl Partition {
    fn create(directory: PathBuf, roll_at: usize, block_bytes: usize) -> io::Result<Self> {
        fs::create_dir_all(&directory)?;
        let file = Self::create_segment(&directory, 0)?;
        Ok(Self { directory, segment: 0, file, bytes: 0, roll_at, block_bytes, unread: Vec::new() })
    }

    fn create_segment(directory: &Path, segment: usize) -> io::Result<Arc<File>> {
        File::create_new(directory.join(format!("{segment}.log"))).map(Arc::new)
    }

    fn append(&mut self, batch: &[u8], has_tail: bool, rolled: &mpsc::SyncSender<Rolled>) -> io::Result<()> {
        if self.bytes + batch.len() > self.roll_at {
            let expired = self.segment.checked_sub(1).map(|old| self.directory.join(format!("{old}.log")));
            rolled.send((self.file.clone(), expired)).map_err(io::Error::other)?;
            (self.segment, self.bytes, self.roll_at) = (self.segment + 1, 0, SEGMENT_BYTES);
            self.file = Self::create_segment(&self.directory, self.segment)?;
        }
        let end = self.bytes + batch.len();
        let block_end = end.next_multiple_of(self.block_bytes);
        let padded_end = if block_end - self.block_bytes >= self.bytes { block_end } else { end };
        let zeros =
            (end..padded_end).step_by(ZEROS.len()).map(|at| &ZEROS[..ZEROS.len().min(padded_end - at)]);
        let slices: Vec<_> = [batch].into_iter().chain(zeros).map(IoSlice::new).collect();
        let (file, position) = (self.file.as_raw_fd(), self.bytes as i64);
        // SAFETY: `IoSlice` is an `iovec`, and the pointer and the length are those of `slices`.
        if checked(unsafe { pwritev(file, slices.as_ptr().cast(), slices.len() as i32, position) })?
            < batch.len()
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        match self.unread.last_mut() {
            Some((_, _, bytes)) if self.bytes > 0 => *bytes += batch.len(),
            _ if has_tail => self.unread.push((self.file.clone(), self.bytes, batch.len())),
            _ => {}
        }
        self.bytes += batch.len();
        Ok(())
    }
}

fn send_ranges(socket: &mut TcpStream, ranges: &[Range]) -> io::Result<()> {
    set_option(socket, IPPROTO_TCP, TCP_CORK, 1)?;
    socket.write_all(&encode([ranges.iter().map(|range| range.2).sum(), 0, 0, 0]))?;
    for (file, start, bytes) in ranges {
        let (mut position, end) = (*start as i64, start + bytes);
        while (position as usize) < end {
            let left = end - position as usize;
            // SAFETY: `position` outlives the call.
            if checked(unsafe { sendfile(socket.as_raw_fd(), file.as_raw_fd(), &mut position, left) })? == 0 {
                return Err(io::Error::other("a fetch reads past the end of a file"));
            }
        }
    }
    set_option(socket, IPPROTO_TCP, TCP_CORK, 0)
}

/// The state of the server during one window.
struct Window<'a> {
    partitions: &'a mut [Partition],
    next_partition: usize,
    has_tail: bool,
    cipher: Option<Cipher>,
    samples: Option<Samples>,
    followers: Vec<TcpStream>,
    rolled: &'a mpsc::SyncSender<Rolled>,
    buffer: Vec<u8>,
    syncs: Option<Syncs>,
    /// Connections, and the bytes of the answers that they wait for.
    waiting: Vec<(usize, usize)>,
}

impl Window<'_> {
    /// Handles all requests that have arrived. Returns false when the client has closed the connection.
    fn serve(&mut self, sockets: &mut [TcpStream], connection: usize) -> io::Result<bool> {
        let socket = &mut sockets[connection];
        let mut end = socket.read(&mut self.buffer[..BUFFER_BYTES])?;
        let (mut at, mut answers) = (0, 0);
        while at < end {
            // The client writes each request at once, so the rest of it is on its way.
            socket.read_exact(&mut self.buffer[end..end.max(at + HEADER_BYTES)])?;
            let [kind, count, bytes, value] = decode(&self.buffer[at..]);
            at += HEADER_BYTES;
            end = end.max(at);
            if kind != PRODUCE {
                let partitions = self.partitions.iter_mut();
                let ranges: Vec<_> = match kind {
                    FETCH_STORED => partitions.map(|it| (it.file.clone(), value, bytes)).collect(),
                    _ => partitions.flat_map(|it| it.unread.drain(..)).collect(),
                };
                match &self.cipher {
                    Some(cipher) => cipher.send_ranges(
                        socket,
                        &ranges,
                        &mut self.buffer[2 * BUFFER_BYTES..][..4 * RECORD_BYTES],
                    )?,
                    None => send_ranges(socket, &ranges)?,
                }
                continue;
            }
            socket.read_exact(&mut self.buffer[end..end.max(at + count * bytes)])?;
            for batch in self.buffer[at..at + count * bytes].chunks_mut(bytes) {
                self.cipher.iter().try_for_each(|cipher| cipher.decrypt(batch))?;
                // SAFETY: the 64-bit processors of servers have had these instructions for over ten years.
                if unsafe { checksum(batch) } != value {
                    return Err(io::Error::other("a batch has a wrong checksum"));
                }
                self.samples.iter_mut().try_for_each(|samples| samples.decompress(bytes))?;
                let partition = &mut self.partitions[self.next_partition];
                partition.append(batch, self.has_tail, self.rolled)?;
                if let Some(syncs) = &mut self.syncs {
                    syncs.add(&partition.file);
                    if partition.bytes == batch.len() && partition.segment > 0 {
                        syncs.add(&Arc::new(File::open(&partition.directory)?));
                    }
                }
                self.next_partition = (self.next_partition + 1) % self.partitions.len();
            }
            at += count * bytes;
            end = end.max(at);
            answers += ANSWER_BYTES;
        }
        if answers > 0 {
            for follower in &mut self.followers {
                follower.write_all(&self.buffer[..end])?;
            }
            match self.waiting.last_mut() {
                Some((last, bytes)) if *last == connection => *bytes += answers,
                _ => self.waiting.push((connection, answers)),
            }
        }
        if self.syncs.is_none() {
            self.answer(sockets)?;
        }
        Ok(end > 0)
    }

    /// Answers the waiting requests when the followers have them, and the disk if the window syncs.
    fn answer(&mut self, sockets: &mut [TcpStream]) -> io::Result<()> {
        self.syncs.iter_mut().try_for_each(Syncs::run)?;
        for (connection, bytes) in self.waiting.drain(..) {
            for follower in &mut self.followers {
                follower.read_exact(&mut self.buffer[..bytes])?;
            }
            sockets[connection].write_all(&self.buffer[..bytes])?;
        }
        Ok(())
    }

    fn run(&mut self, sockets: &mut [TcpStream]) -> io::Result<()> {
        if sockets.len() == 1 && self.syncs.is_none() {
            while self.serve(sockets, 0)? {}
            return Ok(());
        }
        // SAFETY: the descriptor is new, and has no other owner.
        let epoll = unsafe { OwnedFd::from_raw_fd(checked(epoll_create1(0))? as i32) };
        for (connection, socket) in (0..).zip(&*sockets) {
            let mut event = Event { events: EPOLLIN, connection };
            // SAFETY: `event` outlives the call.
            checked(unsafe { epoll_ctl(epoll.as_raw_fd(), EPOLL_CTL_ADD, socket.as_raw_fd(), &mut event) })?;
        }
        let mut events = [Event { events: 0, connection: 0 }; 64];
        loop {
            // One round of syncs covers all requests that have arrived.
            let timeout_ms = if self.waiting.is_empty() { -1 } else { 0 };
            // SAFETY: the pointer and the length are those of `events`.
            let count =
                checked(unsafe { epoll_wait(epoll.as_raw_fd(), events.as_mut_ptr(), 64, timeout_ms) })?;
            if count == 0 {
                self.answer(sockets)?;
            }
            for event in &events[..count] {
                if !self.serve(sockets, event.connection as usize)? {
                    return Ok(());
                }
            }
        }
    }
}

/// Prints its port, and serves one window after the other.
fn serve(directory: &Path, block_bytes: usize, followers: &[usize]) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    let (rolled, full_segments) = mpsc::sync_channel::<Rolled>(64);
    std::thread::spawn(move || -> io::Result<()> {
        for (file, expired) in full_segments {
            expired.map_or(Ok(()), fs::remove_file)?;
            file.sync_all()?;
        }
        Ok(())
    });
    let accept = || listener.accept().and_then(|(socket, _)| socket.set_nodelay(true).map(|()| socket));
    let mut topics: [Vec<Partition>; 3] = Default::default();
    loop {
        let mut sockets = vec![accept()?];
        let [topic, count, connections, flags] = read_header(&mut sockets[0])?;
        while sockets.len() < connections {
            // The client waits for this, so that the listener's backlog never overflows.
            sockets[0].write_all(&[0])?;
            sockets.push(accept()?);
        }
        let partitions = &mut topics[topic];
        for index in partitions.len()..count {
            // As in the brokers' topic, the partitions roll at different times.
            let roll_at = if topic == 0 { SEGMENT_BYTES * (index + 1) / count } else { usize::MAX };
            // Padding pays only if the next writes follow soon.
            let block_bytes = if TOPICS[topic] == "wide" { 1 } else { block_bytes };
            let directory = directory.join(format!("{}-{index}", TOPICS[topic]));
            partitions.push(Partition::create(directory, roll_at, block_bytes)?);
        }
        partitions.iter_mut().for_each(|partition| partition.unread.clear());
        let mut followers = followers.iter().map(|&port| connect(port)).collect::<io::Result<Vec<_>>>()?;
        let sync_threads = flags >> SYNC_THREADS_SHIFT;
        for follower in &mut followers {
            follower.write_all(&encode([topic, count, 1, sync_threads << SYNC_THREADS_SHIFT]))?;
        }
        let samples = match (flags >> CODEC_SHIFT) & CODEC_MASK {
            0 => None,
            codec => Some(Samples::read(codec, &directory.with_file_name("samples"))?),
        };
        let (has_tail, cipher, buffer) =
            (flags & HAS_TAIL != 0, Cipher::new(flags), vec![1; 3 * BUFFER_BYTES]);
        Window {
            partitions,
            next_partition: 0,
            has_tail,
            cipher,
            samples,
            followers,
            rolled: &rolled,
            buffer,
            syncs: (sync_threads > 0).then(|| Syncs::new(sync_threads)),
            waiting: Vec::new(),
        }
        .run(&mut sockets)?;
    }
}

/// Sleeps or spins, because a sleep lasts longer than the time between two requests of a fast client.
fn wait_until(due: Instant) {
    while let Some(left) = due.checked_duration_since(Instant::now()) {
        std::thread::sleep(left.saturating_sub(Duration::from_micros(200)));
    }
}

/// Like Kafka's client, fills a new buffer first. A client that reads at once competes with `sendfile` for the socket's lock.
fn receive_records(socket: &mut TcpStream) -> io::Result<()> {
    let [bytes, ..] = read_header(socket)?;
    socket.read_exact(&mut vec![1; bytes])
}

/// Sends the requests of one window, evenly spread over its duration, and prints the seconds that they took.
/// Before and after that it waits for a line, so that opening and closing the connections is not measured.
fn send_window(numbers: &HashMap<&str, usize>) -> io::Result<()> {
    let get = |name| numbers.get(name).copied().unwrap_or(0);
    let (requests, batches, batch_bytes) = (get("requests"), get("batches"), get("batch_bytes"));
    let (producers, consumers, fetches) = (get("producers"), get("consumers"), get("fetches"));
    let has_tail = requests > 0 && fetches > 0;
    let flags = usize::from(has_tail) * HAS_TAIL
        + get("tls") * HAS_CIPHER
        + (get("codec") << CODEC_SHIFT)
        + (get("sync_threads") << SYNC_THREADS_SHIFT);
    let mut sockets = vec![connect(get("port"))?];
    sockets[0].write_all(&encode([get("topic"), get("partitions"), producers + consumers, flags]))?;
    while sockets.len() < producers + consumers {
        sockets[0].read_exact(&mut [0])?;
        sockets.push(connect(get("port"))?);
    }
    for (at, socket) in sockets.iter().enumerate() {
        // The defaults of Kafka's clients.
        let (name, bytes) = if at < producers { (SO_SNDBUF, 128 << 10) } else { (SO_RCVBUF, 64 << 10) };
        set_option(socket, SOL_SOCKET, name, bytes)?;
    }
    let (producers, consumers) = sockets.split_at_mut(producers);

    let mut batch: Vec<_> = (0..batch_bytes).map(|at| (at % 251) as u8).collect();
    let mut decrypted = batch.clone();
    if let Some(cipher) = Cipher::new(flags).filter(|_| requests > 0) {
        cipher.encrypt(&mut batch)?;
        decrypted.clone_from(&batch);
        cipher.decrypt(&mut decrypted)?;
    }
    // SAFETY: see `Window::serve`.
    let checksum = unsafe { checksum(&decrypted) };
    let mut request = [vec![0; HEADER_BYTES], batch.repeat(batches / requests.max(1) + 1)].concat();
    let mut in_flight = vec![0; producers.len()];
    let (mut sent, mut fetched, steps) = (0, 0, requests.max(fetches));
    println!("connected");
    io::stdin().read_line(&mut String::new())?;
    let (start, duration) = (Instant::now(), Duration::from_micros(get("microseconds") as u64));
    for step in 1..=steps {
        wait_until(start + duration.mul_f64((step - 1) as f64 / steps as f64));
        if sent < requests * step / steps {
            let (at, count) =
                (sent % producers.len(), batches * (sent + 1) / requests - batches * sent / requests);
            if in_flight[at] == IN_FLIGHT_MAX {
                producers[at].read_exact(&mut [0; ANSWER_BYTES])?;
                in_flight[at] -= 1;
            }
            request[..HEADER_BYTES].copy_from_slice(&encode([PRODUCE, count, batch_bytes, checksum]));
            producers[at].write_all(&request[..HEADER_BYTES + count * batch_bytes])?;
            in_flight[at] += 1;
            sent += 1;
        }
        if fetched < fetches * step / steps {
            let (at, bytes) = (fetched % consumers.len(), get("fetch_bytes") / get("partitions"));
            let kind = if has_tail { FETCH_TAIL } else { FETCH_STORED };
            consumers[at].write_all(&encode([kind, 0, bytes, fetched / consumers.len() * bytes]))?;
            receive_records(&mut consumers[at])?;
            fetched += 1;
        }
    }
    for (socket, count) in producers.iter_mut().zip(in_flight) {
        socket.read_exact(&mut vec![0; count * ANSWER_BYTES])?;
    }
    println!("{}", start.elapsed().as_secs_f64());
    io::stdin().read_line(&mut String::new()).map(drop)
}

fn main() -> io::Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let number = |text: &str| text.parse::<usize>().map_err(|_| io::Error::other(USAGE));
    match arguments.as_slice() {
        [mode, directory, block_bytes, followers @ ..] if mode == "serve" => {
            let followers = followers.iter().map(|port| number(port)).collect::<io::Result<Vec<_>>>()?;
            serve(Path::new(directory), number(block_bytes)?, &followers)
        }
        [mode, pairs @ ..] if mode == "send" => {
            let pairs = pairs.iter().map(|pair| pair.split_once('=').unwrap_or_default());
            send_window(&pairs.map(|(name, text)| Ok((name, number(text)?))).collect::<io::Result<_>>()?)
        }
        _ => Err(io::Error::other(USAGE)),
    }
}
