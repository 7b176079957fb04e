//! Moves replicas between the data directories of a broker (KIP-113).

use std::collections::HashMap;

use millrace_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use millrace_protocol::{ApiKey, ErrorCode};

use super::Admin;
use super::types::ResultsByKey;
use crate::client::Target;
use crate::error::ClientError;
use crate::topic_partition::TopicPartition;

impl Admin {
    /// Starts to move replicas of `broker` to the directories with these paths; [`Admin::describe_log_dirs`] shows the progress.
    /// If the broker has no such replica yet, the result is `REPLICA_NOT_AVAILABLE`, and it will create the replica there.
    ///
    /// # Errors
    /// If the broker is unreachable. Errors of a partition are in its result.
    pub async fn alter_replica_log_dirs(
        &self,
        broker: i32,
        moves: Vec<(TopicPartition, String)>,
    ) -> Result<ResultsByKey<TopicPartition, ()>, ClientError> {
        let dirs = moves.iter().map(|(partition, path)| AlterReplicaLogDir {
            path: path.clone(),
            topics: vec![AlterReplicaLogDirTopic {
                name: partition.topic.to_string(),
                partitions: vec![partition.partition],
            }],
        });
        let request = AlterReplicaLogDirsRequest { dirs: dirs.collect() };
        let read = |response: AlterReplicaLogDirsResponse| Ok(response.results);
        let topics = self.with_deadline().send(Target::Broker(broker), |_| request.clone(), read).await?;
        let codes = topics.iter().flat_map(|topic| {
            let name = |index| TopicPartition::new(&*topic.topic_name, index);
            topic.partitions.iter().map(move |it| (name(it.partition_index), it.error_code))
        });
        let codes: HashMap<_, _> = codes.collect();
        let results = moves.into_iter().map(|(partition, path)| {
            let code = codes.get(&partition).copied().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR);
            (partition, ClientError::check(ApiKey::AlterReplicaLogDirs, code, path))
        });
        Ok(results.collect())
    }
}
