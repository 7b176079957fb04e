//! Sets up the queue of `millrace consume --queue`: fills in the group's unset settings, and creates its dead-letter topic.

use millrace_client::{NewTopic, ResourceKind};
use millrace_metadata::config::queue_setup::{Interface, QueueAction, QueueRequest, QueueState};
use millrace_metadata::config::{DEAD_LETTER_TOPIC, SHARE_OFFSET_RESET};
use millrace_protocol::shell;

use crate::cluster::queues::{
    exists, failure, known_prefix, plan, send, set_start, settings, share_version, wait_until_visible,
};
use crate::records::position::Position;
use crate::session::Session;
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;

/// Fails if a new queue cannot get its settings. An existing queue works without them, so that its workers need only Read.
pub(super) async fn set_up(
    session: &Session,
    queue: &str,
    topics: &[&str],
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let level = share_version(session).await?;
    if level == 0 {
        // The consumer reports that the cluster has no queues.
        return Ok(());
    }
    let exists = exists(session, queue).await?;
    let refusal = |failure: Failure| {
        Failure::new(format!("cannot set up the new queue '{queue}': {}", failure.message)).hint(format!(
            "run `{}` as a user who may do that; a worker needs AlterConfigs on the \
             group for it, and Create and Write on the dead-letter topic",
            shell::command("queues create", queue, &[("--topic", topics.first().unwrap_or(&queue))])
        ))
    };
    let settings = match settings(session, ResourceKind::Group, queue).await {
        // The user may not see the settings, which are probably complete.
        Err(_) if exists => return Ok(()),
        settings => settings.map_err(refusal)?,
    };

    let dead_letter_prefix = known_prefix(session).await.unwrap_or_default();
    let mut state = QueueState {
        has_dead_letters: level >= 2,
        dead_letter_prefix,
        exists,
        settings,
        ..QueueState::default()
    };
    let request = QueueRequest::new(Interface::Worker, queue, topics);
    let mut plan = plan(session, &request, &mut state).await?;
    plan.obstacles.iter().for_each(|obstacle| screen.warn(obstacle.to_string()));

    while let Some(change) = plan.changes.pop_front() {
        let is_topic = change.action == QueueAction::CreateTopic;
        match send(session, &change, &NewTopic::default(), false).await {
            Ok(_) => wait_until_visible(session, &change).await,
            Err(error) if plan.recovers(&change, error.code()) => {}
            // Without a topic that the group names already, dead letters only wait, which `cluster health` shows.
            Err(_) if is_topic && !plan.filled.contains(&DEAD_LETTER_TOPIC) => {}
            Err(error) if exists => screen.warn(format!(
                "queue '{queue}' lacks the settings of `millrace queues create`: {}",
                failure(&change, error).message
            )),
            Err(error) => return Err(refusal(failure(&change, error))),
        }
    }

    for topic in topics.iter().filter(|_| !exists && plan.filled.contains(&SHARE_OFFSET_RESET)) {
        // It is for leaders that do not know the setting yet, and fails if another worker has joined meanwhile.
        let _started = set_start(session, queue, topic, Position::Earliest).await;
    }
    Ok(())
}
