//! Reads the members and commits of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use millrace_client::{Admin, ClientError, CommittedOffset, ListGroupsOptions, Target};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};

use super::shared::Process;
use crate::commands::mirror::requests::Side;

const GROUPS_AT_ONCE: usize = 100;

pub(super) type Commits = BTreeMap<i32, CommittedOffset>;

/// A group in one cluster.
#[derive(Debug, Default)]
pub(super) struct Positions {
    pub(super) has_members: bool,
    /// The mirrored topics in which it has commits, or which its members read.
    pub(super) topics: BTreeMap<Arc<str>, Commits>,
}

/// The groups that read mirrored topics at the source, or have done so.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The source's and the target's side of each group for which both are known.
    pub(super) known: BTreeMap<String, (Positions, Positions)>,
    /// Why groups may be missing.
    pub(super) problem: Option<String>,
}

impl Groups {
    /// Asks for the `remembered` groups by name, because a list lacks the groups of a broker that is down.
    pub(super) async fn read(process: &Process, remembered: &BTreeSet<String>) -> Self {
        let mut groups = Self::default();
        let mut names = remembered.clone();
        let mut running = BTreeSet::<String>::new();
        let listed = process.source.list_groups(ListGroupsOptions::default()).await.and_then(|listings| {
            for group in listings.groups.into_iter().filter(|group| !group.is_share()) {
                // Only the list shows that a group of Kafka Streams' own protocol has members.
                if !["", "Empty", "Dead"].contains(&group.state.as_str()) {
                    running.insert(group.group.clone());
                }
                names.insert(group.group);
            }
            listings.errors.into_iter().next().map_or(Ok(()), Err)
        });
        groups.problem = listed
            .err()
            .map(|error| format!("not all groups are known {}", Side::Source.failure("", error).message));

        let mut sources = BTreeMap::<String, Positions>::new();
        for (name, result) in positions(process, &process.source, Vec::from_iter(names)).await {
            match result {
                Ok(source) if source.topics.is_empty() && !remembered.contains(&name) => {}
                Ok(mut source) => {
                    source.has_members |= running.contains(&name);
                    sources.insert(name, source);
                }
                // A login with Describe on the cluster lists the groups of all other teams, too.
                Err(error)
                    if error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED)
                        && !remembered.contains(&name) =>
                {
                    process.warn(
                        "hidden groups",
                        &format!("a group is left out: {}", Side::Source.failure(&name, error).message),
                    );
                }
                Err(error) => groups.problem = Some(Side::Source.failure(&name, error).message),
            }
        }

        let idle = Vec::from_iter(
            sources.iter().filter(|(_, source)| !source.has_members).map(|(name, _)| name.clone()),
        );
        for names in idle.chunks(GROUPS_AT_ONCE) {
            let answers = join_all(names.iter().map(|name| has_pending_commit(&process.source, name))).await;
            for (name, answer) in names.iter().zip(answers) {
                match answer {
                    Some(is_pending) => {
                        sources.entry(name.clone()).and_modify(|source| source.has_members = is_pending);
                    }
                    None => {
                        sources.remove(name);
                        groups.problem =
                            Some(format!("the source's coordinator of the group '{name}' does not answer"));
                    }
                }
            }
        }

        for (name, result) in positions(process, &process.target, sources.keys().cloned().collect()).await {
            match result {
                Ok(target) => {
                    groups.known.extend(sources.remove(&name).map(|source| (name, (source, target))))
                }
                Err(error) => groups.problem = Some(Side::Target.failure(&name, error).message),
            }
        }
        groups
    }
}

/// Whether a transaction has a commit that the coordinator does not show yet (KIP-447). Its producer may already have ended.
async fn has_pending_commit(admin: &Admin, group: &str) -> Option<bool> {
    let request = |version: i16| {
        let mut request = OffsetFetchRequest { require_stable: version >= 7, ..Default::default() };
        if version >= 8 {
            request.groups.push(OffsetFetchRequestGroup { group_id: group.to_owned(), ..Default::default() });
        } else {
            request.group_id = group.to_owned();
            request.topics = None;
        }
        request
    };
    let response = admin.client().send_with(Target::Coordinator(group.to_owned()), request);
    let response = tokio::time::timeout(admin.limit(), response).await.ok()?.ok()?;

    let code = response.groups.first().map_or(response.error_code, |group| group.error_code);
    let old =
        response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code);
    let new = response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
    let is_pending = old
        .chain(new.map(|partition| partition.error_code))
        .any(|code| code == ErrorCode::UNSTABLE_OFFSET_COMMIT);
    matches!(code, ErrorCode::NONE | ErrorCode::GROUP_ID_NOT_FOUND).then_some(is_pending)
}

/// Asks for few groups at a time, because the answers also have their commits in all other topics.
async fn positions(
    process: &Process,
    admin: &Admin,
    names: Vec<String>,
) -> BTreeMap<String, Result<Positions, ClientError>> {
    let mut groups = BTreeMap::new();
    for names in names.chunks(GROUPS_AT_ONCE) {
        groups.append(&mut read_positions(process, admin, names.to_vec()).await);
    }
    groups
}

/// Reads the members first, so that the commits of a group without members are its last ones.
async fn read_positions(
    process: &Process,
    admin: &Admin,
    names: Vec<String>,
) -> BTreeMap<String, Result<Positions, ClientError>> {
    let is_mirrored = |topic: &str| process.mirrors.borrow().contains_key(topic);
    let is_missing = |error: &ClientError| error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND);

    let mut groups = BTreeMap::new();
    for (name, details) in admin.describe_group_details(names).await {
        let positions = match details.map(|details| details.description.members) {
            Ok(members) => {
                let subscribed = members.iter().flat_map(|member| &member.subscription).map(String::as_str);
                let assigned =
                    members.iter().flat_map(|member| &member.assignment).map(|partition| &*partition.topic);
                let topics = subscribed.chain(assigned).filter(|topic| is_mirrored(topic));
                let topics = topics.map(|topic| (Arc::from(topic), Commits::new())).collect();
                Ok(Positions { has_members: !members.is_empty(), topics })
            }
            // A member reads a topic that the login may not describe (KAFKA-18813).
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                Ok(Positions { has_members: true, ..Positions::default() })
            }
            Err(error) if is_missing(&error) => Ok(Positions::default()),
            Err(error) => Err(error),
        };
        groups.insert(name, positions);
    }

    let described = groups.iter().filter(|(_, positions)| positions.is_ok()).map(|(name, _)| name.clone());
    for (name, offsets) in admin.list_offsets_of_groups(described.collect()).await.unwrap_or_default() {
        let Some(Ok(positions)) = groups.get_mut(&name) else { continue };
        let added = offsets.and_then(|offsets| {
            for (partition, commit) in
                offsets.into_iter().filter(|(partition, _)| is_mirrored(&partition.topic))
            {
                if let Some(commit) = commit? {
                    positions.topics.entry(partition.topic).or_default().insert(partition.partition, commit);
                }
            }
            Ok(())
        });
        if let Some(error) = added.err().filter(|error| !is_missing(error)) {
            groups.insert(name, Err(error));
        }
    }
    groups
}
