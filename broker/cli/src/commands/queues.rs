//! `millrace queues create`: a share group that starts at the first job, keeps unfinished jobs, and has dead letters. It checks
//! all changes before it makes the first, and a second run changes nothing. `consume --queue` makes the changes that leave
//! existing topics alone.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, value_parser};
use millrace_client::{NewTopic, ResourceKind, units};
use millrace_metadata::config::queue_setup::{
    Interface, QueueAction, QueuePlan, QueueRequest, QueueState, dead_letter_prefix_or_default,
    default_dead_letter_topic,
};
use millrace_metadata::config::{DEAD_LETTER_TOPIC, SHARE_OFFSET_RESET, ShareOffsetReset};
use millrace_metadata::controller::validate_topic_name;
use millrace_metadata::image::SHARE_VERSION;
use serde_json::json;

use crate::cluster::queues::{
    exists, failure, known_prefix, plan, send, set_start, settings, share_version, started_topics,
    wait_until_visible,
};
use crate::records::position::Position;
use crate::records::target::AGAIN;
use crate::session::{Session, completion};
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;

/// `millrace queues`.
#[derive(Debug, Clone, Args)]
pub struct QueuesArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Clone, Subcommand)]
enum Action {
    /// Create a queue that starts at the first job, keeps unfinished jobs, and has dead letters
    #[command(after_help = examples!["millrace queues create emails", "millrace queues create workers --topic jobs --backlog 10GiB"])]
    Create(CreateArgs),
}

#[derive(Debug, Clone, Args)]
struct CreateArgs {
    /// Name of the queue, which is the group id of its workers
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// The topic with the jobs (default: the queue's current one, or QUEUE)
    #[arg(add = completion::topics(), short, long)]
    topic: Option<String>,
    /// The topic for failed jobs (default: the queue's current one, or dlq.QUEUE)
    #[arg(long, value_name = "TOPIC")]
    dead_letters: Option<String>,
    /// Number of partitions of new topics (default: the broker's num.partitions)
    #[arg(short, long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replication factor of new topics (default: the broker's default.replication.factor)
    #[arg(short, long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// Size of a partition's unfinished jobs or dead letters at which it refuses more (default: 1GiB for new topics)
    #[arg(long, value_name = "SIZE", value_parser = backlog_bytes)]
    backlog: Option<u64>,
    /// Show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Change existing topics without a prompt
    #[arg(short, long)]
    yes: bool,
}

fn backlog_bytes(text: &str) -> Result<u64, String> {
    match units::parse_size(text)? {
        0 => Err("the queue would refuse all jobs; use a size such as 10GiB".to_owned()),
        bytes => Ok(bytes),
    }
}

