//! Locks that Millrace stores, so that a member can finish its record after a restart or an election. The member asks for them
//! with the form of its id. For Kafka and earlier versions, that id is an ordinary UUID, and the locks end as usual.

use std::sync::Arc;
use std::time::Duration;

use millrace_protocol::{ApiKey, ErrorCode, Uuid};
use tokio::time::{Instant, sleep, timeout};

use super::{AcknowledgeType, Broker, ShareConsumer, ShareRecord};
use crate::backoff::Failures;
use crate::cluster::TopicScope;
use crate::config::ShareConsumerConfig;
use crate::error::ClientError;
use crate::net::run_locked;

/// In base64, these are the first six bytes of the UUID.
const ID_PREFIX: &str = "durable-";

impl ShareConsumer {
    /// As [`ShareConsumer::new`], for long jobs. A successful renewal confirms that a lock is stored. If the consumer ends
    /// without [`ShareConsumer::close`], its records return only when their locks expire.
    ///
    /// # Errors
    /// As [`ShareConsumer::new`].
    pub fn with_stored_locks(config: ShareConsumerConfig, topics: Vec<String>) -> Result<Self, ClientError> {
        Self::start(config, topics, ID_PREFIX)
    }

    /// The number under which all brokers store the locks of a member, if it has asked for that.
    #[must_use]
    pub fn holder_of_stored_locks(member_id: &str) -> Option<i64> {
        let Uuid(bytes) = member_id.parse().ok().filter(|_| member_id.starts_with(ID_PREFIX))?;
        bytes.last_chunk().copied().map(i64::from_be_bytes)
    }

    /// Acknowledges a record at the current leader of its partition, and repeats that after temporary errors for `retry_max`.
    /// It is safe to drop the future.
    ///
    /// # Errors
    /// INVALID_RECORD_STATE if the lock has ended, also by an attempt whose response was lost. Or the error of the last attempt.
    pub async fn acknowledge_at_leader(
        &mut self,
        job: &mut ShareRecord,
        kind: AcknowledgeType,
        retry_max: Duration,
    ) -> Result<(), ClientError> {
        let (started, mut failures, mut has_failed) = (Instant::now(), Failures::default(), false);
        // A silent broker must leave time to ask its successor.
        let attempt_max = job.lock_duration / 3;
        loop {
            let attempt = async {
                if has_failed {
                    self.move_to_leader(job).await?;
                }
                self.acknowledge([(&*job, kind)]).await.pop().unwrap_or(Err(ClientError::Closed))
            };
            let result = timeout(attempt_max, attempt).await;
            match result.unwrap_or_else(|_| Err(error_for(job, ErrorCode::REQUEST_TIMED_OUT))) {
                Err(error) if error.is_retriable() && started.elapsed() < retry_max => has_failed = true,
                result => return result,
            }
            sleep(failures.add(self.context.config.client.retry)).await;
        }
    }

    /// Assigns a record to a session with the current leader.
    async fn move_to_leader(&mut self, job: &mut ShareRecord) -> Result<(), ClientError> {
        let cluster =
            self.context.client.refresh(TopicScope::Named(self.context.topics.clone()), false).await?;
        let leader = cluster
            .leader(&job.record.partition)
            .ok_or_else(|| error_for(job, ErrorCode::LEADER_NOT_AVAILABLE))?;
        let broker = self.brokers.entry(leader).or_insert_with(|| Broker::new(&self.context, leader));
        let (locked, partition) =
            (Arc::clone(&broker.session).lock_owned(), (job.origin.topic_id, job.record.partition.partition));
        job.origin.session =
            run_locked(locked, move |mut session| async move { session.load(partition).await }).await?;
        job.origin.broker = leader;
        Ok(())
    }
}

fn error_for(job: &ShareRecord, code: ErrorCode) -> ClientError {
    ClientError::api(ApiKey::ShareAcknowledge, code, job.record.partition.to_string())
}
