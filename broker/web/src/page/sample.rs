//! Samples of the broker's counters. The rates on the status page are differences between two samples, so that a
//! browser sees them as soon as it opens the page.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_metadata::image::is_internal_topic;
use millrace_protocol::ApiKey;
use millrace_service::Service;
use tokio::time::Instant;

/// How often the broker takes a sample.
pub(super) const INTERVAL: Duration = Duration::from_secs(15);
/// Rates are averages over at least this time.
const RATE_WINDOW_MIN: Duration = Duration::from_secs(10);
/// Samples that rates can be computed from.
const SAMPLES_MAX: usize = 3;
/// The throughput of the last hour.
const THROUGHPUT_MAX: usize = 240;

/// Counters of a topic since the start of the broker.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TopicTotals {
    pub(super) messages_in: u64,
    pub(super) bytes_in: u64,
    pub(super) bytes_out: u64,
}

/// The process, as in the metrics with the prefix `process_`, which only Linux has.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Process {
    pub(super) cpu_seconds: Option<f64>,
    pub(super) memory_bytes: Option<f64>,
}

/// The counters at one point in time.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) process: Process,
    pub(super) topics: HashMap<Arc<str>, TopicTotals>,
    /// Upper bounds in seconds and cumulative counts.
    produce_buckets: Vec<(f64, u64)>,
}

/// Computes rates from the current counters and older ones.
#[derive(Clone, Copy)]
pub(super) struct Rates<'a> {
    pub(super) sample: &'a Sample,
    pub(super) base: &'a Sample,
}

/// Bytes per second that were written and read.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Throughput {
    pub(super) bytes_in: f64,
    pub(super) bytes_out: f64,
}

#[derive(Debug, Clone)]
pub(super) struct History {
    samples: VecDeque<Arc<Sample>>,
    pub(super) throughput: VecDeque<Throughput>,
}

impl Default for History {
    /// The counters start at 0 with the process, so the first sample is empty.
    fn default() -> Self {
        Self::starting_with(Sample::of_cluster(HashMap::new()))
    }
}

impl History {
    pub(super) fn starting_with(first: Sample) -> Self {
        Self { samples: VecDeque::from([Arc::new(first)]), throughput: VecDeque::new() }
    }

    /// The time since the last sample.
    pub(super) fn age(&self) -> Duration {
        self.samples.back().map_or(Duration::MAX, |last| last.at.elapsed())
    }

    pub(super) fn push(&mut self, sample: Sample) {
        match self.samples.back().filter(|last| sample.at - last.at < 3 * INTERVAL) {
            Some(last) => self.throughput.push_back(sample.throughput_since(last)),
            // The curve cannot show a gap.
            None => self.throughput.clear(),
        }
        self.samples.push_back(Arc::new(sample));
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
        self.throughput.drain(..self.throughput.len().saturating_sub(THROUGHPUT_MAX));
    }

    /// The sample to compare the current counters with.
    pub(super) fn base(&self) -> Option<Arc<Sample>> {
        let is_old_enough = |sample: &&Arc<Sample>| sample.at.elapsed() >= RATE_WINDOW_MIN;
        self.samples.iter().rev().find(is_old_enough).or(self.samples.front()).cloned()
    }
}

impl Sample {
    /// A sample without the counters of this process.
    pub(super) fn of_cluster(topics: HashMap<Arc<str>, TopicTotals>) -> Self {
        Self { at: Instant::now(), process: Process::default(), topics, produce_buckets: Vec::new() }
    }

    /// Reads the counters of the topics.
    pub(super) fn take(service: &Service) -> Self {
        let topics = service.counters().partitions.topics().into_iter().map(|(name, counters)| {
            let [messages_in, bytes_in, bytes_out] =
                [&counters.messages_in, &counters.bytes_in, &counters.bytes_out]
                    .map(|counter| counter.load(Ordering::Relaxed));
            (name, TopicTotals { messages_in, bytes_in, bytes_out })
        });
        Self {
            at: Instant::now(),
            process: Process::read(),
            topics: topics.collect(),
            produce_buckets: service.counters().request_buckets(ApiKey::Produce),
        }
    }

