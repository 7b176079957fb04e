//! The operator's HTTP server: metrics and probes.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::{StreamExt, stream};
use millrace_crds::ConsumerGroup;
use millrace_http::LimitedListener;
use tokio_util::sync::CancellationToken;

use crate::model::resource::ManagedResource;
use crate::runtime::context::Context;
use crate::runtime::index::KafkaEntity;
use crate::runtime::metrics::Gauges;

/// Lines of the metrics in one chunk of the response.
const CHUNK_LINES: usize = 512;

/// `is_ready` is set for an operator that is on standby, and for the leader when it knows all resources.
pub(crate) async fn serve(
    listener: LimitedListener,
    context: Arc<Context>,
    is_ready: Arc<AtomicBool>,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let ready = async move || match is_ready.load(Ordering::Acquire) {
        true => (StatusCode::OK, "ok\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "starting\n"),
    };
    let router = Router::new()
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(context);
    axum::serve(listener, router).with_graceful_shutdown(stop.cancelled_owned()).await
}

async fn metrics(State(context): State<Arc<Context>>) -> Response {
    match context.metrics.page(gauges(&context)) {
        Ok(page) => {
            let chunks =
                stream::iter(page).chunks(CHUNK_LINES).map(|lines| Ok::<_, Infallible>(lines.concat()));
            ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], Body::from_stream(chunks)).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

fn gauges(context: &Context) -> Gauges {
    let (mut gauges, index) = (Gauges::default(), &context.index);
    context.objects.for_each(|kind, key, state| gauges.set_object(kind, key, state));
    for (cluster, expiries) in context.certificates.expiries() {
        expiries.iter().for_each(|(name, seconds)| gauges.set_expiry(&cluster, name, *seconds));
    }
    for (cluster, monitor) in context.monitors.all() {
        if !gauges.set_cluster(&cluster, &monitor.health()) {
            continue;
        }
        let entity = |name: &str| KafkaEntity { cluster: cluster.clone(), name: name.to_owned() };
        for (topic, stats) in monitor.all_topic_stats() {
            if let Some(key) = index.owner(&index.topics, &entity(&topic)) {
                gauges.set_topic(&key, &cluster.name, &topic, &stats);
            }
        }
        for (id, group, records_per_second) in monitor.all_groups() {
            if let Some(key) = index.owner(&index.groups, &entity(&id)) {
                let state = context.objects.get(ConsumerGroup::KIND, &key);
                gauges.set_group(&key, &cluster.name, &id, &group, records_per_second, state.is_lagging);
                if let Some(scaling) = state.scaling {
                    gauges.set_scaling(&key, &cluster.name, &id, scaling);
                }
            }
        }
    }
    gauges
}
