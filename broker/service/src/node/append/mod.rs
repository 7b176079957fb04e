//! The operation `append` (`KafkaApis.handleProduceRequest`, `ReplicaManager.appendRecords`).

mod backlog;
mod decompression;
mod leader;
mod mirrors;
mod refusals;
mod schemas;
mod validation;
mod verification;

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use millrace_log::{LogError, ValidatedBatch, VerificationGuard};
use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::config::Validation;
use millrace_network::Peers;
use millrace_partitions::{AppendResult, Failure, Partition, Partitions, TopicRef};
use millrace_protocol::messages::produce::{
    BatchIndexAndErrorMessage, PartitionProduceData, PartitionProduceResponse, ProduceRequest,
    ProduceResponse, TopicProduceResponse,
};
use millrace_protocol::mirror::MirrorWrite;
use millrace_protocol::records::{Batch, Compression, LOG_OVERHEAD_BYTES, ProducerState};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_replication::leader::OffsetAndEpoch;
use millrace_runtime::blocking::{self, CpuPool};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

pub(crate) use self::backlog::FullPartitions;
use self::refusals::Refusals;
pub(crate) use self::schemas::CONFLICT;
pub use self::schemas::{REGISTRY_MODE, writes_registry};
pub use self::verification::{Protocol, Verification};
use crate::config::LiveConfig;
use crate::node::authorization::Access;
use crate::node::coordinators::Transactions;
use crate::node::handled::{Handled, HandlerResult};
use crate::node::metadata::MetadataView;
use crate::node::principal::{Principal, Sequence};
use crate::node::registry::Schemas;
use crate::node::throttling;

/// Why a broker that cannot commit records closes the connections of producers, which then ask other brokers.
pub const STRANDED: &str = "this broker is cut off from the others, or its disk hangs";

/// The first version with record batches (magic 2).
const FIRST_WITH_BATCHES: i16 = 3;
/// The first version that allows zstd (KIP-110).
const FIRST_WITH_ZSTD: i16 = 7;
/// The first version with topic ids (KIP-516).
const FIRST_WITH_IDS: i16 = 13;
/// `acks=all`: the response waits until the records are on all in-sync replicas.
const ACKS_ALL: i16 = -1;
/// `acks=1`: the response needs only the leader, but waits a moment for the in-sync replicas too.
const ACKS_LEADER: i16 = 1;
const ACKS_LEADER_WAIT_MAX: Duration = Duration::from_secs(1);
/// The magic byte of record batches, and its position.
const MAGIC: u8 = 2;
const MAGIC_POSITION: usize = 16;
/// Size of a message of magic 0 without key and value.
const LEGACY_OVERHEAD_BYTES: i32 = 14;
/// More appends in a row would delay the other tasks of a thread.
const QUICK_APPENDS_MAX: usize = 4096;

/// Batches for partitions that this broker leads.
pub struct Append {
    /// The batches, and how long to wait for their replicas.
    pub request: ProduceRequest,
    /// The version of Produce whose rules apply to the batches.
    pub version: i16,
    /// The size that counts for `producer_byte_rate`.
    pub bytes: usize,
    /// Whether the client asks to write to internal topics, too. That needs ALTER on the cluster.
    pub is_admin: bool,
    /// Where a client of Kafka's protocol is, for the warning of a refused batch.
    pub address: Option<IpAddr>,
}

/// Appends records for principals. Dead letters use it too, so it is a part of its own.
pub struct Appender {
    schemas: Arc<Schemas>,
    partitions: Arc<Partitions>,
    transactions: Arc<Transactions>,
    peers: Arc<Peers>,
    metadata: MetadataView,
    config: Arc<LiveConfig>,
    cpu_pool: CpuPool,
    pools: decompression::Pools,
    pub(crate) full: FullPartitions,
}

