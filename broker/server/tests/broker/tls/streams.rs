//! Requests whose TLS records arrive in pieces of any size.

use std::io::{Read as _, Write as _};

use millrace_tests::records::batch;

use super::{Client, Secured};

/// Encrypts a request without sending it.
fn queue(client: &mut Client, api: u8, version: u8, body: &[u8]) {
    let length = (10 + body.len() as u32).to_be_bytes();
    let frame = [&length[..], &[0, api, 0, version, 0, 0, 0, 7, 0, 0], body].concat();
    client.0.conn.writer().write_all(&frame).unwrap();
}

fn send_in_pieces(client: &mut Client, piece_bytes: usize) {
    let mut encrypted = Vec::new();
    while client.0.conn.wants_write() {
        client.0.conn.write_tls(&mut encrypted).unwrap();
    }
    for piece in encrypted.chunks(piece_bytes) {
        client.0.sock.write_all(piece).unwrap();
    }
}

fn response(client: &mut Client) -> Vec<u8> {
    let mut length = [0; 4];
    client.0.read_exact(&mut length).unwrap();
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    client.0.read_exact(&mut response).unwrap();
    response
}

#[test]
fn requests_key_updates_and_the_end_arrive_wherever_the_stream_is_cut() {
    let secured = Secured::start(&["message.max.bytes=4000000"]);
    secured.broker.create_topic("t", &[]);
    let value: Vec<u8> = (0..3_000_000).map(|index| (index % 251) as u8).collect();
    let sizes = [1, 16_300, 20_000, 1_000_000, 5, 3_000_000, 150_000];
    let (one, mut offset) = (1_i32.to_be_bytes(), 0_i64);
    for (piece_bytes, requests) in [(3, 3), (4099, 7), (65_537, 7), (usize::MAX, 7)] {
        let mut client = secured.connect(None);
        client.0.sock.set_nodelay(true).unwrap();
        client.0.conn.set_buffer_limit(None);
        client.call().unwrap();
        for &size in &sizes[..requests] {
            let records = batch(&[&value[..size]]);
            let length = (records.len() as u32).to_be_bytes();
            // Produce, version 3, with acks=1 for partition 0 of the topic t.
            let start =
                [&[255, 255, 0, 1, 0, 0, 255, 255][..], &one, &[0, 1, b't'], &one, &[0; 4], &length].concat();
            queue(&mut client, 0, 3, &[&start[..], &records[..]].concat());
            client.0.conn.refresh_traffic_keys().unwrap();
        }
        send_in_pieces(&mut client, piece_bytes);
        for _ in 0..requests {
            // A batch gets an offset only if its checksum is right.
            let error_and_offset = [&[0, 0][..], &offset.to_be_bytes()].concat();
            assert_eq!(response(&mut client)[19..29], error_and_offset, "pieces of {piece_bytes} bytes");
            offset += 1;
        }

        queue(&mut client, 18, 0, &[]);
        client.0.conn.send_close_notify();
        send_in_pieces(&mut client, piece_bytes);
        assert_eq!(response(&mut client)[..6], [0, 0, 0, 7, 0, 0]);
        // Without the broker's close_notify, this is an error.
        assert_eq!(client.0.read(&mut [0]).unwrap(), 0);
    }
}
