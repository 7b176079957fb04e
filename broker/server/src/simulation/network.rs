//! The network of a simulation: byte streams with random delays. Each direction between two hosts can be cut or slowed down. As with
//! TCP, its bytes arrive when the connection works again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use millrace_client::net::{Connecting, Connector, NodeAddress};
use millrace_log::FileRange;
use millrace_log::disk::sim::SimDisk;
use millrace_network::{SimulatedStream, Stream};
use millrace_protocol::ApiKey;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, Sleep};

/// Environment variable with the path of the trace. Without it, no trace is written.
pub(super) const TRACE: &str = "MILLRACE_SIMULATION_TRACE";
/// Connections that wait for `accept`.
const BACKLOG: usize = 1024;

/// The number of a host is the last byte of its address.
pub(super) type HostId = u8;

pub(super) fn address_of(host: HostId, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], port))
}

#[derive(Debug, Clone)]
pub(super) struct Network {
    state: Arc<Mutex<State>>,
    /// Notified when a direction works again, or a host is switched on.
    repaired: Arc<Notify>,
}

#[derive(Debug)]
struct State {
    random: fastrand::Rng,
    started: Instant,
    hosts: BTreeMap<HostId, HostState>,
    listeners: BTreeMap<SocketAddr, mpsc::Sender<(Stream, SocketAddr)>>,
    /// The directions in which nothing arrives: at all, or at one listening port.
    cuts: BTreeSet<(HostId, HostId, Option<u16>)>,
    /// Bytes per second of each connection in the slow directions.
    rates: BTreeMap<(HostId, HostId), usize>,
    /// Pipes 2n and 2n+1 are the two directions of a connection; the first one leads to the listener.
    pipes: BTreeMap<u64, Pipe>,
    next_pipe: u64,
    /// One line for each write.
    trace: Option<BufWriter<File>>,
}

#[derive(Debug, Default)]
struct HostState {
    /// Incremented when the host's process ends.
    process: u64,
    has_power: bool,
    /// The sockets that the process neither reads nor writes.
    paused: Option<Ports>,
    /// How long the process takes to read what arrives at some sockets.
    lag: Option<(Ports, Duration)>,
    /// If set, each attempt to connect fails after this time.
    lookup_failure: Option<Duration>,
    /// Once this disk has halted, the process sends nothing.
    disk: Option<SimDisk>,
}

/// Selects sockets by the listening port of their connection, on either side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ports {
    All,
    Only(u16),
}

impl Ports {
    fn contains(self, port: u16) -> bool {
        self == Self::All || self == Self::Only(port)
    }
}

/// One direction of a connection.
#[derive(Debug)]
struct Pipe {
    from: HostId,
    to: HostId,
    /// The port of the listener that has accepted the connection.
    port: u16,
    /// When a slow link has sent all packets.
    busy_until: Instant,
    /// The packets in flight, with the times of their arrival.
    in_flight: VecDeque<(Instant, Packet)>,
    /// Whether the writer has closed it.
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Debug)]
enum Packet {
    Bytes(Bytes),
    /// A range of a file, and its contents when it was sent.
    File(FileRange, Bytes),
    End,
    Reset,
}

impl Packet {
    fn bytes(&self) -> Option<&Bytes> {
        match self {
            Self::Bytes(bytes) | Self::File(_, bytes) => Some(bytes),
            Self::End | Self::Reset => None,
        }
    }

    /// Replaces a range of a file with its present contents.
    fn read_file(&mut self) {
        if let Self::File(range, sent) = self {
            let mut bytes = sent.to_vec();
            // Pages that the file has lost keep their old contents.
            range.read_at(&mut bytes, 0).ok();
            *self = Self::Bytes(bytes.into());
        }
    }
}

/// A process on a host. It opens connections until the process ends.
#[derive(Debug, Clone)]
pub(super) struct Process {
    network: Network,
    host: HostId,
    process: u64,
}

