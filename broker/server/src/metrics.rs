//! The broker's counters and histograms, under the names of Kafka's common exporters. Gauges, such as offsets and lag, are
//! computed during a scrape by `http/metrics`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_metadata::image::PartitionImage;
use millrace_protocol::{ApiKey, ErrorCode};
use parking_lot::RwLock;
use prometheus::core::Collector;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry};

/// Upper bounds of the buckets, in seconds.
const REQUEST_SECONDS: [f64; 12] =
    [0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 1.0, 5.0, 30.0];

#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    durations: HistogramVec,
    /// The histograms of `durations` by API key. An API that is not used has no series.
    durations_by_api: Vec<OnceLock<Histogram>>,
    request_errors: IntCounterVec,
    storage_errors: IntCounterVec,
    elections: IntCounter,
    unclean_elections: IntCounter,
    isr_expands: IntCounter,
    isr_shrinks: IntCounter,
    pub(crate) repairs: IntCounter,
    pub(crate) lost_records: IntCounter,
    topics: RwLock<BTreeMap<Arc<str>, Arc<TopicMetrics>>>,
    ready: AtomicBool,
    /// When the broker started, in milliseconds since 1970.
    pub(crate) started_ms: i64,
}

/// Counters of a topic, which its partitions share.
#[derive(Debug, Default)]
pub(crate) struct TopicMetrics {
    pub(crate) messages_in: AtomicU64,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
    pub(crate) produce_requests: AtomicU64,
    pub(crate) failed_produce_requests: AtomicU64,
    pub(crate) fetch_requests: AtomicU64,
    pub(crate) failed_fetch_requests: AtomicU64,
}

impl Metrics {
    /// # Errors
    /// Two metrics have the same name.
    pub(crate) fn new() -> prometheus::Result<Self> {
        let registry = Registry::new();
        let counter = |name: &str, help: &str, labels: &[&str]| {
            let counter = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        let storage_errors = counter(
            "millrace_storage_errors_total",
            "Reads and writes of records that failed because a disk was full or broken.",
            &["directory"],
        )?;
        let request_errors = counter(
            "kafka_network_requestmetrics_errors_total",
            "Errors in responses, such as one for each partition that a request could not write to.",
            &["request", "error"],
        )?;
        let total = |name: &str, help: &str| {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        let elections = total(
            "kafka_controller_controllerstats_leaderelectionrateandtimems_count",
            "Elections that this broker has won, one for each partition.",
        )?;
        let unclean_elections = total(
            "kafka_controller_controllerstats_uncleanleaderelections_total",
            "Elections that this broker has won although its replica may lack acknowledged records.",
        )?;
        let isr_expands = total(
            "kafka_server_replicamanager_isrexpands_total",
            "How often replicas of a partition that this broker leads came back in sync.",
        )?;
        let isr_shrinks = total(
            "kafka_server_replicamanager_isrshrinks_total",
            "How often replicas of a partition that this broker leads fell out of sync.",
        )?;
        let repairs = total(
            "millrace_repairs_total",
            "Damaged, missing or outdated ranges of records that this broker has copied from other replicas.",
        )?;
        let lost_records = total(
            "millrace_lost_records_total",
            "Committed records that this broker has removed, because no replica had them intact or its leader lacked them.",
        )?;
        let options = HistogramOpts::new(
            "millrace_request_duration_seconds",
            "Time from the last byte of a request to its response, except for the time that a Fetch waits for records.",
        );
        let durations = HistogramVec::new(options.buckets(REQUEST_SECONDS.to_vec()), &["api"])?;
        registry.register(Box::new(durations.clone()))?;
        #[cfg(target_os = "linux")]
        registry.register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))?;
        let last = ApiKey::ALL.iter().map(|api_key| index(*api_key)).max().unwrap_or_default();
        Ok(Self {
            registry,
            durations,
            durations_by_api: vec![OnceLock::new(); last + 1],
            request_errors,
            storage_errors,
            elections,
            unclean_elections,
            isr_expands,
            isr_shrinks,
            repairs,
            lost_records,
            topics: RwLock::default(),
            ready: AtomicBool::new(false),
            started_ms: crate::clock::now_ms(),
        })
    }

