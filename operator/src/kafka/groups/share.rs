//! Observes many share groups (KIP-932) with few requests, and sets their start offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;
use millrace_client::{
    Admin, ClientError, CommittedOffset, ConfigResource, DescribeConfigsOptions, ResourceKind,
    ShareGroupOffsets, Target, TopicPartition,
};
use millrace_metadata::config::DEAD_LETTER_ENABLE;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequest;
use millrace_protocol::messages::group_topics::GroupTopic;

use super::observation::{
    DeadLetterTopic, GroupObservation, GroupQuery, ShareState, ShareSupport, StartedJobs,
};
use super::{Descriptions, Found, PartitionCounts, found, ids, observation, result_of};
use crate::kafka::configs::Configs;
use crate::kafka::topics::{self, single_result};

const SHARE_VERSION: &str = "share.version";
/// The level of [`SHARE_VERSION`] that has dead letters.
const DEAD_LETTERS_LEVEL: i16 = 2;
const MEMBERS_MAX: &str = "group.share.max.size";
const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const DEAD_LETTER_AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
/// The client id with which a broker joins a queue for its HTTP workers.
const HTTP_CLIENT: &str = "http";
/// All brokers are asked for lost and started jobs, and one that hangs must not delay the poll for long.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(2);

/// The responses for all share groups of one poll.
#[derive(Default)]
pub(super) struct ShareGroups {
    level: i16,
    broker_configs: BTreeMap<String, String>,
    groups: Descriptions,
    offsets: BTreeMap<String, Result<ShareGroupOffsets, ClientError>>,
    /// `None` for a topic that does not exist.
    dead_letter_topics: BTreeMap<String, Result<Option<Configs>, ClientError>>,
    endangered: BTreeMap<String, Vec<GroupTopic>>,
    started_jobs: Option<BTreeMap<String, StartedJobs>>,
}

impl ShareGroups {
    /// Sends no request unless there is a query for a share group.
    pub(super) async fn read(admin: &Admin, queries: &[GroupQuery]) -> Result<Self, ClientError> {
        let ids = ids(queries, |query| query.is_share);
        if ids.is_empty() {
            return Ok(Self::default());
        }
        let (features, _) = admin.describe_features().await?;
        let level = features.iter().find(|it| it.name == SHARE_VERSION).map_or(0, |it| it.level);
        if level == 0 {
            return Ok(Self::default());
        }
        let targets = BTreeSet::from_iter(queries.iter().filter_map(|query| query.dead_letter_topic.clone()));
        let (broker_configs, groups, offsets, dead_letter_topics, endangered, started_jobs) = tokio::join!(
            broker_configs(admin),
            admin.describe_share_groups(ids.clone()),
            // For all partitions, because Kafka reports a named partition in the same way whether it has no state or its
            // coordinator is unavailable.
            admin.describe_share_group_offsets(ids.clone()),
            topics::configs(admin, Vec::from_iter(targets)),
            endangered_topics(admin, ids),
            tokio::time::timeout(REPORTS_TIMEOUT, started_jobs(admin))
        );
        let groups = groups.into_iter().map(|(id, group)| (id, found(group.map(|it| it.description))));
        Ok(Self {
            level,
            broker_configs: broker_configs?,
            groups: groups.collect(),
            offsets: offsets.into_iter().collect(),
            dead_letter_topics,
            endangered,
            started_jobs: started_jobs.ok().flatten(),
        })
    }

    pub(super) fn observation(
        &self,
        query: &GroupQuery,
        counts: &PartitionCounts,
    ) -> Result<GroupObservation, ClientError> {
        let (group, offsets): (Found, ShareGroupOffsets) = match self.level {
            0 => Default::default(),
            _ => (result_of(&self.groups, &query.group)?, result_of(&self.offsets, &query.group)?),
        };
        let starts = offsets.iter().map(|(partition, offset)| {
            (partition.clone(), offset.clone().map(|offset| offset.start_offset.map(CommittedOffset::at)))
        });
        let started_jobs =
            self.started_jobs.as_ref().map(|jobs| jobs.get(&query.group).copied().unwrap_or_default());
        let members = group.description().map_or(&[][..], |group| &group.members);
        // A broker leaves the group while all of its HTTP workers run a job.
        let has_http_workers = members.iter().any(|member| member.client_id == HTTP_CLIENT)
            || members.is_empty() && started_jobs.is_some_and(|jobs| jobs.running > 0);

        let mut seen = observation(query, group, starts.collect(), counts);
        for (partition, position) in &mut seen.positions {
            position.share = Some(match offsets.get(partition) {
                Some(offset) => ShareState::Exists(offset.as_ref().ok().and_then(|offset| offset.lag)),
                None => ShareState::Missing,
            });
        }
        seen.topics = self.endangered.get(&query.group).cloned();
        seen.share = Some(ShareSupport {
            is_enabled: self.level > 0,
            members_max: self.broker_configs.get(MEMBERS_MAX).and_then(|value| value.parse().ok()),
            has_dead_letters: self.level >= DEAD_LETTERS_LEVEL,
            dead_letter_prefix: self.broker_configs.get(DEAD_LETTER_PREFIX).cloned().unwrap_or_default(),
            dead_letters: query
                .dead_letter_topic
                .as_deref()
                .map(|name| self.dead_letters(name))
                .transpose()?,
            started_jobs,
            has_http_workers,
        });
        Ok(seen)
    }

