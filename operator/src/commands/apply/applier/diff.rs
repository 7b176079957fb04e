//! Shows changes of topics, configs and offsets as differences.

use std::collections::BTreeMap;
use std::fmt::Display;

use millrace_client::TopicPartition;
use millrace_metadata::config::{RESTORE_FROM, is_mirror_key};
use owo_colors::OwoColorize;
use similar::{ChangeTag, TextDiff};

use crate::controllers::topic::plan::TopicChange;
use crate::kafka::configs::ConfigChange;
use crate::kafka::groups::GroupObservation;
use crate::kafka::topics::TopicObservation;
use crate::model::printable::printable;

const CONTEXT_LINES: usize = 2;

/// Empty without changes.
pub(super) fn topic(
    name: &str,
    current: Option<&TopicObservation>,
    changes: &[TopicChange],
    color: bool,
) -> String {
    if changes.is_empty() {
        return String::new();
    }
    let lines = |partitions: String, replicas: String, configs: &BTreeMap<String, String>| -> String {
        let configs = configs.iter().map(|(name, value)| line(name, value));
        format!("partitions: {partitions}\nreplicas: {replicas}\n{}", configs.collect::<String>())
    };
    let (mut partitions, mut replicas, mut configs) = Default::default();
    let mut before = String::new();
    if let Some(topic) = current {
        partitions = topic.partition_count().to_string();
        replicas = topic.replication_factor().to_string();
        let hidden = || "(hidden)".to_owned();
        let shown = topic.configs.iter().filter(|(name, _)| !is_mirror_key(name));
        configs =
            shown.map(|(name, config)| (name.clone(), config.value.clone().unwrap_or_else(hidden))).collect();
        before = lines(partitions.clone(), replicas.clone(), &configs);
    }
    let or_default = |count: Option<String>| count.unwrap_or_else(|| "the broker's default".to_owned());
    for change in changes {
        match change {
            TopicChange::Create(new) => {
                partitions = or_default(new.num_partitions.map(|count| count.to_string()));
                replicas = or_default(new.replication_factor.map(|count| count.to_string()));
                configs = new.configs.iter().cloned().collect();
                if new.num_partitions.is_none() && new.configs.iter().any(|(name, _)| name == RESTORE_FROM) {
                    partitions = "as in the backup".to_owned();
                }
            }
            TopicChange::Reassign { to, .. } => replicas = to.to_string(),
            TopicChange::AddPartitions { to, .. } => partitions = to.to_string(),
            TopicChange::Config(change) => {
                configs.remove(&change.name);
                configs.extend(change.to.as_ref().map(|value| (change.name.clone(), value.clone())));
            }
        }
    }
    let title = if current.is_some() { format!("topic {name}") } else { format!("topic {name} (new)") };
    render(&title, &before, &lines(partitions, replicas, &configs), color)
}

pub(super) fn group_configs(group: &str, changes: &[ConfigChange], color: bool) -> String {
    let before = changes.iter().filter_map(|change| Some(line(&change.name, change.from.as_ref()?)));
    let after = changes.iter().filter_map(|change| Some(line(&change.name, change.to.as_ref()?)));
    render(
        &format!("configs of group {group}"),
        &before.collect::<String>(),
        &after.collect::<String>(),
        color,
    )
}

pub(super) fn offsets(
    group: &str,
    current: &GroupObservation,
    new: &BTreeMap<TopicPartition, i64>,
    color: bool,
) -> String {
    let committed = |partition| current.positions.get(partition)?.committed;
    let before = new.keys().filter_map(|one| Some(line(one, committed(one)?)));
    let after = new.iter().map(|(partition, offset)| line(partition, offset));
    let kind = if current.share.is_some() { "start" } else { "committed" };
    let title = format!("{kind} offsets of group {group}");
    render(&title, &before.collect::<String>(), &after.collect::<String>(), color)
}

fn line(name: impl Display, value: impl Display) -> String {
    printable(&format!("{name}: {value}")) + "\n"
}

pub(super) fn render(title: &str, before: &str, after: &str, color: bool) -> String {
    let title = printable(title);
    let mut lines = vec![if color { title.bold().to_string() } else { title }];
    let diff = TextDiff::from_lines(before, after);
    let operations = diff.grouped_ops(CONTEXT_LINES);
    for change in operations.iter().flatten().flat_map(|operation| diff.iter_changes(operation)) {
        let text = change.value().trim_end();
        lines.push(match change.tag() {
            ChangeTag::Delete if color => format!("  {}", format!("- {text}").red()),
            ChangeTag::Insert if color => format!("  {}", format!("+ {text}").green()),
            ChangeTag::Delete => format!("  - {text}"),
            ChangeTag::Insert => format!("  + {text}"),
            ChangeTag::Equal => format!("    {text}"),
        });
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use millrace_client::NewTopic;

    use super::*;
    use crate::kafka::configs::{Config, ConfigType};
    use crate::kafka::topics::PartitionObservation;

    #[test]
    fn a_new_and_a_changed_topic() {
        let new = NewTopic {
            num_partitions: Some(4),
            configs: vec![("retention.ms".into(), "1000".into())],
            ..NewTopic::default()
        };
        expect![[r#"
            topic orders (new)
              + partitions: 4
              + replicas: the broker's default
              + retention.ms: 1000
        "#]]
        .assert_eq(&topic("orders", None, &[TopicChange::Create(new)], false));

        let partition = PartitionObservation { replicas: vec![1], ..PartitionObservation::default() };
        let compacted = Config { value: Some("compact".into()), kind: ConfigType::List };
        let current = TopicObservation {
            id: "i".into(),
            partitions: vec![partition],
            configs: [("cleanup.policy".to_owned(), compacted)].into(),
        };
        let config = ConfigChange { name: "cleanup.policy".into(), from: Some("compact".into()), to: None };
        let changes = [TopicChange::AddPartitions { from: 1, to: 4 }, TopicChange::Config(config)];
        expect![[r#"
            topic orders
              - partitions: 1
              + partitions: 4
                replicas: 1
              - cleanup.policy: compact
        "#]]
        .assert_eq(&topic("orders", Some(&current), &changes, false));
        assert!(topic("orders", Some(&current), &changes, true).contains("\u{1b}[32m+ partitions: 4"));
    }
}
