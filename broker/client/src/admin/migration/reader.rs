//! Reads the batches of one replica as a consumer does, also from a follower (KIP-392).

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use millrace_protocol::records::{Batch, Batches, RecordsError};
use millrace_protocol::{ApiKey, ErrorCode};

use super::compare::Comparison;
use crate::admin::Admin;
use crate::client::Target;
use crate::cluster::LAST_WITH_NAMES;
use crate::consumer::completed_fetch::CompletedFetch;
use crate::error::ClientError;
use crate::net::ConnectionKind;
use crate::topic_partition::IsolationLevel;

/// The first version of Fetch that followers serve.
const FIRST_WITH_RACK: i16 = 11;
const FETCH_BYTES_MAX: u64 = 4 << 20;

/// A batch as a replica serves it.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) batch: Batch,
    /// Whether consumers skip it, because it is a marker or its transaction was aborted.
    pub(super) is_skipped: bool,
}

pub(super) struct Reader<'a> {
    admin: &'a Admin,
    comparison: &'a Comparison<'a>,
    broker: i32,
    isolation: IsolationLevel,
    /// The offsets that are not fetched yet.
    offsets: Range<i64>,
    /// The replica's first offset in its latest response.
    pub(super) log_start_offset: i64,
    /// The rest of the latest response.
    pub(super) batches: VecDeque<Stored>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        comparison: &'a Comparison<'a>,
        broker: i32,
        isolation: IsolationLevel,
        offsets: Range<i64>,
    ) -> Self {
        Self { admin, comparison, broker, isolation, offsets, log_start_offset: 0, batches: VecDeque::new() }
    }

    /// Fetches unless batches are left. Afterwards there are none only at the end. Waits for a replica that lags.
    pub(super) async fn fill(&mut self) -> Result<(), ClientError> {
        if !self.batches.is_empty() {
            return Ok(());
        }
        let mut retry = self.admin.retry(ApiKey::Fetch.name());
        let Comparison { partition, bytes_per_second, on_read, .. } = self.comparison;
        let bytes_max = bytes_per_second.map_or(FETCH_BYTES_MAX, |rate| rate.min(FETCH_BYTES_MAX));
        while self.batches.is_empty() && !self.offsets.is_empty() {
            let position = self.offsets.start;
            let reason = match retry.attempt(self.fetch(position, bytes_max as i32)).await? {
                Ok(data) => {
                    let end = self.readable_end(&data);
                    let failed = |error| ClientError::Records { partition: (*partition).clone(), error };
                    let bytes = self.store(data).map_err(failed)?;
                    if self.broker == self.comparison.copy {
                        on_read(bytes);
                    }
                    if let Some(rate) = bytes_per_second {
                        tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / (*rate).max(1) as f64))
                            .await;
                    }
                    let (broker, wanted) = (self.broker, self.offsets.end);
                    ClientError::Usage(format!(
                        "broker {broker} serves {partition} up to offset {end}, not {wanted}"
                    ))
                }
                // Retention may have removed the offset. Errors do not contain the first one.
                Err(error)
                    if matches!(
                        error.code(),
                        Some(ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::OFFSET_NOT_AVAILABLE)
                    ) =>
                {
                    let end = self.admin.latest_offset(partition, IsolationLevel::ReadUncommitted).await?;
                    if let Ok(data) = retry.attempt(self.fetch(end, 1)).await? {
                        self.log_start_offset = data.log_start_offset;
                        self.offsets.start = position.max(data.log_start_offset);
                    }
                    error
                }
                Err(error) if error.is_retriable() => error,
                Err(error) => return Err(error),
            };
            if self.offsets.start == position {
                retry.after(reason).await?;
            }
        }
        Ok(())
    }

    fn readable_end(&self, data: &PartitionData) -> i64 {
        match self.isolation {
            IsolationLevel::ReadCommitted => data.last_stable_offset,
            IsolationLevel::ReadUncommitted => data.high_watermark,
        }
    }

    /// Keeps the batches of a response, and returns their size.
    fn store(&mut self, data: PartitionData) -> Result<usize, RecordsError> {
        self.log_start_offset = data.log_start_offset;
        let bytes =
            data.records.as_ref().and_then(|records| records.in_memory().cloned()).unwrap_or_default();
        if bytes.is_empty() && self.readable_end(&data) >= self.offsets.end {
            // Compaction has removed the last batches.
            self.offsets.start = self.offsets.end;
        }
        let aborted = data.aborted_transactions.unwrap_or_default();
        let mut transactions =
            CompletedFetch::new(self.comparison.partition.clone(), 0, Bytes::new(), aborted, false);
        let mut size = 0;
        for batch in Batches::new(bytes).complete() {
            let batch = batch?;
            let (header, is_skipped) = (batch.header, transactions.is_skipped(&batch)?);
            if header.base_offset < self.offsets.end && header.next_offset() > self.offsets.start {
                size += batch.bytes.len();
                self.batches.push_back(Stored { batch, is_skipped });
            }
            self.offsets.start = self.offsets.start.max(header.next_offset());
        }
        Ok(size)
    }

    async fn fetch(&self, fetch_offset: i64, partition_max_bytes: i32) -> Result<PartitionData, ClientError> {
        let (client, partition) = (self.admin.client(), self.comparison.partition);
        let mut call = client.call(Target::Broker(self.broker));
        call.kind = ConnectionKind::Fetch;
        (call.options.version_min, call.options.version_max) = (FIRST_WITH_RACK, LAST_WITH_NAMES);
        let partitions = vec![FetchPartition {
            partition: partition.partition,
            fetch_offset,
            partition_max_bytes,
            ..Default::default()
        }];
        let topics =
            vec![FetchTopic { topic: partition.topic.to_string(), partitions, ..Default::default() }];
        let request = FetchRequest { isolation_level: self.isolation.code(), topics, ..Default::default() };
        let response = client.call_once(&call, |_| request).await?;
        let subject = format!("{partition} on broker {}", self.broker);
        // A response that a quota throttles has no partition.
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let data = data
            .ok_or_else(|| ClientError::api(ApiKey::Fetch, ErrorCode::THROTTLING_QUOTA_EXCEEDED, &subject))?;
        ClientError::check(ApiKey::Fetch, data.error_code, &subject)?;
        if data.preferred_read_replica >= 0 {
            return Err(ClientError::Usage(format!(
                "{subject}: replica.selector.class sends consumers to another broker"
            )));
        }
        Ok(data)
    }
}
