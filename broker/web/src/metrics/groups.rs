//! Metrics of consumer groups: committed offsets, and lag in records and seconds. Each group is reported by its
//! coordinator only, so that sums over all brokers are correct.

use std::sync::Arc;

use millrace_coordinator::GroupKind;
use millrace_service::lag::{Lag, Lookup};
use millrace_service::{Principal, Service};

use super::exposition::{Exposition, Labels, gauge_pieces};

struct Group {
    name: Arc<str>,
    members: usize,
    /// Sorted by name.
    topics: Box<[Topic]>,
}

/// A name, and at least one row.
type Topic = (Arc<str>, Box<[Row]>);

/// A committed offset. A scrape may have hundreds of thousands, so its `Option<Lag>` is packed.
struct Row {
    index: i32,
    committed: i64,
    has_lag: bool,
    lag_records: i64,
    /// NaN if it is not known.
    lag_seconds: f64,
}

impl Row {
    const fn new(index: i32, committed: i64) -> Self {
        Self { index, committed, has_lag: false, lag_records: 0, lag_seconds: f64::NAN }
    }

    fn set_lag(&mut self, lag: Lag) {
        (self.has_lag, self.lag_records) = (true, lag.records);
        self.lag_seconds = lag.seconds.unwrap_or(f64::NAN);
    }

    fn lag(&self) -> Option<Lag> {
        let seconds = Some(self.lag_seconds).filter(|seconds| !seconds.is_nan());
        self.has_lag.then_some(Lag { records: self.lag_records, seconds })
    }
}

/// Name and description of a gauge, and the function that writes the series of a group, given the cluster id.
type Family = (&'static str, &'static str, fn(&mut Exposition, &Group, &str));

const FAMILIES: [Family; 7] = [
    ("kafka_consumergroup_members", "Members of a group.", |out, group, _| {
        out.write_sample(&Labels::new(&[("consumergroup", &group.name)]), group.members);
    }),
    ("kafka_consumergroup_current_offset", "Offset that a group has committed.", |out, group, _| {
        group.write_partitions(out, |row| Some(row.committed));
    }),
    (
        "kafka_consumergroup_lag",
        "Records that a group has not committed yet; 0 if only transaction markers and aborted records follow.",
        |out, group, _| group.write_partitions(out, |row| Some(row.lag()?.records)),
    ),
    (
        "kafka_consumergroup_current_offset_sum",
        "Sum of the offsets that a group has committed in a topic.",
        |out, group, _| group.write_sums(out, |row| Some(row.committed)),
    ),
    (
        "kafka_consumergroup_lag_sum",
        "Records of a topic that a group has not committed yet.",
        |out, group, _| {
            group.write_sums(out, |row| Some(row.lag()?.records));
        },
    ),
    (
        "kafka_consumergroup_group_lag_seconds",
        "Age of the first record that a group has not committed; 0 when there is none.",
        |out, group, cluster| group.write_seconds(out, cluster),
    ),
    (
        "kafka_consumergroup_group_max_lag_seconds",
        "The largest of a group's lags in seconds.",
        |out, group, cluster| group.write_max_seconds(out, cluster),
    ),
];

/// The values of one scrape.
pub(super) struct GroupMetrics {
    cluster: Arc<str>,
    groups: Vec<Group>,
}

impl GroupMetrics {
    /// May read from the disk.
    pub(super) fn read(service: &Service, lookup: &mut Lookup<'_>, now_ms: i64) -> Self {
        let (mut groups, broker) = (Vec::new(), Principal::broker());
        service.groups.for_each_summary(|group| {
            if group.kind == GroupKind::Share {
                return;
            }
            let topics = group.offsets.iter().filter(|(_, offsets)| !offsets.is_empty());
            let topics = topics.map(|(topic, offsets)| {
                let rows = offsets.iter().map(|(index, committed)| Row::new(*index, committed.offset));
                (Arc::clone(topic), rows.collect())
            });
            let topics = topics.collect();
            groups.push(Group { name: group.group, members: group.members, topics });
        });
        for (topic, rows) in groups.iter_mut().flat_map(|group| group.topics.iter_mut()) {
            for row in rows {
                if let Some(lag) = service.lag(&broker, lookup, (topic, row.index), row.committed, now_ms) {
                    row.set_lag(lag);
                }
            }
        }
        Self { cluster: Arc::clone(&service.metadata.load().cluster_id), groups }
    }

    /// The number of groups and committed offsets.
    pub(super) fn size(&self) -> usize {
        self.groups.iter().map(|group| 1 + group.rows().count()).sum()
    }

    pub(super) fn into_pieces(self) -> impl Iterator<Item = String> {
        let (cluster, groups) = (self.cluster, Arc::new(self.groups));
        FAMILIES.into_iter().flat_map(move |(name, help, write)| {
            let cluster = Arc::clone(&cluster);
            gauge_pieces((name, help), Arc::clone(&groups), move |out, group| write(out, group, &cluster))
        })
    }
}

impl Group {
    fn rows(&self) -> impl Iterator<Item = (&Arc<str>, &Row)> {
        self.topics.iter().flat_map(|(topic, rows)| rows.iter().map(move |row| (topic, row)))
    }

    fn write_partitions(&self, out: &mut Exposition, value: fn(&Row) -> Option<i64>) {
        for (topic, row) in self.rows() {
            let Some(value) = value(row) else { continue };
            let labels =
                Labels::new(&[("consumergroup", &self.name), ("topic", topic), ("partition", &row.index)]);
            out.write_sample(&labels, value);
        }
    }

    fn write_sums(&self, out: &mut Exposition, value: fn(&Row) -> Option<i64>) {
        for (topic, rows) in &self.topics {
            let labels = Labels::new(&[("consumergroup", &self.name), ("topic", topic)]);
            out.write_sample(&labels, rows.iter().filter_map(value).fold(0, i64::saturating_add));
        }
    }

    fn write_seconds(&self, out: &mut Exposition, cluster: &str) {
        for (topic, row) in self.rows() {
            let Some(seconds) = row.lag().and_then(|lag| lag.seconds) else { continue };
            let labels = Labels::new(&[
                ("cluster_name", &cluster),
                ("group", &self.name),
                ("topic", topic),
                ("partition", &row.index),
            ]);
            out.write_sample(&labels, seconds);
        }
    }

    fn write_max_seconds(&self, out: &mut Exposition, cluster: &str) {
        let lags = || self.rows().filter_map(|(_, row)| row.lag());
        let known = lags().filter_map(|lag| lag.seconds).reduce(f64::max);
        let max = if lags().next().is_none() { Some(0.0) } else { known };
        if let Some(max) = max.filter(|_| !self.topics.is_empty()) {
            out.write_sample(&Labels::new(&[("cluster_name", &cluster), ("group", &self.name)]), max);
        }
    }
}
