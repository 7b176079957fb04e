//! Connections to a socket that the test controls.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_request_that_times_out_before_it_is_sent_does_not_close_the_connection() {
    let (outgoing, _to_write) = mpsc::channel(1);
    let task = tokio::spawn(std::future::pending::<()>());
    let connection = Connection {
        throttled_until: Mutex::default(),
        address: NodeAddress { id: None, host: "h".into(), port: 1 },
        client_id: String::new(),
        request_timeout: Duration::from_secs(1),
        outgoing,
        in_flight_permits: Arc::new(Semaphore::new(0)),
        correlation_id: AtomicI32::new(0),
        versions: ApiVersionTable::default(),
        last_used: Mutex::new(Instant::now()),
        task: task.abort_handle(),
    };
    let error = connection.negotiate().await.unwrap_err();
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
    let stream = connect(&address, &ConnectionOptions::default()).await.unwrap();
    // The system closes it if sent data is not acknowledged within `request.timeout.ms`.
    assert_eq!(rustix::net::sockopt::tcp_user_timeout(&stream), Ok(30_000));
}