/// One end of a connection.
struct Socket {
    network: Network,
    incoming: u64,
    outgoing: u64,
    arrival: Pin<Box<Sleep>>,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        let state = State {
            random: fastrand::Rng::with_seed(seed),
            started: Instant::now(),
            hosts: BTreeMap::new(),
            listeners: BTreeMap::new(),
            cuts: BTreeSet::new(),
            rates: BTreeMap::new(),
            pipes: BTreeMap::new(),
            next_pipe: 0,
            trace: std::env::var(TRACE).ok().map(|path| BufWriter::new(File::create(path).unwrap())),
        };
        Self { state: Arc::new(Mutex::new(state)), repaired: Arc::default() }
    }

    /// Starts a process on a host.
    pub(super) fn start(&self, host: HostId) -> Process {
        let mut state = self.state.lock();
        let entry = state.hosts.entry(host).or_default();
        entry.has_power = true;
        let process = entry.process;
        drop(state);
        self.repaired.notify_waiters();
        Process { network: self.clone(), host, process }
    }

    /// Ends the process on a host. If only the process has ended, the system closes its connections. After a power failure,
    /// the other side receives nothing.
    pub(super) fn end(&self, host: HostId, loses_power: bool) {
        let mut state = self.state.lock();
        let now = Instant::now();
        let entry = state.hosts.entry(host).or_default();
        entry.process += 1;
        entry.has_power = !loses_power;
        (entry.paused, entry.lag, entry.disk) = (None, None, None);
        state.listeners.retain(|address, _| *address != address_of(host, address.port()));
        let from_here: Vec<_> =
            state.pipes.iter().filter(|(_, pipe)| pipe.from == host).map(|(number, _)| *number).collect();
        for number in from_here {
            if !loses_power {
                state.send(number, Packet::End);
            }
            if let Some(pipe) = state.pipes.get_mut(&number) {
                pipe.is_closed = true;
                pipe.in_flight.iter_mut().for_each(|(_, packet)| packet.read_file());
                pipe.wake();
            }
        }
        for pipe in state.pipes.values_mut().filter(|pipe| pipe.to == host) {
            pipe.in_flight = VecDeque::from([(now, Packet::Reset)]);
            pipe.is_closed = true;
            pipe.wake();
        }
    }

    /// Stops everything that one host sends to another one.
    pub(super) fn cut(&self, from: HostId, to: HostId) {
        self.log(&format!("cut {from}>{to}"));
        self.state.lock().cuts.insert((from, to, None));
    }

    /// Stops everything that one host sends to one listening port of another one.
    pub(super) fn cut_port(&self, from: HostId, to: HostId, port: u16) {
        self.log(&format!("cut {from}>{to}:{port}"));
        self.state.lock().cuts.insert((from, to, Some(port)));
    }

    /// Makes each new connection of a host fail after `delay`, as without DNS. Its open connections continue.
    pub(super) fn fail_lookups(&self, host: HostId, delay: Duration) {
        self.log(&format!("fail lookups {host} {delay:?}"));
        self.state.lock().hosts.entry(host).or_default().lookup_failure = Some(delay);
    }

    /// Limits the rate of each connection from one host to another one.
    pub(super) fn slow_down(&self, from: HostId, to: HostId, bytes_per_second: usize) {
        self.log(&format!("slow {from}>{to} {bytes_per_second}"));
        self.state.lock().rates.insert((from, to), bytes_per_second);
    }

    /// Keeps a process from reading and writing sockets. The system still accepts connections, and closes them.
    pub(super) fn pause(&self, host: HostId, ports: Ports) {
        self.log(&format!("pause {host} {ports:?}"));
        self.state.lock().hosts.entry(host).or_default().paused = Some(ports);
    }

    /// Delays everything that a process reads from sockets.
    pub(super) fn delay_reads(&self, host: HostId, ports: Ports, lag: Duration) {
        self.log(&format!("delay {host} {ports:?} {lag:?}"));
        self.state.lock().hosts.entry(host).or_default().lag = Some((ports, lag));
    }

    /// Ends [`Network::pause`] and [`Network::delay_reads`].
    pub(super) fn resume(&self, host: HostId) {
        self.log(&format!("resume {host}"));
        let mut state = self.state.lock();
        let entry = state.hosts.entry(host).or_default();
        (entry.paused, entry.lag) = (None, None);
        state.pipes.values_mut().for_each(Pipe::wake);
    }

    /// Discards all that a process sends after its disk has halted.
    pub(super) fn halt_with(&self, host: HostId, disk: SimDisk) {
        self.state.lock().hosts.entry(host).or_default().disk = Some(disk);
    }

    /// Repairs all directions.
    pub(super) fn repair(&self) {
        self.log("repaired");
        let mut state = self.state.lock();
        state.cuts.clear();
        state.rates.clear();
        state.pipes.values_mut().for_each(Pipe::wake);
        drop(state);
        self.repaired.notify_waiters();
    }

    /// Adds a line to the trace, and to the log messages of the brokers.
    pub(super) fn log(&self, event: &str) {
        tracing::warn!("{event}");
        self.state.lock().log(event);
    }

    /// Waits until a packet has travelled from one host to another, or to a listening port there.
    async fn travel(&self, from: HostId, to: HostId, port: Option<u16>) {
        loop {
            let repaired = self.repaired.notified();
            let delay = {
                let mut state = self.state.lock();
                let has_power = state.hosts.get(&to).is_some_and(|host| host.has_power);
                (has_power && !state.is_cut(from, to, port)).then(|| state.delay())
            };
            match delay {
                Some(delay) => return tokio::time::sleep(delay).await,
                None => repaired.await,
            }
        }
    }
}

