//! The operator's Prometheus metrics. Counters live as long as the operator; gauges are collected anew for
//! each request, so that deleted resources leave nothing behind.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use millrace_crds::{BrokerCluster, ConsumerGroup, Schema, Topic, User};
use parking_lot::Mutex;
use prometheus::{Error, HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry, TextEncoder};

use crate::kafka::groups::{DeadLetterTopic, GroupObservation};
use crate::kafka::monitor::{Health, TopicStats, now_ms};
use crate::kubernetes::error::ReconcileError;
use crate::model::printable::escape_label;
use crate::model::resource::{ManagedResource, ObjectKey};
use crate::runtime::objects::{GroupScaling, ObjectState};

/// Seconds.
const BUCKETS: [f64; 10] = [0.001, 0.005, 0.02, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0];
const KINDS: [&str; 5] = [BrokerCluster::KIND, Topic::KIND, ConsumerGroup::KIND, User::KIND, Schema::KIND];

pub(crate) struct Metrics {
    registry: Registry,
    total: IntCounterVec,
    errors: IntCounterVec,
    duration: HistogramVec,
    /// When the reconciles in progress started, in seconds since 1970; by kind and number.
    in_progress: Mutex<BTreeMap<(&'static str, u64), f64>>,
}

/// Measures a reconcile, which is in progress until this is dropped.
pub(crate) struct ReconcileTimer<'a> {
    metrics: &'a Metrics,
    kind: &'static str,
    number: u64,
    started: Instant,
}

impl Metrics {
    pub(crate) fn new() -> Result<Self, Error> {
        let counter = |name, help, labels: &[&str]| IntCounterVec::new(Opts::new(name, help), labels);
        let duration = HistogramOpts::new("millrace_reconcile_duration_seconds", "Duration of reconciles.");
        let metrics = Self {
            registry: Registry::new(),
            total: counter("millrace_reconcile_total", "Finished reconciles.", &["kind"])?,
            errors: counter(
                "millrace_reconcile_errors_total",
                "Failed reconciles by cause: Kubernetes API, brokers, waiting for something else, or timeout.",
                &["kind", "class"],
            )?,
            duration: HistogramVec::new(duration.buckets(BUCKETS.to_vec()), &["kind"])?,
            in_progress: Mutex::default(),
        };
        #[cfg(target_os = "linux")]
        metrics.registry.register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))?;
        metrics.registry.register(Box::new(metrics.total.clone()))?;
        metrics.registry.register(Box::new(metrics.errors.clone()))?;
        metrics.registry.register(Box::new(metrics.duration.clone()))?;
        // Series start at 0, so that rates include the first event.
        for kind in KINDS {
            metrics.total.with_label_values(&[kind]);
            metrics.duration.with_label_values(&[kind]);
            for class in ReconcileError::CLASSES {
                metrics.errors.with_label_values(&[kind, class]);
            }
        }
        Ok(metrics)
    }

    pub(crate) fn reconcile_started(&self, kind: &'static str) -> ReconcileTimer<'_> {
        let mut in_progress = self.in_progress.lock();
        let last = in_progress.range((kind, 0)..=(kind, u64::MAX)).next_back();
        let number = last.map_or(0, |((_, last), _)| last + 1);
        in_progress.insert((kind, number), now_seconds());
        ReconcileTimer { metrics: self, kind, number, started: Instant::now() }
    }

    /// All metrics in Prometheus' text format, in pieces that are written when they are needed.
    pub(crate) fn page(&self, mut gauges: Gauges) -> Result<impl Iterator<Item = String> + use<>, Error> {
        for kind in KINDS {
            let in_progress = self.in_progress.lock();
            let starts: Vec<f64> =
                in_progress.range((kind, 0)..=(kind, u64::MAX)).map(|(_, start)| *start).collect();
            gauges.set(RECONCILES_IN_PROGRESS, &[kind], starts.len() as f64);
            gauges.set(OLDEST_RECONCILE, &[kind], starts.first().copied());
        }
        Ok(once(TextEncoder::new().encode_to_string(&self.registry.gather())?).chain(gauges.into_lines()))
    }
}

impl ReconcileTimer<'_> {
    pub(crate) fn succeeded(&self) {
        self.metrics.total.with_label_values(&[self.kind]).inc();
        self.metrics.duration.with_label_values(&[self.kind]).observe(self.started.elapsed().as_secs_f64());
    }

    pub(crate) fn failed(&self, class: &str) {
        self.succeeded();
        self.metrics.errors.with_label_values(&[self.kind, class]).inc();
    }
}

impl Drop for ReconcileTimer<'_> {
    fn drop(&mut self) {
        self.metrics.in_progress.lock().remove(&(self.kind, self.number));
    }
}

