//! Requests that the controller decides, for topics, replicas and brokers (Kafka's `ControllerApis`). The response is sent when
//! the change is applied: a new topic has leaders, and a deleted one is gone.

use std::collections::HashSet;

use millrace_metadata::acls::{Operation, Resource};
use millrace_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartitionResponse,
    ReassignableTopicResponse,
};
use millrace_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use millrace_protocol::messages::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use millrace_protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use millrace_protocol::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use millrace_protocol::messages::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use millrace_protocol::messages::unregister_controller::{
    UnregisterControllerRequest, UnregisterControllerResponse,
};
use millrace_protocol::messages::update_features::{
    UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_quorum::ControllerError;
use millrace_service::backup::{BackupWriter, Restorer, is_restore};
use millrace_service::config::LiveConfig;
use millrace_service::node::authorization::{Access, refusal_message};
use millrace_service::node::controller::{ControllerChannel, Origin};
use millrace_service::node::metadata::MetadataView;
use millrace_service::{REGISTRY_MODE, Service, writes_registry};
use tracing::{error, info};

use super::configs::check_mirror_key;
use super::context::RequestContext;
use super::mutations;
use super::permissions::Refusable as _;

/// The first version of DeleteTopics with TOPIC_DELETION_DISABLED.
const FIRST_WITH_DELETION_DISABLED: i16 = 3;
/// The first version of UpdateFeatures with one error code for all features (KAFKA-16308).
const FIRST_WITHOUT_RESULTS: i16 = 2;
/// The `upgrade_type` that replaces `allow_downgrade` after version 0 of UpdateFeatures.
const SAFE_DOWNGRADE: i8 = 2;

pub(super) async fn create_topics(
    service: &Service,
    controller: &ControllerChannel,
    restorer: &Restorer,
    context: &RequestContext,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let access = &context.access;
    let denied = take_denied(
        &mut request.topics,
        |topic| &topic.name,
        |name| access.check_cluster_or_topic(Operation::CREATE, name),
    );
    let mut answered = restore_topics(restorer, access, &mut request).await;
    answered.extend(take_denied_mirrors(access, &mut request));
    answered.extend(take_unusable_validation(service, context, &mut request).await);
    let mut response = CreateTopicsResponse::default();
    if denied.is_empty() && answered.is_empty() || !request.topics.is_empty() {
        response = mutations::forward(controller, context, &request)
            .await
            .unwrap_or_else(|error| not_created(&request, &error));
    }
    response.topics.extend(answered);
    for topic in &mut response.topics {
        if topic.error_code.is_ok()
            && !access.allows(Operation::DESCRIBE_CONFIGS, Resource::topic(&topic.name))
        {
            *topic = CreatableTopicResult {
                name: std::mem::take(&mut topic.name),
                topic_id: topic.topic_id,
                error_message: topic.error_message.take(),
                topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                configs: Some(Vec::new()),
                ..CreatableTopicResult::default()
            };
        }
    }
    response.topics.extend(denied.into_iter().map(|(name, error_code)| {
        let message = match error_code {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Authorization failed.",
            other => refusal_message(other),
        };
        CreatableTopicResult {
            name,
            error_code,
            error_message: Some(message.to_owned()),
            ..CreatableTopicResult::default()
        }
    }));
    response
}

/// Takes the topics with `object.storage.restore.from` out of a request, unless it is to be forwarded with them. A restore can
/// read any topic of the backup, so it needs ALTER on the cluster.
async fn restore_topics(
    restorer: &Restorer,
    access: &Access,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    if !request.topics.iter().any(is_restore) {
        return Vec::new();
    }
    let permission = access.check(Operation::ALTER, Resource::CLUSTER);
    if permission.is_ok() && restorer.has_other_controller() {
        return Vec::new();
    }
    let topics: Vec<_> = request.topics.extract_if(.., |topic| is_restore(topic)).collect();
    let mut results = Vec::with_capacity(topics.len());
    for topic in topics {
        results.push(match permission {
            Ok(()) => restorer.restore_topic(&topic, request.validate_only).await,
            Err(error_code) => CreatableTopicResult {
                name: topic.name,
                error_code,
                error_message: Some("A restore needs the permission ALTER on the cluster.".to_owned()),
                ..CreatableTopicResult::default()
            },
        });
    }
    results
}

/// Takes the mirrors out of the request of a client that is no administrator.
fn take_denied_mirrors(access: &Access, request: &mut CreateTopicsRequest) -> Vec<CreatableTopicResult> {
    let mut denied = Vec::new();
    request.topics.retain(|topic| {
        let Err(error) = topic.configs.iter().try_for_each(|entry| check_mirror_key(access, &entry.name))
        else {
            return true;
        };
        denied.push(CreatableTopicResult {
            name: topic.name.clone(),
            error_code: error.code,
            error_message: error.message,
            ..CreatableTopicResult::default()
        });
        false
    });
    denied
}

/// Takes the new topics out of a request that would validate with a schema that cannot check records.
async fn take_unusable_validation(
    service: &Service,
    context: &RequestContext,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let (image, mut settings) = (service.metadata.load(), Vec::new());
    for topic in &request.topics {
        if context.is_at_first_broker() && !is_restore(topic) && image.topics.by_name(&topic.name).is_none() {
            for entry in &topic.configs {
                settings.push((
                    topic.name.as_str(),
                    entry.name.as_str(),
                    entry.value.as_deref().unwrap_or_default(),
                ));
            }
        }
    }
    let refused = service.refuse_validation(&context.access, &settings).await;
    request.topics.retain(|topic| !refused.contains_key(&topic.name));
    let results = refused.into_iter().map(|(name, failure)| CreatableTopicResult {
        name,
        error_code: failure.code,
        error_message: failure.message,
        ..CreatableTopicResult::default()
    });
    results.collect()
}

/// Takes the topics that fail `check` out of a request. Clients expect one result for each name.
fn take_denied<T>(
    topics: &mut Vec<T>,
    name: fn(&T) -> &String,
    check: impl Fn(&str) -> Result<(), ErrorCode>,
) -> Vec<(String, ErrorCode)> {
    let (mut denied, mut seen) = (Vec::new(), HashSet::new());
    topics.retain(|topic| {
        let Err(code) = check(name(topic)) else { return true };
        if seen.insert(name(topic).clone()) {
            denied.push((name(topic).clone(), code));
        }
        false
    });
    denied
}

fn not_created(request: &CreateTopicsRequest, error: &ControllerError) -> CreateTopicsResponse {
    let topics = request.topics.iter().map(|topic| CreatableTopicResult {
        name: topic.name.clone(),
        error_code: error.code(),
        error_message: Some(error.to_string()),
        ..CreatableTopicResult::default()
    });
    CreateTopicsResponse { topics: topics.collect(), ..CreateTopicsResponse::default() }
}

/// Creates the topics in `KAFKA_CREATE_TOPICS` that do not exist. A failure is logged and does not stop the broker.
pub(crate) async fn create_configured_topics(controller: &ControllerChannel, config: &LiveConfig) {
    let topics = config.topics_to_create();
    if topics.is_empty() {
        return;
    }
    let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
    let created = controller.forward(Origin::Broker, &request).await;
    for topic in created.unwrap_or_else(|error| not_created(&request, &error)).topics {
        match topic.error_code {
            ErrorCode::NONE => info!("created topic {} (KAFKA_CREATE_TOPICS)", topic.name),
            ErrorCode::TOPIC_ALREADY_EXISTS => {}
            code => error!(
                "cannot create topic {} (KAFKA_CREATE_TOPICS): {}",
                topic.name,
                topic.error_message.unwrap_or_else(|| code.to_string())
            ),
        }
    }
}

/// DeleteTopics, by name or id.
pub(super) async fn delete_topics(
    controller: &ControllerChannel,
    metadata: &MetadataView,
    config: &LiveConfig,
    backup: Option<&BackupWriter>,
    context: &RequestContext,
    mut request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    // Requests to the controller have the newest version, in which the names are in another field.
    let names = std::mem::take(&mut request.topic_names).into_iter();
    request.topics.extend(names.map(|name| DeleteTopicState { name: Some(name), topic_id: Uuid::ZERO }));
    if !config.load().topics.deletable {
        return delete_topics_error(
            &request,
            if context.api_version >= FIRST_WITH_DELETION_DISABLED {
                ErrorCode::TOPIC_DELETION_DISABLED
            } else {
                ErrorCode::INVALID_REQUEST
            },
            None,
        );
    }
    let mut refused = Vec::new();
    request.topics.retain(|topic| {
        let refusal = refuse_deletion(metadata, &context.access, topic)
            .or_else(|| keep_schemas(metadata, config, topic));
        refusal.map(|refusal| refused.push(refusal)).is_none()
    });
    let mut response = DeleteTopicsResponse::default();
    if refused.is_empty() || !request.topics.is_empty() {
        let delete = mutations::forward(controller, context, &request);
        let deleted = match backup {
            Some(backup) => Box::pin(backup.delete_topics(&request.topics, delete)).await,
            None => delete.await,
        };
        response = deleted
            .unwrap_or_else(|error| delete_topics_error(&request, error.code(), Some(error.to_string())));
    }
    response.responses.append(&mut refused);
    response
}

/// The result for a topic that the client may not delete. Only a client that may describe the topic learns its name, or that no
/// topic has this name (`ControllerApis.deleteTopics`).
fn refuse_deletion(
    metadata: &MetadataView,
    access: &Access,
    topic: &DeleteTopicState,
) -> Option<DeletableTopicResult> {
    if !access.is_enforced() {
        return None;
    }
    let refusal = |name: Option<&str>, error_code: ErrorCode| DeletableTopicResult {
        name: name.map(str::to_owned),
        topic_id: topic.topic_id,
        error_code,
        error_message: Some(refusal_message(error_code).to_owned()),
    };
    let image = metadata.load();
    let may_delete_all = access.allows(Operation::DELETE, Resource::CLUSTER);
    let name = match (&topic.name, image.topics.by_id(topic.topic_id)) {
        // The controller rejects a topic that has both a name and an id, or neither.
        (Some(name), _) => name.as_str(),
        (None, Some(found)) => &*found.name,
        (None, None) if may_delete_all || topic.topic_id.is_zero() => return None,
        (None, None) => return Some(refusal(None, access.unknown_topic_id())),
    };
    let may_describe = may_delete_all || access.allows(Operation::DESCRIBE, Resource::topic(name));
    let code = match access.check_cluster_or_topic(Operation::DELETE, name) {
        Ok(()) if may_describe || topic.name.is_none() => return None,
        Err(_) if may_describe && image.topics.by_name(name).is_none() => {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        }
        Err(code) => code,
        Ok(()) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    };
    Some(refusal((may_describe || topic.name.is_some()).then_some(name), code))
}

/// The result for `_schemas` while the registry writes it.
fn keep_schemas(
    metadata: &MetadataView,
    config: &LiveConfig,
    topic: &DeleteTopicState,
) -> Option<DeletableTopicResult> {
    let image = metadata.load();
    let schemas = image.topics.by_name(millrace_schemas::TOPIC)?;
    let is_named = topic.name.as_deref() == Some(&schemas.name) || topic.topic_id == schemas.id;
    (is_named && writes_registry(&image, &config.load()) == Some(true)).then(|| DeletableTopicResult {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        error_code: ErrorCode::POLICY_VIOLATION,
        error_message: Some(format!(
            "The schema registry would give out its ids again, and stored records would be read with the wrong schemas. To \
             delete its topic nevertheless, first set {REGISTRY_MODE}=follow for all brokers."
        )),
    })
}

fn delete_topics_error(
    request: &DeleteTopicsRequest,
    error_code: ErrorCode,
    error_message: Option<String>,
) -> DeleteTopicsResponse {
    let responses = request.topics.iter().map(|topic| DeletableTopicResult {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        error_code,
        error_message: error_message.clone(),
    });
    DeleteTopicsResponse { responses: responses.collect(), ..DeleteTopicsResponse::default() }
}

/// CreatePartitions (KIP-195).
pub(super) async fn create_partitions(
    controller: &ControllerChannel,
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let denied = take_denied(
        &mut request.topics,
        |topic| &topic.name,
        |name| context.access.check_topic(Operation::ALTER, name),
    );
    let mut response = CreatePartitionsResponse::default();
    if denied.is_empty() || !request.topics.is_empty() {
        response = mutations::forward(controller, context, &request).await.unwrap_or_else(|error| {
            let results = request.topics.iter().map(|topic| CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code: error.code(),
                error_message: Some(error.to_string()),
            });
            CreatePartitionsResponse { results: results.collect(), ..CreatePartitionsResponse::default() }
        });
    }
    response.results.extend(denied.into_iter().map(|(name, error_code)| {
        let has_message = error_code != ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        CreatePartitionsTopicResult {
            name,
            error_code,
            error_message: has_message.then(|| refusal_message(error_code).to_owned()),
        }
    }));
    response
}

