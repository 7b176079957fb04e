//! Unknown APIs and versions, and malformed frames.

use bytes::{BufMut, BytesMut};
use millrace_protocol::messages::api_versions::ApiVersionsRequest;
use millrace_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::{ApiKey, decode_from_bytes, encode_to_bytes};
use millrace_tests::Connection;

use super::Case;

pub(super) const CASES: &[Case] = &[
    ("protocol: unknown API", |c| {
        c.send_body(999, 0, 1, &[]);
        outcome(c)
    }),
    ("protocol: unknown version of Metadata", |c| {
        c.send_body(ApiKey::Metadata.number(), 99, 2, &[0, 0, 0, 0]);
        outcome(c)
    }),
    ("protocol: a negative version", |c| {
        c.send_body(ApiKey::Metadata.number(), -1, 1, &[]);
        outcome(c)
    }),
    ("protocol: future version of ApiVersions", |c| {
        c.send_body(ApiKey::ApiVersions.number(), 99, 2, &[1, 1, 0]);
        let response = decode_from_bytes::<millrace_protocol::messages::api_versions::ApiVersionsResponse>(
            c.frame().unwrap().slice(4..),
            0,
        )
        .unwrap();
        let itself: Vec<_> = response
            .api_keys
            .iter()
            .filter(|api| api.api_key == 18)
            .map(|api| (api.min_version, api.max_version))
            .collect();
        format!("{:?}, {itself:?}, usable: {}", response.error_code, c.is_ready())
    }),
    ("protocol: ApiVersions without a client name", |c| {
        let request = ApiVersionsRequest::default();
        let response = c.request(&request, 3);
        format!("{:?}, usable: {}", response.error_code, c.is_ready())
    }),
    ("protocol: an array longer than its request", |c| {
        let mut body = BytesMut::new();
        body.put_i32(i32::MAX);
        body.put_slice(&[0, 1, b'a', 0]);
        c.send_body(ApiKey::Metadata.number(), 4, 1, &body);
        outcome(c)
    }),
    ("protocol: a compact array longer than its request", |c| {
        // 0xffffffff is the length plus one.
        c.send_body(ApiKey::Metadata.number(), 12, 2, &[0xff, 0xff, 0xff, 0xff, 0x0f, 0]);
        outcome(c)
    }),
    ("protocol: a negative array length", |c| {
        c.send_body(ApiKey::CreateTopics.number(), 2, 1, &(-2_i32).to_be_bytes());
        outcome(c)
    }),
    ("protocol: a string longer than its request", |c| {
        let mut body = BytesMut::new();
        body.put_i32(1);
        body.put_i16(i16::MAX);
        body.put_slice(b"short");
        c.send_body(ApiKey::Metadata.number(), 4, 1, &body);
        outcome(c)
    }),
    ("protocol: truncated body", |c| {
        c.send_body(ApiKey::FindCoordinator.number(), 0, 1, &[0]);
        outcome(c)
    }),
    ("protocol: truncated header", |c| {
        c.send_frame(&[0, 3]);
        outcome(c)
    }),
    ("protocol: empty frame", |c| {
        c.send_frame(&[]);
        outcome(c)
    }),
    ("protocol: negative frame length", |c| {
        c.send_bytes(&(-5_i32).to_be_bytes());
        outcome(c)
    }),
    ("protocol: a frame above socket.request.max.bytes", |c| {
        c.send_bytes(&(200_i32 << 20).to_be_bytes());
        outcome(c)
    }),
    ("protocol: HTTP", |c| {
        c.send_bytes(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
        outcome(c)
    }),
    ("protocol: a TLS hello", |c| {
        c.send_bytes(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03]);
        outcome(c)
    }),
    ("protocol: trailing bytes", |c| {
        let topic = MetadataRequestTopic { name: Some("absent".to_owned()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let mut body = BytesMut::from(&encode_to_bytes(&request, 4).unwrap()[..]);
        body.put_slice(b"more");
        c.send_body(ApiKey::Metadata.number(), 4, 1, &body);
        metadata_outcome(c)
    }),
];

fn outcome(connection: &mut Connection) -> String {
    if connection.is_idle_for(super::SILENCE_MAX) {
        return "nothing".to_owned();
    }
    match connection.frame() {
        None => "the connection is closed".to_owned(),
        Some(frame) => format!("a response of {} bytes", frame.len()),
    }
}

fn metadata_outcome(connection: &mut Connection) -> String {
    let Some(frame) = connection.frame() else { return "the connection is closed".to_owned() };
    let response =
        decode_from_bytes::<millrace_protocol::messages::metadata::MetadataResponse>(frame.slice(4..), 4)
            .unwrap();
    format!("{:?}", response.topics.iter().map(|topic| topic.error_code).collect::<Vec<_>>())
}
