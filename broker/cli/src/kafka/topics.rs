//! `kafka-topics`: creates, deletes, describes, lists and alters topics.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Parser};
use millrace_client::{
    Client, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigsOptions, NewPartitions, NewTopic,
    PartitionView, ResourceKind, Target, TopicPartition, TopicView,
};
use millrace_protocol::messages::describe_topic_partitions as dtp;
use millrace_protocol::{ApiKey, ErrorCode, Uuid};

use super::{ClientArgs, topic_pattern};
use crate::cluster::replication::fault_tolerance;
use crate::session::Session;
use crate::session::properties::key_value;
use crate::terminal::failure::Failure;
use crate::terminal::io::Io;

/// Create, delete, describe, list or alter topics
#[derive(Debug, Parser)]
#[command(name = "kafka-topics", version, arg_required_else_help = true)]
pub(super) struct TopicsArgs {
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    action: Action,
    /// Topic name; for existing topics a comma-separated list of regular expressions
    #[arg(long)]
    topic: Option<String>,
    /// Topic id, instead of --topic
    #[arg(long, value_name = "ID", requires = "describe")]
    topic_id: Option<Uuid>,
    #[command(flatten)]
    layout: Layout,
    #[command(flatten)]
    filters: Filters,
    /// Succeed if the topic does not exist
    #[arg(long, conflicts_with_all = ["create", "list"])]
    if_exists: bool,
    /// Succeed if the topic exists already
    #[arg(long, requires = "create")]
    if_not_exists: bool,
    /// Exclude internal topics such as __consumer_offsets
    #[arg(long, conflicts_with_all = ["create", "alter", "delete"])]
    exclude_internal: bool,
    /// Maximum number of partitions in one response of the broker
    #[arg(long, value_name = "N", default_value_t = 2000, hide = true)]
    partition_size_limit_per_response: i32,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Action {
    /// List topics
    #[arg(long)]
    list: bool,
    /// Create a topic
    #[arg(long, requires = "topic")]
    create: bool,
    /// Delete topics
    #[arg(long, requires = "topic")]
    delete: bool,
    /// Change the number of partitions
    #[arg(long, requires_all = ["topic", "partitions"], conflicts_with = "config")]
    alter: bool,
    /// Describe topics and their partitions
    #[arg(long)]
    describe: bool,
}

/// Partitions and settings for `--create` and `--alter`.
#[derive(Debug, Args)]
struct Layout {
    /// Number of partitions (default: the broker's num.partitions)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    #[arg(allow_negative_numbers = true, conflicts_with_all = ["list", "describe", "delete"])]
    partitions: Option<i32>,
    /// Replication factor (default: the broker's default.replication.factor)
    #[arg(long, value_name = "N", requires = "create", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Broker ids of the replicas of each partition, such as 1:2,2:3
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = broker_ids)]
    #[arg(conflicts_with_all = ["list", "describe", "delete", "replication_factor"])]
    replica_assignment: Vec<std::vec::Vec<i32>>,
    /// Topic setting; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value, requires = "create")]
    config: Vec<(String, String)>,
    /// Has no effect since Kafka 4.0
    #[arg(long, hide = true)]
    delete_config: Vec<String>,
}

/// Conditions for `--describe`.
#[derive(Debug, Args)]
#[group(multiple = true)]
struct Filters {
    /// Only partitions with too few in-sync replicas
    #[arg(long, requires = "describe")]
    under_replicated_partitions: bool,
    /// Only partitions whose leader is not available
    #[arg(long, requires = "describe")]
    unavailable_partitions: bool,
    /// Only partitions with fewer in-sync replicas than min.insync.replicas
    #[arg(long, requires = "describe")]
    under_min_isr_partitions: bool,
    /// Only partitions with exactly min.insync.replicas in-sync replicas
    #[arg(long, requires = "describe")]
    at_min_isr_partitions: bool,
    /// Only topics with their own settings, without partitions
    #[arg(long, requires = "describe", conflicts_with_all = [
        "under_replicated_partitions", "unavailable_partitions", "under_min_isr_partitions",
        "at_min_isr_partitions",
    ])]
    topics_with_overrides: bool,
}

