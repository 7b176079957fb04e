//! Limits on connections, responses, fetches, sessions and partitions.

use std::io::Read;
use std::net::TcpStream;
use std::time::Duration;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::metadata::MetadataRequest;
use millrace_tests::records::{
    FETCH_VERSION, batch, fetch, fetch_request, idempotent_batch, produce, produce_request, values,
};
use millrace_tests::{BackgroundClient, Connection, DEADLINE, Millrace, local_address, metric, until};
use rustix::process::{Resource, getrlimit, setrlimit};

const MIB: usize = 1 << 20;
const IDLE_CONNECTIONS: usize = 10_000;
const IDLE_CONNECTIONS_MIN: usize = 5_000;

/// Raises this process's limit of file descriptors to its maximum, and returns it.
fn descriptors() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    limit.maximum.map_or(usize::MAX, |maximum| usize::try_from(maximum).unwrap_or(usize::MAX))
}

#[test]
fn idle_connections_are_cheap() {
    // Both processes need one descriptor for each connection, and some others.
    let count = IDLE_CONNECTIONS.min(descriptors().saturating_sub(1500));
    assert!(
        count >= IDLE_CONNECTIONS_MIN,
        "descriptors for {count} connections only: raise the hard limit (ulimit -Hn) to {}",
        IDLE_CONNECTIONS + 1500
    );
    if count < IDLE_CONNECTIONS {
        millrace_tests::paths::report_skipped(
            "idle-connections",
            &format!("{count} of {IDLE_CONNECTIONS}: the limit of descriptors (ulimit -Hn) is lower"),
        );
    }
    let broker = Millrace::start(&[]);
    let background = BackgroundClient::start(broker.address);
    let (before_kib, _) = broker.memory_kib();
    let threads = broker.process.threads();
    let idle: Vec<_> = (0..count)
        .map(|at| {
            let mut connection = Connection::open(broker.address);
            if at % 2 == 0 {
                assert!(connection.is_ready());
            }
            connection
        })
        .collect();
    until("all are accepted", || (broker.process.open_files() > count).then_some(()));
    background.assert_progress();
    let (after_kib, _) = broker.memory_kib();
    let each = (after_kib.saturating_sub(before_kib)) * 1024 / count as u64;
    assert!(each < 8 * 1024, "{each} bytes for each of {count} idle connections");
    // Threads for periodic work come and go. That for the maintenance of logs starts with the first tick, and stays.
    until("at most one thread is new", || (broker.process.threads() <= threads + 1).then_some(()));
    drop(idle);
    until("all are closed", || (broker.process.open_files() < 200).then_some(()));
    background.stop(Duration::from_secs(5));
}

/// Opens `count` connections that are served. An earlier connection can still count for a moment.
fn served_connections(broker: &Millrace, count: usize) -> Vec<Connection> {
    until("all connections are served", || {
        let mut connections: Vec<_> = std::iter::repeat_with(|| broker.connect()).take(count).collect();
        connections.iter_mut().all(Connection::is_ready).then_some(connections)
    })
}

#[test]
fn connections_above_max_connections_are_closed() {
    let broker = Millrace::start(&["max.connections=10"]);
    let mut served = served_connections(&broker, 10);
    for _ in 0..50 {
        broker.connect().wait_until_closed();
    }
    assert!(served.iter_mut().all(Connection::is_ready), "earlier connections stay open");
    let output = broker.process.output();
    let lines: Vec<_> = output.lines().filter(|line| line.contains("max.connections")).collect();
    assert!(lines.len() <= 2, "too many log lines: {lines:?}");
    drop(served);
    until("a connection is accepted again", || {
        Connection::try_open(broker.address)?.is_ready().then_some(())
    });
}

#[test]
fn connections_per_ip_are_limited() {
    let broker = Millrace::start(&["max.connections.per.ip=5"]);
    let served = served_connections(&broker, 5);
    broker.connect().wait_until_closed();
    drop(served);
    until("a connection is accepted again", || {
        Connection::try_open(broker.address)?.is_ready().then_some(())
    });
}

#[test]
fn idle_connections_are_closed() {
    let broker = Millrace::start(&["connections.max.idle.ms=1500"]);
    let background = BackgroundClient::start(broker.address);
    broker.connect().wait_until_closed();
    background.assert_progress();
    background.stop(DEADLINE);
}

/// Fills a topic with `count` records of 1 MiB.
fn fill(broker: &Millrace, topic: &str, count: usize) {
    broker.create_topic(topic, &[("max.message.bytes", "2000000")]);
    let mut connection = broker.connect();
    let records = batch(&[&vec![b'x'; MIB]]);
    for _ in 0..count {
        assert_eq!(produce(&mut connection, topic, records.clone()).error_code, ErrorCode::NONE);
    }
}