impl State {
    fn log(&mut self, event: &str) {
        let time_us = self.started.elapsed().as_micros();
        if let Some(trace) = &mut self.trace {
            writeln!(trace, "{time_us} {event}").unwrap();
        }
    }

    /// Most packets take about a millisecond, and a few take much longer.
    fn delay(&mut self) -> Duration {
        let max_us = if self.random.u32(..100) == 0 { 100_000 } else { 2_000 };
        Duration::from_micros(self.random.u64(100..max_us))
    }

    fn is_cut(&self, from: HostId, to: HostId, port: Option<u16>) -> bool {
        self.cuts.contains(&(from, to, None)) || self.cuts.contains(&(from, to, port))
    }

    fn is_paused(&self, host: HostId, port: u16) -> bool {
        self.hosts.get(&host).and_then(|host| host.paused).is_some_and(|ports| ports.contains(port))
    }

    /// Whether the reader of a pipe receives nothing at present.
    fn is_blocked(&self, number: u64) -> bool {
        self.pipes.get(&number).is_some_and(|&Pipe { from, to, port, .. }| {
            self.is_cut(from, to, number.is_multiple_of(2).then_some(port)) || self.is_paused(to, port)
        })
    }

    fn send(&mut self, number: u64, packet: Packet) {
        let delay = self.delay();
        let Some(pipe) = self.pipes.get_mut(&number) else { return };
        let disk = self.hosts.get(&pipe.from).and_then(|host| host.disk.as_ref());
        if pipe.is_closed || disk.is_some_and(SimDisk::is_halted) {
            return;
        }
        pipe.busy_until = pipe.busy_until.max(Instant::now());
        if let (Some(rate), Some(bytes)) = (self.rates.get(&(pipe.from, pipe.to)), packet.bytes()) {
            pipe.busy_until += Duration::from_secs_f64(bytes.len() as f64 / *rate as f64);
        }
        let lag = self.hosts.get(&pipe.to).and_then(|host| host.lag);
        let lag = lag.filter(|(ports, _)| ports.contains(pipe.port)).map_or(Duration::ZERO, |(_, lag)| lag);
        let earliest = pipe.in_flight.back().map_or_else(Instant::now, |(arrival, _)| *arrival);
        pipe.is_closed = packet.bytes().is_none();
        pipe.in_flight.push_back(((pipe.busy_until + delay + lag).max(earliest), packet));
        pipe.wake();
    }

    fn write(&mut self, number: u64, packet: Packet) -> io::Result<()> {
        let Some(pipe) = self.pipes.get(&number) else { return Err(ErrorKind::BrokenPipe.into()) };
        let (from, to, is_closed) = (pipe.from, pipe.to, pipe.is_closed);
        if let Some(bytes) = packet.bytes().filter(|_| self.trace.is_some()) {
            let api = match bytes[..] {
                // The length, and the API key of a request.
                [_, _, _, _, first, second, ..] if number.is_multiple_of(2) => {
                    ApiKey::from_number(i16::from_be_bytes([first, second])).map_or("", ApiKey::name)
                }
                _ => "",
            };
            let (length, checksum) = (bytes.len(), checksum(bytes));
            self.log(&format!("{from}>{to} #{} {api} {length} {checksum:08x}", number / 2));
        }
        if is_closed {
            // The other host has restarted and does not know this connection.
            if self.hosts.get(&to).is_some_and(|host| host.has_power) {
                if let Some(reverse) = self.pipes.get_mut(&(number ^ 1)) {
                    reverse.is_closed = false;
                }
                self.send(number ^ 1, Packet::Reset);
            }
            return Ok(());
        }
        self.send(number, packet);
        Ok(())
    }
}