pub(super) async fn elect_leaders(
    controller: &ControllerChannel,
    context: &RequestContext,
    request: &ElectLeadersRequest,
) -> ElectLeadersResponse {
    let elected = controller.elect_leaders(context.origin(), request).await;
    elected.unwrap_or_else(|error| request.refuse(error.code(), context.api_version))
}

pub(super) async fn alter_partition_reassignments(
    controller: &ControllerChannel,
    context: &RequestContext,
    request: &AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let response = controller.forward(context.origin(), request).await;
    response.unwrap_or_else(|error| not_reassigned(request, error.code(), &error.to_string()))
}

/// Java's admin client reports an unknown error unless the response lists each partition of the request.
pub(super) fn not_reassigned(
    request: &AlterPartitionReassignmentsRequest,
    error_code: ErrorCode,
    message: &str,
) -> AlterPartitionReassignmentsResponse {
    let responses = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| ReassignablePartitionResponse {
            partition_index: partition.partition_index,
            error_code,
            error_message: None,
        });
        ReassignableTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
    });
    AlterPartitionReassignmentsResponse {
        error_code,
        error_message: Some(message.to_owned()),
        responses: responses.collect(),
        ..AlterPartitionReassignmentsResponse::default()
    }
}

pub(super) async fn unregister_broker(
    controller: &ControllerChannel,
    context: &RequestContext,
    request: &UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    controller.forward(context.origin(), request).await.unwrap_or_else(|error| UnregisterBrokerResponse {
        error_code: error.code(),
        error_message: Some(error.to_string()),
        ..UnregisterBrokerResponse::default()
    })
}