    pub(super) fn throughput_since(&self, older: &Self) -> Throughput {
        let mut throughput = Throughput::default();
        for (topic, now) in &self.topics {
            let before = older.topics.get(topic).copied().unwrap_or_default();
            // Commits of offsets are not writes of producers.
            if !is_internal_topic(topic) {
                throughput.bytes_in += self.rate(older, now.bytes_in, before.bytes_in);
            }
            throughput.bytes_out += self.rate(older, now.bytes_out, before.bytes_out);
        }
        throughput
    }

    /// The growth of a counter per second. A topic that was created again starts at 0.
    pub(super) fn rate(&self, older: &Self, now: u64, before: u64) -> f64 {
        now.saturating_sub(before) as f64 / (self.at - older.at).as_secs_f64().max(0.001)
    }

    /// The 99th percentile of the duration of Produce requests in seconds, interpolated as in Prometheus'
    /// `histogram_quantile`. `None` without requests.
    pub(super) fn produce_p99(&self, older: &Self) -> Option<f64> {
        let before = |at: usize| older.produce_buckets.get(at).map_or(0, |(_, count)| *count);
        let counts =
            self.produce_buckets.iter().enumerate().map(|(at, (bound, count))| (*bound, count - before(at)));
        let counts: Vec<(f64, u64)> = counts.collect();
        let rank = counts.last().filter(|(_, total)| *total > 0)?.1 as f64 * 0.99;
        let at = counts.iter().position(|(_, count)| *count as f64 >= rank)?;
        let (from, below) = if at == 0 { (0.0, 0) } else { counts[at - 1] };
        let (to, count) = counts[at];
        Some(from + (to - from) * (rank - below as f64) / (count - below).max(1) as f64)
    }
}

impl Process {
    fn read() -> Self {
        let mut process = Self::default();
        #[cfg(target_os = "linux")]
        let families = prometheus::core::Collector::collect(
            &prometheus::process_collector::ProcessCollector::for_self(),
        );
        #[cfg(not(target_os = "linux"))]
        let families: [prometheus::proto::MetricFamily; 0] = [];
        for family in families {
            let Some(metric) = family.get_metric().first() else { continue };
            match family.name() {
                "process_cpu_seconds_total" => process.cpu_seconds = Some(metric.get_counter().get_value()),
                "process_resident_memory_bytes" => {
                    process.memory_bytes = Some(metric.get_gauge().get_value())
                }
                _ => {}
            }
        }
        process
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(age: Duration, produce_buckets: Vec<(f64, u64)>) -> Sample {
        let (process, topics) = Default::default();
        Sample { at: Instant::now() - age, process, topics, produce_buckets }
    }

    #[test]
    fn percentiles_are_interpolated() {
        let older = sample(Duration::from_secs(10), vec![(0.001, 7), (0.01, 7)]);
        let now = |fast: u64, slow: u64| sample(Duration::ZERO, vec![(0.001, 7 + fast), (0.01, 7 + slow)]);
        let p99 = |fast, slow| {
            now(fast, slow).produce_p99(&older).map(|seconds| (seconds * 10_000.0).round() / 10.0)
        };
        assert_eq!(p99(0, 0), None);
        // In milliseconds.
        assert_eq!(p99(100, 100), Some(1.0));
        assert_eq!(p99(98, 100), Some(5.5));
    }

    #[tokio::test(start_paused = true)]
    async fn rates_are_averages_over_at_least_ten_seconds() {
        let mut history = History::default();
        let base_age = |history: &History| history.base().unwrap().at.elapsed();
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(base_age(&history), Duration::from_secs(5), "the start of the broker");
        for _ in 0..300 {
            tokio::time::advance(INTERVAL).await;
            history.push(sample(Duration::ZERO, Vec::new()));
        }
        assert_eq!(base_age(&history), INTERVAL);
        tokio::time::advance(Duration::from_secs(12)).await;
        assert_eq!(base_age(&history), Duration::from_secs(12));
        assert_eq!((history.samples.len(), history.throughput.len()), (SAMPLES_MAX, THROUGHPUT_MAX));
    }
}