pub(super) async fn run(session: &Session, args: QueuesArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let Action::Create(args) = args.action;
    let queue = args.queue.as_str();
    if share_version(session).await? < 2 {
        return Err(Failure::new("this cluster has no queues with dead letters").hint(format!(
            "upgrade all brokers, and run `millrace kafka-features upgrade --feature {SHARE_VERSION}=2`"
        )));
    }
    let exists = exists(session, queue).await?;
    let settings = settings(session, ResourceKind::Group, queue).await?;
    let mut state = QueueState { has_dead_letters: true, exists, settings, ..QueueState::default() };
    let (topic, dead_letters) = names(session, &args, &mut state, screen).await?;

    let request = QueueRequest {
        config: [(DEAD_LETTER_TOPIC.to_owned(), dead_letters.clone())].into(),
        backlog_bytes: args.backlog,
        ..QueueRequest::new(Interface::Command, queue, &[&topic])
    };
    let QueuePlan { changes, warnings, .. } = plan(session, &request, &mut state).await?;
    warnings.into_iter().for_each(|warning| screen.warn(warning));
    if args.partitions.is_some() || args.replicas.is_some() {
        for (name, _) in state.topics.iter().filter(|(_, settings)| settings.is_some()) {
            screen.note(format!("'{name}' exists, so it keeps its partitions and replicas"));
        }
    }
    let layout = NewTopic {
        num_partitions: args.partitions,
        replication_factor: args.replicas,
        ..NewTopic::default()
    };
    for change in &changes {
        let warning = send(session, change, &layout, true).await.map_err(|error| failure(change, error))?;
        warning.into_iter().for_each(|warning| screen.warn(warning));
    }

    if !args.dry_run {
        let existing = changes.iter().filter(|change| change.action == QueueAction::AlterTopic);
        let existing = Vec::from_iter(existing.map(ToString::to_string));
        if !existing.is_empty() {
            screen.confirm(&format!("{}?", existing.join(", and ")), args.yes)?;
        }
        let unfinished =
            |failure: Failure| if failure.hint.is_some() { failure } else { failure.hint(AGAIN) };
        for change in &changes {
            send(session, change, &layout, false)
                .await
                .map_err(|error| unfinished(failure(change, error)))?;
            wait_until_visible(session, change).await;
        }
        set_start(session, queue, &topic, start(&state)).await.map_err(unfinished)?;
    }

    let changes = Vec::from_iter(changes.iter().map(ToString::to_string));
    if screen.is_json() {
        screen.json(
            &json!({ "queue": queue, "topic": topic, "dead_letter_topic": dead_letters, "changes": changes }),
        );
    } else if args.dry_run {
        changes.iter().for_each(|change| screen.line(format!("would {change}")));
        screen.note("Dry run: nothing was changed.");
    } else {
        screen.line(format!(
            "queue '{queue}' is ready, with its jobs in {topic} and its dead letters in {dead_letters}"
        ));
    }
    Ok(())
}

/// The topics for the jobs and for the dead letters. Adds the brokers' prefix to `state`.
async fn names(
    session: &Session,
    args: &CreateArgs,
    state: &mut QueueState,
    screen: &mut Screen<'_>,
) -> Result<(String, String), Failure> {
    let mut topics = match &args.topic {
        Some(topic) => [topic.clone()].into(),
        None => started_topics(session, &args.queue).await?,
    };
    let topic = topics.pop_first().unwrap_or_else(|| args.queue.clone());
    if !topics.is_empty() {
        return Err(
            Failure::usage(format!("'{}' reads several topics", args.queue)).hint("choose one with --topic")
        );
    }

    let known = known_prefix(session).await;
    let prefix = dead_letter_prefix_or_default(known.as_deref().unwrap_or_default());
    let current = state.settings.get(DEAD_LETTER_TOPIC).map(|name| name.trim());
    let named = args.dead_letters.as_deref().or(current).filter(|name| !name.is_empty());
    let dead_letters = named.map_or_else(|| default_dead_letter_topic(&args.queue, prefix), str::to_owned);

    if known.is_none() && !dead_letters.starts_with(prefix) {
        screen.warn(format!(
            "by default, brokers write dead letters only to topics whose names start with '{prefix}'"
        ));
    }
    if let Some(name) = [&topic, &dead_letters].into_iter().find(|name| validate_topic_name(name).is_err()) {
        return Err(Failure::new(format!("'{name}' cannot be the name of a topic"))
            .hint("choose names of letters, digits, '.', '_' and '-' with --topic and --dead-letters"));
    }
    state.dead_letter_prefix = known.unwrap_or_default();
    Ok((topic, dead_letters))
}

fn start(state: &QueueState) -> Position {
    match state.settings.get(SHARE_OFFSET_RESET).and_then(|text| ShareOffsetReset::parse(text.trim())) {
        Some(ShareOffsetReset::Earliest) | None => Position::Earliest,
        Some(ShareOffsetReset::Latest) => Position::Latest,
        Some(ShareOffsetReset::ByDuration(ms)) => {
            Position::Time(jiff::Timestamp::now().as_millisecond().saturating_sub(ms).max(0))
        }
    }
}
