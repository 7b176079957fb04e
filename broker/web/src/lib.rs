//! The HTTP listener for the status page, health checks, metrics and log levels. It also serves while the broker starts.
//! `api/` is a second listener, for applications.

mod api;
mod login;
mod metrics;
mod page;
mod proxies;
mod sites;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::extract::State;
use axum::extract::connect_info::{ConnectInfo, Connected};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{from_fn_with_state, map_request};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::IncomingStream;
use axum::{Extension, Router};
use millrace_http::LimitedListener;
use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::image::{ClusterImage, NO_LEADER, PartitionImage};
use millrace_network::ListenerTls;
use millrace_runtime::blocking;
use millrace_service::Service;
use millrace_service::config::ServerConfig;
use millrace_service::groups::lag::{RecordTimes, queues};
use millrace_service::logging::LogLevels;
use millrace_service::metrics::Metrics;
use millrace_service::node::authorization::Access;
use tokio::sync::Mutex;
use tracing::error;

pub use self::api::serve_api;
use self::login::Attempts;
use self::metrics::{VerdictMetrics, scrape};
use self::page::Page;
pub use self::page::{creating_topic, program};
use self::sites::Hosts;

/// What the routes share.
#[derive(Clone)]
pub struct HttpState {
    metrics: Arc<Metrics>,
    levels: LogLevels,
    certificates: Arc<[Arc<ListenerTls>]>,
    /// Empty until the broker has started.
    service: Arc<OnceLock<Arc<Service>>>,
    /// Locked during a scrape. With many partitions, a response has several megabytes, so only one is created at a time.
    record_times: Arc<Mutex<RecordTimes>>,
    page: Arc<Page>,
    /// Whether all replicas of this broker have been in sync since it started.
    has_caught_up: Arc<AtomicBool>,
    /// Whether clients without a login get only probes, metrics and health.
    needs_login: bool,
    attempts: Arc<Mutex<Attempts>>,
    hosts: Arc<Hosts>,
}

impl HttpState {
    /// The caller sets `service` when the broker has started.
    ///
    /// # Errors
    /// The settings have an invalid host name.
    pub fn new(
        settings: &ServerConfig,
        metrics: Arc<Metrics>,
        levels: LogLevels,
        certificates: &[Arc<ListenerTls>],
        service: Arc<OnceLock<Arc<Service>>>,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            metrics,
            levels,
            certificates: certificates.into(),
            service,
            record_times: Arc::default(),
            page: Arc::default(),
            has_caught_up: Arc::default(),
            needs_login: login::needs_login(settings),
            attempts: Arc::default(),
            hosts: Arc::new(Hosts::new(settings)?),
        })
    }
}

/// The client's address.
#[derive(Debug, Clone, Copy)]
struct Client(SocketAddr);

impl Client {
    /// Not all of 127.0.0.0/8: Istio's sidecar forwards remote clients from 127.0.0.6.
    fn is_on_this_machine(self) -> bool {
        let address = self.0.ip().to_canonical();
        address == IpAddr::V4(Ipv4Addr::LOCALHOST) || address == IpAddr::V6(Ipv6Addr::LOCALHOST)
    }
}

impl Connected<IncomingStream<'_, LimitedListener>> for Client {
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> Self {
        Self(*stream.remote_addr())
    }
}

/// Serves until it is cancelled.
pub async fn serve(listener: LimitedListener, state: HttpState) {
    let restricted =
        Router::new().route("/log-level", get(get_levels).put(set_levels)).merge(page::data_router());
    let restricted = restricted.route_layer(from_fn_with_state(state.clone(), login::require));
    let router = Router::new()
        .route("/metrics", get(get_metrics))
        .merge(restricted)
        .merge(page::router())
        .route_layer(from_fn_with_state(Arc::clone(&state.hosts), sites::check))
        .route_layer(map_request(proxies::mark))
        .merge(page::script_router())
        // Load balancers send all kinds of host names with their probes.
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .with_state(state.clone())
        .into_make_service_with_connect_info::<Client>();
    tokio::select! {
        result = axum::serve(listener, router) => {
            if let Err(error) = result {
                error!("the HTTP listener failed: {error}");
            }
        }
        () = page::take_samples(state) => {}
    }
}

/// Ready while records can be read. After a start, the broker first copies the records that it has missed, so that Kubernetes
/// does not stop another broker before. The response also lists disk errors.
async fn ready(State(state): State<HttpState>) -> Response {
    let Some(service) = state.service.get().filter(|_| state.metrics.is_ready()) else {
        return (StatusCode::SERVICE_UNAVAILABLE, "not ready\n").into_response();
    };
    let partitions = service.replicas();
    let (status, mut text) = if partitions.has_readable_dir() {
        (StatusCode::OK, "ok\n".to_owned())
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready: no data directory can be read\n".to_owned())
    };
    let mut has_error = false;
    for error in partitions.data_dirs().iter().filter_map(|data_dir| partitions.disk_error(data_dir)) {
        text.push_str(&format!("{error}\n"));
        has_error = true;
    }
    // The replicas on a failed disk do not catch up before it is replaced.
    if !has_error && !state.has_caught_up.load(Ordering::Relaxed) {
        let behind = replicas_behind(&service.image(), service.node_id());
        if behind > 0 {
            let text = format!("not ready: {behind} replicas are not in sync yet\n");
            return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
        }
        state.has_caught_up.store(true, Ordering::Relaxed);
    }
    (status, text).into_response()
}