    /// The counters of a topic.
    pub(crate) fn topic(&self, topic: &str) -> Arc<TopicMetrics> {
        Arc::clone(self.topics.write().entry(topic.into()).or_default())
    }

    /// The counters of all topics, by name.
    pub(crate) fn topics(&self) -> Vec<(Arc<str>, Arc<TopicMetrics>)> {
        self.topics.read().iter().map(|(name, metrics)| (Arc::clone(name), Arc::clone(metrics))).collect()
    }

    /// Removes the counters of a deleted topic.
    pub(crate) fn remove_topic(&self, topic: &str) {
        self.topics.write().remove(topic);
    }

    /// The counter for errors of a data directory.
    pub(crate) fn storage_errors(&self, directory: &Path) -> IntCounter {
        self.storage_errors.with_label_values(&[&*directory.to_string_lossy()])
    }

    /// Counts a change of a partition that this broker leads afterwards. No other broker counts it, so that sums over all
    /// brokers are correct.
    pub(crate) fn observe_partition_change(&self, before: &PartitionImage, after: &PartitionImage) {
        self.elections.inc_by((after.leader != before.leader).into());
        self.unclean_elections.inc_by(after.is_unclean_election(before).into());
        let has_others = |isr: &[i32], than: &[i32]| isr.iter().any(|id| !than.contains(id));
        self.isr_expands.inc_by(has_others(&after.isr, &before.isr).into());
        self.isr_shrinks.inc_by(has_others(&before.isr, &after.isr).into());
    }

    /// Records how long a request took.
    pub(crate) fn observe_request(&self, api_key: ApiKey, took: Duration) {
        if let Some(histogram) = self.durations_by_api.get(index(api_key)) {
            let histogram = histogram.get_or_init(|| self.durations.with_label_values(&[api_key.name()]));
            histogram.observe(took.as_secs_f64());
        }
    }

    /// Counts the errors of a response.
    pub(crate) fn observe_errors(&self, api_key: ApiKey, errors: &[ErrorCode]) {
        for errors in errors.chunk_by(|one, next| one == next) {
            let labels = [api_key.name(), errors[0].name()];
            self.request_errors.with_label_values(&labels).inc_by(errors.len() as u64);
        }
    }

    /// The histogram of a request's duration: upper bounds in seconds with cumulative counts.
    pub(crate) fn request_buckets(&self, api_key: ApiKey) -> Vec<(f64, u64)> {
        let histogram = self.durations_by_api.get(index(api_key)).and_then(OnceLock::get);
        let families = histogram.map(Collector::collect).unwrap_or_default();
        let metrics = families.iter().flat_map(|family| family.get_metric());
        let buckets = metrics.flat_map(|metric| metric.get_histogram().get_bucket());
        buckets.map(|bucket| (bucket.upper_bound(), bucket.cumulative_count())).collect()
    }

    /// Whether the broker serves clients.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Acquire)
    }

    pub(crate) fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Release);
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }
}

fn index(api_key: ApiKey) -> usize {
    usize::try_from(api_key.number()).unwrap_or_default()
}

impl TopicMetrics {
    /// Counts a producer's request to one partition.
    pub(crate) fn observe_produce(&self, has_failed: bool) {
        self.produce_requests.fetch_add(1, Ordering::Relaxed);
        self.failed_produce_requests.fetch_add(has_failed.into(), Ordering::Relaxed);
    }

    /// Counts appended records.
    pub(crate) fn observe_append(&self, records: i64, bytes: usize) {
        self.messages_in.fetch_add(u64::try_from(records).unwrap_or_default(), Ordering::Relaxed);
        self.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a consumer's request to one partition, and the bytes that it receives.
    pub(crate) fn observe_fetch(&self, has_failed: bool, bytes: usize) {
        self.fetch_requests.fetch_add(1, Ordering::Relaxed);
        self.failed_fetch_requests.fetch_add(has_failed.into(), Ordering::Relaxed);
        self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}