pub(super) async fn run(args: TopicsArgs, io: &mut Io) -> Result<(), Failure> {
    if !args.layout.delete_config.is_empty() {
        io.error_line("warning: --delete-config has no effect; use kafka-configs");
    }
    if args.action.create && args.layout.partitions.is_some() && !args.layout.replica_assignment.is_empty() {
        return Err(Failure::usage("--replica-assignment cannot be combined with --partitions"));
    }
    let session = args.client.connect(io).await?;
    if args.action.create {
        return create(&session, &args, io).await;
    }
    let names = matching_topics(&session, &args).await?;
    if args.action.list {
        io.lines(&names.join("\n"));
        return Ok(());
    }
    if names.is_empty() {
        let topic = args.topic.filter(|_| !args.if_exists);
        return topic.map_or(Ok(()), |topic| Err(Failure::new(format!("no topic matches '{topic}'"))));
    }
    if args.action.describe {
        describe(&session, &args, &names, io).await
    } else if args.action.alter {
        add_partitions(&session, &args, names).await
    } else {
        let results = session.admin().delete_topics(names).await?;
        results.into_iter().try_for_each(|(_, result)| Ok(result?))
    }
}

async fn matching_topics(session: &Session, args: &TopicsArgs) -> Result<Vec<String>, Failure> {
    let pattern = args.topic.as_deref().map(topic_pattern).transpose().map_err(Failure::usage)?;
    let mut topics = session.admin().list_topics().await?;
    topics.retain(|topic| match (args.topic_id, &pattern) {
        (Some(id), _) => topic.id == id,
        (None, Some(pattern)) => pattern.is_match(&topic.name),
        (None, None) => true,
    });
    topics.retain(|topic| !(args.exclude_internal && topic.is_internal));
    if topics.is_empty()
        && !args.if_exists
        && let Some(id) = args.topic_id
    {
        return Err(Failure::new(format!("there is no topic with the id {id}")));
    }
    let mut names: Vec<String> = topics.into_iter().map(|topic| topic.name).collect();
    names.sort();
    Ok(names)
}