    fn dead_letters(&self, topic: &str) -> Result<DeadLetterTopic, ClientError> {
        if self.level < DEAD_LETTERS_LEVEL {
            return Ok(DeadLetterTopic::Unsupported);
        }
        if let Some(prefix) = self.broker_configs.get(DEAD_LETTER_PREFIX).filter(|it| !topic.starts_with(*it))
        {
            return Ok(DeadLetterTopic::WrongPrefix(prefix.clone()));
        }
        let is_on = |value: Option<&String>| value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        Ok(match result_of(&self.dead_letter_topics, topic)? {
            Some(configs) if is_on(configs.get(DEAD_LETTER_ENABLE).and_then(|it| it.value.as_ref())) => {
                DeadLetterTopic::Ready
            }
            Some(_) => DeadLetterTopic::NotEnabled,
            None if is_on(self.broker_configs.get(DEAD_LETTER_AUTO_CREATE)) => DeadLetterTopic::Ready,
            None => DeadLetterTopic::NotFound,
        })
    }
}

/// By queue: the topics with jobs at risk, which its coordinator knows, or with jobs that their leaders have found deleted in the
/// last day. Kafka reports neither.
async fn endangered_topics(admin: &Admin, ids: Vec<String>) -> BTreeMap<String, Vec<GroupTopic>> {
    let all_brokers = admin.within(REPORTS_TIMEOUT);
    let (risks, problems) = tokio::join!(admin.list_group_topics(ids), all_brokers.list_queue_problems());
    let risks = risks.into_iter().flatten().filter_map(|(id, topics)| Some((id, topics.ok()??)));
    let mut queues = BTreeMap::from_iter(risks.filter(|(_, topics)| !topics.is_empty()));

    for loss in problems.into_iter().flatten().filter(|problem| problem.lost_records > 0) {
        let topics = queues.entry(loss.group_id).or_default();
        let at = topics.iter().position(|topic| topic.name == loss.topic).unwrap_or_else(|| {
            topics.push(GroupTopic { name: loss.topic, ..GroupTopic::default() });
            topics.len() - 1
        });
        topics[at].lost_records += loss.lost_records;
        topics[at].lost_timestamp_ms = topics[at].lost_timestamp_ms.max(loss.lost_timestamp_ms);
    }
    // The brokers answer in any order, and a settled status must not change.
    queues.values_mut().for_each(|topics| topics.sort_by(|one, other| one.name.cmp(&other.name)));
    queues
}

/// By queue. `None` unless all brokers report them, which Kafka does not.
async fn started_jobs(admin: &Admin) -> Option<BTreeMap<String, StartedJobs>> {
    let brokers = admin.describe_cluster().await.ok()?.brokers;
    let request = DescribeShareGroupOffsetsRequest { include_jobs: true, ..Default::default() };
    let requests =
        brokers.iter().map(|broker| admin.client().send(Target::Broker(broker.id), request.clone()));
    let reports = try_join_all(requests).await.ok()?;

    let mut queues = BTreeMap::<String, StartedJobs>::new();
    for jobs in reports.iter().flat_map(|report| &report.active_jobs) {
        let sum = queues.entry(jobs.group_id.clone()).or_default();
        (sum.running, sum.retrying) = (sum.running + jobs.running, sum.retrying + jobs.retrying);
    }
    reports.iter().all(|report| report.has_jobs).then_some(queues)
}

/// The configs of a random broker, so that one that does not respond delays only some polls. Empty without the permission.
async fn broker_configs(admin: &Admin) -> Result<BTreeMap<String, String>, ClientError> {
    let Some(broker) = fastrand::choice(admin.describe_cluster().await?.brokers) else {
        return Ok(BTreeMap::new());
    };
    let resource = ConfigResource { kind: ResourceKind::Broker, name: broker.id.to_string() };
    match single_result(admin.describe_configs(vec![resource], DescribeConfigsOptions::default()).await?) {
        Ok(entries) => Ok(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect()),
        Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// Sets the start offsets of a share group without members. Returns the first error.
pub(crate) async fn set_start_offsets(
    admin: &Admin,
    group: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), ClientError> {
    let results = admin.alter_share_group_offsets(group, Vec::from_iter(offsets.clone())).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}