impl Appender {
    /// `transactions` confirms the first batch of a transaction in each partition.
    pub fn new(
        schemas: Arc<Schemas>,
        partitions: Arc<Partitions>,
        transactions: Arc<Transactions>,
        peers: Arc<Peers>,
        metadata: MetadataView,
        config: Arc<LiveConfig>,
        cpu_pool: CpuPool,
    ) -> Arc<Self> {
        Arc::new(Self {
            schemas,
            partitions,
            transactions,
            peers,
            metadata,
            config,
            cpu_pool,
            pools: decompression::Pools::new(),
            full: FullPartitions::default(),
        })
    }

    pub(crate) fn append(self: &Arc<Self>, principal: Principal, append: Append) -> Handled<ProduceResponse> {
        let Some(meter) = principal.meter.clone() else { return produce(self, &principal, append) };
        let (appender, bytes, acks) = (Arc::clone(self), append.bytes, append.request.acks);
        throttling::produce(&meter, principal, bytes, acks, move |principal| {
            produce(&appender, principal, append)
        })
    }
}

/// The appends of a request to one topic.
struct TopicAppends {
    name: String,
    id: Uuid,
    partitions: Vec<PartitionAppend>,
}

struct PartitionAppend {
    index: i32,
    sequence: Option<Sequence>,
    input: Result<(Arc<Partition>, Records), Failure>,
    /// Set for a transactional batch.
    guard: Option<VerificationGuard>,
    /// Set until the records have passed the checks of their schemas.
    unchecked: Option<Validation>,
    /// Set if the records were read before the append. Boxed, because a request can have very many partitions.
    validated: Option<Box<Result<ValidatedBatch, LogError>>>,
    /// Set if the decompressed records are kept for the checks of their schemas.
    decompressed: Option<Box<decompression::Kept>>,
}

impl PartitionAppend {
    /// The partition, if the batch starts a transaction in it.
    fn unverified(&self) -> Option<&Arc<Partition>> {
        let (partition, _) = self.input.as_ref().ok()?;
        self.guard.is_some_and(|guard| !guard.is_ongoing).then_some(partition)
    }
}

enum Records {
    Batch(Batch),
    /// Messages of magic 0 or 1. They become a batch before the append, unless there are none.
    Legacy(Bytes),
    /// A change of the schema registry.
    Conditional(Batch),
    /// Batches of another cluster, or the end of their copy.
    Mirror(MirrorWrite),
}

impl Records {
    /// The size in bytes, and the number of records. The number is 0 for legacy messages and for the batches of a mirror.
    fn size(&self) -> (usize, i32) {
        match self {
            Self::Batch(batch) | Self::Conditional(batch) => {
                (batch.header.size_bytes(), batch.header.record_count)
            }
            Self::Legacy(messages) => (messages.len(), 0),
            Self::Mirror(write) => (write.batches.len(), 0),
        }
    }
}

/// An append that is not committed yet, and the position of its partition in the response.
struct Uncommitted {
    partition: Arc<Partition>,
    end: OffsetAndEpoch,
    topic_position: usize,
    partition_position: usize,
}

