//! How far a queue has come. A job that was stored before one call has left the queue once a later call starts at that end.

use std::ops::Range;

use millrace_metadata::acls::Operation;
use millrace_partitions::Failure;
use millrace_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestTopic;
use millrace_protocol::{ErrorCode, Uuid};
use tokio::time::{Instant, timeout_at};

use super::{Jobs, outcome};
use crate::sender::{AVAILABLE_MAX, Sender};

impl Jobs {
    /// The id of the topic, and for each partition the offsets that may be unfinished. It needs READ on the group and the topic.
    ///
    /// # Errors
    /// The topic does not exist or is being restored, or a leader or a coordinator is not available.
    pub async fn progress(
        &self,
        sender: &Sender,
        group: &str,
        name: &str,
    ) -> Result<(Uuid, Vec<Range<i64>>), Failure> {
        self.check_group(sender, Operation::READ, group)?;
        sender.check_topic(Operation::READ, name)?;
        let service = &*self.service;
        let image = service.metadata.load();
        let topic = service.topic(name)?;
        if topic.is_restoring() || image.is_restoring_cluster() {
            return Err(Failure::new(ErrorCode::LEADER_NOT_AVAILABLE, "The topic is being restored."));
        }

        let deadline = Instant::now() + AVAILABLE_MAX;
        let partitions = (0..topic.partition_count()).collect();
        let wanted = vec![DescribeShareGroupOffsetsRequestTopic { topic_name: name.to_owned(), partitions }];
        let mut described = service.groups.share_offsets(group, Some(wanted), deadline).await?;
        let described = described.pop().filter(|found| found.topic_id == topic.id);

        let mut unfinished = Vec::new();
        for partition in described.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?.partitions {
            outcome(partition.error_code, partition.error_message)?;
            let log = service.leaders().confirmed_offsets(
                &service.controller,
                &image,
                &topic,
                partition.partition_index,
            );
            let log = timeout_at(deadline, log).await.map_err(|_| ErrorCode::REQUEST_TIMED_OUT)??;
            unfinished.push(partition.start_offset.max(log.start).min(log.end)..log.end);
        }
        Ok((topic.id, unfinished))
    }
}
