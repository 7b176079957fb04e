//! Appends for callers that do not know the leader of a partition.

use std::sync::Arc;
use std::time::Duration;

use millrace_client::net::ConnectionKind;
use millrace_metadata::acls::Operation;
use millrace_metadata::image::{QuotaKind, TopicImage};
use millrace_partitions::{Failure, TopicRef};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use millrace_protocol::records::Batch;

use super::{ACKS_ALL, Append, Appender, FIRST_WITH_IDS};
use crate::node::handled::HandlerResult;
use crate::node::leader::{Leaders, Location};
use crate::node::principal::Principal;

/// How much longer than the timeout of an append another broker has to answer.
const NETWORK_TIME: Duration = Duration::from_secs(2);

impl Appender {
    /// Appends a batch on the leader that `topic` names, and waits up to `timeout` for the in-sync replicas. Does not retry. This
    /// broker applies the principal's ACLs and quotas, and asks another leader with its own login. Returns the base offset.
    pub(crate) async fn append_on_leader(
        self: &Arc<Self>,
        principal: &Principal,
        (topic, index): (&TopicImage, i32),
        batch: Batch,
        timeout: Duration,
    ) -> Result<i64, Failure> {
        let leaders = Leaders::new(&self.partitions, &self.peers, self.config.load().node_id);
        let bytes = batch.bytes.len();
        let partition_data = vec![PartitionProduceData { index, records: Some(batch.bytes) }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: ACKS_ALL,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: topic.name.to_string(),
                topic_id: topic.id,
                partition_data,
            }],
        };
        let Location::Remote(leader) = leaders.locate(topic, index)? else {
            let append = Append { request, version: FIRST_WITH_IDS, bytes, is_admin: false, address: None };
            return match self.append(principal.clone(), append).wait().await {
                HandlerResult::Response(response) | HandlerResult::WithFiles { response, .. } => {
                    result(response)
                }
                HandlerResult::Close(code, reason) => Err(Failure::new(code, reason)),
                HandlerResult::None => Err(ErrorCode::UNKNOWN_SERVER_ERROR.into()),
            };
        };
        principal.access.check_topic(Operation::WRITE, TopicRef::Name(&topic.name))?;
        principal.count(QuotaKind::Produce, bytes);
        let image = self.metadata.load();
        let response =
            leaders.call(&image, leader, ConnectionKind::Produce, request, timeout + NETWORK_TIME).await?;
        result(response).map_err(|failure| match failure.code {
            code @ ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                Failure::new(code, format!("broker {leader} denies this broker WRITE on it"))
            }
            _ => failure,
        })
    }
}

/// The result of the only partition in a response.
fn result(response: ProduceResponse) -> Result<i64, Failure> {
    let result = response.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
    match result.map(|result| (result.error_code, result.error_message, result.base_offset)) {
        Some((ErrorCode::NONE, _, base_offset)) => Ok(base_offset),
        Some((code, message, _)) => Err(Failure { message, ..code.into() }),
        None => Err(ErrorCode::UNKNOWN_SERVER_ERROR.into()),
    }
}
