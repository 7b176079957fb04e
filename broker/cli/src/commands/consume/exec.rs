//! Runs the command of `millrace consume --queue --exec` for one job.

use std::io::Write as _;
use std::process::{Command, ExitStatus, Stdio};

use millrace_client::{ConfigResource, ConsumerRecord, DescribeConfigsOptions, ResourceKind};
use millrace_metadata::config::DEAD_LETTER_TOPIC;

use crate::commands::failure::Failure;
use crate::commands::session::Session;

/// The shell's statuses for a command that it cannot execute or find.
const NOT_STARTED: [i32; 2] = [126, 127];

/// Fails if the command cannot start, because it would then use up the attempts of all jobs.
pub(super) async fn run(script: &str, record: &ConsumerRecord, attempt: i16) -> Result<ExitStatus, Failure> {
    let mut command = Command::new("sh");
    command.args(["-c", script]).stdin(Stdio::piped()).envs([
        ("MILLRACE_JOB_TOPIC", record.partition.topic.to_string()),
        ("MILLRACE_JOB_PARTITION", record.partition.partition.to_string()),
        ("MILLRACE_JOB_OFFSET", record.offset.to_string()),
        ("MILLRACE_JOB_ATTEMPT", attempt.to_string()),
    ]);
    let value = record.value.clone().unwrap_or_default();
    let ended = tokio::task::spawn_blocking(move || {
        let mut child = command.spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // The command need not read all of its input. Its status decides.
            let _ = input.write_all(&value);
        }
        child.wait()
    });
    match ended.await.unwrap_or_else(|error| Err(error.into())) {
        Ok(status) if status.code().is_some_and(|code| NOT_STARTED.contains(&code)) => {
            Err(Failure::new(format!("the shell cannot start the command of --exec ({status})")))
        }
        Ok(status) => Ok(status),
        Err(error) => Err(Failure::new(format!("cannot run sh for --exec: {error}"))),
    }
}

/// Whether a queue has no dead-letter topic. False if the user may not see its settings.
pub(super) async fn drops_failed_jobs(session: &Session, group: &str) -> bool {
    let resource = ConfigResource { kind: ResourceKind::Group, name: group.to_owned() };
    let described = session.admin().describe_configs(vec![resource], DescribeConfigsOptions::default()).await;
    let mut settings = described.into_iter().flatten().filter_map(|(_, settings)| settings.ok()).flatten();
    settings.any(|setting| {
        setting.name == DEAD_LETTER_TOPIC && setting.value.is_none_or(|topic| topic.is_empty())
    })
}
