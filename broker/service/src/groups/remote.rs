//! Reads groups from another broker that coordinates them, with this broker's login.

use std::collections::HashMap;
use std::sync::Arc;

use millrace_client::net::Connection;
use millrace_protocol::ErrorCode;
use millrace_protocol::groups::GroupKind;
use millrace_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use millrace_protocol::messages::describe_groups::DescribeGroupsRequest;
use millrace_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use millrace_protocol::messages::list_groups::{ListGroupsRequest, ListedGroup};
use millrace_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use millrace_protocol::messages::share_group_describe::ShareGroupDescribeRequest;

use super::{Commit, Description, Group};
use crate::groups::lag::queues;

pub(crate) fn is_queue(group: &ListedGroup) -> bool {
    GroupKind::from_name(&group.group_type) == Some(GroupKind::Share)
}

/// Reads one group. Only ListGroups tells its kind.
pub(super) async fn find(connection: &Connection, id: &str) -> anyhow::Result<Result<Group, ErrorCode>> {
    let mut listed = connection.send(ListGroupsRequest::default()).await?;
    listed.groups.retain(|group| group.group_id == id);
    let missing = if listed.error_code.is_ok() { ErrorCode::GROUP_ID_NOT_FOUND } else { listed.error_code };
    Ok(read(connection, &listed.groups).await?.pop().unwrap_or(Err(missing)))
}

/// Reads groups of which either all or none are share groups.
pub(crate) async fn read(
    connection: &Connection,
    listed: &[ListedGroup],
) -> anyhow::Result<Vec<Result<Group, ErrorCode>>> {
    let Some(first) = listed.first() else { return Ok(Vec::new()) };
    let described = describe(connection, listed).await?;
    let mut offsets = if is_queue(first) {
        start_offsets(connection, listed).await?
    } else {
        committed_offsets(connection, listed).await?
    };
    let groups = described.into_iter().filter_map(|description| {
        let (offsets_error, commits) = offsets.remove(description.names()[0])?;
        let error = [description.error_code(), offsets_error].into_iter().find(|code| code.is_err());
        Some(error.map_or(Ok(Group { description, commits }), Err))
    });
    Ok(groups.collect())
}

/// The error and the offsets of each group.
type GroupOffsets = HashMap<String, (ErrorCode, Vec<Commit>)>;

async fn committed_offsets(connection: &Connection, listed: &[ListedGroup]) -> anyhow::Result<GroupOffsets> {
    let groups = listed.iter().map(|group| OffsetFetchRequestGroup {
        group_id: group.group_id.clone(),
        topics: None,
        ..Default::default()
    });
    let request = OffsetFetchRequest {
        groups: groups.collect(),
        only_commits: true,
        include_commit_times: true,
        ..Default::default()
    };
    let groups = connection.send(request).await?.groups.into_iter().map(|group| {
        let mut commits = Vec::new();
        for topic in group.topics {
            let name = Arc::<str>::from(topic.name);
            let committed = topic.partitions.into_iter().filter(|it| it.committed_offset >= 0);
            commits.extend(committed.map(|partition| Commit {
                topic: Arc::clone(&name),
                index: partition.partition_index,
                offset: partition.committed_offset,
                time_ms: Some(partition.commit_timestamp).filter(|time_ms| *time_ms > 0),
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
    let request = DescribeShareGroupOffsetsRequest { groups: groups.collect(), ..Default::default() };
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
