//! Reads for callers that do not know the leader of a partition. This broker applies the principal's ACLs and quotas, and asks
//! another leader with its own login.

mod records;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::net::{Connection, RequestOptions};
use millrace_log::FileRange;
use millrace_metadata::acls::Operation;
use millrace_metadata::image::{ClusterImage, QuotaKind};
use millrace_partitions::{Failure, FetchIsolation, Partition, TopicRef};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{
    AbortedTransaction, FetchPartition, FetchRequest, FetchTopic, PartitionData,
};
use millrace_protocol::records::{Batch, Batches};
use millrace_runtime::blocking;
use tokio::time::{Instant, timeout_at};

pub use self::records::RecordsAt;
use crate::principal::Principal;
use crate::service::Service;

/// The last version of Fetch with topic names.
const FETCH_VERSION_MAX: i16 = 12;

/// What a `read_committed` consumer does with a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// The batch is below the last stable offset, and not aborted.
    Stable,
    /// The consumer skips the batch, because its transaction was aborted.
    Aborted,
    /// The consumer waits for an open transaction: that of this batch, or an earlier one.
    Unstable,
}

/// The batches of a read. Only a read below the last stable offset returns `aborted`.
fn with_visibility(
    batches: Vec<Batch>,
    aborted: Option<Vec<AbortedTransaction>>,
) -> Vec<(Batch, Visibility)> {
    let Some(mut aborted) = aborted else {
        return batches.into_iter().map(|batch| (batch, Visibility::Unstable)).collect();
    };
    let classify = |batch: Batch| {
        let header = batch.header;
        let has_begun = |it: &AbortedTransaction| {
            it.producer_id == header.producer_id && it.first_offset <= header.last_offset()
        };
        if header.attributes.is_control() {
            aborted.retain(|it| !has_begun(it));
        }
        let is_aborted = header.attributes.is_transactional() && aborted.iter().any(has_begun);
        (batch, if is_aborted { Visibility::Aborted } else { Visibility::Stable })
    };
    batches.into_iter().map(classify).collect()
}

/// Whole batches, where a read has found them.
enum Records {
    File(FileRange),
    Bytes(Bytes),
}

/// The result of [`Reader::read`]: a file range of this broker, or bytes from another one.
pub struct Found {
    records: Records,
    /// Only a read below the last stable offset has them.
    aborted: Option<Vec<AbortedTransaction>>,
}

impl Found {
    fn len(&self) -> usize {
        match &self.records {
            Records::File(range) => range.len,
            Records::Bytes(bytes) => bytes.len(),
        }
    }

    /// Loads the batches. A batch that the size limit has cut off is left out.
    ///
    /// # Errors
    /// The file cannot be read, or a batch is damaged.
    pub async fn into_batches(self) -> Result<Vec<(Batch, Visibility)>, Failure> {
        let bytes = match self.records {
            Records::File(range) => blocking::run(move || range.read_to_bytes()).await?,
            Records::Bytes(bytes) => bytes,
        };
        let batches = Batches::new(bytes).complete().collect::<Result<_, _>>();
        Ok(with_visibility(batches.map_err(|error| Failure::from_records(&error))?, self.aborted))
    }
}

impl Service {
    /// Starts to read partitions wherever `image` says that they are. Other brokers have `timeout` for all reads together.
    pub fn reader<'a>(
        &'a self,
        principal: &'a Principal,
        image: &'a ClusterImage,
        timeout: Duration,
    ) -> Reader<'a> {
        Reader { service: self, principal, image, time_left: timeout, connections: HashMap::new() }
    }
}

/// Reads from this broker's replica of a partition if it is in sync, and otherwise from the leader.
pub struct Reader<'a> {
    service: &'a Service,
    principal: &'a Principal,
    image: &'a ClusterImage,
    /// For other brokers and the object store. Reads from this broker's disk do not use it up.
    time_left: Duration,
    /// `None` after the connection was refused.
    connections: HashMap<i32, Option<Connection>>,
}