/// The broker buffers little for a client that does not read responses, and finally disconnects it.
#[test]
fn clients_that_do_not_read_are_disconnected() {
    let broker = Millrace::start(&["connections.max.idle.ms=2000"]);
    fill(&broker, "unread", 64);
    let background = BackgroundClient::start(broker.address);
    let files = broker.process.open_files();
    let (before_kib, _) = broker.memory_kib();
    let mut lazy: Vec<_> = std::iter::repeat_with(|| broker.connect()).take(30).collect();
    for connection in &mut lazy {
        for _ in 0..100 {
            // The broker does not read further requests while responses are pending.
            connection.send(&fetch_request("unread", 0, 50 << 20), FETCH_VERSION);
        }
    }
    background.assert_progress();
    let (_, most_kib) = broker.memory_kib();
    assert!(most_kib < before_kib + 48 * 1024, "{before_kib} KiB before, {most_kib} KiB at most");
    until("the disconnection is logged", || {
        broker.process.output().contains("has not read its responses").then_some(())
    });
    until("all are disconnected", || (broker.process.open_files() <= files + 5).then_some(()));
    background.stop(DEADLINE);
    drop(lazy);
}

#[test]
fn fetch_response_is_limited_by_fetch_max_bytes() {
    let broker = Millrace::start(&[]);
    fill(&broker, "gigantic", 128);
    let (before_kib, _) = broker.memory_kib();
    let mut connection = broker.connect();
    connection.send(&fetch_request("gigantic", 0, i32::MAX), FETCH_VERSION);
    let bytes = frame_length(connection.stream());
    // The default of `fetch.max.bytes` is 55 MiB. Only the first batch may exceed it.
    assert!((40 << 20..=56 << 20).contains(&bytes), "{bytes} bytes");
    let (_, most_kib) = broker.memory_kib();
    assert!(most_kib < before_kib + 16 * 1024, "{before_kib} KiB before, {most_kib} KiB at most");
}

/// Reads and discards a frame; returns its length.
fn frame_length(mut stream: &TcpStream) -> usize {
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let length = u64::from(u32::from_be_bytes(length));
    let read = std::io::copy(&mut stream.take(length), &mut std::io::sink()).unwrap();
    assert_eq!(read, length);
    usize::try_from(length).unwrap()
}

#[test]
fn one_append_completes_all_waiting_fetches() {
    let http = local_address();
    let broker = Millrace::start(&[&format!("http.listen={http}")]);
    broker.create_topic("parked", &[]);
    let waiting = FetchRequest { max_wait_ms: 25_000, min_bytes: 1, ..fetch_request("parked", 0, 1 << 20) };
    let mut readers: Vec<_> = std::iter::repeat_with(|| broker.connect()).take(300).collect();
    for reader in &mut readers {
        reader.send(&waiting, FETCH_VERSION);
    }
    until("all fetches wait", || (metric(http, "millrace_parked_fetches") == Some(300.0)).then_some(()));
    let mut writer = broker.connect();
    assert_eq!(produce(&mut writer, "parked", batch(&[b"at last"])).error_code, ErrorCode::NONE);
    for mut reader in readers {
        let response = reader.receive::<FetchRequest>(FETCH_VERSION);
        assert_eq!(values(&response.responses[0].partitions[0]), [(0, "at last".into())]);
    }
}

#[test]
fn waiting_fetches_are_limited() {
    let broker = Millrace::start(&["max.parked.requests=10"]);
    broker.create_topic("crowded", &[]);
    let waiting = FetchRequest { max_wait_ms: 25_000, min_bytes: 1, ..fetch_request("crowded", 0, 1 << 20) };
    let mut readers: Vec<_> = std::iter::repeat_with(|| broker.connect()).take(40).collect();
    for reader in &mut readers {
        reader.send(&waiting, FETCH_VERSION);
    }
    until("10 fetches wait and 30 have ended", || {
        let waiting =
            readers.iter_mut().filter_map(|it| it.is_idle_for(Duration::from_millis(1)).then_some(()));
        (waiting.count() == 10).then_some(())
    });
    let written = produce(&mut broker.connect(), "crowded", batch(&[b"x"]));
    assert_eq!(written.error_code, ErrorCode::NONE);
    let responses = readers.iter_mut().map(|reader| reader.receive::<FetchRequest>(FETCH_VERSION));
    let records: usize = responses.map(|response| values(&response.responses[0].partitions[0]).len()).sum();
    assert_eq!(records, 10, "only the waiting fetches return the record");
}

/// Beyond the limit, fetches are served without a session.
#[test]
fn fetch_sessions_are_limited() {
    let broker = Millrace::start(&["max.incremental.fetch.session.cache.slots=20"]);
    broker.create_topic("leaky", &[]);
    assert_eq!(produce(&mut broker.connect(), "leaky", batch(&[b"x"])).error_code, ErrorCode::NONE);
    let mut connection = broker.connect();
    let mut made = 0;
    for _ in 0..500 {
        let request = FetchRequest { session_epoch: 0, ..fetch_request("leaky", 0, 1000) };
        let response = connection.request(&request, FETCH_VERSION);
        assert_eq!(response.error_code, ErrorCode::NONE);
        assert_eq!(values(&response.responses[0].partitions[0]).len(), 1);
        made += usize::from(response.session_id != 0);
    }
    assert_eq!(made, 20, "sessions created");
}

