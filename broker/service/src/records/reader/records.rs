//! The operation `read_records`: single committed records from the leader of a partition, for a client without a group.

use std::sync::Arc;
use std::time::Duration;

use millrace_client::ClientError;
use millrace_client::net::{ConnectionKind, RequestOptions};
use millrace_metadata::acls::Operation;
use millrace_metadata::image::{QuotaKind, TopicImage};
use millrace_network::BudgetPart;
use millrace_partitions::{Failure, FetchIsolation};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use millrace_protocol::messages::jobs::PlainRecord;
use millrace_protocol::records::{Batch, RecordsError};
use millrace_runtime::blocking;
use millrace_storage::remote::RemoteError;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Found, Records, Visibility};
use crate::sender::{AVAILABLE_MAX, ReadBudget, Sender, of_peer, unknown_partition};
use crate::service::Service;

const RECORDS_MAX: usize = 10_000;
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The most bytes of a fetch that waits on another broker, unless the first batch is larger.
const WAITING_BYTES_MAX: i32 = 1024 * 1024;
/// How often a read asks another broker if it cannot wait there.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The fetches that may wait on other brokers. Each has a connection, and one new batch can answer all of them at once.
static WAITING_FETCHES: Semaphore = Semaphore::const_new(128);

/// Batches, and the memory to load them.
type Reserved = Option<(Found, Arc<BudgetPart>)>;

/// The result of [`Service::read_records`].
#[derive(Debug, Default)]
pub struct RecordsAt {
    /// In the order of their offsets.
    pub records: Vec<PlainRecord>,
    /// Where the next read starts. It skips transaction markers and aborted records.
    pub next_offset: i64,
    /// Keep it until the response has reserved its own memory.
    pub memory: Option<Arc<BudgetPart>>,
}

impl Service {
    /// The committed records from `offset` on: up to `bytes_max`, but at least one if there is any within `wait`. It needs READ on
    /// the topic, and counts for `consumer_byte_rate`.
    ///
    /// # Errors
    /// The partition or the offset does not exist, or its leader is not available.
    pub async fn read_records(
        &self,
        sender: &Sender,
        (name, index): (&str, i32),
        offset: i64,
        (bytes_max, budget): (usize, &ReadBudget),
        wait: Duration,
    ) -> Result<RecordsAt, Failure> {
        sender.check_topic(Operation::READ, name)?;
        self.throttle(sender, QuotaKind::Fetch).await?;
        let (started, mut next_offset) = (Instant::now(), offset);
        loop {
            let topic = self.topic(name)?;
            let leader =
                topic.partition(index).ok_or_else(|| unknown_partition("partition", &topic, index))?.leader;
            if self.partitions.holds().get(topic.id, index).is_some() {
                let Some(left) = wait.checked_sub(started.elapsed()).filter(|left| !left.is_zero()) else {
                    return Ok(RecordsAt { next_offset, ..RecordsAt::default() });
                };
                sleep(left.min(POLL_INTERVAL)).await;
                continue;
            }
            let found = if leader == self.config.load().node_id {
                self.read_here(&topic, index, next_offset, (bytes_max, budget), started + wait).await
            } else {
                self.read_there(leader, (&topic, index), next_offset, (bytes_max, budget), started + wait)
                    .await
            };
            let (found, memory) = match found.map_err(of_peer) {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(RecordsAt { next_offset, ..RecordsAt::default() }),
                Err(Failure {
                    code:
                        ErrorCode::LEADER_NOT_AVAILABLE
                        | ErrorCode::NOT_LEADER_OR_FOLLOWER
                        | ErrorCode::REQUEST_TIMED_OUT,
                    ..
                }) if started.elapsed() < AVAILABLE_MAX => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                Err(Failure { code: code @ ErrorCode::OFFSET_OUT_OF_RANGE, .. }) => {
                    let message = format!(
                        "offset: {next_offset} is before the start or after the end of {name}-{index}"
                    );
                    return Err(Failure::new(code, message));
                }
                Err(failure) => return Err(failure),
            };
            // The permission may have ended during the wait.
            sender.check_topic(Operation::READ, name)?;
            sender.principal.count(QuotaKind::Fetch, found.len());
            let (batches, batch_bytes_max) =
                (found.into_batches().await?, self.config.load().limits.decompressed_bytes_max);
            let read =
                self.cpu_pool.run(move || decode(&batches, next_offset, bytes_max, batch_bytes_max)).await;
            let read = read.map_err(|error| Failure::new(ErrorCode::CORRUPT_MESSAGE, error.to_string()))?;
            if !read.records.is_empty()
                || read.next_offset == next_offset
                || started.elapsed() >= wait.max(RETRY_PAUSE)
            {
                return Ok(RecordsAt { memory: Some(memory), ..read });
            }
            next_offset = read.next_offset;
        }
    }