/// Appends the batches in the connection's task. A request first waits for other threads if its records are expensive to
/// check, and for the coordinator if it starts a transaction in a partition.
fn produce(appender: &Appender, principal: &Principal, append: Append) -> Handled<ProduceResponse> {
    let Appender { schemas, partitions, transactions, metadata, config, cpu_pool, pools, .. } = appender;
    let Append { request, version, is_admin, address, .. } = append;
    let decompressed_bytes_max = config.load().limits.decompressed_bytes_max;
    let acks = request.acks;
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    // Clients send the time after which they give up, and a repeated batch may be stored twice.
    let timeout = if request.acks == ACKS_LEADER { (timeout / 2).min(ACKS_LEADER_WAIT_MAX) } else { timeout };
    let (mut topics, transaction) =
        validate_request(partitions, &principal.access, request, version, is_admin);
    mirrors::admit(&principal.access, acks, &mut topics);
    schemas::admit(appender, &principal.access, &mut topics);
    appender.full.refuse(&mut topics);
    let appends =
        || topics.iter().flat_map(|topic| &topic.partitions).filter_map(|it| it.input.as_ref().ok());
    // If other partitions still replicate, the stranded ones only get an error.
    if partitions.is_impaired() && appends().any(|(partition, _)| partition.is_stranded(false)) {
        return Handled::Done(HandlerResult::Close(ErrorCode::NOT_LEADER_OR_FOLLOWER, STRANDED.to_owned()));
    }

    let needs_check = metadata.has_validation() && validation::start(schemas, &metadata.load(), &mut topics);
    let needs_decoding = decompression::start(&mut topics, pools, &principal.connection);
    let verification = transaction.and_then(|(transactional_id, producer)| {
        let protocol = Protocol::of_produce(version);
        start_verification(&mut topics, protocol).then(|| Verification {
            transactions: Arc::clone(transactions),
            transactional_id,
            producer,
            protocol,
        })
    });

    if needs_decoding || needs_check || verification.is_some() {
        let pipelined = verification.is_none() && principal.connection.turn.is_obeyed();
        let schemas = needs_check.then(|| Arc::clone(schemas));
        let (cpu_pool, pools) = (cpu_pool.clone(), pools.clone());
        let metadata = metadata.clone();
        let sender = principal.clone();
        let append = async move {
            topics = decompression::finish(topics, &pools, &metadata, decompressed_bytes_max).await;
            if let Some(schemas) = schemas {
                topics =
                    Box::pin(validation::finish(&schemas, &cpu_pool, topics, decompressed_bytes_max)).await;
            }
            if let Some(verification) = verification {
                verify(&mut topics, &verification).await;
            }

            let is_long =
                topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() > QUICK_APPENDS_MAX;
            let append = || append_all(topics, acks, &sender, address, &metadata, decompressed_bytes_max);
            let (response, uncommitted) = if is_long { blocking::in_place(append) } else { append() };
            (response, uncommitted, Instant::now() + timeout)
        };
        let append = if pipelined { start_now(principal, append.boxed()) } else { append.boxed() };
        let result = Box::pin(async move {
            let (response, uncommitted, deadline) = append.await;
            wait_until_committed(response, uncommitted, acks, deadline).await
        });
        return Handled::Pending { result, pipelined };
    }

    let (response, uncommitted) =
        append_all(topics, acks, principal, address, metadata, decompressed_bytes_max);
    if uncommitted.is_empty() || acks == 0 && first_error(&response).is_some() {
        return Handled::Done(finish(response, acks));
    }
    let result = Box::pin(wait_until_committed(response, uncommitted, acks, Instant::now() + timeout));
    Handled::Pending { result, pipelined: true }
}

/// Runs `append` in a task of its own, because a connection polls only its oldest request, which may wait for followers. The
/// next request of the connection starts after `append`, so batches keep their order.
fn start_now<T: Send + 'static>(
    principal: &Principal,
    mut append: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    let meter = principal.meter.clone();
    let measured = poll_fn(move |context| {
        let (result, busy) = blocking::measure(|| append.as_mut().poll(context));
        if let Some(meter) = &meter {
            meter.add_busy(busy);
        }
        result
    });

    let hold = principal.connection.turn.hold();
    let task = AbortOnDropHandle::new(tokio::spawn(measured.inspect(move |_| drop(hold)).in_current_span()));
    Box::pin(async move {
        match task.await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and this task with it.
            Err(Err(_)) => std::future::pending().await,
        }
    })
}

