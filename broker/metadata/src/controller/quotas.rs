//! DescribeClientQuotas and AlterClientQuotas (KIP-546; Kafka's `ClientQuotaControlManager`), and the quota on changes of
//! partitions (KIP-599).

use std::collections::{BTreeMap, BTreeSet};

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::alter_client_quotas::{
    self as alter, AlterClientQuotasRequest, AlterClientQuotasResponse, AlterClientQuotasResponseEntry,
    OpData,
};
use millrace_protocol::messages::describe_client_quotas::{
    self as describe, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};

use super::{ApiError, ControllerReply, Decision};
use crate::image::{ClusterImage, QuotaEntity, QuotaKind};
use crate::record::MetadataRecord;

/// Quotas that one request may change (Kafka's `MAX_RECORDS_PER_USER_OP`).
const CHANGES_MAX: usize = 10_000;
const ENTITY_TYPES: [&str; 3] = [QuotaEntity::USER, QuotaEntity::CLIENT_ID, QuotaEntity::IP];
/// The values of `match_type`.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

/// The entities that match all components of the filter.
#[must_use]
pub fn describe_client_quotas(
    image: &ClusterImage,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err(ApiError { code: error_code, message: error_message }) = validate_filter(request) {
        return DescribeClientQuotasResponse {
            throttle_time_ms: 0,
            error_code,
            error_message,
            entries: None,
        };
    }
    let matching = image.quotas.iter().filter(|(entity, _)| {
        (!request.strict || entity.0.len() == request.components.len())
            && request.components.iter().all(|component| {
                let name = entity.0.get(&component.entity_type);
                name.is_some_and(|name| component.match_type == MATCH_SPECIFIED || *name == component.r#match)
            })
    });
    let part = |(entity_type, entity_name)| describe::EntityData { entity_type, entity_name };
    let entries = matching.map(|(entity, values)| describe::EntryData {
        entity: entity.0.clone().into_iter().map(part).collect(),
        values: values.clone().into_iter().map(|(key, value)| describe::ValueData { key, value }).collect(),
    });
    DescribeClientQuotasResponse {
        error_message: Some(String::new()),
        entries: Some(entries.collect()),
        ..DescribeClientQuotasResponse::default()
    }
}

fn validate_filter(request: &DescribeClientQuotasRequest) -> Result<(), ApiError> {
    let mut types = BTreeSet::new();
    for component in &request.components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return Err(invalid("Invalid empty entity type."));
        }
        if !types.insert(kind) {
            return Err(invalid(format!("Entity type {kind} cannot appear more than once in the filter.")));
        }
        if !ENTITY_TYPES.contains(&kind) {
            return Err(ApiError::new(
                ErrorCode::UNSUPPORTED_VERSION,
                format!("Unsupported entity type {kind}"),
            ));
        }
        let problem = match (component.match_type, &component.r#match) {
            (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_SPECIFIED, None) => continue,
            (MATCH_EXACT, None) => "MATCH_TYPE_EXACT, but set match string to null",
            (MATCH_DEFAULT, _) => "MATCH_TYPE_DEFAULT, but also specified a match string",
            (MATCH_SPECIFIED, _) => "MATCH_TYPE_SPECIFIED, but also specified a match string",
            (other, _) => return Err(invalid(format!("Unknown match type {other}"))),
        };
        return Err(invalid(format!("Request specified {problem}.")));
    }
    if types.len() > 1 && types.contains(QuotaEntity::IP) {
        return Err(invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or \
             clientId filter component.",
        ));
    }
    Ok(())
}

/// Each entity succeeds or fails independently, and has one result. An entity that is listed twice does not change; Kafka
/// reports the same error, but applies the first entry.
pub(super) fn alter_client_quotas(
    image: &ClusterImage,
    request: &AlterClientQuotasRequest,
) -> Decision<AlterClientQuotasResponse> {
    let mut outcomes = BTreeMap::new();
    for entry in &request.entries {
        let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
        let entity = QuotaEntity::new(parts);
        let keys: BTreeSet<_> = entry.ops.iter().map(|op| &op.key).collect();
        let outcome = if outcomes.contains_key(&entity) || keys.len() < entry.ops.len() {
            Err(invalid(format!("Ignoring duplicate entity ClientQuotaEntity(entries={{{entity}}})")))
        } else {
            alter_entity(image, &entity, &entry.ops)
        };
        outcomes.insert(entity, outcome);
    }
    if outcomes.values().flatten().map(Vec::len).sum::<usize>() > CHANGES_MAX {
        let message = "Unable to perform excessively large batch operation.";
        outcomes
            .values_mut()
            .for_each(|outcome| *outcome = Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message)));
    }
    let mut records = Vec::new();
    let part = |(entity_type, entity_name)| alter::EntityData { entity_type, entity_name };
    let entries = outcomes.into_iter().map(|(entity, outcome)| {
        let (error_code, error_message) = ApiError::code_and_message(outcome.map(|new| records.extend(new)));
        AlterClientQuotasResponseEntry {
            error_code,
            error_message,
            entity: entity.0.into_iter().map(part).collect(),
        }
    });
    let reply = AlterClientQuotasResponse { throttle_time_ms: 0, entries: entries.collect() };
    if request.validate_only {
        records.clear();
    }
    Decision { records, reply }
}

