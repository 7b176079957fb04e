//! Requests of the page to other brokers. They use only Kafka's APIs, so that Apache Kafka and earlier versions answer too.
//! Each has a connection of its own, because a timeout closes it, and replication must not depend on that.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use futures_util::future::join_all;
use millrace_client::net::Connection;
use millrace_metadata::image::ClusterImage;
use millrace_protocol::groups::GroupKind;
use millrace_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use millrace_protocol::messages::describe_groups::DescribeGroupsRequest;
use millrace_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use millrace_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use millrace_protocol::messages::list_groups::{ListGroupsRequest, ListedGroup};
use millrace_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use millrace_protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use millrace_protocol::{ErrorCode, Uuid};
use millrace_service::Service;
use millrace_service::controller::Fetching;
use millrace_service::groups::Description;
use millrace_service::lag::has_transactions;
use millrace_service::lag::queues;
use tokio::time::{Instant, timeout_at};

use super::brokers::Disks;
use super::view::{Commit, Group, Log, Logs};

/// How long a broker has for all requests of a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of groups, and of their committed offsets, that are read from one broker.
const GROUPS_MAX: usize = 5_000;
const COMMITS_MAX: usize = 100_000;
const GROUPS_PER_REQUEST: usize = 100;
/// The timestamps of ListOffsets that ask for the end and the start of a partition.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// The isolation levels of ListOffsets.
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// What another broker has said about itself.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) has_answered: bool,
    /// Why the report is incomplete or empty.
    pub(super) error: Option<String>,
    /// The time until the last response.
    pub(super) duration: Duration,
    pub(super) disks: Option<Disks>,
    /// The partitions that it leads.
    pub(super) logs: Logs,
    /// The last stable offsets of those that have an open transaction.
    pub(super) stable_ends: HashMap<(Uuid, i32), i64>,
    /// The groups that it coordinates.
    pub(super) groups: Vec<Group>,
}

/// Asks all other brokers that are not fenced, at the same time. Returns their reports by node id.
pub(super) async fn reports(service: &Service, image: &ClusterImage) -> BTreeMap<i32, Report> {
    let node_id = service.config.load().node_id;
    let others = image.brokers.values().filter(|broker| broker.id != node_id && !broker.fenced);
    let reports = others.map(|broker| broker.id).map(|id| async move {
        let (mut report, started) = (Report::default(), Instant::now());
        let result = timeout_at(started + REPORT_TIMEOUT, report.read(service, image, id)).await;
        report.error = match result {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(_) => Some(format!("no response within {} seconds", REPORT_TIMEOUT.as_secs())),
        };
        if report.has_answered {
            report.duration = started.elapsed();
        }
        (id, report)
    });
    join_all(reports).await.into_iter().collect()
}

/// Which nodes copy the metadata log. `None` if the active controller does not answer, which is a problem of its own.
pub(super) async fn fetching(service: &Service) -> Option<Fetching> {
    let (quorum, image) = (&service.quorum, service.metadata.load());
    let ask = async {
        if quorum.is_active() {
            return Some(Fetching::at_leader(quorum).await);
        }
        // If the active controller is no broker, a broker forwards the request.
        let mut ids = [quorum.status().leader?].into_iter().chain(image.brokers.keys().copied());
        let connection = service.peers.connect(&image, ids.find(|id| image.is_active(*id))?).await.ok()?;
        Fetching::new(&connection.send(Fetching::request()).await.ok()?).ok()
    };
    timeout_at(Instant::now() + REPORT_TIMEOUT, ask).await.ok()?
}

impl Report {
    /// Keeps what it has read if it fails or is cancelled.
    async fn read(&mut self, service: &Service, image: &ClusterImage, id: i32) -> anyhow::Result<()> {
        let connection = service.peers.connect(image, id).await?;
        self.has_answered = true;
        let mut starts = list_offsets(&connection, image, id, (EARLIEST, READ_UNCOMMITTED)).await?;
        for (key, end) in list_offsets(&connection, image, id, (LATEST, READ_UNCOMMITTED)).await? {
            if let Some(start) = starts.remove(&key) {
                self.logs.insert(key, Log { leader: id, start, end, bytes: None });
            }
        }
        if has_transactions(image) {
            self.stable_ends = list_offsets(&connection, image, id, (LATEST, READ_COMMITTED)).await?;
            self.stable_ends.retain(|key, stable| self.logs.get(key).is_some_and(|log| *stable < log.end));
        }
        self.read_disks(&connection, image).await?;
        self.read_groups(&connection).await
    }

    async fn read_disks(&mut self, connection: &Connection, image: &ClusterImage) -> anyhow::Result<()> {
        let mut disks = Disks::default();
        for dir in connection.send(DescribeLogDirsRequest { topics: None }).await?.results {
            disks.add(dir.total_bytes, dir.usable_bytes, !dir.error_code.is_ok());
            for topic in dir.topics {
                let Some(id) = image.topics.by_name(&topic.name).map(|topic| topic.id) else { continue };
                for partition in topic.partitions.iter().filter(|partition| !partition.is_future_key) {
                    if let Some(log) = self.logs.get_mut(&(id, partition.partition_index)) {
                        log.bytes = u64::try_from(partition.partition_size).ok();
                    }
                }
            }
        }
        self.disks = Some(disks);
        Ok(())
    }