#[test]
fn many_idempotent_producers_need_little_memory() {
    let broker = Millrace::start(&[]);
    broker.create_topic("popular", &[]);
    let mut connection = broker.connect();
    let (before_kib, _) = broker.memory_kib();
    for id in 0..1000 {
        let written = produce(&mut connection, "popular", idempotent_batch(id, 0, 0, 1));
        assert_eq!((written.error_code, written.base_offset), (ErrorCode::NONE, id));
    }
    let (after_kib, _) = broker.memory_kib();
    assert!(
        after_kib < before_kib + 8 * 1024,
        "{before_kib} KiB before, {after_kib} KiB with 1000 producers"
    );
    for id in [0, 500, 999] {
        let again = produce(&mut connection, "popular", idempotent_batch(id, 0, 0, 1));
        assert_eq!((again.error_code, again.base_offset), (ErrorCode::NONE, id), "written more than once");
    }
}

#[test]
fn idle_partitions_need_no_thread_or_descriptor_each() {
    let broker = Millrace::start(&[]);
    let (threads, files) = (broker.process.threads(), broker.process.open_files());
    broker.create_partitions("wide", 1000, &[]);
    let mut connection = broker.connect();
    let response = connection.request(&MetadataRequest { topics: None, ..Default::default() }, 9);
    assert_eq!(response.topics[0].partitions.len(), 1000);
    let files_after = broker.process.open_files();
    // The thread for the maintenance of all logs starts with the first tick, and stays.
    until("at most one thread is new", || (broker.process.threads() <= threads + 1).then_some(()));
    assert!(files_after < files + 200, "{files} descriptors before, {files_after} with 1000 partitions");
}

/// `vm.max_map_count` must not limit the number of partitions.
#[test]
fn partition_files_are_not_memory_mapped() {
    let broker = Millrace::start(&[]);
    broker.create_partitions("wide", 20, &[("segment.bytes", "1048576"), ("index.interval.bytes", "0")]);
    let mut connection = broker.connect();
    for partition in 0..20 {
        // The second record starts a new segment.
        for _ in 0..2 {
            let records = batch(&[&vec![b'x'; 600 << 10]]);
            let response = connection.request(&produce_request("wide", partition, -1, Some(records)), 9);
            assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
        }
    }
    assert_eq!(values(&fetch(&mut connection, "wide", 1, 1 << 20)).len(), 1);
    let files = std::fs::read_dir(broker.data.join("wide-0")).unwrap();
    let names: Vec<_> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    assert!(names.iter().filter(|name| name.ends_with(".log")).count() == 2, "{names:?}");
    assert!(names.iter().any(|name| name.ends_with(".timeindex")), "{names:?}");
    let mapped = broker.process.mapped_files();
    assert!(mapped.iter().any(|path| path.ends_with("/millrace")), "the binary is missing in: {mapped:?}");
    let data = broker.data.canonicalize().unwrap().display().to_string();
    let ours: Vec<_> = mapped.iter().filter(|path| path.starts_with(&data)).collect();
    assert!(ours.is_empty(), "{ours:?}");
}

#[test]
fn fetch_with_many_partitions_is_answered() {
    let broker = Millrace::start(&[]);
    broker.create_topic("named", &[]);
    let background = BackgroundClient::start(broker.address);
    let partitions = (0..100_000).map(|partition| FetchPartition {
        partition,
        partition_max_bytes: 1000,
        ..Default::default()
    });
    let topic =
        FetchTopic { topic: "named".to_owned(), partitions: partitions.collect(), ..Default::default() };
    let request = FetchRequest { max_bytes: 1000, topics: vec![topic], ..Default::default() };
    let response = broker.connect().request(&request, FETCH_VERSION);
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    let count = response.responses[0].partitions.iter().filter(|each| each.error_code == unknown).count();
    assert_eq!(count, 99_999);
    let (_, most_kib) = broker.memory_kib();
    assert!(most_kib < 300 * 1024, "{most_kib} KiB at most");
    background.stop(DEADLINE);
}

/// Also if there are more than `queued.max.requests`.
#[test]
fn pipelined_requests_are_answered_in_order() {
    let broker = Millrace::start(&["queued.max.requests=5"]);
    broker.create_topic("pipeline", &[]);
    let mut connection = broker.connect();
    for _ in 0..1000 {
        connection.send(&produce_request("pipeline", 0, -1, Some(batch(&[b"x"]))), 9);
    }
    for offset in 0..1000 {
        let response = connection.receive::<millrace_protocol::messages::produce::ProduceRequest>(9);
        assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
    }
    assert_eq!(fetch(&mut connection, "pipeline", 0, 1000).high_watermark, 1000);
}
