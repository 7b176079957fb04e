//! The progress of this broker's share groups, for the page and the metrics.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use millrace_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsResponseTopic;
use tokio::time::Instant;

use crate::service::Service;

/// How long the share coordinators and leaders have for all groups.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// The number of groups that are read at the same time.
pub const CONCURRENT_GROUPS_MAX: usize = 64;

/// A share group on its coordinator.
pub struct Queue {
    /// The id of the group.
    pub name: Arc<str>,
    /// The number of its members.
    pub members: usize,
    /// Those of a topic are adjacent.
    pub positions: Vec<Position>,
}

/// The progress in one partition.
pub struct Position {
    /// The name of the topic.
    pub topic: Arc<str>,
    /// The index of the partition.
    pub index: i32,
    /// All records before it are finished. Negative if it could not be read.
    pub start_offset: i64,
    /// The unfinished records. Negative if the number is not known.
    pub lag: i64,
}

/// Reads the share groups that this broker coordinates. Sends no request if there are none.
pub async fn read(service: &Service) -> Vec<Queue> {
    let (mut groups, deadline) = (service.groups.share_groups(), Instant::now() + TIMEOUT);
    // If the time does not suffice, other groups are missing next time.
    fastrand::shuffle(&mut groups);
    let queues = stream::iter(groups).map(|group| read_group(service, group, deadline));
    let queues: Vec<_> = queues.buffer_unordered(CONCURRENT_GROUPS_MAX).collect().await;
    let mut queues: Vec<Queue> = queues.into_iter().flatten().collect();
    queues.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    queues
}

async fn read_group(
    service: &Service,
    (name, members): (Arc<str>, usize),
    deadline: Instant,
) -> Option<Queue> {
    let topics = service.groups.share_offsets(&name, None, deadline).await.ok()?;
    Some(Queue { name, members, positions: positions(topics) })
}

/// Leaves out the partitions from which no member has fetched yet.
pub fn positions(topics: Vec<DescribeShareGroupOffsetsResponseTopic>) -> Vec<Position> {
    let mut positions = Vec::new();
    for topic in topics {
        let name = Arc::<str>::from(topic.topic_name);
        let started = topic.partitions.iter().filter(|it| it.start_offset >= 0 || it.error_code.is_err());
        positions.extend(started.map(|partition| Position {
            topic: Arc::clone(&name),
            index: partition.partition_index,
            start_offset: if partition.error_code.is_ok() { partition.start_offset } else { -1 },
            lag: partition.lag,
        }));
    }
    positions
}
