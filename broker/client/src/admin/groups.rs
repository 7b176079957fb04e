//! Groups: list, describe, delete.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use futures_util::future::join_all;
use millrace_protocol::messages::consumer_group_describe::{self, ConsumerGroupDescribeRequest};
use millrace_protocol::messages::delete_groups::DeleteGroupsRequest;
use millrace_protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribedGroup, DescribedGroupMember,
};
use millrace_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use millrace_protocol::{ApiKey, ErrorCode, Request};

use super::types::{
    GroupDescription, GroupDetails, GroupEpochs, GroupListing, GroupListings, GroupMember, ListGroupsOptions,
    MemberEpoch, ResultsByKey,
};
use super::{Admin, in_request_order};
use crate::client::{CoordinatorType, Target};
use crate::cluster::{BrokerNode, TopicScope};
use crate::error::ClientError;
use crate::group_protocol::{decode_assignment, decode_subscription};
use crate::topic_partition::{TopicPartition, by_partition};

impl Admin {
    /// The groups of all brokers.
    ///
    /// # Errors
    /// If no broker is reachable. Errors of a broker are in the result.
    pub async fn list_groups(&self, options: ListGroupsOptions) -> Result<GroupListings, ClientError> {
        let call = self.with_deadline();
        let cluster = call.metadata(TopicScope::None).await?;
        let requests = cluster.brokers.keys().map(async |broker| {
            let build_request = |version: i16| ListGroupsRequest {
                // Old brokers do not support filters, so the response is filtered below.
                states_filter: if version >= 4 { options.states.clone() } else { Vec::new() },
                types_filter: if version >= 5 { options.types.clone() } else { Vec::new() },
            };
            let read = |response: ListGroupsResponse| {
                ClientError::check(ApiKey::ListGroups, response.error_code, format!("broker {broker}"))?;
                Ok(response.groups)
            };
            call.send(Target::Broker(*broker), build_request, read).await
        });
        let matches = |filter: &[String], actual: &str| {
            let mut names = filter.iter();
            filter.is_empty() || actual.is_empty() || names.any(|name| name.eq_ignore_ascii_case(actual))
        };
        let (mut groups, mut errors) = (BTreeMap::new(), Vec::new());
        for response in join_all(requests).await {
            match response {
                Ok(listed) => groups.extend(listed.into_iter().filter_map(|group| {
                    let is_selected = matches(&options.states, &group.group_state)
                        && matches(&options.types, &group.group_type);
                    let listing = GroupListing {
                        group: group.group_id.clone(),
                        protocol_type: group.protocol_type,
                        state: group.group_state,
                        kind: group.group_type,
                    };
                    is_selected.then_some((group.group_id, listing))
                })),
                Err(error) => errors.push(error),
            }
        }
        Ok(GroupListings { groups: groups.into_values().collect(), errors })
    }

    /// Groups of both protocols with their members. An unknown group has the state `Dead`, or the error
    /// GROUP_ID_NOT_FOUND from newer brokers (KIP-1043).
    ///
    /// # Errors
    /// None. Errors of a group are in its result.
    pub async fn describe_groups(
        &self,
        groups: Vec<String>,
    ) -> Result<ResultsByKey<String, GroupDescription>, ClientError> {
        let described = self.describe_group_details(groups).await.into_iter();
        Ok(described.map(|(group, details)| (group, details.map(|details| details.description))).collect())
    }

