//! Describes a group of any kind with its offsets, on any broker.

use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::Offsets;
use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::image::GROUP_METADATA_TOPIC;
use millrace_protocol::ErrorCode;
use tokio::time::{Instant, timeout_at};

use super::{Description, remote};
use crate::groups::lag::queues::{self, Position};
use crate::node::coordinators::partition_for;
use crate::node::principal::Principal;
use crate::service::Service;

/// The first version of DescribeGroups that reports a missing group as an error.
const DESCRIBE_GROUPS_VERSION: i16 = 6;
/// How long other brokers have for one group.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The members of a group, and its progress.
#[derive(Debug, Clone)]
pub struct Group {
    /// Before you show the members, ask [`Description::hides_members`].
    pub description: Description,
    /// Those of a topic are adjacent.
    pub commits: Vec<Commit>,
}

/// A committed offset, or the start offset of a share group.
#[derive(Debug, Clone)]
pub struct Commit {
    /// The name of the topic.
    pub topic: Arc<str>,
    /// The index of the partition.
    pub index: i32,
    /// Negative if it is not known.
    pub offset: i64,
    /// A coordinator of Apache Kafka does not report it.
    pub time_ms: Option<i64>,
    /// The lag of a share group, which may have finished records after `offset`.
    pub unfinished: Option<i64>,
}

impl From<Position> for Commit {
    fn from(Position { topic, index, start_offset, lag }: Position) -> Self {
        Self { topic, index, offset: start_offset, time_ms: None, unfinished: (lag >= 0).then_some(lag) }
    }
}

/// The offsets of a group that this broker coordinates.
pub fn commits(offsets: &Offsets) -> Vec<Commit> {
    let commits = offsets.iter().flat_map(|(topic, partitions)| {
        partitions.iter().map(move |(index, committed)| Commit {
            topic: Arc::clone(topic),
            index: *index,
            offset: committed.offset,
            time_ms: Some(committed.commit_timestamp),
            unfinished: None,
        })
    });
    commits.collect()
}

impl Service {
    /// A group, with its offsets in the topics that the principal may describe. Asks the coordinator if that is another broker.
    ///
    /// # Errors
    /// The principal lacks DESCRIBE on the group, the group does not exist, or its coordinator does not answer.
    pub async fn describe_group(&self, principal: &Principal, id: &str) -> Result<Group, ErrorCode> {
        self.describe_group_within(principal, id, TIMEOUT).await
    }

    /// As [`Service::describe_group`], but other brokers have only this time.
    ///
    /// # Errors
    /// As [`Service::describe_group`].
    pub async fn describe_group_within(
        &self,
        principal: &Principal,
        id: &str,
        timeout: Duration,
    ) -> Result<Group, ErrorCode> {
        let (access, deadline) = (&principal.access, Instant::now() + timeout);
        access.check(Operation::DESCRIBE, Resource::group(id))?;
        let image = self.metadata.load();
        let topic = image.topics.by_name(GROUP_METADATA_TOPIC).ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        let index = i32::try_from(partition_for(id, topic.partitions.len())).ok();
        let partition = index.and_then(|index| topic.partition(index));
        let coordinator = partition.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?.leader;
        let mut group = if coordinator == self.config.load().node_id {
            self.describe_own_group(id, deadline).await?
        } else {
            let ask = async { remote::find(&self.peers.connect(&image, coordinator).await?, id).await };
            let answer = timeout_at(deadline, ask).await.ok().and_then(Result::ok);
            answer.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)??
        };
        group.commits.retain(|commit| access.allows(Operation::DESCRIBE, Resource::topic(&commit.topic)));
        Ok(group)
    }

    async fn describe_own_group(&self, id: &str, deadline: Instant) -> Result<Group, ErrorCode> {
        let (description, mut commits) = self.groups.read(id, |shard| {
            let queue = shard.describe_share_group(id);
            if queue.error_code.is_ok() {
                return (Description::Share(queue), Vec::new());
            }
            let description = match shard.describe_consumer_group(id) {
                group if group.error_code.is_ok() => Description::Consumer(group),
                _ => Description::Classic(shard.describe_group(id, DESCRIBE_GROUPS_VERSION)),
            };
            (description, shard.committed_state().offsets(id).map(commits).unwrap_or_default())
        })?;
        if description.error_code().is_err() {
            return Err(description.error_code());
        }
        if matches!(description, Description::Share(_)) {
            let topics = self.groups.share_offsets(id, None, deadline).await?;
            commits.extend(queues::positions(topics).into_iter().map(Commit::from));
        }
        Ok(Group { description, commits })
    }
}
