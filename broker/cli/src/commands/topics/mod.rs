//! `millrace topics`.

mod change;
mod describe;
mod list;

use clap::{Args, Subcommand};

use super::failure::Failure;
use super::screen::Screen;
use super::session::{RetryLimit, Session};

/// `millrace topics`.
#[derive(Debug, Clone, Args)]
pub struct TopicsArgs {
    #[command(subcommand)]
    command: TopicsCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum TopicsCommand {
    /// List topics
    #[command(after_help = examples!["millrace topics list", "millrace topics list --long orders"])]
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Describe topics with their partitions and settings
    #[command(after_help = examples!["millrace topics describe orders"])]
    #[command(alias = "info")]
    Describe(describe::DescribeArgs),
    /// Create topics
    #[command(after_help = examples!["millrace topics create orders --partitions 6 --config retention.ms=7d", "millrace topics create prices --config cleanup.policy=compact"])]
    #[command(alias = "add")]
    Create(change::CreateArgs),
    /// Add partitions to a topic
    #[command(after_help = examples!["millrace topics alter orders --partitions 12"])]
    #[command(visible_alias = "grow")]
    Alter(change::AlterArgs),
    /// Delete topics and their records
    #[command(after_help = examples!["millrace topics delete orders"])]
    #[command(visible_alias = "rm")]
    Delete(change::DeleteArgs),
}

impl TopicsArgs {
    pub(super) fn retry_limit(&self) -> RetryLimit {
        match self.command {
            TopicsCommand::List(_) | TopicsCommand::Describe(_) => RetryLimit::Read,
            _ => RetryLimit::Call,
        }
    }
}

pub(super) async fn run(session: &Session, args: TopicsArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match args.command {
        TopicsCommand::List(args) => list::run(session, &args, screen).await,
        TopicsCommand::Describe(args) => describe::run(session, &args, screen).await,
        TopicsCommand::Create(args) => change::create(session, args, screen).await,
        TopicsCommand::Alter(args) => change::alter(session, args, screen).await,
        TopicsCommand::Delete(args) => change::delete(session, args, screen).await,
    }
}
