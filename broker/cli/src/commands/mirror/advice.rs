//! The commands that help after a stop, an interrupted promotion, or late records.

use millrace_metadata::config::MirrorPhase;

use super::report::Report;

/// A name as one word of a suggested command. A group can have any name.
pub(super) fn shell_word(name: &str) -> String {
    let is_plain =
        !name.is_empty() && name.chars().all(|letter| letter.is_alphanumeric() || "._-".contains(letter));
    if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

pub(super) fn advice(topic: &str, phase: MirrorPhase, report: Option<&Report>) -> Vec<String> {
    match phase {
        MirrorPhase::Copying => report.map(|report| before_promotion(topic, report)).unwrap_or_default(),
        MirrorPhase::Stopped => vec![
            format!(
                "to keep what is copied and abandon the source, run `millrace mirror promote {topic} --force`"
            ),
            format!(
                "to begin again, first stop each group that has moved and save its positions with `millrace kafka-consumer-groups \
                 --bootstrap-server TARGET --group GROUP --topic {topic} --reset-offsets --to-current --dry-run --export`; then run \
                 `millrace topics delete {topic}`"),
"when the new mirror has no lag, restore those positions with --reset-offsets --from-file FILE --execute, unless the \
             source has other records at these offsets now".to_owned(),
        ],
        MirrorPhase::Sealed => {
            vec![format!("if the promotion was interrupted, run `millrace mirror promote {topic}` again")]
        }
        MirrorPhase::Promoted => report.map(|report| for_late_records(topic, report)).unwrap_or_default(),
        _ => Vec::new(),
    }
}

fn before_promotion(topic: &str, report: &Report) -> Vec<String> {
    let mut lines = Vec::from_iter(only_at_source(topic, report));
    if report.groups.is_empty() && topic != millrace_schemas::TOPIC {
        lines.push(
            "the source shows no group of this topic; if there are some, its login needs Describe on them"
                .to_owned(),
        );
    }
    lines
}

pub(super) fn only_at_source(topic: &str, report: &Report) -> Option<String> {
    let progress = report
        .partitions
        .iter()
        .find(|progress| progress.source_end.is_some() && progress.source_start < progress.start)?;
    Some(format!(
        "the target has deleted records that the source still has, such as offsets {} to {} of {topic}-{}; compare the retention of both",
        progress.source_start,
        progress.start - 1,
        progress.partition
    ))
}

fn for_late_records(topic: &str, report: &Report) -> Vec<String> {
    let late = report.partitions.iter().filter(|progress| progress.lag() > Some(0));
    let mut lines = Vec::from_iter(late.map(|progress| {
        format!(
            "to add the late records of partition {0}, run `millrace topics copy {topic}:{0} {topic} --from {1} --append \
             --ignore-schemas --bootstrap-server SOURCE --target-bootstrap-server TARGET`",
            progress.partition, progress.end
        )
    }));
    if !lines.is_empty() {
        lines.push(format!(
            "added records follow newer ones, so a key can get an old value; to end this warning, stop the source's producers \
             and run `millrace config unset topic {topic} mirror.source`"
        ));
    }
    lines
}