/// Name, help and labels of a gauge.
type Gauge = (&'static str, &'static str, &'static [&'static str]);

const RESOURCE: &[&str] = &["kind", "namespace", "name"];
const TOPIC: &[&str] = &["namespace", "name", "cluster", "topic"];
const GROUP: &[&str] = &["namespace", "name", "cluster", "group"];

const RECONCILES_IN_PROGRESS: Gauge =
    ("millrace_reconcile_in_progress", "Reconciles in progress.", &["kind"]);
const OLDEST_RECONCILE: Gauge = (
    "millrace_reconcile_oldest_start_timestamp_seconds",
    "Start of the oldest reconcile in progress, in seconds since 1970; absent if there is none.",
    &["kind"],
);
const READY: Gauge = ("millrace_resource_ready", "1 if the resource is Ready.", RESOURCE);
const WARNING: Gauge = (
    "millrace_resource_warning",
    "1 while the resource has the condition Stalled, RecordsAtRisk, RecordsLost, AutoscalingBlocked, GrowthRefused, TooFewPartitions or ScalingLimited, or while its StartKnown or Spread is not True; absent otherwise.",
    &["kind", "namespace", "name", "condition", "reason"],
);
const LAST_SUCCESS: Gauge = (
    "millrace_resource_last_success_timestamp_seconds",
    "Last successful reconcile of the resource, in seconds since 1970.",
    RESOURCE,
);
const REACHABLE: Gauge = (
    "millrace_broker_cluster_reachable",
    "1 if the brokers respond to the operator. If 0, the metrics of their topics and groups are absent.",
    &["namespace", "name"],
);
const CLAIM_DELETED: Gauge = (
    "millrace_broker_cluster_volume_claim_deleted",
    "1 while a broker would lose its volume with its pod, because the claim was deleted; absent otherwise.",
    &["namespace", "name"],
);
const CERTIFICATE_EXPIRY: Gauge = (
    "millrace_broker_cluster_certificate_expiry_timestamp_seconds",
    "When a CA or certificate of the cluster expires, in seconds since 1970; as in status.security.certificates.",
    &["namespace", "name", "certificate"],
);
const TOPIC_RECORDS_IN: Gauge =
    ("millrace_topic_records_in_per_second", "Records written to the topic per second.", TOPIC);
const TOPIC_BYTES_IN: Gauge =
    ("millrace_topic_bytes_in_per_second", "Bytes written to the topic per second.", TOPIC);
const TOPIC_BYTES_OUT: Gauge =
    ("millrace_topic_bytes_out_per_second", "Bytes read from the topic per second.", TOPIC);
const TOPIC_SIZE: Gauge =
    ("millrace_topic_size_bytes", "Size on the disks of the partitions' leaders.", TOPIC);
const TOPIC_LAG: Gauge = (
    "millrace_topic_lag_records",
    "Largest lag of a ConsumerGroup with members in the topic, in records. Share groups do not count.",
    TOPIC,
);
const GROUP_MEMBERS: Gauge = ("millrace_consumer_group_members", "Members of the group.", GROUP);
const GROUP_RECORDS: Gauge =
    ("millrace_consumer_group_records_per_second", "Records read by the group per second.", GROUP);
const GROUP_LAG: Gauge = (
    "millrace_consumer_group_lag_records",
    "Records between the committed offsets and the ends of the partitions; unfinished records of a share group.",
    GROUP,
);
const GROUP_LAG_SECONDS: Gauge =
    ("millrace_consumer_group_lag_seconds", "Age of the oldest record that the group has not read.", GROUP);
const GROUP_LAGGING: Gauge = (
    "millrace_consumer_group_lagging",
    "1 if the group is further behind than its spec.maxLag; absent without maxLag.",
    GROUP,
);
const GROUP_DESIRED_REPLICAS: Gauge = (
    "millrace_consumer_group_desired_replicas",
    "Replicas that autoscaling has chosen for the group's workload.",
    GROUP,
);
const GROUP_MAX_REPLICAS: Gauge =
    ("millrace_consumer_group_max_replicas", "The group's spec.autoscaling.maxReplicas.", GROUP);
const GROUP_TARGET_SECONDS: Gauge =
    ("millrace_consumer_group_target_seconds", "The group's spec.autoscaling.targetSeconds.", GROUP);