impl Reader<'_> {
    /// This broker's replica, if [`Reader::read`] uses it.
    pub fn replica(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        let partition = self.image.topics.by_name(topic)?.partition(index)?;
        let is_in_sync = partition.isr.contains(&self.service.config.load().node_id);
        self.service.partitions.replica(topic, index).ok().filter(|_| is_in_sync)
    }

    /// The batches from `offset` on: up to `bytes_max`, but at least one if there is any. They count for `consumer_byte_rate`.
    ///
    /// # Errors
    /// The principal lacks READ on the topic, the partition is held, the log cannot be read, or the leader does not return the
    /// batches in time.
    pub async fn read(
        &mut self,
        (topic, index): (&str, i32),
        offset: i64,
        bytes_max: usize,
    ) -> Result<Found, Failure> {
        self.principal.access.check_topic(Operation::READ, TopicRef::Name(topic))?;
        let holds = self.service.partitions.holds();
        if let Some(hold) = self.image.topics.by_name(topic).and_then(|topic| holds.get(topic.id, index)) {
            // An empty result would mean that the records do not exist.
            return Err(Failure::new(ErrorCode::OFFSET_NOT_AVAILABLE, hold.describe(topic)));
        }
        let found = if let Some(replica) = self.replica(topic, index) {
            let (is_remote, deadline) = (replica.is_remote(offset), Instant::now() + self.time_left);
            let found = replica.read_before(deadline, move |it| read_replica(it, offset, bytes_max)).await;
            if is_remote {
                self.time_left = deadline.saturating_duration_since(Instant::now());
            }
            found?
        } else {
            let partition = self.image.topics.by_name(topic).and_then(|topic| topic.partition(index));
            let leader = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.leader;
            let bytes_max = i32::try_from(bytes_max).unwrap_or(i32::MAX);
            let deadline = Instant::now() + self.time_left;
            let found = self.fetch(leader, (topic, index), offset, bytes_max, deadline).await;
            self.time_left = deadline.saturating_duration_since(Instant::now());
            found.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?
        };
        self.principal.count(QuotaKind::Fetch, found.len());
        Ok(found)
    }

    async fn fetch(
        &mut self,
        leader: i32,
        (topic, index): (&str, i32),
        offset: i64,
        bytes_max: i32,
        deadline: Instant,
    ) -> Option<Found> {
        let partition = FetchPartition {
            partition: index,
            fetch_offset: offset,
            partition_max_bytes: bytes_max,
            ..Default::default()
        };
        let is_tiered = self.image.is_tiered(topic);
        let topic = FetchTopic { topic: topic.to_owned(), partitions: vec![partition], ..Default::default() };
        // Without `min_bytes`, the leader waits only for the object store.
        let max_wait_ms = i32::try_from(self.time_left.as_millis()).unwrap_or(i32::MAX);
        let request = FetchRequest { topics: vec![topic], max_wait_ms, min_bytes: 0, ..Default::default() };
        let (stable, data) =
            self.send(leader, FetchRequest { isolation_level: 1, ..request.clone() }, deadline).await?;
        if is_tiered && stable.is_empty() && offset < data.last_stable_offset {
            // An empty result would mean that these records do not exist.
            return None;
        }
        // Records that arrive after this response need not be unstable.
        if Batches::new(stable.clone()).complete().next().is_some() || data.high_watermark <= offset {
            let aborted = Some(data.aborted_transactions.unwrap_or_default());
            return Some(Found { records: Records::Bytes(stable), aborted });
        }
        Some(Found { records: Records::Bytes(self.send(leader, request, deadline).await?.0), aborted: None })
    }

    async fn send(
        &mut self,
        leader: i32,
        request: FetchRequest,
        deadline: Instant,
    ) -> Option<(Bytes, PartitionData)> {
        let timeout = deadline.checked_duration_since(Instant::now())?;
        if !self.connections.contains_key(&leader) {
            let connection = timeout_at(deadline, self.service.peers.connect(self.image, leader)).await;
            self.connections.insert(leader, connection.ok().and_then(Result::ok));
        }
        let options =
            RequestOptions { version_max: FETCH_VERSION_MAX, ..RequestOptions::with_timeout(timeout) };
        let response = self.connections.get(&leader)?.as_ref()?.send_with(options, |_| request);
        let mut response = timeout_at(deadline, response).await.ok()?.ok()?;
        let mut data = response.responses.pop()?.partitions.pop().filter(|data| data.error_code.is_ok())?;
        let bytes = data.records.take().unwrap_or_default().in_memory()?.clone();
        Some((bytes, data))
    }
}

/// Blocks on the disk.
fn read_replica(partition: &Partition, offset: i64, bytes_max: usize) -> Result<Found, Failure> {
    if let Some((range, aborted)) = partition.read_committed(offset, bytes_max, true)? {
        return Ok(Found { records: Records::File(range), aborted: Some(aborted) });
    }
    let range = partition.read(offset, bytes_max, true, FetchIsolation::HighWatermark)?;
    Ok(Found { records: range.map_or(Records::Bytes(Bytes::new()), Records::File), aborted: None })
}
