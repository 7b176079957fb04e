//! Metrics of the records that consumer groups have lost or are about to lose, and of the topics that they have dropped.

use std::sync::Arc;

use millrace_protocol::messages::group_topics::GroupTopic;

use super::exposition::{Labels, family_pieces};

/// Name, type and description of a family, and its value for a topic. Only positive values have a series.
type Family = (&'static str, &'static str, &'static str, fn(&GroupTopic) -> i64);

const FAMILIES: [Family; 5] = [
    (
        "millrace_group_partitions_at_risk",
        "gauge",
        "Partitions in which a group's first unread record has used 80% of its retention.",
        |topic| topic.at_risk.len() as i64,
    ),
    (
        "millrace_group_partitions_beyond_end",
        "gauge",
        "Partitions that end before a group's commit, so that it can skip their next records.",
        |topic| topic.beyond_end.len() as i64,
    ),
    (
        "millrace_group_topic_dropped",
        "gauge",
        "1 for a topic that a group has offsets in, but no longer subscribes to.",
        |topic| topic.is_dropped.into(),
    ),
    (
        "millrace_group_lost_records_total",
        "counter",
        "Records that were deleted before a group had committed them.",
        |topic| topic.lost_records,
    ),
    (
        "millrace_group_last_loss_timestamp_seconds",
        "gauge",
        "When a group has last lost records of a topic.",
        |topic| topic.lost_timestamp_ms / 1000,
    ),
];

/// The series of each family. A scrape keeps them until its response is sent, and whole topics are much larger.
#[derive(Default)]
pub(super) struct LossMetrics([Vec<Series>; FAMILIES.len()]);

struct Series {
    group: Arc<str>,
    topic: Box<str>,
    value: i64,
}

impl LossMetrics {
    pub(super) fn add(&mut self, group: &Arc<str>, topic: &GroupTopic) {
        for (series, (.., value_of)) in self.0.iter_mut().zip(FAMILIES) {
            let value = value_of(topic);
            if value > 0 {
                series.push(Series { group: Arc::clone(group), topic: topic.name.as_str().into(), value });
            }
        }
    }

    pub(super) fn into_pieces(self) -> impl Iterator<Item = String> {
        self.0.into_iter().zip(FAMILIES).flat_map(|(mut series, (name, kind, help, _))| {
            series.sort_unstable_by(|one, other| (&one.group, &one.topic).cmp(&(&other.group, &other.topic)));
            family_pieces((name, kind, help), Arc::new(series), |out, Series { group, topic, value }| {
                out.write_sample(&Labels::new(&[("consumergroup", group), ("topic", topic)]), value);
            })
        })
    }
}