/// The number of replicas of a broker that still have to copy records.
fn replicas_behind(image: &ClusterImage, broker: i32) -> usize {
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
    partitions.filter(|partition| is_behind(partition, broker)).count()
}

/// Replicas that a reassignment adds do not count, because copying them may take hours.
fn is_behind(partition: &PartitionImage, broker: i32) -> bool {
    partition.leader != NO_LEADER
        && partition.replicas.contains(&broker)
        && !partition.isr.contains(&broker)
        && !partition.adding_replicas.contains(&broker)
}

async fn get_metrics(State(state): State<HttpState>, uri: axum::http::Uri) -> Response {
    if uri.query() == Some("summary") {
        let text = blocking::run(move || {
            metrics::summary(&state.metrics, state.service.get().map(|service| &**service))
        });
        return ([(CONTENT_TYPE, prometheus::TEXT_FORMAT)], text.await).into_response();
    }
    let mut record_times = Arc::clone(&state.record_times).lock_owned().await;
    let mut queues = Vec::new();
    let mut verdicts = VerdictMetrics::default();
    if let Some(service) = state.service.get() {
        let read_lags = async {
            queues = queues::read(service).await;
            record_times.read_remote(service, &queues).await;
        };
        tokio::join!(service.for_each_own_verdict(|verdict| verdicts.add(verdict)), read_lags);
    }
    let body = blocking::run(move || {
        scrape(
            &state.metrics,
            &state.certificates,
            &mut record_times,
            queues,
            verdicts,
            state.service.get().map(|service| &**service),
        )
    });
    match body.await {
        Ok(body) => ([(CONTENT_TYPE, prometheus::TEXT_FORMAT)], body).into_response(),
        Err(reason) => {
            error!("cannot collect metrics: {reason}");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

async fn get_levels(State(state): State<HttpState>, Extension(access): Extension<Access>) -> Response {
    login::check(&access, Operation::DESCRIBE_CONFIGS, Resource::CLUSTER)
        .map(|()| levels(&state))
        .into_response()
}

fn levels(state: &HttpState) -> String {
    state.levels.all().iter().map(|(target, level)| format!("{target}={level}\n")).collect()
}

/// Changes log levels. Only clients on this machine can do this, because debug messages can fill a disk and contain
/// clients' data.
async fn set_levels(
    ConnectInfo(client): ConnectInfo<Client>,
    State(state): State<HttpState>,
    Extension(access): Extension<Access>,
    headers: HeaderMap,
    body: String,
) -> Response {
    if !client.is_on_this_machine() || proxies::is_forwarded(&headers) {
        let reason = "log levels can only be changed from 127.0.0.1, without a proxy; in Kubernetes, use kubectl port-forward\n";
        return (StatusCode::FORBIDDEN, reason).into_response();
    }
    if let Err(refusal) = login::check(&access, Operation::ALTER_CONFIGS, Resource::CLUSTER) {
        return refusal.into_response();
    }
    match state.levels.replace(&body) {
        Ok(()) => levels(&state).into_response(),
        Err(reason) => (StatusCode::BAD_REQUEST, format!("{reason}\n")).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_service::logging::{self, LogFormat};

    #[test]
    fn a_broker_is_behind_until_its_replicas_are_in_sync() {
        let partition = |leader: i32, isr: &[i32], adding: &[i32]| PartitionImage {
            replicas: vec![0, 1, 2],
            directories: Box::default(),
            isr: isr.to_vec(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            removing_replicas: Vec::new(),
            adding_replicas: adding.to_vec(),
            leader,
            leader_recovery_state: 0,
            leader_epoch: 0,
            partition_epoch: 0,
        };
        assert!(is_behind(&partition(0, &[0, 1], &[]), 2));
        assert!(!is_behind(&partition(0, &[0, 1], &[]), 1));
        assert!(!is_behind(&partition(0, &[0, 1], &[]), 3), "it has no replica");
        assert!(!is_behind(&partition(0, &[0, 1], &[2]), 2), "a reassignment adds it");
        assert!(!is_behind(&partition(NO_LEADER, &[0], &[]), 2), "there is nothing to copy");
    }

    #[tokio::test]
    async fn log_levels_change_from_this_machine_only() {
        let state = HttpState {
            metrics: Arc::new(Metrics::new().unwrap()),
            levels: logging::start(LogFormat::Text, "warn").unwrap(),
            certificates: Arc::default(),
            service: Arc::default(),
            record_times: Arc::default(),
            page: Arc::default(),
            has_caught_up: Arc::default(),
            needs_login: false,
            attempts: Arc::default(),
            hosts: Arc::default(),
        };
        let cases = [
            ("127.0.0.1:1", StatusCode::OK),
            ("[::1]:1", StatusCode::OK),
            ("[::ffff:127.0.0.1]:1", StatusCode::OK),
            ("192.0.2.1:1", StatusCode::FORBIDDEN),
            ("[2001:db8::1]:1", StatusCode::FORBIDDEN),
        ];
        for (address, status) in cases {
            let client = ConnectInfo(Client(address.parse().unwrap()));
            let response = set_levels(
                client,
                State(state.clone()),
                Extension(Access::default()),
                HeaderMap::new(),
                "error".to_owned(),
            )
            .await;
            assert_eq!(response.status(), status, "{address}");
        }
    }
}
