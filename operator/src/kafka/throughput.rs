//! Reads from the brokers' Prometheus metrics what the Kafka protocol does not offer: the bytes in and out of topics, and which
//! share groups refuse consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use crate::model::printable::escape_label;

const METRICS_PORT: u16 = 9644;
/// Has only the metrics below and a few others.
const SUMMARY_PATH: &str = "/metrics?summary";
/// For one broker.
const TIMEOUT: Duration = Duration::from_secs(5);
const LINE_BYTES_MAX: usize = 64 << 10;

const BYTES_IN: &str = "kafka_server_brokertopicmetrics_bytesin_total";
const BYTES_OUT: &str = "kafka_server_brokertopicmetrics_bytesout_total";
/// 1 for some minutes after a Kafka consumer has tried to join a share group.
const REFUSED_CONSUMER: &str = "millrace_share_group_refused_consumer";

/// Bytes of a topic since the brokers started.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct TopicBytes {
    pub bytes_in: f64,
    pub bytes_out: f64,
}

/// What the metrics of all brokers say.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    /// By topic.
    pub bytes: BTreeMap<String, TopicBytes>,
    /// The share groups that have recently refused a consumer.
    pub refusing_groups: BTreeSet<String>,
}

/// Clones share connections.
#[derive(Debug, Clone)]
pub(crate) struct MetricsClient {
    http: HttpClient<HttpConnector, Empty<Bytes>>,
}

impl Default for MetricsClient {
    fn default() -> Self {
        Self { http: HttpClient::builder(TokioExecutor::new()).build_http() }
    }
}

impl MetricsClient {
    /// The samples of these topics and groups, summed over all brokers. Fails if one broker fails, because a sum without
    /// it would look like a drop in throughput.
    pub(crate) async fn samples(
        &self,
        hosts: &[String],
        topics: &BTreeSet<String>,
        groups: &BTreeSet<String>,
    ) -> anyhow::Result<Samples> {
        let mut sums = Sums { topics, groups, found: Samples::default() };
        for host in hosts {
            tokio::time::timeout(TIMEOUT, self.read(host, SUMMARY_PATH, |buffer| sums.take_lines(buffer)))
                .await
                .with_context(|| format!("{host}: no response in time"))?
                .with_context(|| host.clone())?;
        }
        Ok(sums.found)
    }

    /// Parses the page while it arrives: it can be many megabytes long. `take_lines` removes the complete lines from a buffer.
    pub(crate) async fn read(
        &self,
        host: &str,
        path: &str,
        mut take_lines: impl FnMut(&mut Vec<u8>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let url = format!("http://{host}:{METRICS_PORT}{path}").parse()?;
        let (mut body, mut buffer) = (self.http.get(url).await?.into_body(), Vec::new());
        while let Some(frame) = body.frame().await {
            buffer.extend_from_slice(frame?.data_ref().map_or(&[][..], |data| data));
            take_lines(&mut buffer)?;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct Sums<'a> {
    topics: &'a BTreeSet<String>,
    groups: &'a BTreeSet<String>,
    found: Samples,
}

impl Sums<'_> {
    /// Removes the complete lines from the buffer and adds their samples.
    fn take_lines(&mut self, buffer: &mut Vec<u8>) -> anyhow::Result<()> {
        let end = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        for line in String::from_utf8_lossy(&buffer[..end]).lines() {
            self.add(line);
        }
        buffer.drain(..end);
        ensure!(buffer.len() <= LINE_BYTES_MAX, "a line has more than {LINE_BYTES_MAX} bytes");
        Ok(())
    }

    /// Adds a sample in Prometheus' text format, if it belongs to one of the topics or groups.
    fn add(&mut self, line: &str) {
        if let Some(sample) = line.strip_prefix(REFUSED_CONSUMER).and_then(|rest| rest.strip_suffix("} 1")) {
            let is_named = |id: &&String| {
                let escaped = escape_label(id);
                ['{', ','].iter().any(|before| sample.contains(&format!("{before}group=\"{escaped}\"")))
            };
            self.found.refusing_groups.extend(self.groups.iter().filter(is_named).cloned());
            return;
        }
        let (is_in, rest) = match (line.strip_prefix(BYTES_IN), line.strip_prefix(BYTES_OUT)) {
            (Some(rest), _) => (true, rest),
            (_, Some(rest)) => (false, rest),
            _ => return,
        };
        let Some((labels, value)) = rest.strip_prefix('{').and_then(|rest| rest.rsplit_once('}')) else {
            return;
        };
        // Topic names contain no characters that have to be escaped.
        let topic =
            labels.split(',').find_map(|label| label.trim().strip_prefix("topic=\"")?.strip_suffix('"'));
        let value = value.split_whitespace().next().and_then(|number| number.parse::<f64>().ok());
        if let (Some(topic), Some(value)) = (topic.filter(|topic| self.topics.contains(*topic)), value) {
            let bytes = self.found.bytes.entry(topic.to_owned()).or_default();
            *(if is_in { &mut bytes.bytes_in } else { &mut bytes.bytes_out }) += value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_all_brokers_are_summed() {
        let page = "# TYPE kafka_server_brokertopicmetrics_bytesin_total counter\n\
                    kafka_server_brokertopicmetrics_bytesin_total{topic=\"a.b\"} 10\n\
                    kafka_server_brokertopicmetrics_bytesin_total 99\n\
                    kafka_server_brokertopicmetrics_bytesout_total{topic=\"a.b\"} 1.5e3 1700000000\n\
                    kafka_server_brokertopicmetrics_bytesin_total{topic=\"other\"} 7\n\
                    kafka_topic_partitions{topic=\"a.b\"} 3\n";
        let topics = BTreeSet::from(["a.b".to_owned()]);
        for frame_bytes in [1, 7, 4096] {
            let mut sums = Sums { topics: &topics, groups: &topics, found: Samples::default() };
            for _broker in 0..2 {
                let mut buffer = Vec::new();
                for frame in page.as_bytes().chunks(frame_bytes) {
                    buffer.extend_from_slice(frame);
                    sums.take_lines(&mut buffer).unwrap();
                }
            }
            let expected = TopicBytes { bytes_in: 20.0, bytes_out: 3000.0 };
            assert_eq!(sums.found.bytes, BTreeMap::from([("a.b".to_owned(), expected)]), "{frame_bytes}");
        }
        let endless = Sums { topics: &topics, groups: &topics, found: Samples::default() }
            .take_lines(&mut vec![b'x'; LINE_BYTES_MAX + 1]);
        assert!(endless.is_err());
    }

    #[test]
    fn monitored_groups_that_refuse_a_consumer_are_found() {
        let page = r#"millrace_share_group_refused_consumer{group="a \"b\"\\"} 1
millrace_share_group_refused_consumer{group="calm"} 0
millrace_share_group_refused_consumer{group="jobs-2"} 1
millrace_share_group_members{group="jobs"} 1
"#;
        let groups = BTreeSet::from([r#"a "b"\"#, "calm", "jobs"].map(str::to_owned));
        let mut sums = Sums { topics: &groups, groups: &groups, found: Samples::default() };
        sums.take_lines(&mut page.as_bytes().to_vec()).unwrap();
        assert_eq!(Vec::from_iter(sums.found.refusing_groups), [r#"a "b"\"#]);
    }
}