/// Finds the partitions and validates the batches, without decoding records. If batches are transactional, also returns their
/// transactional id and producer.
fn validate_request(
    partitions: &Partitions,
    access: &Access,
    request: ProduceRequest,
    version: i16,
    is_admin: bool,
) -> (Vec<TopicAppends>, Option<(String, ProducerState)>) {
    let is_admin = || is_admin && access.check(Operation::ALTER, Resource::CLUSTER).is_ok();
    let find = |topic: TopicRef<'_>, index: i32| {
        let partition = partitions.leader(topic, index)?;
        if partition.is_internal() && !is_admin() {
            let message = format!("Cannot append to internal topic {}", partition.topic());
            return Err(Failure::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
        }
        Ok(partition)
    };
    let (mut producer, mut has_several_producers) = (None, false);
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for topic in request.topic_data {
        let (name, id) = (topic.name, topic.topic_id);
        let topic_ref = if version >= FIRST_WITH_IDS { TopicRef::Id(id) } else { TopicRef::Name(&name) };
        let allowed = access.check_topic(Operation::WRITE, topic_ref);
        let appends = topic.partition_data.into_iter().map(|PartitionProduceData { index, records }| {
            let records = records.unwrap_or_default();
            let records = if version >= FIRST_WITH_IDS
                && let Some(write) = MirrorWrite::decode(&records)
            {
                Ok(Records::Mirror(write))
            } else if version >= FIRST_WITH_BATCHES {
                let batch = validate(&records, version);
                if let Some(next) = batch.as_ref().ok().and_then(transactional_producer) {
                    let first = producer.get_or_insert(next);
                    has_several_producers |= (first.id, first.epoch) != (next.id, next.epoch);
                }
                batch.map(Records::Batch)
            } else {
                Ok(Records::Legacy(records))
            };
            let sequence = match &records {
                Ok(Records::Batch(batch)) => Sequence::of(topic_ref, index, &batch.header),
                _ => None,
            };
            let found = allowed.map_err(Failure::from).and_then(|()| find(topic_ref, index));
            let input = found.and_then(|partition| Ok((partition, records?)));
            PartitionAppend {
                index,
                sequence,
                input,
                guard: None,
                unchecked: None,
                validated: None,
                decompressed: None,
            }
        });
        let partitions = appends.collect();
        topics.push(TopicAppends { name, id, partitions });
    }
    let may_write = |id: &String| access.check(Operation::WRITE, Resource::transactional_id(id)).is_ok();
    let error = if producer.is_some() && !request.transactional_id.as_ref().is_some_and(may_write) {
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    } else if !(-1..=1).contains(&request.acks) {
        Some(ErrorCode::INVALID_REQUIRED_ACKS)
    } else {
        has_several_producers.then_some(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
    };
    if let Some(code) = error {
        let appends = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        appends.for_each(|append| append.input = Err(code.into()));
    }
    (topics, request.transactional_id.zip(producer))
}

fn transactional_producer(Batch { header, .. }: &Batch) -> Option<ProducerState> {
    let (id, epoch, base_sequence) = (header.producer_id, header.producer_epoch, header.base_sequence);
    header.attributes.is_transactional().then_some(ProducerState { id, epoch, base_sequence })
}

/// Gives each transactional batch its guard. Returns whether any of them starts a transaction.
fn start_verification(topics: &mut [TopicAppends], protocol: Protocol) -> bool {
    let mut is_needed = false;
    for append in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let Ok((partition, Records::Batch(batch))) = &append.input else { continue };
        // The log rejects a control batch, which must not add its partition to the transaction.
        let producer = transactional_producer(batch).filter(|_| !batch.header.attributes.is_control());
        match producer.map(|producer| protocol.start(partition, producer)).transpose() {
            Ok(guard) => append.guard = guard,
            Err(failure) => append.input = Err(failure),
        }
        is_needed |= append.unverified().is_some();
    }
    is_needed
}

/// Asks the coordinator about the batches that start a transaction, and rejects those that it does not confirm.
async fn verify(topics: &mut [TopicAppends], verification: &Verification) {
    let (mut appends, mut partitions) = (Vec::new(), Vec::new());
    for append in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if let Some(partition) = append.unverified() {
            partitions.push(Arc::clone(partition));
            appends.push(append);
        }
    }
    let codes = verification.ask(&partitions).await;
    for (append, code) in appends.into_iter().zip(codes).filter(|(_, code)| code.is_err()) {
        append.input = Err(verification.protocol.produce_failure(code));
    }
}

