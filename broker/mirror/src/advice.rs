//! The commands that help after a stop, an interrupted promotion, or late records.

use millrace_metadata::config::MirrorPhase;
use millrace_protocol::shell;

use crate::report::{GroupState, Report};
use crate::state::{self, IGNORE_SCHEMAS, MirrorTopic, has_stopped};
use crate::verdict::Verdict;

/// What the user can do next, in sentences with commands.
pub fn advice(verdict: &Verdict<'_>) -> Vec<String> {
    let topic = verdict.topic;
    let Some(mirror) = verdict.mirror else { return Vec::new() };
    match mirror.state.phase {
        MirrorPhase::Copying => for_groups(verdict),
        MirrorPhase::Stopped => after_stop(topic),
        MirrorPhase::Sealed if verdict.late_records > 0 => Vec::new(),
        MirrorPhase::Sealed => {
            let force = if has_stopped(&mirror.state) { " --force" } else { "" };
            vec![format!(
                "if the promotion was interrupted, run `millrace mirror promote {topic}{force}` again"
            )]
        }
        _ => {
            let report = verdict.report.filter(|_| verdict.late_records > 0);
            report.map(|report| for_late_records(mirror, report)).unwrap_or_default()
        }
    }
}

pub(crate) fn after_stop(topic: &str) -> Vec<String> {
    vec![
        format!("to keep what is copied and abandon the source, run `millrace mirror promote {topic} --force`"),
        format!(
            "to begin again, first stop each group that has moved and save its positions with `millrace kafka-consumer-groups \
             --bootstrap-server TARGET --group GROUP --topic {topic} --reset-offsets --to-current --dry-run --export`; then run \
             `millrace topics delete {topic}`"
        ),
        "when the new mirror has no lag, restore those positions with --reset-offsets --from-file FILE --execute, unless the \
         source has other records at these offsets now"
            .to_owned(),
    ]
}

fn for_groups(verdict: &Verdict<'_>) -> Vec<String> {
    let topic = verdict.topic;
    let loses_nothing = |name: &str| verdict.report.is_some_and(|report| report.groups[name].lead == 0);
    let returned = verdict
        .groups
        .iter()
        .filter(|group| group.state == GroupState::Returned && loses_nothing(group.name));
    let mut lines = Vec::from_iter(returned.map(|group| {
        format!(
            "to move '{}' again before the promotion, run `millrace kafka-consumer-groups --bootstrap-server TARGET \
             --delete-offsets {} --topic {topic}`, and wait until it is ready",
            group.name,
            shell::option("--group", group.name)
        )
    }));
    if verdict.lag.is_some() && verdict.groups.is_empty() && topic != millrace_schemas::TOPIC {
        lines.push(
            "the source shows no group of this topic; if there are some, its login needs Describe on them"
                .to_owned(),
        );
    }
    lines
}

fn for_late_records(mirror: &MirrorTopic, report: &Report) -> Vec<String> {
    let topic = &*mirror.topic.name;
    let end =
        format!("stop the source's producers and run `millrace config unset topic {topic} mirror.source`");
    if topic == millrace_schemas::TOPIC {
        return vec![format!(
            "register the source's new schemas on the target, where they can get other ids; to end this warning, {end}"
        )];
    }

    // Since the promotion, both registries can have given the same id to different schemas, so the copy must translate the ids.
    let keeps_ids = state::detail(&mirror.state, IGNORE_SCHEMAS) == Some(true);
    let options = if keeps_ids { "--append --ignore-schemas" } else { "--append" };
    let late = report.partitions.iter().filter(|progress| progress.lag() > Some(0));
    let mut lines = Vec::from_iter(late.map(|progress| {
        format!(
            "to add the late records of partition {0}, run `millrace topics copy {topic}:{0} {topic} --from {1} {options} \
             --bootstrap-server SOURCE --target-bootstrap-server TARGET`",
            progress.partition, progress.end
        )
    }));
    if !lines.is_empty() {
        lines.insert(
            0,
            "if you have gone back and copied records to the source, the commands below would duplicate them; to move again, \
             delete the topic on the target and restart `millrace mirror run`"
                .to_owned(),
        );
        lines.push(format!(
            "added records follow newer ones, so a key can get an old value, and they are still counted as late; to end this \
             warning, {end}"
        ));
    }
    lines
}
