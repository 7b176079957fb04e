//! Checks the records of topics that validate schemas, before they are appended. Only the leader does this.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{SchemaCheck, Validation};
use millrace_metadata::image::ClusterImage;
use millrace_partitions::Failure;
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{Batch, Body, Compression, RecordRef};
use millrace_runtime::blocking::CpuPool;
use millrace_schemas::{KEY_HEADER, Registry, SubjectCheck, VALUE_HEADER};
use tokio::time::{Instant, timeout_at};

use super::decompression::Kept;
use super::{Appender, PartitionAppend, Records, TopicAppends};
use crate::node::registry::Schemas;

/// How long a batch waits for the registry before it gets a retriable error.
const REGISTRY_WAIT_MAX: Duration = Duration::from_secs(3);
/// The number of invalid records after which the check of a batch stops.
const REPORTED_MAX: usize = 100;
/// How long the checks of one request can keep a thread. A schema can make each small record take milliseconds.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);

fn reads_contents(validation: Validation) -> bool {
    validation.value.is_some_and(|check| check != SchemaCheck::Id)
}

/// Marks the appends that need a check, and returns whether there are any. Uncompressed batches that need only known ids pass here.
pub(super) fn start(schemas: &Schemas, image: &ClusterImage, topics: &mut [TopicAppends]) -> bool {
    let (mut registry, mut is_needed) = (None, false);
    for append in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let Ok((partition, records)) = &append.input else { continue };
        let Some(validation) = image.configs.validation(partition.topic()) else { continue };
        if matches!(records, Records::Mirror(_)) {
            continue;
        }
        let is_quick = !reads_contents(validation)
            && matches!(records, Records::Batch(it) if it.header.attributes.compression() == Ok(Compression::None));
        let registry = registry.get_or_insert_with(|| schemas.if_recent()).as_ref().filter(|_| is_quick);
        if registry.is_none_or(|registry| {
            check(registry, partition.topic(), records, None, validation, &mut 0, None).is_err()
        }) {
            (append.unchecked, is_needed) = (Some(validation), true);
        }
    }
    is_needed
}

/// Checks the marked appends. A batch is refused only by a copy of the registry that has all earlier registrations.
pub(super) async fn finish(
    schemas: &Arc<Schemas>,
    cpu_pool: &CpuPool,
    mut topics: Vec<TopicAppends>,
    decompression_budget: usize,
) -> Vec<TopicAppends> {
    let may_be_slow = unchecked(&mut topics).any(|append| append.unchecked.is_some_and(reads_contents));
    let cpu_pool = if may_be_slow { &schemas.checkers } else { cpu_pool };
    let pass = |mut topics: Vec<TopicAppends>, registry: Arc<Registry>, is_newest: bool| {
        cpu_pool.run(move || {
            let (mut budget, deadline) = (decompression_budget, std::time::Instant::now() + CHECK_TIME_MAX);
            for append in unchecked(&mut topics) {
                let (Ok((partition, records)), Some(validation)) = (&append.input, append.unchecked) else {
                    continue;
                };
                let deadline = reads_contents(validation).then_some(deadline);
                let kept = append.decompressed.take();
                match check(
                    &registry,
                    partition.topic(),
                    records,
                    kept.as_deref(),
                    validation,
                    &mut budget,
                    deadline,
                ) {
                    Ok(()) => append.unchecked = None,
                    Err(failure) if is_newest || failure.code == ErrorCode::REQUEST_TIMED_OUT => {
                        append.input = Err(failure)
                    }
                    Err(_) => {}
                }
            }
            topics
        })
    };
    let mut topics = pass(topics, schemas.recent_view().await.registry, false).await;
    if unchecked(&mut topics).next().is_none() {
        return topics;
    }
    let deadline = Instant::now() + REGISTRY_WAIT_MAX;
    // In a task of its own, so that a long first read goes on for the producer's next attempt.
    let update = tokio::spawn({
        let schemas = Arc::clone(schemas);
        async move { schemas.catch_up(deadline).await }
    });
    let failure = match timeout_at(deadline, update).await {
        Ok(Ok(Ok(view))) => return pass(topics, view.registry, true).await,
        Ok(Ok(Err(failure))) => failure,
        _ => ErrorCode::REQUEST_TIMED_OUT.into(),
    };
    let reason = failure.message.as_deref().unwrap_or(failure.code.message());
    // All producers retry after this code, and know that nothing was appended.
    let failure = Failure::new(
        ErrorCode::NOT_ENOUGH_REPLICAS,
        format!("The schema registry is not available: {reason}"),
    );
    unchecked(&mut topics).for_each(|append| append.input = Err(failure.clone()));
    topics
}