fn append_all(
    topics: Vec<TopicAppends>,
    acks: i16,
    Principal { client, connection, .. }: &Principal,
    address: Option<IpAddr>,
    metadata: &MetadataView,
    mut decompression_budget: usize,
) -> (ProduceResponse, Vec<Uncommitted>) {
    let refusals = address.map(|address| Refusals { metadata, client, address });
    let mut uncommitted = Vec::new();
    let responses = topics.into_iter().enumerate().map(|(topic_position, topic)| {
        let responses = topic.partitions.into_iter().enumerate().map(|(partition_position, append_to)| {
            let PartitionAppend { index, sequence, input, guard, validated, .. } = append_to;
            let appended = input.and_then(|(partition, records)| {
                if partition.is_stranded(acks == ACKS_ALL) {
                    return Err(Failure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, STRANDED));
                }
                if acks == ACKS_ALL {
                    partition.check_insync_replicas()?;
                }
                if let Some(code) = sequence.and_then(|sequence| connection.refused_batches.before(sequence))
                    && matches!(&records, Records::Batch(batch) if partition.log().lacks_earlier_batches(&batch.header))
                {
                    return Err(Failure::new(code, "an earlier batch of the producer was refused"));
                }
                let (bytes, record_count) = records.size();
                let Some(appended) = append(&partition, records, validated.map(|boxed| *boxed), guard, &mut decompression_budget)? else {
                    return Ok(PartitionProduceResponse {
                        base_offset: -1,
                        log_append_time_ms: -1,
                        log_start_offset: partition.log_start_offset(),
                        ..PartitionProduceResponse::default()
                    });
                };
                client.count_write(partition.topic(), bytes, record_count);
                let AppendResult { base_offset, log_append_time_ms, log_start_offset, end } = appended;
                let is_complete = if awaits_replicas(acks, &partition) {
                    partition.is_committed(end)
                } else {
                    !partition.awaits_flush(end.offset)
                };
                if !is_complete {
                    uncommitted.push(Uncommitted { partition, end, topic_position, partition_position });
                }
                Ok(PartitionProduceResponse {
                    base_offset,
                    log_append_time_ms,
                    log_start_offset,
                    ..PartitionProduceResponse::default()
                })
            });
            if let Some(sequence) = sequence {
                connection.refused_batches.update(sequence, appended.as_ref().map_or_else(|it| it.code, |_| ErrorCode::NONE));
            }
            match appended {
                Ok(response) => PartitionProduceResponse { index, ..response },
                Err(failure) => {
                    refusals.iter().for_each(|refusals| refusals.warn(&topic.name, topic.id, index, &failure));
                    partition_error(index, failure)
                }
            }
        });
        TopicProduceResponse {
            partition_responses: responses.collect(),
            name: topic.name,
            topic_id: topic.id,
        }
    });
    let responses = responses.collect();
    (ProduceResponse { responses, ..ProduceResponse::default() }, uncommitted)
}

/// Returns `None` if there are no records.
fn append(
    partition: &Partition,
    records: Records,
    validated: Option<Result<ValidatedBatch, LogError>>,
    guard: Option<VerificationGuard>,
    decompression_budget: &mut usize,
) -> Result<Option<AppendResult>, Failure> {
    let appended = match (records, validated) {
        (Records::Batch(batch), Some(validated)) => {
            partition.append_validated(&batch.header, validated, guard)
        }
        (Records::Batch(batch), None) => partition.append(batch, guard, decompression_budget),
        (Records::Conditional(batch), _) => schemas::append_if_next(partition, &batch, decompression_budget),
        (Records::Mirror(write), _) => partition.write_mirror(write),
        (Records::Legacy(messages), _) => {
            assert!(messages.is_empty(), "messages would be acknowledged without being converted and stored");
            return Ok(None);
        }
    };
    appended.map(Some)
}

/// Whether a response waits for the in-sync replicas. Several clients have `acks=1` by default, and would lose acknowledged records
/// with each killed leader. A topic without syncs has chosen speed instead.
fn awaits_replicas(acks: i16, partition: &Partition) -> bool {
    acks == ACKS_ALL || acks == ACKS_LEADER && partition.log().flush_config().covers_each_append()
}

