//! Metrics of consumer groups: committed offsets, and lag in records and seconds. Each group is reported by its
//! coordinator only, so that sums over all brokers are correct. Their text is ten times as large as their values, so it is written
//! piece by piece while the client reads.

use std::sync::Arc;

use super::exposition::{Exposition, Labels};
use super::lag::{Lag, RecordTimes};
use crate::http::Sources;

/// A piece of text ends with the group that brings it to this size.
const PIECE_BYTES: usize = 64 << 10;

struct Group {
    name: Arc<str>,
    members: usize,
    /// Sorted by topic.
    rows: Vec<Row>,
}

/// A committed offset.
struct Row {
    topic: Arc<str>,
    index: i32,
    committed: i64,
    lag: Option<Lag>,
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
        |out, group, _| group.write_partitions(out, |row| Some(row.lag?.records)),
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
            group.write_sums(out, |row| Some(row.lag?.records));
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

/// The values of one scrape. As an iterator, it returns their text.
#[derive(Default)]
pub(super) struct GroupMetrics {
    cluster: String,
    groups: Vec<Group>,
    /// The families that are not finished, and the next group of the first.
    families: &'static [Family],
    next_group: usize,
}

impl GroupMetrics {
    /// May read from the disk.
    pub(super) fn read(sources: &Sources, record_times: &mut RecordTimes, now_ms: i64) -> Self {
        let mut groups = Vec::new();
        sources.groups.for_each_summary(|group| {
            let mut rows = Vec::with_capacity(group.offsets.values().map(|offsets| offsets.len()).sum());
            for (topic, offsets) in &group.offsets {
                rows.extend(offsets.iter().map(|(index, committed)| Row {
                    topic: Arc::clone(topic),
                    index: *index,
                    committed: committed.offset,
                    lag: None,
                }));
            }
            groups.push(Group { name: group.group, members: group.members, rows });
        });
        let image = sources.metadata.load();
        let mut lookup = record_times.start_scrape(&image);
        for row in groups.iter_mut().flat_map(|group| &mut group.rows) {
            row.lag = lookup.lag(sources, (&row.topic, row.index), row.committed, now_ms);
        }
        let searches = lookup.searches;
        record_times.finish_scrape(searches);
        Self { cluster: image.cluster_id.to_string(), groups, families: &FAMILIES, next_group: 0 }
    }

    /// The number of groups and committed offsets.
    pub(super) fn size(&self) -> usize {
        self.groups.iter().map(|group| 1 + group.rows.len()).sum()
    }
}

impl Iterator for GroupMetrics {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        let ((name, help, write), later) = self.families.split_first()?;
        let mut out = Exposition::continuing(name);
        if self.next_group == 0 {
            out.start_gauge(name, help);
        }
        while let Some(group) = self.groups.get(self.next_group) {
            write(&mut out, group, &self.cluster);
            self.next_group += 1;
            if out.size_bytes() >= PIECE_BYTES {
                return Some(out.into_text());
            }
        }
        (self.families, self.next_group) = (later, 0);
        Some(out.into_text())
    }
}

impl Group {
    fn write_partitions(&self, out: &mut Exposition, value: fn(&Row) -> Option<i64>) {
        for row in &self.rows {
            let Some(value) = value(row) else { continue };
            let labels = Labels::new(&[
                ("consumergroup", &self.name),
                ("topic", &row.topic),
                ("partition", &row.index),
            ]);
            out.write_sample(&labels, value);
        }
    }

    fn write_sums(&self, out: &mut Exposition, value: fn(&Row) -> Option<i64>) {
        for rows in self.rows.chunk_by(|row, next| row.topic == next.topic) {
            let labels = Labels::new(&[("consumergroup", &self.name), ("topic", &rows[0].topic)]);
            out.write_sample(&labels, rows.iter().filter_map(value).fold(0, i64::saturating_add));
        }
    }

    fn write_seconds(&self, out: &mut Exposition, cluster: &str) {
        for row in &self.rows {
            let Some(seconds) = row.lag.and_then(|lag| lag.seconds) else { continue };
            let labels = Labels::new(&[
                ("cluster_name", &cluster),
                ("group", &self.name),
                ("topic", &row.topic),
                ("partition", &row.index),
            ]);
            out.write_sample(&labels, seconds);
        }
    }

    fn write_max_seconds(&self, out: &mut Exposition, cluster: &str) {
        let lags = || self.rows.iter().filter_map(|row| row.lag);
        let known = lags().filter_map(|lag| lag.seconds).reduce(f64::max);
        let max = if lags().next().is_none() { Some(0.0) } else { known };
        if let Some(max) = max.filter(|_| !self.rows.is_empty()) {
            out.write_sample(&Labels::new(&[("cluster_name", &cluster), ("group", &self.name)]), max);
        }
    }
}
