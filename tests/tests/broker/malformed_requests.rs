//! Malformed, truncated and slow requests. The broker closes the connection, and other clients are not
//! affected.

use std::time::{Duration, Instant};

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::metadata::MetadataRequest;
use millrace_protocol::messages::produce::ProduceRequest;
use millrace_protocol::{ApiKey, encode_to_bytes};
use millrace_tests::records::{batch, produce, produce_request};
use millrace_tests::{BackgroundClient, Connection, DEADLINE, Millrace, local_address, metric, until};

const MIB: usize = 1 << 20;

/// Random bytes, random frames and valid headers with random bodies.
#[test]
fn random_bytes_close_only_their_connection() {
    let broker = Millrace::start(&[]);
    let background = BackgroundClient::start(broker.address);
    let seed = fastrand::u64(..);
    eprintln!("seed {seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    for _ in 0..300 {
        let mut connection = broker.connect();
        let length = random.usize(1..300);
        let garbage: Vec<_> = std::iter::repeat_with(|| random.u8(..)).take(length).collect();
        // The broker may already have closed the connection.
        let _ = connection.try_send_bytes(&garbage);
        let mut connection = broker.connect();
        connection.send_frame(&garbage);
        let mut connection = broker.connect();
        let api = ApiKey::ALL[random.usize(..ApiKey::ALL.len())];
        let version = random.i16(api.versions().first..=api.versions().last);
        connection.send_body(api.number(), version, 1 + random.i16(0..2), &garbage);
        if random.bool() {
            connection.finish();
        }
    }
    background.assert_progress();
    background.stop(Duration::from_secs(5));
    let lines = broker.process.output().lines().count();
    assert!(lines < 60, "{lines} lines in the log for 900 bad connections");
}

#[test]
fn truncated_requests_are_rejected() {
    let broker = Millrace::start(&[]);
    broker.create_topic("whole", &[]);
    let body = encode_to_bytes(&produce_request("whole", 0, -1, Some(batch(&[b"one"]))), 9).unwrap();
    for length in 0..body.len() {
        // The frame is shorter than its request.
        let mut connection = broker.connect();
        connection.send_body(ApiKey::Produce.number(), 9, 2, &body[..length]);
        connection.wait_until_closed();
        // The connection ends in the middle of a frame.
        let mut connection = broker.connect();
        connection.send_bytes(&1000_u32.to_be_bytes());
        connection.send_bytes(&body[..length]);
        connection.finish();
        connection.wait_until_closed();
    }
    let written = produce(&mut broker.connect(), "whole", batch(&[b"one"]));
    assert_eq!(
        (written.error_code, written.base_offset),
        (ErrorCode::NONE, 0),
        "an earlier request was stored"
    );
}

#[test]
fn announced_frame_lengths_are_not_allocated() {
    let broker = Millrace::start(&[]);
    let background = BackgroundClient::start(broker.address);
    let (before_kib, _) = broker.memory_kib();
    let promises: Vec<_> = std::iter::repeat_with(|| {
        let mut connection = broker.connect();
        connection.send_bytes(&(99_u32 << 20).to_be_bytes());
        connection.send_bytes(b"and then nothing");
        connection
    })
    .take(400)
    .collect();
    background.assert_progress();
    let (_, most_kib) = broker.memory_kib();
    // Allocating the announced lengths would need 40 GB.
    assert!(most_kib < before_kib + 64 * 1024, "{before_kib} KiB before, {most_kib} KiB at most");
    drop(promises);
    background.stop(DEADLINE);
}

#[test]
fn announced_array_lengths_are_not_allocated() {
    let broker = Millrace::start(&[]);
    let (before_kib, _) = broker.memory_kib();
    for api in ApiKey::ALL {
        for version in api.versions().iter() {
            for lie in [&b"\x7f\xff\xff\xff"[..], b"\xff\xff\xff\xff\x07", b"\x00\x00\x7f\xff\xff\xff"] {
                let mut connection = broker.connect();
                let mut body = lie.to_vec();
                body.extend_from_slice(&[0x7f; 64]);
                connection.send_body(api.number(), version, 1, &body);
            }
        }
    }
    assert!(broker.connect().is_ready());
    let (_, most_kib) = broker.memory_kib();
    assert!(most_kib < before_kib + 64 * 1024, "{before_kib} KiB before, {most_kib} KiB at most");
}

