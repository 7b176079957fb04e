//! Compares a topic with its spec: the result is a list of changes. Has no side effects.

use std::fmt;
use std::sync::Arc;

use millrace_client::{Assignment, BrokerNode, NewTopic, Placement, TopicPartition};
use millrace_crds::TopicOrigin;
use millrace_metadata::config::{
    CREATOR_NAMESPACE, DEAD_LETTER_ENABLE, QueueTopic, RESTORE_FROM, RETENTION_QUEUE, is_mirror_key,
};

use super::{ValidatedTopic, mirror};
use crate::kafka::configs::{ConfigChange, diff};
use crate::kafka::throttle;
use crate::kafka::topics::TopicObservation;
use crate::model::problem::Problem;

pub(crate) const TOO_FEW_BROKERS: &str = "TooFewBrokers";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TopicChange {
    Create(NewTopic),
    /// Changes the number of replicas. `assignments` contains the new replicas of each partition that changes.
    Reassign {
        from: i32,
        to: i32,
        assignments: Vec<Assignment>,
    },
    AddPartitions {
        from: i32,
        to: i32,
    },
    Config(ConfigChange),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TopicPlan {
    pub changes: Vec<TopicChange>,
    /// Differences that the operator cannot resolve.
    pub problems: Vec<Problem>,
}

/// `current` is `None` if the topic does not exist, `demanded` the number of partitions that autoscaling
/// requires. Replicas are added on `brokers`.
///
/// A config that the spec does not name returns to its default if the operator created the topic. If the
/// topic was adopted, the config keeps its value: without `cleanup.policy=compact`, for example, the topic
/// would lose records. It also keeps additional replicas. A config with another owner remains in any case.
pub(crate) fn plan(
    topic: &ValidatedTopic,
    current: Option<&TopicObservation>,
    origin: TopicOrigin,
    demanded: Option<i32>,
    brokers: &[BrokerNode],
) -> TopicPlan {
    let Some(current) = current else {
        let configs = topic.configs.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        let configs =
            configs.chain(topic.restore_from.clone().map(|source| (RESTORE_FROM.to_owned(), source)));
        let new = NewTopic {
            name: topic.name.clone(),
            num_partitions: topic.initial_partitions(),
            replication_factor: topic.replication_factor,
            configs: configs.collect(),
            ..NewTopic::default()
        };
        return TopicPlan { changes: vec![TopicChange::Create(new)], problems: Vec::new() };
    };
    let mut plan = TopicPlan::default();
    // Before partitions are added: they get as many replicas as the existing ones.
    match reassignment(topic, current, origin, brokers) {
        Ok(change) => plan.changes.extend(change),
        Err(problem) => plan.problems.push(problem),
    }
    let from = current.partition_count();
    match topic.partitions.max(demanded) {
        Some(to) if to > from && current.is_mirror() => {
            let mut problem = mirror::cannot_grow(current);
            problem.message += &format!("; set partitions to {from}, or it grows to {to} at that moment");
            plan.problems.push(problem);
        }
        Some(to) if to > from => plan.changes.push(TopicChange::AddPartitions { from, to }),
        Some(to) if to < from && topic.autoscaling.is_none() => {
            let message = format!(
                "the topic has {from} partitions instead of {to}, and partitions cannot be removed; set partitions to \
                 {from}, or create a new topic"
            );
            plan.problems.push(Problem::new("TooManyPartitions", message));
        }
        _ => {}
    }
    let configs = diff(&topic.configs, &current.configs)
        .into_iter()
        .filter(|change| change.name != CREATOR_NAMESPACE && !is_mirror_key(&change.name));
    let configs = configs.filter(|change| {
        change.to.is_some() || origin == TopicOrigin::Created && !has_another_owner(&change.name, current)
    });
    plan.changes.extend(configs.map(TopicChange::Config));
    plan
}

/// Whether a config belongs to a reassignment, or to the queue whose jobs or dead letters the topic has.
fn has_another_owner(name: &str, topic: &TopicObservation) -> bool {
    let is_set = |name| {
        let value = topic.configs.get(name).and_then(|config| config.value.as_deref());
        value.is_some_and(|value| !["", "false"].contains(&value))
    };
    let queues =
        [(RETENTION_QUEUE, QueueTopic::Jobs("")), (DEAD_LETTER_ENABLE, QueueTopic::DeadLetters(Some("")))];
    let mut of_queue = queues
        .into_iter()
        .filter(|(mark, _)| is_set(*mark))
        .flat_map(|(_, kind)| kind.initial_settings(None));
    throttle::REPLICAS.contains(&name) || of_queue.any(|(own, _)| own == name)
}

/// The change that gives all partitions the number of replicas in the spec, or at least the cluster's default.
fn reassignment(
    topic: &ValidatedTopic,
    current: &TopicObservation,
    origin: TopicOrigin,
    brokers: &[BrokerNode],
) -> Result<Option<TopicChange>, Problem> {
    let default = topic.default_replication_factor.filter(|_| origin == TopicOrigin::Created);
    let Some(wanted) = topic.replication_factor.or(default) else { return Ok(None) };
    let is_stated = topic.replication_factor.is_some();
    let (to, from) = (i32::from(wanted), current.replication_factor());
    let (count, name) = (usize::try_from(wanted).unwrap_or(1), Arc::<str>::from(topic.name.as_str()));
    let most = current.partitions.iter().map(|one| one.replicas.len()).max().unwrap_or(0);
    if origin == TopicOrigin::Adopted && most > count {
        let message = format!(
            "the topic has {most} replicas instead of {to}, and was not created by this Topic, so they are kept; set \
             replicationFactor to {most}, or remove replicas with kafka-reassign-partitions"
        );
        return Err(Problem::new("TooManyReplicas", message));
    }
    let mut placement = Placement::new(brokers, current.partitions.iter().map(|one| &*one.replicas));
    let different = (0..)
        .zip(&current.partitions)
        .filter(|(_, one)| one.replicas.len() < count || is_stated && one.replicas.len() > count);
    let assignments = different.map(|(number, one)| {
        Some((
            TopicPartition::new(Arc::clone(&name), number),
            placement.resize(&one.replicas, &one.isr, count)?,
        ))
    });
    let Some(assignments) = assignments.collect::<Option<Vec<_>>>() else {
        // The default rises before the new brokers run.
        if !is_stated {
            return Ok(None);
        }
        let message = format!(
            "replicationFactor is {to}, but the cluster has only {} brokers; add brokers, or set it to {from}",
            brokers.len()
        );
        return Err(Problem::new(TOO_FEW_BROKERS, message));
    };
    Ok((!assignments.is_empty()).then_some(TopicChange::Reassign { from, to, assignments }))
}

impl fmt::Display for TopicChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(new) if new.configs.iter().any(|(name, _)| name == RESTORE_FROM) => {
                f.write_str("created from the backup")
            }
            Self::Create(_) => f.write_str("created"),
            Self::Reassign { from, to, .. } => write!(f, "replicas changed from {from} to {to}"),
            Self::AddPartitions { from, to } => write!(f, "partitions increased from {from} to {to}"),
            Self::Config(change) => change.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use millrace_metadata::config::{MIRROR_STATE, MirrorPhase, MirrorState};

    use super::*;
    use crate::controllers::topic::validate::validate;
    use crate::kafka::configs::{Config, ConfigType};
    use crate::kafka::topics::PartitionObservation;

    fn topic(partitions: usize, replicas: &[i32], configs: &[(&str, &str, ConfigType)]) -> TopicObservation {
        let partition = PartitionObservation {
            leader: replicas.first().copied(),
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            ..PartitionObservation::default()
        };
        let configs = configs.iter().map(|(name, value, kind)| {
            ((*name).to_owned(), Config { value: Some((*value).to_owned()), kind: *kind })
        });
        TopicObservation {
            id: "id".into(),
            partitions: vec![partition; partitions],
            configs: configs.collect(),
        }
    }

    /// `current` comes with the number of partitions that autoscaling requires.
    fn check(
        origin: TopicOrigin,
        spec: &str,
        current: Option<(TopicObservation, Option<i32>)>,
        expected: Expect,
    ) {
        let spec = serde_yaml::from_str(&format!("clusterRef: {{name: main}}\n{spec}")).unwrap();
        let topic = validate("orders", &spec).unwrap();
        let demanded = current.as_ref().and_then(|(_, demanded)| *demanded);
        let broker = |id| BrokerNode { id, host: "h".into(), port: 9092, rack: None };
        let current = current.as_ref().map(|(topic, _)| topic);
        let plan = plan(&topic, current, origin, demanded, &[1, 2, 3].map(broker));
        let mut lines: Vec<String> = plan.changes.iter().map(ToString::to_string).collect();
        lines.extend(plan.problems.iter().map(|problem| format!("{}: {}", problem.reason, problem.message)));
        expected.assert_eq(&lines.join("\n"));
    }

    #[test]
    fn a_missing_topic_is_created_with_the_values_of_the_spec() {
        let spec =
            "{clusterRef: {name: main}, partitions: 4, config: {retention.ms: 1000, segment.bytes: null}}";
        let topic = validate("orders", &serde_yaml::from_str(spec).unwrap()).unwrap();
        let new = NewTopic {
            name: "orders".into(),
            num_partitions: Some(4),
            configs: vec![("retention.ms".into(), "1000".into())],
            ..NewTopic::default()
        };
        let plan = plan(&topic, None, TopicOrigin::Created, None, &[]);
        assert_eq!(plan, TopicPlan { changes: vec![TopicChange::Create(new)], problems: Vec::new() });
    }

    #[test]
    fn a_topic_that_matches_its_spec_does_not_change() {
        let configs =
            [("retention.ms", "1000", ConfigType::Number), ("segment.bytes", "9", ConfigType::Number)];
        check(
            TopicOrigin::Created,
            "partitions: 2\nreplicationFactor: 1\nconfig: {retention.ms: 1000, segment.bytes: null}",
            Some((topic(2, &[1], &configs), None)),
            expect![""],
        );
        check(TopicOrigin::Created, "", Some((topic(7, &[1, 2, 3], &[]), None)), expect![""]);
    }

    #[test]
    fn partitions_are_added_and_configs_are_set_back() {
        let configs =
            [("retention.ms", "5", ConfigType::Number), ("max.message.bytes", "9", ConfigType::Number)];
        let spec = "partitions: 4\nconfig: {retention.ms: 1000, cleanup.policy: compact}";
        let current = || Some((topic(1, &[1], &configs), None));
        check(
            TopicOrigin::Created,
            spec,
            current(),
            expect![[r#"
                partitions increased from 1 to 4
                cleanup.policy set from the default to compact
                retention.ms set from 5 to 1000
                max.message.bytes set from 9 to the default"#]],
        );
        check(
            TopicOrigin::Adopted,
            spec,
            current(),
            expect![[r#"
                partitions increased from 1 to 4
                cleanup.policy set from the default to compact
                retention.ms set from 5 to 1000"#]],
        );
    }

    #[test]
    fn the_throttles_of_a_reassignment_remain() {
        let throttled = [("follower.replication.throttled.replicas", "*", ConfigType::List)];
        let current = || Some((topic(1, &[1, 2], &throttled), None));
        check(TopicOrigin::Created, "", current(), expect![""]);
        check(
            TopicOrigin::Created,
            "config: {follower.replication.throttled.replicas: ''}",
            current(),
            expect!["follower.replication.throttled.replicas set from * to "],
        );
    }

    #[test]
    fn differences_that_cannot_be_changed_are_problems() {
        check(
            TopicOrigin::Created,
            "partitions: 4\nreplicationFactor: 4\nconfig: {retention.ms: 1}",
            Some((topic(8, &[1], &[]), None)),
            expect![[r#"
                retention.ms set from the default to 1
                TooFewBrokers: replicationFactor is 4, but the cluster has only 3 brokers; add brokers, or set it to 1
                TooManyPartitions: the topic has 8 partitions instead of 4, and partitions cannot be removed; set partitions to 8, or create a new topic"#]],
        );
    }

    #[test]
    fn the_number_of_replicas_changes() {
        check(
            TopicOrigin::Adopted,
            "partitions: 4\nreplicationFactor: 3",
            Some((topic(2, &[1], &[]), None)),
            expect![[r#"
                replicas changed from 1 to 3
                partitions increased from 2 to 4"#]],
        );
        check(
            TopicOrigin::Created,
            "replicationFactor: 1",
            Some((topic(4, &[1, 2], &[]), None)),
            expect!["replicas changed from 2 to 1"],
        );
        check(
            TopicOrigin::Adopted,
            "replicationFactor: 1",
            Some((topic(4, &[1, 2], &[]), None)),
            expect![
                "TooManyReplicas: the topic has 2 replicas instead of 1, and was not created by this Topic, so they are kept; set replicationFactor to 2, or remove replicas with kafka-reassign-partitions"
            ],
        );
    }

    #[test]
    fn a_created_topic_rises_to_the_default_of_the_cluster_and_never_falls() {
        let changes = |origin, replicas: &[i32], default| {
            let spec = serde_yaml::from_str("clusterRef: {name: main}").unwrap();
            let wanted = ValidatedTopic {
                default_replication_factor: Some(default),
                ..validate("orders", &spec).unwrap()
            };
            let brokers = [1, 2, 3].map(|id| BrokerNode { id, host: "h".into(), port: 9092, rack: None });
            let plan = plan(&wanted, Some(&topic(2, replicas, &[])), origin, None, &brokers);
            assert_eq!(plan.problems, []);
            Vec::from_iter(plan.changes.iter().map(ToString::to_string)).join("; ")
        };
        assert_eq!(changes(TopicOrigin::Created, &[1], 3), "replicas changed from 1 to 3");
        assert_eq!(changes(TopicOrigin::Created, &[1, 2, 3], 1), "");
        assert_eq!(changes(TopicOrigin::Created, &[1], 4), "", "it waits for the fourth broker");
        assert_eq!(changes(TopicOrigin::Adopted, &[1], 3), "");
    }

    #[test]
    fn the_configs_that_protect_jobs_remain() {
        let with = |kind: QueueTopic<'static>| {
            let settings = kind.initial_settings(None).into_iter().chain([("segment.ms", "5")]);
            let configs = Vec::from_iter(settings.map(|(name, value)| (name, value, ConfigType::Text)));
            Some((topic(1, &[1], &configs), None))
        };
        for kind in [QueueTopic::Jobs("mails"), QueueTopic::DeadLetters(Some("9"))] {
            check(TopicOrigin::Created, "", with(kind), expect!["segment.ms set from 5 to the default"]);
        }
    }

    #[test]
    fn a_mirror_keeps_its_state_and_grows_only_after_its_promotion() {
        let mirror = |phase| {
            let mut state = MirrorState::new("cluster".into(), "topic".into(), 2);
            state.phase = phase;
            let text = state.to_string();
            Some((topic(2, &[1], &[(MIRROR_STATE, text.as_str(), ConfigType::Text)]), None))
        };
        check(TopicOrigin::Created, "partitions: 2", mirror(MirrorPhase::Copying), expect![""]);
        check(
            TopicOrigin::Adopted,
            "partitions: 4",
            mirror(MirrorPhase::Stopped),
            expect![
                "MirrorCannotGrow: the topic is a mirror, and keeps the 2 partitions of its source until it is promoted; set partitions to 2, or it grows to 4 at that moment"
            ],
        );
        check(
            TopicOrigin::Adopted,
            "partitions: 4",
            mirror(MirrorPhase::Promoted),
            expect!["partitions increased from 2 to 4"],
        );
    }

    #[test]
    fn with_autoscaling_partitions_is_the_minimum() {
        let spec = "partitions: 2\nautoscaling: {maxPartitions: 8, lagPerPartition: 100}";
        check(TopicOrigin::Created, spec, Some((topic(5, &[1], &[]), None)), expect![""]);
        let current = Some((topic(5, &[1], &[]), Some(6)));
        check(TopicOrigin::Created, spec, current, expect!["partitions increased from 5 to 6"]);
    }
}