const GROUP_CAPACITY: Gauge = (
    "millrace_consumer_group_member_capacity_records_per_second",
    "Records that one member can read per second; absent without targetSeconds, and until a backlog has shown it.",
    GROUP,
);
const GROUP_DEAD_LETTERS: Gauge = (
    "millrace_consumer_group_dead_letters_ready",
    "1 if the brokers can write to the spec.deadLetterTopic of a share group; absent without it.",
    GROUP,
);
const USER_CERTIFICATE_EXPIRY: Gauge = (
    "millrace_user_certificate_expiry_timestamp_seconds",
    "When the certificate in the Secret of a User expires, in seconds since 1970.",
    &["namespace", "name"],
);

/// The gauges of one request. The objects of the `prometheus` crate would take more than a kilobyte for each series.
#[derive(Default)]
pub(crate) struct Gauges {
    /// The encoded labels and the value of each series.
    series: BTreeMap<Gauge, Vec<(Arc<str>, f64)>>,
    /// Successive series of a resource share their labels.
    last_labels: Arc<str>,
}

impl Gauges {
    /// Does nothing without a value.
    fn set(&mut self, gauge: Gauge, values: &[&str], value: impl Into<Option<f64>>) {
        let Some(value) = value.into() else { return };
        let labels = encode_labels(gauge.2, values);
        if *self.last_labels != *labels {
            self.last_labels = labels.into();
        }
        self.series.entry(gauge).or_default().push((Arc::clone(&self.last_labels), value));
    }

    fn into_lines(self) -> impl Iterator<Item = String> {
        self.series.into_iter().flat_map(|((name, help, _), series)| {
            let lines =
                series.into_iter().map(move |(labels, value)| format!("{name}{{{labels}}} {value}\n"));
            once(format!("# HELP {name} {help}\n# TYPE {name} gauge\n")).chain(lines)
        })
    }

    pub(crate) fn set_object(&mut self, kind: &str, key: &ObjectKey, state: &ObjectState) {
        let labels = [kind, &key.namespace, &key.name];
        self.set(READY, &labels, state.is_ready.map(f64::from));
        for (condition, reason) in &state.warnings {
            self.set(WARNING, &[kind, &key.namespace, &key.name, condition, reason], 1.0);
        }
        self.set(USER_CERTIFICATE_EXPIRY, &labels[1..], state.certificate_expiry);
        self.set(CLAIM_DELETED, &labels[1..], state.has_deleted_claim.then_some(1.0));
        self.set(LAST_SUCCESS, &labels, state.last_success);
    }

    /// Returns whether the metrics of the cluster's topics and groups are up to date.
    pub(crate) fn set_cluster(&mut self, key: &ObjectKey, health: &Health) -> bool {
        let is_reachable = *health == Health::Reachable;
        if *health != Health::Unknown {
            self.set(REACHABLE, &[&key.namespace, &key.name], f64::from(is_reachable));
        }
        is_reachable
    }

    pub(crate) fn set_expiry(&mut self, key: &ObjectKey, certificate: &str, seconds: u64) {
        self.set(CERTIFICATE_EXPIRY, &[&key.namespace, &key.name, certificate], seconds as f64);
    }

    /// The Topic `key` for `topic` of `cluster`.
    pub(crate) fn set_topic(&mut self, key: &ObjectKey, cluster: &str, topic: &str, stats: &TopicStats) {
        let labels = [&key.namespace, &key.name, cluster, topic];
        self.set(TOPIC_RECORDS_IN, &labels, stats.records_in_per_second);
        self.set(TOPIC_BYTES_IN, &labels, stats.bytes_in_per_second);
        self.set(TOPIC_BYTES_OUT, &labels, stats.bytes_out_per_second);
        self.set(TOPIC_SIZE, &labels, stats.size_bytes.map(|bytes| bytes as f64));
        self.set(TOPIC_LAG, &labels, stats.lag_records.map(|records| records as f64));
    }

    /// The ConsumerGroup `key` for `id` of `cluster`.
    pub(crate) fn set_group(
        &mut self,
        key: &ObjectKey,
        cluster: &str,
        id: &str,
        group: &GroupObservation,
        records_per_second: Option<f64>,
        is_lagging: Option<bool>,
    ) {
        let labels = [&key.namespace, &key.name, cluster, id];
        self.set(GROUP_MEMBERS, &labels, f64::from(group.members));
        self.set(GROUP_RECORDS, &labels, records_per_second);
        self.set(GROUP_LAG, &labels, group.lag_records().map(|lag| lag as f64));
        self.set(GROUP_LAG_SECONDS, &labels, group.lag_ms(now_ms()).map(|ms| ms as f64 / 1000.0));
        let dead_letters = group.share.as_ref().and_then(|share| share.dead_letters.as_ref());
        self.set(
            GROUP_DEAD_LETTERS,
            &labels,
            dead_letters.map(|it| f64::from(*it == DeadLetterTopic::Ready)),
        );
        self.set(GROUP_LAGGING, &labels, is_lagging.map(f64::from));
    }