    /// Like [`Admin::describe_groups`], with the type, the epochs and the target assignments.
    pub async fn describe_group_details(&self, groups: Vec<String>) -> ResultsByKey<String, GroupDetails> {
        // Each step has its own time limit, or one silent coordinator would leave none for the classic groups of the others.
        let call = self.within(self.limit());
        let mut results: HashMap<_, _> =
            HashMap::from_iter(call.describe_consumer_groups(groups.clone()).await);
        let (mut classic, mut not_found) = (Vec::new(), HashSet::new());
        for (group, result) in &results {
            let Err(error) = result else { continue };
            if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) {
                not_found.insert(group.clone());
            } else if !error.is_unsupported() {
                continue;
            }
            classic.push(group.clone());
        }
        for (group, result) in call.describe_classic_groups(classic).await {
            let is_missing = match &result {
                Ok(details) => details.description.state == "Dead",
                Err(error) => error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND),
            };
            if !is_missing {
                not_found.remove(&group);
            }
            results.insert(group, result);
        }
        // A group that changed its protocol between the two requests was missing in both responses.
        let converted = call.describe_consumer_groups(Vec::from_iter(not_found)).await;
        results.extend(converted.into_iter().filter(|(_, result)| result.is_ok()));
        in_request_order(groups, results)
    }

    async fn describe_consumer_groups(&self, groups: Vec<String>) -> ResultsByKey<String, GroupDetails> {
        let build_request = |groups: &[(String, ())], _| ConsumerGroupDescribeRequest {
            group_ids: groups.iter().map(|(group, ())| group.clone()).collect(),
            include_authorized_operations: false,
        };
        self.send_to_coordinators(CoordinatorType::Group, groups, 0, build_request, |broker, response| {
            let groups = response.groups.into_iter();
            groups.map(|group| (group.group_id.clone(), consumer_group(group, self.node(broker)))).collect()
        })
        .await
    }

    async fn describe_classic_groups(&self, groups: Vec<String>) -> ResultsByKey<String, GroupDetails> {
        let build_request = |groups: &[(String, ())], _| DescribeGroupsRequest {
            groups: groups.iter().map(|(group, ())| group.clone()).collect(),
            include_authorized_operations: false,
        };
        self.send_to_coordinators(CoordinatorType::Group, groups, 0, build_request, |broker, response| {
            let groups = response.groups.into_iter();
            groups.map(|group| (group.group_id.clone(), classic_group(group, self.node(broker)))).collect()
        })
        .await
    }

    pub(super) fn node(&self, id: i32) -> BrokerNode {
        let known = self.client.cluster().brokers.get(&id).cloned();
        known.unwrap_or(BrokerNode { id, host: String::new(), port: 0, rack: None })
    }

    /// Deletes empty groups.
    ///
    /// # Errors
    /// None. Errors of a group are in its result.
    pub async fn delete_groups(&self, groups: Vec<String>) -> Result<ResultsByKey<String, ()>, ClientError> {
        let build_request = |groups: &[(String, ())], _| DeleteGroupsRequest {
            groups_names: groups.iter().map(|(group, ())| group.clone()).collect(),
        };
        let deleted =
            self.send_to_coordinators(CoordinatorType::Group, groups, 0, build_request, |_, response| {
                let results = response.results.into_iter().map(|result| {
                    let checked =
                        ClientError::check(ApiKey::DeleteGroups, result.error_code, &*result.group_id);
                    (result.group_id, checked)
                });
                results.collect()
            });
        Ok(deleted.await)
    }

    /// Sends requests about groups or transactional ids to their coordinators.
    pub(super) async fn send_to_coordinators<R: Request, T>(
        &self,
        kind: CoordinatorType,
        keys: Vec<String>,
        version_min: i16,
        build_request: impl Fn(&[(String, ())], i16) -> R,
        read: impl Fn(i32, R::Response) -> ResultsByKey<String, T>,
    ) -> ResultsByKey<String, T> {
        let locate = async |keys: Vec<String>, is_retry: bool| {
            if is_retry {
                keys.iter().for_each(|key| self.client.forget_coordinator(kind, key));
            }
            let coordinators = self.client.coordinators(kind, &keys).await;
            keys.into_iter().zip(coordinators).collect()
        };
        let keys = keys.into_iter().map(|key| (key, ())).collect();
        self.send_to_brokers(keys, version_min, locate, build_request, read).await
    }
}

fn consumer_group(
    group: consumer_group_describe::DescribedGroup,
    coordinator: BrokerNode,
) -> Result<GroupDetails, ClientError> {
    let api = ApiKey::ConsumerGroupDescribe;
    ClientError::check_with(api, group.error_code, group.error_message, &*group.group_id)?;
    let partitions = |assignment: consumer_group_describe::Assignment| -> Vec<TopicPartition> {
        let topics = assignment.topic_partitions.into_iter().map(|it| (it.topic_name, it.partitions));
        let partitions = by_partition(topics, |number| (number, ())).into_iter();
        Vec::from_iter(partitions.map(|(partition, ())| partition).collect::<BTreeSet<_>>())
    };
    let (mut members, mut member_epochs) = (Vec::new(), BTreeMap::new());
    for member in group.members {
        let epoch = MemberEpoch {
            epoch: member.member_epoch,
            target_assignment: partitions(member.target_assignment),
            is_upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
            subscribed_regex: member.subscribed_topic_regex.filter(|regex| !regex.is_empty()),
        };
        member_epochs.insert(member.member_id.clone(), epoch);
        members.push(GroupMember {
            member_id: member.member_id,
            group_instance_id: member.instance_id,
            client_id: member.client_id,
            host: member.client_host,
            assignment: partitions(member.assignment),
            subscription: member.subscribed_topic_names,
        });
    }
    let description = GroupDescription {
        group: group.group_id,
        state: group.group_state,
        protocol_type: "consumer".to_owned(),
        protocol: group.assignor_name,
        coordinator,
        members,
    };
    let epochs =
        GroupEpochs { group: group.group_epoch, assignment: group.assignment_epoch, members: member_epochs };
    Ok(GroupDetails { description, epochs: Some(epochs) })
}

fn classic_group(group: DescribedGroup, coordinator: BrokerNode) -> Result<GroupDetails, ClientError> {
    let api = ApiKey::DescribeGroups;
    ClientError::check_with(api, group.error_code, group.error_message, &*group.group_id)?;
    let is_consumer = group.protocol_type == "consumer";
    let members = group.members.into_iter();
    let description = GroupDescription {
        group: group.group_id,
        state: group.group_state,
        protocol_type: group.protocol_type,
        protocol: group.protocol_data,
        coordinator,
        members: members.map(|member| described_member(member, is_consumer)).collect(),
    };
    Ok(GroupDetails { description, epochs: None })
}

/// Only the consumer protocol can be decoded. Other metadata is left out.
fn described_member(member: DescribedGroupMember, is_consumer: bool) -> GroupMember {
    let assignment = decode_assignment(member.member_assignment).ok().filter(|_| is_consumer);
    let subscription = decode_subscription(member.member_metadata).ok().filter(|_| is_consumer);
    let topics = subscription.unwrap_or_default().topics;
    GroupMember {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        client_id: member.client_id,
        host: member.client_host,
        assignment: assignment.unwrap_or_default(),
        subscription: topics.iter().map(|topic| topic.to_string()).collect(),
    }
}