/// Without `acks=all`, only the leader's flush can fail. A producer with `acks=0` waits for no response, but its request stays in
/// progress until that flush, so that the limits of the connection apply to the bytes that are not flushed.
async fn wait_until_committed(
    mut response: ProduceResponse,
    uncommitted: Vec<Uncommitted>,
    acks: i16,
    deadline: Instant,
) -> HandlerResult<ProduceResponse> {
    for Uncommitted { partition, end, topic_position, partition_position } in uncommitted {
        let result = if acks == ACKS_ALL {
            partition.committed_before(end, deadline).await
        } else if awaits_replicas(acks, &partition) {
            partition.kept_by_leader(end, deadline).await
        } else {
            partition.flushed(end.offset).await
        };
        if let Err(failure) = result {
            let responses = &mut response.responses[topic_position].partition_responses;
            let response = &mut responses[partition_position];
            *response = partition_error(response.index, failure);
        }
    }
    finish(response, acks)
}

/// With `acks=0` there is no response. An error closes the connection, so that the client refreshes its metadata
/// (`KafkaApis.handleProduceRequest`).
fn finish(response: ProduceResponse, acks: i16) -> HandlerResult<ProduceResponse> {
    if acks != 0 {
        return HandlerResult::Response(response);
    }
    first_error(&response).map_or(HandlerResult::None, |code| {
        HandlerResult::Close(code, format!("produce with acks=0 failed: {code}"))
    })
}

fn first_error(response: &ProduceResponse) -> Option<ErrorCode> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.map(|partition| partition.error_code).find(|code| code.is_err())
}

fn partition_error(index: i32, failure: Failure) -> PartitionProduceResponse {
    let record_errors = failure.records.into_iter().map(|(batch_index, message)| BatchIndexAndErrorMessage {
        batch_index,
        batch_index_error_message: Some(message),
    });
    PartitionProduceResponse {
        index,
        error_code: failure.code,
        base_offset: -1,
        record_errors: record_errors.collect(),
        error_message: failure.message,
        ..PartitionProduceResponse::default()
    }
}

/// Checks that the records are exactly one batch of magic 2, with a codec that the version allows
/// (`ProduceRequest.validateRecords`, `ByteBufferLogInputStream.nextBatchSize`).
fn validate(records: &Bytes, version: i16) -> Result<Batch, Failure> {
    let invalid = |text: &str| {
        Failure::new(ErrorCode::INVALID_RECORD, format!("Produce requests with version {version} {text}"))
    };
    match first_magic(records)? {
        None => return Err(invalid("must have at least one record batch per partition")),
        Some(MAGIC) => {}
        Some(_) => return Err(invalid("are only allowed to contain record batches with magic version 2")),
    }
    let batch = Batch::parse(records).map_err(|error| Failure::from_records(&error))?;
    if version < FIRST_WITH_ZSTD && batch.header.attributes.compression() == Ok(Compression::Zstd) {
        let text =
            format!("Produce requests with version {version} are not allowed to use ZStandard compression");
        return Err(Failure::new(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, text));
    }
    if batch.bytes.len() < records.len() {
        return Err(invalid("are only allowed to contain exactly one record batch per partition"));
    }
    Ok(batch)
}

/// The magic byte of the first batch; `None` if the batch is incomplete.
fn first_magic(records: &[u8]) -> Result<Option<u8>, Failure> {
    let Some(length) = records.get(8..LOG_OVERHEAD_BYTES).and_then(|length| length.try_into().ok()) else {
        return Ok(None);
    };
    let length = i32::from_be_bytes(length);
    if length < LEGACY_OVERHEAD_BYTES {
        let text = format!(
            "Record size {length} is less than the minimum record overhead ({LEGACY_OVERHEAD_BYTES})"
        );
        return Err(Failure::new(ErrorCode::CORRUPT_MESSAGE, text));
    }
    let Some(&magic) = records.get(MAGIC_POSITION) else { return Ok(None) };
    if magic > MAGIC {
        let text = format!("Invalid magic found in record: {magic}");
        return Err(Failure::new(ErrorCode::CORRUPT_MESSAGE, text));
    }
    let is_complete = records.len() - LOG_OVERHEAD_BYTES >= length.unsigned_abs() as usize;
    Ok(is_complete.then_some(magic))
}