    async fn read_groups(&mut self, connection: &Connection) -> anyhow::Result<()> {
        let listed = connection.send(ListGroupsRequest::default()).await?;
        let mut error_code = listed.error_code;
        let mut listed = listed.groups;
        // Share groups come last, because their offsets depend on further brokers.
        let is_queue =
            |group: &ListedGroup| GroupKind::from_name(&group.group_type) == Some(GroupKind::Share);
        listed.sort_unstable_by(|a, b| (is_queue(a), &a.group_id).cmp(&(is_queue(b), &b.group_id)));
        let (consumers, queues) = listed.split_at(listed.partition_point(|group| !is_queue(group)));
        let mut commit_count = 0;
        for listed in consumers.chunks(GROUPS_PER_REQUEST).chain(queues.chunks(GROUPS_PER_REQUEST)) {
            if self.groups.len() >= GROUPS_MAX || commit_count >= COMMITS_MAX {
                bail!("it has more than {GROUPS_MAX} groups or {COMMITS_MAX} committed offsets");
            }
            let described = describe(connection, listed).await?;
            let mut offsets = if is_queue(&listed[0]) {
                start_offsets(connection, listed).await?
            } else {
                committed_offsets(connection, listed).await?
            };
            for group in described {
                let [name, state, _] = group.names();
                let Some((offsets_error, commits)) = offsets.remove(name) else { continue };
                if let Some(code) = [group.error_code(), offsets_error].into_iter().find(|code| !code.is_ok())
                {
                    // A group that was just deleted is not missing.
                    if code != ErrorCode::GROUP_ID_NOT_FOUND {
                        error_code = code;
                    }
                    continue;
                }
                commit_count += commits.len();
                let read = Group::new(name.into(), group.kind(), state, group.member_count(), commits);
                self.groups.push(Group { described: Some(group), ..read });
            }
        }
        ensure!(error_code.is_ok(), "{error_code} for some groups");
        Ok(())
    }
}

/// The error and the offsets of each group.
type GroupOffsets = HashMap<String, (ErrorCode, Vec<Commit>)>;

async fn committed_offsets(connection: &Connection, listed: &[ListedGroup]) -> anyhow::Result<GroupOffsets> {
    let groups = listed.iter().map(|group| OffsetFetchRequestGroup {
        group_id: group.group_id.clone(),
        topics: None,
        ..Default::default()
    });
    let request = OffsetFetchRequest { groups: groups.collect(), ..Default::default() };
    let groups = connection.send(request).await?.groups.into_iter().map(|group| {
        let mut commits = Vec::new();
        for topic in group.topics {
            let name = Arc::<str>::from(topic.name);
            let committed = topic.partitions.into_iter().filter(|it| it.committed_offset >= 0);
            commits.extend(committed.map(|partition| Commit {
                topic: Arc::clone(&name),
                index: partition.partition_index,
                offset: partition.committed_offset,
                time_ms: None,
                unfinished: None,
            }));
        }
        (group.group_id, (group.error_code, commits))
    });
    Ok(groups.collect())
}

async fn start_offsets(connection: &Connection, listed: &[ListedGroup]) -> anyhow::Result<GroupOffsets> {
    let groups = listed.iter().map(|group| DescribeShareGroupOffsetsRequestGroup {
        group_id: group.group_id.clone(),
        topics: None,
    });
    let request = DescribeShareGroupOffsetsRequest { groups: groups.collect() };
    let groups = connection.send(request).await?.groups.into_iter().map(|group| {
        let commits = queues::positions(group.topics).into_iter().map(Commit::from).collect();
        (group.group_id, (group.error_code, commits))
    });
    Ok(groups.collect())
}

/// Describes each group with the API of its type. A broker is not asked for a type that it has not listed.
async fn describe(connection: &Connection, listed: &[ListedGroup]) -> anyhow::Result<Vec<Description>> {
    let [mut groups, mut group_ids, mut queues] = <[Vec<String>; 3]>::default();
    for group in listed {
        let ids = match GroupKind::from_name(&group.group_type) {
            Some(GroupKind::Consumer) => &mut group_ids,
            Some(GroupKind::Share) => &mut queues,
            Some(GroupKind::Classic) | None => &mut groups,
        };
        ids.push(group.group_id.clone());
    }
    let mut described = Vec::new();
    if !groups.is_empty() {
        let response = connection.send(DescribeGroupsRequest { groups, ..Default::default() }).await?;
        described.extend(response.groups.into_iter().map(Description::Classic));
    }
    if !group_ids.is_empty() {
        let response =
            connection.send(ConsumerGroupDescribeRequest { group_ids, ..Default::default() }).await?;
        described.extend(response.groups.into_iter().map(Description::Consumer));
    }
    if !queues.is_empty() {
        let response =
            connection.send(ShareGroupDescribeRequest { group_ids: queues, ..Default::default() }).await?;
        described.extend(response.groups.into_iter().map(Description::Share));
    }
    Ok(described)
}

/// The offsets at `timestamp` of the partitions that a broker leads, except those for which it returns an error.
async fn list_offsets(
    connection: &Connection,
    image: &ClusterImage,
    leader: i32,
    (timestamp, isolation_level): (i64, i8),
) -> anyhow::Result<HashMap<(Uuid, i32), i64>> {
    let topics = image.topics.iter().filter_map(|topic| {
        let led = topic.partitions.iter().filter(|(_, partition)| partition.leader == leader);
        let partitions: Vec<_> = led
            .map(|(index, _)| ListOffsetsPartition {
                partition_index: *index,
                timestamp,
                ..Default::default()
            })
            .collect();
        (!partitions.is_empty()).then(|| ListOffsetsTopic { name: topic.name.to_string(), partitions })
    });
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level,
        topics: topics.collect(),
        ..Default::default()
    };
    let mut offsets = HashMap::new();
    for topic in connection.send(request).await?.topics {
        let Some(id) = image.topics.by_name(&topic.name).map(|topic| topic.id) else { continue };
        let found = topic.partitions.iter().filter(|it| it.error_code.is_ok() && it.offset >= 0);
        offsets.extend(found.map(|partition| ((id, partition.partition_index), partition.offset)));
    }
    Ok(offsets)
}
