//! Runs the command of `millrace consume --queue --exec` for one job.

use std::io::{Read as _, Write as _};
use std::process::{ChildStderr, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use millrace_client::{ConsumerRecord, ResourceKind};
use millrace_metadata::config::DEAD_LETTER_TOPIC;

use crate::session::Session;
use crate::terminal::failure::Failure;

/// The shell's statuses for a command that it cannot execute or find.
const NOT_STARTED: [i32; 2] = [126, 127];
/// How much of the end of a command's standard error is searched for its last line.
const TAIL_BYTES_MAX: usize = 2048;
/// How long the standard error may stay open after a command has succeeded, and after it has failed. A process that it has left
/// in the background keeps it open.
const SUCCESS_DRAIN_MAX: Duration = Duration::from_millis(100);
const FAILURE_DRAIN_MAX: Duration = Duration::from_secs(1);

/// How a command has ended.
pub(super) struct Exit {
    pub(super) status: ExitStatus,
    error_tail: Vec<u8>,
}

impl Exit {
    /// Fails if the shell could not start the command, or a command of its script.
    pub(super) fn check_started(&self) -> Result<(), Failure> {
        if self.status.code().is_some_and(|code| NOT_STARTED.contains(&code)) {
            return Err(Failure::new(format!(
                "the shell cannot start the command of --exec ({})",
                self.status
            )));
        }
        Ok(())
    }

    /// The status and the last line of the standard error, as in `exit status 3: disk full`.
    pub(super) fn reason(&self) -> String {
        let status = self.status.to_string().replacen(": ", " ", 1);
        let text = String::from_utf8_lossy(&self.error_tail);
        match text.trim().rsplit(['\n', '\r']).next().filter(|line| !line.is_empty()) {
            Some(line) => format!("{status}: {}", line.trim()),
            None => status,
        }
    }
}

/// Copies a command's standard error to ours until it is closed, and then sends its last bytes.
fn copy_errors(mut errors: ChildStderr) -> std::io::Result<mpsc::Receiver<Vec<u8>>> {
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        let (mut tail, mut buffer) = (Vec::new(), [0; 8192]);
        while let Ok(length @ 1..) = errors.read(&mut buffer) {
            // The job must not fail because our own standard error is closed.
            let _ = std::io::stderr().write_all(&buffer[..length]);
            tail.extend_from_slice(&buffer[..length]);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES_MAX));
        }
        let _is_awaited = sender.send(tail).is_ok();
    })?;
    Ok(receiver)
}

/// Fails if the shell itself cannot start.
pub(super) async fn run(script: &str, record: &ConsumerRecord, attempt: i16) -> Result<Exit, Failure> {
    let mut command = Command::new("sh");
    command.args(["-c", script]).stdin(Stdio::piped()).stderr(Stdio::piped()).envs([
        ("MILLRACE_JOB_TOPIC", record.partition.topic.to_string()),
        ("MILLRACE_JOB_PARTITION", record.partition.partition.to_string()),
        ("MILLRACE_JOB_OFFSET", record.offset.to_string()),
        ("MILLRACE_JOB_ATTEMPT", attempt.to_string()),
    ]);
    let value = record.value.clone().unwrap_or_default();
    let ended = tokio::task::spawn_blocking(move || {
        let mut child = command.spawn()?;
        let errors = child.stderr.take().map(copy_errors).transpose()?;
        if let Some(mut input) = child.stdin.take() {
            // The command need not read all of its input. Its status decides.
            let _ = input.write_all(&value);
        }
        let status = child.wait()?;
        let drain_max = if status.success() { SUCCESS_DRAIN_MAX } else { FAILURE_DRAIN_MAX };
        let error_tail = errors.and_then(|errors| errors.recv_timeout(drain_max).ok()).unwrap_or_default();
        Ok::<_, std::io::Error>(Exit { status, error_tail })
    });
    let exit = ended.await.unwrap_or_else(|error| Err(error.into()));
    exit.map_err(|error| Failure::new(format!("cannot run sh for --exec: {error}")))
}

/// Whether a queue has no dead-letter topic. False if the user may not see its settings.
pub(super) async fn drops_failed_jobs(session: &Session, group: &str) -> bool {
    let settings = session.settings(ResourceKind::Group, group).await.unwrap_or_default();
    settings.into_iter().any(|setting| {
        setting.name == DEAD_LETTER_TOPIC && setting.value.is_none_or(|topic| topic.is_empty())
    })
}
