//! The recent backlog and rates of each queue. They are measured only while a browser shows the page.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};

use crate::page::groups::GroupRow;
use crate::page::view::{Group, View};

const INTERVAL_MS: i64 = 4_000;
const AGE_MAX_MS: i64 = 15 * 60_000;
/// Further queues have no chart.
const QUEUES_MAX: usize = 1000;

#[derive(Default)]
pub(in crate::page) struct Charts(HashMap<Arc<str>, Arc<[Point]>>);

/// A value is `None` if it was not known in some partition.
#[derive(Clone, Copy, Serialize)]
struct Point {
    time_ms: i64,
    backlog: Option<i64>,
    /// The jobs per second since the previous point. Finished jobs include failed and skipped ones.
    added: Option<f64>,
    finished: Option<f64>,
    /// The sum of the end offsets, which can be compared only over the same number of partitions.
    #[serde(skip)]
    end: Option<i64>,
    #[serde(skip)]
    partitions: usize,
}

impl Charts {
    /// Continues the previous charts with the queues of a view.
    pub(in crate::page) fn after(
        previous: Option<&Self>,
        view: &View,
        rows: &[GroupRow],
        now_ms: i64,
    ) -> Self {
        let queues = rows
            .iter()
            .filter_map(|row| Some((row, view.groups.get(&row.name).filter(|group| group.is_queue())?)));
        let charts = queues.take(QUEUES_MAX).map(|(row, group)| {
            let mut points: Arc<[Point]> =
                previous.and_then(|charts| charts.0.get(&row.name)).cloned().unwrap_or_default();
            if points.last().is_none_or(|last| (now_ms - last.time_ms).abs() >= INTERVAL_MS) {
                let point = Point::measure(view, group, row.complete_lag(), points.last(), now_ms);
                let recent =
                    points.iter().filter(|point| (now_ms - AGE_MAX_MS..now_ms).contains(&point.time_ms));
                points = recent.copied().chain([point]).collect();
            }
            (Arc::clone(&row.name), points)
        });
        Self(charts.collect())
    }

    pub(in crate::page) fn to_json(&self, queue: &str) -> Value {
        json!(self.0.get(queue).map(|points| &points[..]))
    }
}

impl Point {
    fn measure(view: &View, group: &Group, backlog: Option<i64>, last: Option<&Self>, time_ms: i64) -> Self {
        let end: Option<i64> =
            group.commits.iter().map(|commit| view.log(&commit.topic, commit.index).map(|log| log.end)).sum();
        let partitions = group.commits.len();
        let last = last.filter(|last| last.partitions == partitions && last.time_ms < time_ms);
        let rates = last.and_then(|last| {
            let added = end? - last.end?;
            let finished = added - (backlog? - last.backlog?);
            let rate = |jobs: i64| jobs.max(0) as f64 * 1000.0 / (time_ms - last.time_ms) as f64;
            Some((rate(added), rate(finished)))
        });
        let (added, finished) = rates.unzip();
        Self { time_ms, backlog, added, finished, end, partitions }
    }
}