pub(super) async fn unregister_controller(
    controller: &ControllerChannel,
    context: &RequestContext,
    request: &UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    controller.forward(context.origin(), request).await.unwrap_or_else(|error| UnregisterControllerResponse {
        error_code: error.code(),
        error_message: Some(error.to_string()),
        ..UnregisterControllerResponse::default()
    })
}

/// UpdateFeatures. The controller gets the request in its own newest version, which may not be the client's.
pub(super) async fn update_features(
    controller: &ControllerChannel,
    context: &RequestContext,
    request: &UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let mut request = request.clone();
    for update in request.feature_updates.iter_mut().filter(|update| update.allow_downgrade) {
        (update.allow_downgrade, update.upgrade_type) = (false, SAFE_DOWNGRADE);
    }
    match controller.forward(context.origin(), &request).await {
        Ok(response) => convert_feature_results(&request, response, context.api_version),
        Err(error) => UpdateFeaturesResponse {
            error_code: error.code(),
            error_message: Some(error.to_string()),
            ..UpdateFeaturesResponse::default()
        },
    }
}

/// Puts the controller's results into the fields that `version` has.
fn convert_feature_results(
    request: &UpdateFeaturesRequest,
    mut response: UpdateFeaturesResponse,
    version: i16,
) -> UpdateFeaturesResponse {
    if response.error_code.is_err() {
        return response;
    }
    if version >= FIRST_WITHOUT_RESULTS {
        // Kafka 3.9 refuses single features, and updates the others.
        if let Some(refused) = response.results.iter().find(|result| result.error_code.is_err()) {
            response.error_code = refused.error_code;
            response.error_message.clone_from(&refused.error_message);
        }
    } else if response.results.is_empty() {
        let features = request.feature_updates.iter().map(|update| update.feature.clone());
        response
            .results
            .extend(features.map(|feature| UpdatableFeatureResult { feature, ..Default::default() }));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_an_old_controller_refuses_is_an_error_in_every_version() {
        let (error_code, error_message) = (ErrorCode::INVALID_UPDATE_VERSION, Some("too new".to_owned()));
        let refused = UpdatableFeatureResult { feature: "f".to_owned(), error_code, error_message };
        let results = vec![UpdatableFeatureResult::default(), refused];
        let response = UpdateFeaturesResponse { results, ..Default::default() };
        let request = UpdateFeaturesRequest::default();
        assert_eq!(convert_feature_results(&request, response.clone(), 1), response);
        let converted = convert_feature_results(&request, response, 2);
        assert_eq!((converted.error_code, converted.error_message.as_deref()), (error_code, Some("too new")));
    }
}