    async fn read_here(
        &self,
        topic: &TopicImage,
        index: i32,
        offset: i64,
        (bytes_max, budget): (usize, &ReadBudget),
        deadline: Instant,
    ) -> Result<Reserved, Failure> {
        loop {
            let partition = self.partitions.leader(topic.id, index)?;
            let (end, read) = (partition.upper_bound(FetchIsolation::LastStable), partition.clone());
            if let Some((range, aborted)) =
                blocking::run(move || read.read_committed(offset, bytes_max, true)).await?
            {
                let memory = budget.take(self.config.load().node_id, bytes_max).await?;
                return Ok(Some((Found { records: Records::File(range), aborted: Some(aborted) }, memory)));
            }
            let has_changed = || partition.upper_bound(FetchIsolation::LastStable) != end;
            if Instant::now() >= deadline
                || timeout_at(deadline, partition.wait_for_change(has_changed)).await.is_err()
            {
                return Ok(None);
            }
        }
    }

    async fn read_there(
        &self,
        leader: i32,
        (topic, partition): (&TopicImage, i32),
        fetch_offset: i64,
        (bytes_max, budget): (usize, &ReadBudget),
        deadline: Instant,
    ) -> Result<Reserved, Failure> {
        let image = self.metadata.load();
        let address = self.peers.address(&image, leader).ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
        let max_bytes = i32::try_from(bytes_max).unwrap_or(i32::MAX);
        let partitions = vec![FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: max_bytes,
            ..Default::default()
        }];
        let topics = vec![FetchTopic { topic: topic.name.to_string(), topic_id: topic.id, partitions }];
        let request = FetchRequest { topics, isolation_level: 1, ..Default::default() };
        let remote_offset = image.is_tiered(&topic.name).then_some(fetch_offset);
        let (wait, _permit) = loop {
            let memory = budget.take(leader, bytes_max).await?;
            let found =
                self.peers.call(&address, ConnectionKind::Acquire, request.clone(), AVAILABLE_MAX).await;
            let (found, wait) =
                (found_in(found, remote_offset)?, deadline.saturating_duration_since(Instant::now()));
            if found.is_some() || wait.is_zero() {
                return Ok(found.map(|found| (found, memory)));
            }
            drop(memory);
            match WAITING_FETCHES.try_acquire() {
                Ok(permit) => break (wait, permit),
                Err(_) => sleep(wait.min(POLL_INTERVAL)).await,
            }
        };
        // On a connection of its own, because the responses of a connection are in order.
        let waiting = async {
            let max_wait_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
            let (request, options) = (
                FetchRequest { max_wait_ms, min_bytes: 1, max_bytes: WAITING_BYTES_MAX, ..request },
                RequestOptions::with_timeout(wait + AVAILABLE_MAX),
            );
            self.peers.connect(&image, leader).await?.send_with(options, |_| request).await
        };
        let Some(found) = found_in(Box::pin(waiting).await, remote_offset)? else { return Ok(None) };
        Ok(Some((found, budget.take(leader, bytes_max).await?)))
    }
}

/// `remote_offset` is that of the fetch if its records may be in the object store.
fn found_in(
    response: Result<FetchResponse, ClientError>,
    remote_offset: Option<i64>,
) -> Result<Option<Found>, Failure> {
    let response =
        response.map_err(|error| Failure::new(ErrorCode::LEADER_NOT_AVAILABLE, error.to_string()))?;
    let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let data = data.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
    if data.error_code.is_err() {
        return Err(data.error_code.into());
    }
    let bytes = data.records.unwrap_or_default().in_memory().filter(|bytes| !bytes.is_empty()).cloned();
    if bytes.is_none() && remote_offset.is_some_and(|offset| offset < data.last_stable_offset) {
        return Err(RemoteError::Pending.into());
    }
    let aborted = Some(data.aborted_transactions.unwrap_or_default());
    Ok(bytes.map(|bytes| Found { records: Records::Bytes(bytes), aborted }))
}

/// `budget` limits the size of one batch after decompression.
fn decode(
    batches: &[(Batch, Visibility)],
    offset: i64,
    bytes_max: usize,
    budget: usize,
) -> Result<RecordsAt, RecordsError> {
    let (mut read, mut bytes) = (RecordsAt { next_offset: offset, ..RecordsAt::default() }, 0);
    for (batch, visibility) in batches {
        batch.check_crc()?;
        if *visibility == Visibility::Stable && !batch.header.attributes.is_control() {
            for record in batch.body(budget)?.refs() {
                let record = record?;
                if record.offset < offset {
                    continue;
                }
                let record = PlainRecord::copy_of(&record);
                bytes += record.size_bytes();
                if !read.records.is_empty() && (bytes > bytes_max || read.records.len() >= RECORDS_MAX) {
                    return Ok(RecordsAt { next_offset: record.offset, ..read });
                }
                read.records.push(record);
            }
        }
        read.next_offset = read.next_offset.max(batch.header.next_offset());
    }
    Ok(read)
}