fn alter_entity(
    image: &ClusterImage,
    entity: &QuotaEntity,
    ops: &[OpData],
) -> Result<Vec<MetadataRecord>, ApiError> {
    for (kind, name) in &entity.0 {
        if !ENTITY_TYPES.contains(&kind.as_str()) {
            return Err(invalid(format!("Unhandled client quota entity type: {kind}")));
        }
        if name.as_deref() == Some("") {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
    }
    let kinds: &[QuotaKind] = match entity.0.get(QuotaEntity::IP) {
        None if entity.0.is_empty() => return Err(invalid("Invalid empty client quota entity")),
        None => &QuotaKind::OF_CLIENTS,
        Some(_) if entity.0.len() > 1 => {
            return Err(invalid(
                "Invalid quota entity combination, IP entity should not be combined with User or ClientId",
            ));
        }
        // Kafka also accepts host names. Their quotas can be removed.
        Some(Some(name)) if entity.address().is_none() && ops.iter().any(|op| !op.remove) => {
            return Err(invalid(format!("{name} is not a valid IP address. Host names are not supported.")));
        }
        Some(_) => &[QuotaKind::Connection],
    };
    let mut records = Vec::new();
    for OpData { key, value, remove } in ops {
        let value = if *remove { None } else { Some(validate_value(kinds, key, *value)?) };
        if value != image.quotas.get(entity, key) {
            records.push(entity.record(key, value).into());
        }
    }
    Ok(records)
}

fn validate_value(kinds: &[QuotaKind], key: &str, value: f64) -> Result<f64, ApiError> {
    let kind = kinds.iter().find(|kind| kind.key() == key);
    let kind = kind.ok_or_else(|| invalid(format!("Invalid configuration key {key}")))?;
    if value <= 0.0 || value.is_nan() {
        return Err(invalid(format!("Quota {key} must be greater than 0")));
    }
    let (max, name) = match kind {
        QuotaKind::Request | QuotaKind::Mutation => return Ok(value),
        QuotaKind::Produce | QuotaKind::Fetch => (i64::MAX as f64, "a LONG"),
        QuotaKind::Connection => (f64::from(i32::MAX), "an INT"),
    };
    if value > max {
        return Err(invalid(format!("Proposed value for {key} is too large for {name}.")));
    }
    if value.fract() > 1e-6 {
        return Err(invalid(format!("{key} cannot be a fractional value.")));
    }
    Ok(value)
}

/// Applies `controller_mutation_rate` to a decision on `image`. `admit` gets the number of partitions of each topic that is
/// created, extended or deleted. If it fails with a throttle time in milliseconds, this topic and the later ones are refused.
pub fn limit_mutations(
    image: &ClusterImage,
    Decision { records, reply }: &mut Decision<ControllerReply>,
    mut admit: impl FnMut(usize) -> Result<(), i32>,
) {
    let (results, throttle_time_ms): (Vec<_>, _) = match reply {
        ControllerReply::CreateTopics(reply) => {
            let results = reply.topics.iter_mut().map(|it| (&mut it.error_code, &mut it.error_message));
            (results.collect(), &mut reply.throttle_time_ms)
        }
        ControllerReply::CreatePartitions(reply) => {
            let results = reply.results.iter_mut().map(|it| (&mut it.error_code, &mut it.error_message));
            (results.collect(), &mut reply.throttle_time_ms)
        }
        ControllerReply::DeleteTopics(reply) => {
            let results = reply.responses.iter_mut().map(|it| (&mut it.error_code, &mut it.error_message));
            (results.collect(), &mut reply.throttle_time_ms)
        }
        _ => return,
    };
    // The id, the first record and the partitions of each topic, in the order of the successful results.
    let mut topics = Vec::new();
    for (position, record) in records.iter().enumerate() {
        let (id, partitions) = match record {
            MetadataRecord::Topic(record) => (record.topic_id, 0),
            MetadataRecord::Partition(record) => (record.topic_id, 1),
            MetadataRecord::RemoveTopic(record) => (
                record.topic_id,
                image.topics.by_id(record.topic_id).map_or(0, |topic| topic.partitions.len()),
            ),
            _ => continue,
        };
        match topics.last_mut() {
            Some((last, _, count)) if *last == id => *count += partitions,
            _ => topics.push((id, position, partitions)),
        }
    }
    let mut topics = topics.into_iter().enumerate();
    let refused =
        topics.find_map(|(index, (_, position, count))| Some((index, position, admit(count).err()?)));
    let Some((admitted, position, throttle_ms)) = refused else { return };
    records.truncate(position);
    *throttle_time_ms = throttle_ms;
    let throttled = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    for (code, message) in results.into_iter().filter(|(code, _)| code.is_ok()).skip(admitted) {
        (*code, *message) = (throttled, Some(throttled.message().to_owned()));
    }
    if let ControllerReply::CreateTopics(reply) = reply {
        for topic in reply.topics.iter_mut().filter(|topic| topic.error_code == throttled) {
            *topic = super::create_topics::failed(&topic.name, ApiError::new(throttled, throttled.message()));
        }
    }
}