impl Appender {
    /// Checks an uncompressed batch that will be appended later, with all earlier registrations.
    pub(crate) async fn check_schemas(
        &self,
        topic: String,
        batch: Batch,
        validation: Validation,
    ) -> Result<(), Failure> {
        let registry = self.schemas.catch_up(Instant::now() + REGISTRY_WAIT_MAX).await?.registry;
        let run = move || {
            let (mut budget, deadline) = (batch.bytes.len(), std::time::Instant::now() + CHECK_TIME_MAX);
            check(&registry, &topic, &Records::Batch(batch), None, validation, &mut budget, Some(deadline))
        };
        self.schemas.checkers.run(run).await
    }
}

fn unchecked(topics: &mut [TopicAppends]) -> impl Iterator<Item = &mut PartitionAppend> {
    topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
        .filter(|it| it.unchecked.is_some() && it.input.is_ok())
}

fn check(
    registry: &Registry,
    topic: &str,
    records: &Records,
    kept: Option<&Kept>,
    validation: Validation,
    decompression_budget: &mut usize,
    deadline: Option<std::time::Instant>,
) -> Result<(), Failure> {
    let damaged = |error| Failure::from_records(&error);
    // Message sets have been converted, unless they are empty.
    let (Records::Batch(batch) | Records::Conditional(batch)) = records else { return Ok(()) };
    let body = match kept.filter(|kept| kept.records.len() <= *decompression_budget) {
        Some(kept) => Body { header: batch.header, data: kept.records.clone() },
        None => batch
            .body(*decompression_budget)
            .map_err(|error| damaged(batch.check_crc().err().unwrap_or(error)))?,
    };
    *decompression_budget = decompression_budget.saturating_sub(body.data.len());
    let part = |name, header, check| {
        let subject = SubjectCheck::new(registry, [topic, "-", name].concat());
        Part { name, header, check, subject }
    };
    let mut key = validation.key.map(|check| part("key", KEY_HEADER, check));
    let mut value = validation.value.map(|check| part("value", VALUE_HEADER, check));
    let mut invalid = Vec::new();
    for (index, record) in (0..).zip(body.renumbered()) {
        let record = record.map_err(|error| damaged(batch.check_crc().err().unwrap_or(error)))?;
        if deadline.is_some_and(|deadline| std::time::Instant::now() >= deadline) {
            let message = format!(
                "Checking the records of the request takes more than {CHECK_TIME_MAX:?}; send fewer at once"
            );
            return Err(Failure::new(ErrorCode::REQUEST_TIMED_OUT, message));
        }
        let checked = Part::check(&mut key, record.key, &record)
            .and_then(|()| Part::check(&mut value, record.value, &record));
        if let Err(reason) = checked {
            invalid.push((index, reason));
            if invalid.len() >= REPORTED_MAX {
                break;
            }
        }
    }
    let Some((index, reason)) = invalid.first() else { return Ok(()) };
    // A batch that was damaged on its way may be sent again.
    batch.check_crc().map_err(damaged)?;
    let message = Some(format!("{reason} (record {index} of the batch)"));
    Err(Failure {
        code: ErrorCode::INVALID_RECORD,
        message,
        records: invalid,
        detail: Some(millrace_partitions::FailureDetail::Schema),
    })
}

/// The keys or the values of a batch.
struct Part<'a> {
    name: &'static str,
    /// The header that can name the schema.
    header: &'static str,
    check: SchemaCheck,
    subject: SubjectCheck<'a>,
}

impl Part<'_> {
    /// A part that the topic does not check passes, and so does null. A call would cost as much as the check of an id.
    #[inline(always)]
    fn check(part: &mut Option<Self>, bytes: Option<&[u8]>, record: &RecordRef<'_>) -> Result<(), String> {
        let (Some(part), Some(bytes)) = (part, bytes) else { return Ok(()) };
        let mut header = None;
        for (key, value) in record.headers() {
            if key == part.header.as_bytes() {
                header = value;
            }
        }
        let checked = match part.check {
            SchemaCheck::Id => part.subject.id(bytes, header),
            SchemaCheck::Record => part.subject.record(bytes, header),
            SchemaCheck::Json => part.subject.json(bytes),
        };
        checked.map_err(|reason| format!("The {} is refused: {reason}", part.name))
    }
}