/// FNV-1a.
fn checksum(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

impl Pipe {
    fn wake(&mut self) {
        [self.reader.take(), self.writer.take()].into_iter().flatten().for_each(Waker::wake);
    }
}

impl Process {
    /// Opens a listener at this host.
    pub(super) fn listen(&self, port: u16) -> mpsc::Receiver<(Stream, SocketAddr)> {
        let (sender, receiver) = mpsc::channel(BACKLOG);
        self.network.state.lock().listeners.insert(address_of(self.host, port), sender);
        receiver
    }

    async fn connect(self, address: SocketAddr) -> io::Result<Socket> {
        let lookup_failure =
            self.network.state.lock().hosts.get(&self.host).and_then(|host| host.lookup_failure);
        if let Some(delay) = lookup_failure {
            tokio::time::sleep(delay).await;
            return Err(io::Error::other("the name lookup has failed"));
        }

        let IpAddr::V4(ip) = address.ip() else { return Err(ErrorKind::AddrNotAvailable.into()) };
        let to = ip.octets()[3];
        self.network.travel(self.host, to, Some(address.port())).await;
        let listener = self.network.state.lock().listeners.get(&address).cloned();
        self.network.travel(to, self.host, None).await;
        let mut state = self.network.state.lock();
        if state.hosts.get(&self.host).is_none_or(|host| host.process != self.process) {
            return Err(ErrorKind::NetworkDown.into());
        }
        let Some(listener) = listener.filter(|listener| !listener.is_closed()) else {
            return Err(ErrorKind::ConnectionRefused.into());
        };
        let outgoing = state.next_pipe;
        state.next_pipe += 2;
        for (number, from, to) in [(outgoing, self.host, to), (outgoing + 1, to, self.host)] {
            let pipe = Pipe {
                from,
                to,
                port: address.port(),
                busy_until: Instant::now(),
                in_flight: VecDeque::new(),
                is_closed: false,
                reader: None,
                writer: None,
            };
            state.pipes.insert(number, pipe);
        }
        drop(state);
        let socket = |incoming, outgoing| Socket {
            network: self.network.clone(),
            incoming,
            outgoing,
            arrival: Box::pin(tokio::time::sleep(Duration::ZERO)),
        };
        let accepted = Stream::Simulated(Box::new(socket(outgoing, outgoing + 1)));
        match listener.try_send((accepted, address_of(self.host, 10_000))) {
            Ok(()) => Ok(socket(outgoing + 1, outgoing)),
            Err(_) => Err(ErrorKind::ConnectionRefused.into()),
        }
    }
}

impl Connector for Process {
    fn connect(&self, address: &NodeAddress) -> Connecting {
        let (process, address) = (self.clone(), address.clone());
        Box::pin(async move {
            let ip = address.host.parse::<IpAddr>().map_err(io::Error::other)?;
            Ok(Box::new(process.connect(SocketAddr::new(ip, address.port)).await?) as _)
        })
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let arrival = {
                let mut state = self.network.state.lock();
                let is_cut = state.is_blocked(self.incoming);
                let Some(pipe) = state.pipes.get_mut(&self.incoming) else {
                    return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
                };
                pipe.reader = Some(context.waker().clone());
                match pipe.in_flight.front_mut() {
                    Some((_, Packet::Reset)) => return Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
                    Some((arrival, _)) if !is_cut && *arrival > Instant::now() => *arrival,
                    Some((_, packet @ Packet::File(..))) if !is_cut => {
                        packet.read_file();
                        continue;
                    }
                    Some((_, Packet::Bytes(bytes))) if !is_cut => {
                        buffer.put_slice(&bytes.split_to(bytes.len().min(buffer.remaining())));
                        if bytes.is_empty() {
                            pipe.in_flight.pop_front();
                        }
                        return Poll::Ready(Ok(()));
                    }
                    Some((_, Packet::End)) if !is_cut => return Poll::Ready(Ok(())),
                    _ => return Poll::Pending,
                }
            };
            self.arrival.as_mut().reset(arrival);
            ready!(self.arrival.as_mut().poll(context));
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.network.state.lock();
        let is_paused = |pipe: &Pipe| !pipe.is_closed && state.is_paused(pipe.from, pipe.port);
        if state.pipes.get(&self.outgoing).is_some_and(is_paused) {
            state.pipes.entry(self.outgoing).and_modify(|pipe| pipe.writer = Some(context.waker().clone()));
            return Poll::Pending;
        }
        let written = state.write(self.outgoing, Packet::Bytes(Bytes::copy_from_slice(bytes)));
        Poll::Ready(written.map(|()| bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.state.lock().send(self.outgoing, Packet::End);
        Poll::Ready(Ok(()))
    }
}

impl SimulatedStream for Socket {
    fn send_file(&mut self, range: FileRange) -> io::Result<()> {
        let bytes = range.read_to_bytes().map_err(io::Error::other)?;
        if bytes.is_empty() {
            return Ok(());
        }
        self.network.state.lock().write(self.outgoing, Packet::File(range, bytes))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut state = self.network.state.lock();
        state.send(self.outgoing, Packet::End);
        if let Some(mut pipe) = state.pipes.remove(&self.incoming) {
            pipe.wake();
        }
    }
}
