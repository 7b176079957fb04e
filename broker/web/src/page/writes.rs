//! The rates of a cluster. Kafka's protocol has no request for a broker's counters, so writes are counted from the growth of
//! the logs between two views. That happens only while a browser shows the page.

use std::collections::HashMap;
use std::sync::Arc;

use super::sample::{self, History, Sample, TopicTotals};
use super::view::{Log, View};

#[derive(Default)]
pub(super) struct ClusterRates {
    /// The writes since the first view, by topic.
    written: HashMap<Arc<str>, TopicTotals>,
    /// `None` before the first view.
    history: Option<History>,
}

impl ClusterRates {
    /// Counts the writes since the `previous` view. Returns the cluster's counters and their history, or `None` for the
    /// first view. Reads are known for this broker only, and come from its `local` sample.
    pub(super) fn update(
        &mut self,
        view: &View,
        previous: Option<&View>,
        local: &Sample,
    ) -> Option<(Sample, History)> {
        let topics = view.image.topics.iter().map(|topic| {
            let mut totals = self.written.get(&topic.name).copied().unwrap_or_default();
            totals.bytes_out = local.topics.get(&topic.name).map_or(0, |local| local.bytes_out);
            for key in topic.partitions.keys().map(|index| (topic.id, *index)) {
                if let (Some(now), Some(before)) =
                    (view.logs.get(&key), previous.and_then(|it| it.logs.get(&key)))
                {
                    let (records, bytes) = growth(before, now);
                    totals.messages_in += records;
                    totals.bytes_in += bytes;
                }
            }
            (Arc::clone(&topic.name), totals)
        });
        self.written = topics.collect();
        let sample = Sample::of_cluster(self.written.clone());
        let Some(history) = &mut self.history else {
            self.history = Some(History::starting_with(sample));
            return None;
        };
        let before = history.clone();
        if history.age() >= sample::INTERVAL {
            history.push(sample.clone());
        }
        Some((sample, before))
    }
}

/// The records and bytes that were appended. The bytes are estimated from the average size of a record if the sizes cannot be
/// compared: retention or compaction has removed records, or the log is that of another broker.
fn growth(before: &Log, now: &Log) -> (u64, u64) {
    let records = u64::try_from(now.end - before.end).unwrap_or(0);
    let is_comparable = (before.leader, before.start) == (now.leader, now.start);
    let measured = now.bytes.zip(before.bytes).and_then(|(now, before)| now.checked_sub(before));
    let bytes = measured.filter(|_| is_comparable).unwrap_or_else(|| {
        let average = now.bytes.unwrap_or(0) as f64 / (now.end - now.start).max(1) as f64;
        (records as f64 * average) as u64
    });
    (records, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_and_new_leaders_do_not_change_the_write_rate() {
        let before = Log { leader: 1, start: 0, end: 1_000, bytes: Some(100_000) };
        let after = Log { end: 1_010, bytes: Some(101_500), ..before };
        assert_eq!(growth(&before, &after), (10, 1_500));
        assert_eq!(growth(&before, &Log { start: 900, bytes: Some(11_000), ..after }), (10, 1_000));
        assert_eq!(growth(&before, &Log { leader: 2, bytes: Some(202_000), ..after }), (10, 2_000));
        assert_eq!(growth(&before, &Log { leader: 2, end: 990, ..after }), (0, 0), "records were lost");
    }
}
