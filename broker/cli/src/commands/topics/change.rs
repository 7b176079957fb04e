//! `millrace topics create`, `alter` and `delete`.

use clap::{Args, value_parser};
use millrace_client::{Growth, GrowthError, NewTopic, TopicView, Waiver, has_leaders, units};
use millrace_protocol::ErrorCode;
use serde_json::json;

use crate::cluster::replication::fault_tolerance;
use crate::session::properties::key_value;
use crate::session::{Session, completion};
use crate::terminal::failure::Failure;
use crate::terminal::screen::{Screen, show_changes};

#[derive(Debug, Clone, Args)]
pub(super) struct CreateArgs {
    /// Names of the new topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions (default: the broker's num.partitions)
    #[arg(short, long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replication factor (default: the broker's default.replication.factor)
    #[arg(short, long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    #[arg(alias = "replication-factor")]
    replicas: Option<i16>,
    /// Topic setting, such as retention.ms=7d; can be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = setting)]
    configs: Vec<(String, String)>,
    /// Broker ids of each partition's replicas: 1,2/2,3 creates two partitions
    #[arg(long, value_name = "IDS/IDS/...", value_delimiter = '/', value_parser = broker_ids)]
    #[arg(conflicts_with_all = ["partitions", "replicas"])]
    assign: Vec<std::vec::Vec<i32>>,
    /// Succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without applying it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Clone, Args)]
pub(super) struct AlterArgs {
    /// Topic name
    #[arg(add = completion::topics())]
    topic: String,
    /// New total number of partitions
    #[arg(short, long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: i32,
    /// Grow a topic with keys, although the records of a key can then be read out of order, or miss their partner in a join
    #[arg(long)]
    allow_reordering: bool,
    /// Validate the request without applying it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Clone, Args)]
pub(super) struct DeleteArgs {
    /// Names of the topics
    #[arg(add = completion::topics(), required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Succeed if the topic does not exist
    #[arg(long)]
    if_exists: bool,
}

fn setting(text: &str) -> Result<(String, String), String> {
    key_value(text).map(|(key, value)| (key.clone(), units::setting_value(&key, &value)))
}

fn broker_ids(text: &str) -> Result<Vec<i32>, String> {
    let ids = text.split(',').map(|id| id.trim().parse());
    ids.collect::<Result<_, _>>()
        .map_err(|_| "expected broker ids separated by commas, and partitions by slashes: 1,2/2,3".to_owned())
}

pub(super) async fn create(
    session: &Session,
    args: CreateArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let new = |name: &String| NewTopic {
        name: name.clone(),
        num_partitions: args.partitions,
        replication_factor: args.replicas,
        assignments: args.assign.clone(),
        configs: args.configs.clone(),
    };
    let topics = args.topics.iter().map(new).collect();
    let results = session.admin().create_topics(topics, args.dry_run).await?;
    if !args.dry_run {
        let created = results.iter().filter(|(_, result)| result.is_ok()).map(|(topic, _)| topic.clone());
        session.admin().wait_until_visible(&created.collect::<Vec<_>>(), has_leaders).await;
    }
    let created = results.iter().filter_map(|(topic, result)| Some((topic.as_str(), result.as_ref().ok()?)));
    created
        .filter_map(|(topic, created)| fault_tolerance(topic, created))
        .for_each(|warning| screen.warn(warning));
    let results = results.into_iter().map(|(topic, result)| match result {
        Ok(created) => {
            let (partitions, replicas) = (created.num_partitions, created.replication_factor);
            let change = if args.dry_run { "would create" } else { "created" };
            let json =
                json!({ "topic": topic, "change": change, "partitions": partitions, "replicas": replicas });
            // Old brokers do not return the numbers.
            let numbers = if partitions > 0 {
                let partitions = units::plural(partitions.into(), "partition");
                format!(" with {partitions}, {} each", units::plural(replicas.into(), "replica"))
            } else {
                String::new()
            };
            Ok((json, format!("{change} {topic}{numbers}")))
        }
        Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
            Ok((json!({ "topic": topic, "change": "exists" }), format!("{topic} already exists")))
        }
        Err(error) => Err(Failure::with_context(format!("cannot create '{topic}'"), error)),
    });
    show_changes(results, screen)
}

pub(super) async fn alter(
    session: &Session,
    args: AlterArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let AlterArgs { topic, partitions, allow_reordering, dry_run } = args;
    let before = session.topic(&topic).await?.partitions.len();
    let waiver = if allow_reordering { Waiver::OrderAndJoins } else { Waiver::None };
    let growth = Growth { topic: topic.clone(), partitions, waiver, ..Growth::default() };
    let context =
        format!("cannot change the number of partitions of '{topic}' from {before} to {partitions}");
    let waived = session.admin().grow_topic(&growth, dry_run).await.map_err(|error| match error {
        GrowthError::Refused(refusal) => {
            Failure::new(format!("{context}: {refusal} ({})", refusal.reason.name()))
                .hint(refusal.reason.advice("pass --allow-reordering"))
        }
        GrowthError::Client(error) => {
            // The usual hint is about removing partitions.
            let has_hint =
                error.code() != Some(ErrorCode::INVALID_PARTITIONS) || partitions as usize <= before;
            let failure = Failure::with_context(&context, error);
            Failure { hint: failure.hint.filter(|_| has_hint), ..failure }
        }
    })?;

    if !dry_run {
        let has_grown = |topic: Option<&TopicView>| {
            topic.is_some_and(|topic| topic.partitions.len() >= partitions as usize)
        };
        session.admin().wait_until_visible(std::slice::from_ref(&topic), has_grown).await;
    }
    let (change, verb) = if dry_run { ("would grow", "would have") } else { ("grew", "now has") };
    let line = format!("{topic} {verb} {}", units::plural(partitions.into(), "partition"));
    let json = json!({ "topic": topic, "change": change, "partitions": partitions });
    show_changes([Ok((json, line))], screen)?;
    screen.io().flush();

    if let Some(waived) = waived {
        screen.warn(waived.message);
    }
    Ok(())
}

pub(super) async fn delete(
    session: &Session,
    args: DeleteArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    // Reports an unknown topic before it asks for confirmation.
    let mut topics = Vec::new();
    for (name, found) in session.admin().describe_topics(args.topics).await? {
        match found {
            Ok(_) => topics.push(name),
            Err(error) if args.if_exists && error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
            Err(error) => return Err(session.topic_error(&name, error).await),
        }
    }
    if topics.is_empty() {
        return show_changes([], screen);
    }
    screen.confirm(&format!("delete {} and all records?", topics.join(", ")), args.yes)?;
    let results = session.admin().delete_topics(topics).await?;
    let deleted = results.iter().filter(|(_, result)| result.is_ok()).map(|(topic, _)| topic.clone());
    session.admin().wait_until_visible(&deleted.collect::<Vec<_>>(), |topic| topic.is_none()).await;
    let results = results.into_iter().map(|(topic, result)| match result {
        Ok(()) => Ok((json!({ "topic": topic, "change": "deleted" }), format!("deleted {topic}"))),
        Err(error) => Err(Failure::with_context(format!("cannot delete '{topic}'"), error)),
    });
    show_changes(results, screen)
}