#[test]
fn queued_request_bytes_are_limited() {
    let (limit, http) = (20 * MIB, local_address());
    let broker = Millrace::start(&[
        &format!("http.listen={http}"),
        &format!("queued.max.request.bytes={limit}"),
        &format!("socket.request.max.bytes={}", 8 * MIB),
        "message.max.bytes=8000000",
    ]);
    broker.create_topic("large", &[]);
    let background = BackgroundClient::start(broker.address);
    let value = vec![b'x'; 7 * MIB];
    let body = encode_to_bytes(&produce_request("large", 0, -1, Some(batch(&[&value]))), 9).unwrap();
    let half = body.len() / 2;
    let (before_kib, _) = broker.memory_kib();
    // Without a limit, the 30 half requests need 105 MiB.
    let senders: Vec<_> = (0..30)
        .map(|_| {
            let (mut connection, body) = (broker.connect(), body.clone());
            std::thread::spawn(move || {
                let frame_bytes = u32::try_from(body.len()).unwrap();
                connection.send_bytes(&frame_bytes.to_be_bytes());
                // What the broker does not read fills the socket's buffers.
                let stuck = connection.stream().set_write_timeout(Some(Duration::from_secs(1)));
                stuck.unwrap();
                let _ = connection.try_send_bytes(&body[..half]);
                connection
            })
        })
        .collect();
    let connections: Vec<_> = senders.into_iter().map(|sender| sender.join().unwrap()).collect();
    let reserved = || metric(http, "millrace_request_bytes").unwrap();
    until("the requests use most of the memory", || (reserved() > limit as f64 / 2.0).then_some(()));
    // Small requests bypass the limit.
    background.assert_progress();
    background.stop(Duration::from_secs(5));
    until("the broker ends the wait of requests that block each other", || {
        let has_ended = broker.process.output().contains("no memory for a frame");
        // The senders finish before the broker has read their bytes, so one measurement could come too early.
        let (_, most_kib) = broker.memory_kib();
        assert!(most_kib < before_kib + 64 * 1024, "{before_kib} KiB before, {most_kib} KiB at most");
        has_ended.then_some(())
    });
    // The other senders get that memory, possibly all of it, and keep it until they leave or are too slow.
    drop(connections);
    until("all memory is free again", || (reserved() == 0.0).then_some(()));
    let written = produce(&mut broker.connect(), "large", batch(&[&value]));
    assert_eq!(written.error_code, ErrorCode::NONE, "{written:?}");
}

#[test]
fn slow_requests_are_disconnected() {
    let broker = Millrace::start(&[]);
    let background = BackgroundClient::start(broker.address);
    let started = Instant::now();
    let mut drips: Vec<_> = std::iter::repeat_with(|| broker.connect()).take(50).collect();
    for drip in &mut drips {
        drip.send_bytes(&100_u32.to_be_bytes());
    }
    let mut open = drips.len();
    while open > 0 {
        assert!(started.elapsed() < Duration::from_secs(45), "{open} connections are still open");
        // This pause is the behaviour under test: bytes that arrive too slowly.
        std::thread::sleep(Duration::from_millis(500));
        open = drips.iter_mut().map(|drip| drip.try_send_bytes(&[0])).filter(Result::is_ok).count();
    }
    assert!(started.elapsed() > Duration::from_secs(10), "disconnected after only {:?}", started.elapsed());
    background.stop(DEADLINE);
    let output = broker.process.output();
    assert!(output.contains("did not arrive in time"), "missing in the log: {output}");
}

#[test]
fn responses_are_in_request_order() {
    let broker = Millrace::start(&[]);
    broker.create_topic("ordered", &[]);
    let mut connection = broker.connect();
    let records = batch(&[b"x"]);
    for round in 0..200 {
        let acks = if round % 3 == 0 { 0 } else { -1 };
        connection.send(&produce_request("ordered", 0, acks, Some(records.clone())), 9);
        connection.send(&MetadataRequest::default(), 9);
    }
    for round in 0..200 {
        if round % 3 != 0 {
            let response = connection.receive::<ProduceRequest>(9);
            assert_eq!(response.responses[0].partition_responses[0].base_offset, round);
        }
        let response = connection.receive::<MetadataRequest>(9);
        assert_eq!(response.brokers.len(), 1);
    }
}

#[test]
fn requests_can_arrive_byte_by_byte() {
    let broker = Millrace::start(&[]);
    let mut connection = broker.connect();
    let body = encode_to_bytes(&MetadataRequest::default(), 4).unwrap();
    let header = [0, 3, 0, 4, 0, 0, 0, 9, 0xff, 0xff];
    let mut bytes = u32::try_from(header.len() + body.len()).unwrap().to_be_bytes().to_vec();
    bytes.extend_from_slice(&header);
    bytes.extend_from_slice(&body);
    for byte in bytes {
        connection.send_bytes(&[byte]);
    }
    let frame = connection.frame().expect("a response");
    assert_eq!(&frame[..4], [0, 0, 0, 9], "wrong correlation id");
}

#[test]
fn aborted_connections_release_their_descriptors() {
    let broker = Millrace::start(&[]);
    broker.create_topic("vanishing", &[]);
    until("the broker is idle", || (broker.process.open_files() > 5).then_some(()));
    let before = broker.process.open_files();
    for round in 0..1000 {
        let mut connection = Connection::open(broker.address);
        match round % 3 {
            0 => connection.send(&produce_request("vanishing", 0, -1, Some(batch(&[b"x"]))), 9),
            1 => connection.send_bytes(&[0, 0, 1]),
            _ => {}
        }
    }
    until("the descriptors are closed", || (broker.process.open_files() <= before + 2).then_some(()));
}