    /// The autoscaling of the ConsumerGroup `key` for `id` of `cluster`.
    pub(crate) fn set_scaling(&mut self, key: &ObjectKey, cluster: &str, id: &str, scaling: GroupScaling) {
        let labels = [&key.namespace, &key.name, cluster, id];
        self.set(GROUP_DESIRED_REPLICAS, &labels, scaling.desired_replicas.map(f64::from));
        self.set(GROUP_MAX_REPLICAS, &labels, f64::from(scaling.max_replicas));
        self.set(GROUP_TARGET_SECONDS, &labels, scaling.target_seconds.map(f64::from));
        self.set(GROUP_CAPACITY, &labels, scaling.member_capacity);
    }
}

/// Sorts the labels by name, as the `prometheus` crate does.
fn encode_labels(names: &[&str], values: &[&str]) -> String {
    let mut labels = Vec::from_iter(
        names.iter().zip(values).map(|(name, value)| format!("{name}=\"{}\"", escape_label(value))),
    );
    labels.sort_unstable();
    labels.join(",")
}

pub(crate) fn now_seconds() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(metrics: &Metrics, gauges: Gauges) -> String {
        metrics.page(gauges).unwrap().collect()
    }

    #[test]
    fn reconciles_are_counted_and_the_oldest_in_progress_is_shown() {
        const OLDEST: &str = "millrace_reconcile_oldest_start_timestamp_seconds{kind=\"Topic\"} ";
        let metrics = Metrics::new().unwrap();
        let oldest = || {
            let page = page(&metrics, Gauges::default());
            page.lines().find_map(|line| line.strip_prefix(OLDEST)).map(|start| start.parse::<f64>().unwrap())
        };
        assert_eq!(oldest(), None);
        let first = metrics.reconcile_started("Topic");
        let start = oldest().unwrap();
        while now_seconds() <= start {
            std::thread::yield_now();
        }
        let second = metrics.reconcile_started("Topic");
        metrics.reconcile_started("BrokerCluster").failed("timeout");
        assert_eq!(oldest(), Some(start));
        drop(first);
        assert!(oldest().unwrap() > start);
        second.succeeded();
        let page = page(&metrics, Gauges::default());
        for line in [
            "millrace_reconcile_in_progress{kind=\"Topic\"} 1\n",
            "millrace_reconcile_total{kind=\"Topic\"} 1\n",
            "millrace_reconcile_total{kind=\"BrokerCluster\"} 1\n",
            "millrace_reconcile_errors_total{class=\"timeout\",kind=\"BrokerCluster\"} 1\n",
        ] {
            assert!(page.contains(line), "{line} is not in\n{page}");
        }
    }

    #[test]
    fn gauges_without_a_value_are_absent() {
        let (mut gauges, key) = (Gauges::default(), ObjectKey::new("shop", "readers"));
        assert!(gauges.set_cluster(&ObjectKey::new("shop", "main"), &Health::Reachable));
        assert!(!gauges.set_cluster(&ObjectKey::new("shop", "down"), &Health::Unreachable(String::new())));
        let group = GroupObservation { members: 2, ..GroupObservation::default() };
        gauges.set_group(&key, "main", "readers", &group, Some(2.5), None);
        let scaling = GroupScaling { desired_replicas: Some(3), max_replicas: 6, ..GroupScaling::default() };
        gauges.set_scaling(&key, "main", "readers", scaling);
        let page = page(&Metrics::new().unwrap(), gauges);
        let labels = "{cluster=\"main\",group=\"readers\",name=\"readers\",namespace=\"shop\"}";
        for line in [
            "millrace_broker_cluster_reachable{name=\"main\",namespace=\"shop\"} 1\n".to_owned(),
            "millrace_broker_cluster_reachable{name=\"down\",namespace=\"shop\"} 0\n".to_owned(),
            format!("millrace_consumer_group_members{labels} 2\n"),
            format!("millrace_consumer_group_records_per_second{labels} 2.5\n"),
            format!("millrace_consumer_group_desired_replicas{labels} 3\n"),
            format!("millrace_consumer_group_max_replicas{labels} 6\n"),
        ] {
            assert!(page.contains(&line), "{line} is not in\n{page}");
        }
        assert!(!page.contains("consumer_group_lag") && !page.contains("capacity"), "{page}");
    }

    #[test]
    fn labels_are_sorted_and_escaped() {
        assert_eq!(encode_labels(&["name", "group"], &["a", "\"b\\\n"]), r#"group="\"b\\\n",name="a""#);
    }
}
