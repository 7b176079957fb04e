//! Connections to a socket that the test controls.

use millrace_protocol::messages::api_versions::ApiVersionsRequest;
use rustls::crypto::aws_lc_rs::default_provider;
use tokio::io::DuplexStream;

use super::*;
use crate::net::{Connecting, ConnectionKind, Pool, Tls};
use crate::{Backoff, ClientConfig};

fn address() -> NodeAddress {
    NodeAddress { id: None, host: "h".into(), port: 1 }
}

/// Accepts connections, sends `greeting` on each, and keeps them open.
#[derive(Debug, Default)]
struct Listener {
    greeting: Vec<u8>,
    refuses: Mutex<bool>,
    accepted: Mutex<Vec<DuplexStream>>,
}

impl Connector for Listener {
    fn connect(&self, _: &NodeAddress) -> Connecting {
        if *self.refuses.lock() {
            return Box::pin(async { Err(ErrorKind::ConnectionRefused.into()) });
        }
        let (client, mut server) = tokio::io::duplex(1 << 16);
        server.write_all(&self.greeting).now_or_never().unwrap().unwrap();
        self.accepted.lock().push(server);
        Box::pin(async move { Ok(Box::new(client) as Box<dyn ByteStream>) })
    }
}

/// The frame of a broker that has only version 3 of ApiVersions.
fn versions_response(correlation_id: u8) -> Vec<u8> {
    vec![0, 0, 0, 19, 0, 0, 0, correlation_id, 0, 0, 2, 0, 18, 0, 3, 0, 3, 0, 0, 0, 0, 0, 0]
}

async fn exclusive_connection() -> (ExclusiveConnection, DuplexStream) {
    let listener = Arc::new(Listener { greeting: versions_response(0), ..Listener::default() });
    let options = ConnectionOptions { connector: Some(listener.clone()), ..ConnectionOptions::default() };
    let connection = ExclusiveConnection::connect(address(), &options, Duration::ZERO).await.unwrap();
    let broker = listener.accepted.lock().remove(0);
    (connection, broker)
}

#[tokio::test(start_paused = true)]
async fn each_exclusive_request_has_its_whole_timeout_which_ends_the_connection() {
    let (mut connection, mut broker) = exclusive_connection().await;
    tokio::time::advance(Duration::from_secs(100)).await;
    let started = Instant::now();
    let error = connection.send(ApiVersionsRequest::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
    assert_eq!(started.elapsed().as_secs(), 30);
    broker.write_all(&versions_response(2)).await.unwrap();
    let error = connection.send(ApiVersionsRequest::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Disconnected { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_exclusive_connection_refuses_the_response_to_another_request() {
    let (mut connection, mut broker) = exclusive_connection().await;
    for is_expected in [true, false] {
        broker.write_all(&versions_response(1)).await.unwrap();
        assert_eq!(connection.send(ApiVersionsRequest::default()).await.is_ok(), is_expected);
    }
}

#[test]
fn requests_for_offsets_keep_the_names_of_their_topics() {
    use millrace_protocol::encode_to_bytes;
    use millrace_protocol::messages::{
        offset_commit as commit, offset_fetch as fetch, txn_offset_commit as txn,
    };

    fn has_name<R: Request>(request: &R) -> bool {
        let bytes = encode_to_bytes(request, newest_sent(R::API_KEY)).unwrap();
        bytes.windows(6).any(|window| window == b"orders")
    }
    let name = || "orders".to_owned();

    let topics = vec![commit::OffsetCommitRequestTopic { name: name(), ..Default::default() }];
    assert!(has_name(&commit::OffsetCommitRequest { topics, ..Default::default() }));

    let topics = vec![txn::TxnOffsetCommitRequestTopic { name: name(), ..Default::default() }];
    assert!(has_name(&txn::TxnOffsetCommitRequest { topics, ..Default::default() }));

    let topics = Some(vec![fetch::OffsetFetchRequestTopics { name: name(), ..Default::default() }]);
    let groups = vec![fetch::OffsetFetchRequestGroup { topics, ..Default::default() }];
    assert!(has_name(&fetch::OffsetFetchRequest { groups, ..Default::default() }));
}

#[tokio::test]
async fn frames_that_follow_a_large_one_are_complete() {
    let frames = [vec![1; 100_000], vec![2; 10], vec![3; 100_000], vec![4; 100_000]];
    let sent = frames
        .each_ref()
        .map(|frame| [&(frame.len() as u32).to_be_bytes()[..], &frame[..]].concat())
        .concat();
    let (mut reader, mut buffer) = (&sent[..], BytesMut::new());
    for frame in frames {
        assert!(read_frame(&mut reader, &mut buffer, READ_BYTES_MIN, 1 << 20).await.unwrap() == frame);
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_handshake_grows_only_after_timeouts() {
    let tls = rustls::ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let mut config = ClientConfig::new("");
    let listener = Arc::new(Listener::default());
    config.connector = Some(listener.clone());
    config.reconnect = Backoff::from_ms(20, 200);
    config.security.tls = Some(Arc::new(Tls::new(Arc::new(tls))));
    let pool = Pool::new(Arc::new(config)).with_handshake_timeout(Backoff::from_ms(2_000, 30_000));
    for seconds in [0, 0, 2, 4, 8, 16, 30, 30, 0, 2] {
        *listener.refuses.lock() = seconds == 0;
        let started = Instant::now();
        let error = pool.get(&address(), ConnectionKind::Quorum).await.unwrap_err();
        assert_eq!(started.elapsed().as_secs(), seconds, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_times_out_before_it_is_sent_does_not_close_the_connection() {
    let (outgoing, _to_write) = mpsc::channel(1);
    let task = tokio::spawn(std::future::pending::<()>());
    let connection = Connection {
        throttled_until: Mutex::default(),
        codec: Codec { address: address(), client_id: String::new(), versions: ApiVersionTable::default() },
        request_timeout: Duration::from_secs(1),
        outgoing,
        in_flight_permits: Arc::new(Semaphore::new(0)),
        correlation_id: AtomicI32::new(0),
        last_used: Mutex::new(Instant::now()),
        task: task.abort_handle(),
    };
    let options = RequestOptions::with_timeout(Duration::from_secs(1));
    let error = connection
        .exchange(ApiKey::ApiVersions, 0, options, &ApiVersionsRequest::default())
        .await
        .unwrap_err();
    assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
    tokio::task::yield_now().await;
    assert!(!task.is_finished());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_connection_to_a_machine_that_is_gone_ends() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address =
        NodeAddress { id: None, host: "localhost".into(), port: listener.local_addr().unwrap().port() };
    let stream = connect(&address, &Route::ByName, &ConnectionOptions::default()).await.unwrap();
    // The system closes it if sent data is not acknowledged within `request.timeout.ms`.
    assert_eq!(rustix::net::sockopt::tcp_user_timeout(&stream), Ok(30_000));
}

#[tokio::test]
async fn a_read_can_be_cancelled_after_any_byte() {
    let sent = b"\0\0\0\x05first\0\0\0\x04next";
    for cut in 0..9 {
        let (mut broker, mut client) = tokio::io::duplex(64);
        let mut buffer = BytesMut::new();
        broker.write_all(&sent[..cut]).await.unwrap();
        assert!(read_frame(&mut client, &mut buffer, 8, 100).now_or_never().is_none());

        broker.write_all(&sent[cut..]).await.unwrap();
        for expected in ["first", "next"] {
            assert_eq!(read_frame(&mut client, &mut buffer, 8, 100).await.unwrap(), expected);
        }
    }
}
