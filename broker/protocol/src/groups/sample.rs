//! A group at one point in time: the input of [`judge`](super::judge()).

use std::ops::Range;

/// In place of a partition: all partitions of a queue together. Any worker can take any job.
pub(super) const WHOLE_QUEUE: i32 = -1;

/// The members and positions of a group.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Sample {
    /// When the commits were read, on any monotonic clock.
    pub now_ms: i64,
    /// Whether partitions are moving between members.
    pub is_rebalancing: bool,
    /// The current members.
    pub members: Vec<MemberSample>,
    /// Members that have left since the last sample. Without them, only members that some sample has seen count as crashes.
    pub departed: Vec<MemberSample>,
    /// The topics that the group reads.
    pub topics: Vec<TopicSample>,
}

/// A member with its assignment.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct MemberSample {
    /// The member id.
    pub id: String,
    /// Its `client.id` and address.
    pub client: String,
    /// Its partitions, by topic.
    pub partitions: Vec<(String, Vec<i32>)>,
}

/// The positions of a group in one topic.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TopicSample {
    /// The name of the topic.
    pub name: String,
    /// Whether some member subscribes to it.
    pub has_members: bool,
    /// Whether it is in `consumer.earliest.topics`.
    pub is_listed: bool,
    /// The age of the last commit, if it is known. Without it, a group with commits is never unused.
    pub commit_age_ms: Option<i64>,
    /// The partitions that the group reads.
    pub partitions: Vec<PartitionSample>,
}

/// The position of a group in one partition.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct PartitionSample {
    /// The number of the partition.
    pub index: i32,
    /// The committed offset.
    pub committed: Option<i64>,
    /// As in [`lag`](super::lag). `None` if the end of the partition is not known.
    pub readable: Option<Range<i64>>,
    /// Whether the group is known to start at the first record if it has no commit.
    pub reads_from_start: bool,
    /// Whether the next record belongs to an open transaction.
    pub is_blocked: bool,
    /// Whether `held.partitions` withholds the records.
    pub is_held: bool,
}

impl Sample {
    /// A sample of a group that is not rebalancing.
    #[must_use]
    pub fn new(now_ms: i64, members: Vec<MemberSample>, topics: Vec<TopicSample>) -> Self {
        Self { now_ms, members, topics, ..Self::default() }
    }
}

impl MemberSample {
    /// `host` may have Kafka's leading slash. A topic may occur several times in `partitions`.
    #[must_use]
    pub fn new(id: &str, client_id: &str, host: &str, partitions: Vec<(String, Vec<i32>)>) -> Self {
        Self {
            id: id.to_owned(),
            client: format!("{client_id} ({})", host.trim_start_matches('/')),
            partitions,
        }
    }
}

impl TopicSample {
    /// A topic that is not in `consumer.earliest.topics`.
    #[must_use]
    pub fn new(name: &str, has_members: bool, partitions: Vec<PartitionSample>) -> Self {
        Self { name: name.to_owned(), has_members, partitions, ..Self::default() }
    }

    /// A topic of a share group. `logs` has the end offset and the lag of each partition, where they are known. `started` is
    /// the number of jobs that run or pause before a retry. They do not wait for a worker, so one long job stalls nothing.
    #[must_use]
    pub fn of_queue(
        name: &str,
        has_workers: bool,
        logs: impl IntoIterator<Item = Option<(i64, i64)>>,
        started: i64,
    ) -> Self {
        let unfinished = logs.into_iter().try_fold(0..0_i64, |sum, log| {
            log.map(|(end, lag)| sum.start.saturating_add(end - lag)..sum.end.saturating_add(end))
        });
        let waiting = unfinished.as_ref().map(|jobs| jobs.start.saturating_add(started)..jobs.end);
        Self::new(
            name,
            has_workers,
            vec![PartitionSample::new(WHOLE_QUEUE, unfinished.map(|jobs| jobs.start), waiting)],
        )
    }
}

impl PartitionSample {
    /// A partition that is neither blocked nor held. A negative offset counts as no commit.
    #[must_use]
    pub fn new(index: i32, committed: Option<i64>, readable: Option<Range<i64>>) -> Self {
        Self { index, committed: committed.filter(|offset| *offset >= 0), readable, ..Self::default() }
    }
}