async fn create(session: &Session, args: &TopicsArgs, io: &mut Io) -> Result<(), Failure> {
    let name = args.topic.clone().unwrap_or_default();
    let topic = NewTopic {
        name: name.clone(),
        num_partitions: args.layout.partitions,
        replication_factor: args.layout.replication_factor,
        assignments: args.layout.replica_assignment.clone(),
        configs: args.layout.config.clone(),
    };
    for (_, result) in session.admin().create_topics(vec![topic], false).await? {
        match result {
            Ok(created) => {
                io.line(format!("Created topic {name}."));
                if let Some(warning) = fault_tolerance(&name, &created) {
                    io.error_line(format!("warning: {warning}"));
                }
            }
            Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

async fn add_partitions(session: &Session, args: &TopicsArgs, names: Vec<String>) -> Result<(), Failure> {
    let assignment = &args.layout.replica_assignment;
    let mut changes = Vec::with_capacity(names.len());
    for (_, topic) in session.admin().describe_topics(names).await? {
        let topic = topic?;
        // The assignment lists all partitions, the request only the new ones.
        let new: Vec<Vec<i32>> = assignment.iter().skip(topic.partitions.len()).cloned().collect();
        changes.push(NewPartitions {
            topic: topic.name.to_string(),
            total_count: args.layout.partitions.unwrap_or(0),
            assignments: (!assignment.is_empty()).then_some(new),
        });
    }
    let results = session.admin().create_partitions(changes, false).await?;
    results.into_iter().try_for_each(|(_, result)| Ok(result?))
}

fn broker_ids(text: &str) -> Result<Vec<i32>, String> {
    let ids = text.split(':').map(|id| id.trim().parse());
    ids.collect::<Result<_, _>>().map_err(|_| "use broker ids, such as 1:2,2:3".to_owned())
}

async fn describe(
    session: &Session,
    args: &TopicsArgs,
    names: &[String],
    io: &mut Io,
) -> Result<(), Failure> {
    let resources =
        names.iter().map(|name| ConfigResource { kind: ResourceKind::Topic, name: name.clone() }).collect();
    let options = DescribeConfigsOptions { synonyms: false, documentation: false };
    let settings = session.admin().describe_configs(resources, options).await?;
    let limit = args.partition_size_limit_per_response;
    let eligible_replicas = eligible_replicas(session.client(), names, limit).await?;
    let brokers = session.admin().describe_cluster().await?.brokers;
    let live_brokers: BTreeSet<i32> = brokers.into_iter().map(|broker| broker.id).collect();
    let filters = &args.filters;
    let only_partitions = filters.under_replicated_partitions
        || filters.unavailable_partitions
        || filters.under_min_isr_partitions
        || filters.at_min_isr_partitions;
    let topics = session.admin().describe_topics(names.to_vec()).await?;
    for ((_, topic), (_, settings)) in topics.into_iter().zip(settings) {
        let (topic, settings) = (topic?, settings?);
        let own: Vec<&ConfigEntry> =
            settings.iter().filter(|entry| entry.source != ConfigSource::Default).collect();
        let has_line = !filters.topics_with_overrides || !own.is_empty();
        if has_line && !only_partitions {
            io.line(topic_line(&topic, &own));
        }
        if filters.topics_with_overrides {
            continue;
        }
        let min_isr = settings.iter().find(|entry| entry.name == "min.insync.replicas");
        let min_isr = min_isr.and_then(|entry| entry.value.as_ref()?.parse().ok()).unwrap_or(1);
        for partition in &topic.partitions {
            if !only_partitions || filters.match_partition(partition, min_isr, &live_brokers) {
                let name = TopicPartition::new(&*topic.name, partition.partition);
                io.line(partition_line(&topic.name, partition, eligible_replicas.get(&name)));
            }
        }
    }
    Ok(())
}

impl Filters {
    fn match_partition(
        &self,
        partition: &PartitionView,
        min_isr: usize,
        live_brokers: &BTreeSet<i32>,
    ) -> bool {
        let in_sync = partition.isr.len();
        let has_leader = partition.leader.is_some_and(|leader| live_brokers.contains(&leader));
        (self.under_replicated_partitions && partition.replicas.len() > in_sync)
            || (self.unavailable_partitions && !has_leader)
            || (self.under_min_isr_partitions && (partition.leader.is_none() || in_sync < min_isr))
            || (self.at_min_isr_partitions && in_sync == min_isr)
    }
}

/// Eligible leader replicas (KIP-966) of a partition and the last known ones, if the broker returns them.
type EligibleReplicas = (Option<Vec<i32>>, Option<Vec<i32>>);

async fn eligible_replicas(
    client: &Client,
    topics: &[String],
    partitions_max: i32,
) -> Result<BTreeMap<TopicPartition, EligibleReplicas>, Failure> {
    let mut found = BTreeMap::new();
    if client.api_versions(Target::Any).await?.usable(ApiKey::DescribeTopicPartitions).is_none() {
        return Ok(found);
    }
    let mut cursor = None;
    loop {
        let request = dtp::DescribeTopicPartitionsRequest {
            topics: topics.iter().map(|name| dtp::TopicRequest { name: name.clone() }).collect(),
            response_partition_limit: partitions_max,
            cursor,
        };
        let response = client.send(Target::Any, request).await?;
        for topic in response.topics {
            let name = topic.name.unwrap_or_default();
            for partition in topic.partitions {
                let replicas = (partition.eligible_leader_replicas, partition.last_known_elr);
                found.insert(TopicPartition::new(name.as_str(), partition.partition_index), replicas);
            }
        }
        let Some(next) = response.next_cursor else { return Ok(found) };
        cursor = Some(dtp::DescribeTopicPartitionsRequestCursor {
            topic_name: next.topic_name,
            partition_index: next.partition_index,
        });
    }
}

fn topic_line(topic: &TopicView, settings: &[&ConfigEntry]) -> String {
    let mut settings: Vec<String> = settings
        .iter()
        .map(|entry| format!("{}={}", entry.name, entry.value.as_deref().unwrap_or("null")))
        .collect();
    settings.sort();
    format!(
        "Topic: {}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
        topic.name,
        topic.id,
        topic.partitions.len(),
        topic.partitions.first().map_or(0, |partition| partition.replicas.len()),
        settings.join(",")
    )
}

fn partition_line(topic: &str, partition: &PartitionView, eligible: Option<&EligibleReplicas>) -> String {
    let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let (eligible, last_known) = eligible.cloned().unwrap_or_default();
    let optional = |ids: Option<Vec<i32>>| ids.map_or("N/A".to_owned(), |ids| list(&ids));
    format!(
        "\tTopic: {topic}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}\tElr: {}\tLastKnownElr: {}",
        partition.partition,
        partition.leader.map_or("none".to_owned(), |leader| leader.to_string()),
        list(&partition.replicas),
        list(&partition.isr),
        optional(eligible),
        optional(last_known),
    )
}
