//! Validates the spec of a ConsumerGroup. This repeats the rules of the schema: resources that are older than
//! a rule do not follow it.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use millrace_client::TopicPartition;
use millrace_crds::{
    ConsumerGroupSpec, GroupAutoscaling, GroupType, LagLimits, OffsetPosition, OffsetReset, OffsetTarget,
};
use millrace_metadata::config::{DEAD_LETTER_COPY, DEAD_LETTER_TOPIC};

use crate::kafka::groups::GroupQuery;
use crate::model::problem::Problem;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ValidatedGroup {
    /// The group's id in Kafka.
    pub id: String,
    /// The topics that the group is expected to read; `None` for any.
    pub topics: Option<BTreeSet<String>>,
    pub max_lag: LagLimits,
    pub reset: Option<ValidatedReset>,
    pub autoscaling: Option<GroupAutoscaling>,
    pub is_share: bool,
    /// Including those for dead letters. Configs with the value `None` are left alone.
    pub configs: BTreeMap<String, Option<String>>,
    pub dead_letter_topic: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ValidatedReset {
    pub id: String,
    pub to: ResetTarget,
    /// Each entry is `TOPIC`, `TOPIC:PARTITION` or `TOPIC:PARTITION@OFFSET`; `None` for all topics whose lag counts.
    pub topics: Option<BTreeSet<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResetTarget {
    Earliest,
    Latest,
    /// In milliseconds since 1970.
    Timestamp(i64),
    Offset(i64),
    ShiftBy(i64),
}

impl ValidatedReset {
    pub(crate) fn includes(&self, topic: &str) -> bool {
        self.topics.is_none() || self.entries().any(|(name, _)| name == topic)
    }

    pub(crate) fn includes_partition(&self, partition: &TopicPartition) -> bool {
        let is_match = |(topic, number): (&str, Option<i32>)| {
            topic == &*partition.topic && number.is_none_or(|number| number == partition.partition)
        };
        self.topics.is_none() || self.entries().any(is_match)
    }

    /// The named topics, each with its partition if the entry has one.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, Option<i32>)> {
        self.parsed_entries().map(|entry| (entry.topic, entry.partition))
    }

    /// The offsets at which the group has to be for this reset.
    pub(crate) fn required_offsets(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        self.parsed_entries()
            .filter_map(|entry| Some((TopicPartition::new(entry.topic, entry.partition?), entry.offset?)))
    }

    fn parsed_entries(&self) -> impl Iterator<Item = ResetEntry<'_>> {
        self.topics.iter().flatten().filter_map(|entry| parse_entry(entry))
    }
}

struct ResetEntry<'a> {
    topic: &'a str,
    partition: Option<i32>,
    offset: Option<i64>,
}

fn parse_entry(entry: &str) -> Option<ResetEntry<'_>> {
    let Some((topic, place)) = entry.split_once(':') else {
        return (!entry.contains('@')).then_some(ResetEntry { topic: entry, partition: None, offset: None });
    };
    let (number, offset) = match place.split_once('@') {
        Some((number, offset)) => (number, Some(offset.parse::<i64>().ok().filter(|offset| *offset >= 0)?)),
        None => (place, None),
    };
    let number: i32 = number.parse().ok()?;
    (number >= 0 && !topic.is_empty()).then_some(ResetEntry { topic, partition: Some(number), offset })
}

impl ValidatedGroup {
    pub(crate) fn query(&self) -> GroupQuery {
        let reset_topics = self.reset.iter().flat_map(ValidatedReset::entries).map(|(topic, _)| topic);
        let reset_topics = match &self.topics {
            Some(topics) => {
                reset_topics.filter(|topic| !topics.contains(*topic)).map(str::to_owned).collect()
            }
            None => BTreeSet::new(),
        };
        GroupQuery {
            group: self.id.clone(),
            topics: self.topics.clone(),
            reset_topics,
            is_share: self.is_share,
            has_configs: self.is_share || !self.configs.is_empty(),
            dead_letter_topic: self.dead_letter_topic.clone(),
        }
    }
}

/// The group's id in Kafka.
pub(crate) fn group_id<'a>(object_name: &'a str, spec: &'a ConsumerGroupSpec) -> &'a str {
    spec.group_id.as_deref().unwrap_or(object_name)
}

pub(super) fn stops_members(spec: &ConsumerGroupSpec) -> bool {
    spec.offset_reset.as_ref().is_some_and(|reset| reset.stop_members == Some(true))
}

pub(crate) fn validate(object_name: &str, spec: &ConsumerGroupSpec) -> Result<ValidatedGroup, Problem> {
    let id = group_id(object_name, spec);
    if id.is_empty() {
        return Err(Problem::new("InvalidName", "groupId must not be empty"));
    }
    if let Some(message) = autoscaling_error(spec) {
        return Err(Problem::new("InvalidAutoscaling", message));
    }
    if stops_members(spec) && spec.autoscaling.is_none() {
        return Err(Problem::new(
            "InvalidOffsetReset",
            "offsetReset.stopMembers needs autoscaling.targetRef",
        ));
    }
    let (is_share, topics) =
        (spec.type_ == Some(GroupType::Share), spec.topics.as_deref().unwrap_or_default());
    if is_share && topics.is_empty() {
        return Err(Problem::new("InvalidTopics", "type: Share needs topics"));
    }
    if let Some(target) = &spec.dead_letter_topic {
        let invalid = |message: &str| Err(Problem::new("InvalidDeadLetterTopic", message));
        if !is_share {
            return invalid("deadLetterTopic needs type: Share");
        }
        if topics.contains(target) {
            return invalid(
                "deadLetterTopic must not be in topics, or rejected records would circle forever",
            );
        }
    }
    Ok(ValidatedGroup {
        id: id.to_owned(),
        topics: spec.topics.as_ref().map(|topics| topics.iter().cloned().collect()),
        max_lag: spec.max_lag.clone().unwrap_or_default(),
        reset: spec.offset_reset.as_ref().map(reset).transpose()?,
        autoscaling: spec.autoscaling.clone(),
        is_share,
        configs: configs(spec, is_share)
            .map_err(|message| Problem::new("InvalidConfig", format!("config: {message}")))?,
        dead_letter_topic: spec.dead_letter_topic.clone(),
    })
}

fn autoscaling_error(spec: &ConsumerGroupSpec) -> Option<&'static str> {
    let autoscaling = spec.autoscaling.as_ref()?;
    let min = autoscaling.min_replicas.unwrap_or(1);
    if min < 0 || autoscaling.max_replicas < min.max(1) {
        return Some("autoscaling needs 0 <= minReplicas <= maxReplicas");
    }

    match (autoscaling.target_seconds, autoscaling.lag_per_replica) {
        (Some(10..), 0) | (None, 1..) => None,
        _ => Some("autoscaling needs either a targetSeconds of at least 10 or a positive lagPerReplica"),
    }
}

fn configs(spec: &ConsumerGroupSpec, is_share: bool) -> Result<BTreeMap<String, Option<String>>, String> {
    let mut configs = BTreeMap::new();
    for (name, value) in spec.config.iter().flatten() {
        // Only the field is checked against the topics of the namespace.
        if name == DEAD_LETTER_TOPIC {
            return Err(format!("set deadLetterTopic instead of {name}"));
        }
        if !is_share && (name.starts_with("share.") || name == DEAD_LETTER_COPY) {
            return Err(format!("{name} needs type: Share"));
        }
        if is_share && name.starts_with("consumer.") {
            return Err(format!("{name} has no effect with type: Share"));
        }
        configs.insert(name.clone(), value.as_ref().map(|value| value.config_value(name)).transpose()?);
    }
    if let Some(topic) = &spec.dead_letter_topic {
        configs.insert(DEAD_LETTER_TOPIC.to_owned(), Some(topic.clone()));
        configs.entry(DEAD_LETTER_COPY.to_owned()).or_insert_with(|| Some("true".to_owned()));
    }
    Ok(configs)
}

fn reset(spec: &OffsetReset) -> Result<ValidatedReset, Problem> {
    let to = target(&spec.to).map_err(|message| Problem::new("InvalidOffsetReset", message))?;
    if let Some(entry) = spec.topics.iter().flatten().find(|entry| parse_entry(entry).is_none()) {
        let message = format!(
            "offsetReset.topics: {entry:?} is neither a topic nor one partition, such as \"orders:3\" or \"orders:3@1207\""
        );
        return Err(Problem::new("InvalidOffsetReset", message));
    }
    let topics = spec.topics.as_ref().map(|topics| topics.iter().cloned().collect());
    Ok(ValidatedReset { id: spec.id.clone(), to, topics })
}

fn target(spec: &OffsetTarget) -> Result<ResetTarget, String> {
    let position = spec.position.map(|position| match position {
        OffsetPosition::Earliest => ResetTarget::Earliest,
        OffsetPosition::Latest => ResetTarget::Latest,
    });
    let timestamp = spec.timestamp.as_ref().map(|text| text.parse::<Timestamp>()).transpose();
    let timestamp = timestamp.map_err(|error| format!("offsetReset.to.timestamp: {error}"))?;
    let targets = [
        position,
        timestamp.map(|time| ResetTarget::Timestamp(time.as_millisecond())),
        spec.offset.map(ResetTarget::Offset),
        spec.shift_by.map(ResetTarget::ShiftBy),
    ];
    match Vec::from_iter(targets.into_iter().flatten())[..] {
        [target] => Ok(target),
        _ => Err("offsetReset.to needs exactly one of position, timestamp, offset and shiftBy".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(yaml: &str) -> Result<ValidatedGroup, &'static str> {
        let spec = serde_yaml::from_str(&format!("clusterRef: {{name: main}}\n{yaml}")).unwrap();
        validate("readers", &spec).map_err(|problem| problem.reason)
    }

    #[test]
    fn a_reset_has_exactly_one_target() {
        let target = |to: &str| {
            check(&format!("offsetReset: {{id: a, to: {to}}}")).map(|group| group.reset.unwrap().to)
        };
        assert_eq!(target("{position: Earliest}"), Ok(ResetTarget::Earliest));
        assert_eq!(target("{timestamp: '1970-01-01T00:00:01.5Z'}"), Ok(ResetTarget::Timestamp(1500)));
        assert_eq!(target("{offset: 7}"), Ok(ResetTarget::Offset(7)));
        assert_eq!(target("{shiftBy: -7}"), Ok(ResetTarget::ShiftBy(-7)));
        for invalid in ["{}", "{offset: 7, shiftBy: 1}", "{timestamp: yesterday}"] {
            assert_eq!(target(invalid), Err("InvalidOffsetReset"), "{invalid}");
        }
        assert_eq!(check("groupId: ''"), Err("InvalidName"));
    }

    #[test]
    fn only_a_partition_can_have_a_required_offset() {
        for entry in ["a@5", "a:@5", "a:1@", "a:1@-1", "a:1@x", "a:1@2@3"] {
            let yaml = format!("offsetReset: {{id: a, to: {{offset: 1}}, topics: ['{entry}']}}");
            assert_eq!(check(&yaml), Err("InvalidOffsetReset"), "{entry}");
        }
    }

    #[test]
    fn a_dead_letter_topic_turns_copying_on_unless_the_config_says_otherwise() {
        let copies = |config: &str| {
            let group =
                check(&format!("type: Share\ntopics: [a]\ndeadLetterTopic: dlq.a\n{config}")).unwrap();
            assert_eq!(group.configs[DEAD_LETTER_TOPIC].as_deref(), Some("dlq.a"));
            group.configs[DEAD_LETTER_COPY].clone().unwrap()
        };
        assert_eq!(
            [copies(""), copies(&format!("config: {{{DEAD_LETTER_COPY}: false}}"))],
            ["true", "false"]
        );
    }

    #[test]
    fn fields_must_fit_the_type() {
        for (yaml, reason) in [
            ("type: Share", "InvalidTopics"),
            ("deadLetterTopic: dlq.a", "InvalidDeadLetterTopic"),
            ("type: Share\ntopics: [dlq.a]\ndeadLetterTopic: dlq.a", "InvalidDeadLetterTopic"),
            ("config: {share.delivery.count.limit: 3}", "InvalidConfig"),
            ("type: Share\ntopics: [a]\nconfig: {consumer.session.timeout.ms: 50000}", "InvalidConfig"),
            ("type: Share\ntopics: [a]\nconfig: {errors.deadletterqueue.topic.name: dlq.b}", "InvalidConfig"),
        ] {
            assert_eq!(check(yaml), Err(reason), "{yaml}");
        }
    }

    #[test]
    fn topics_that_are_only_reset_do_not_count() {
        let query = |yaml: &str| {
            let query = check(yaml).unwrap().query();
            let topics = query.topics.map(|topics| topics.into_iter().collect::<Vec<_>>());
            (topics, query.reset_topics.into_iter().collect::<Vec<_>>())
        };
        let reset = "offsetReset: {id: a, to: {offset: 1}, topics: [read, reset]}";
        let read = || Some(vec!["read".to_owned()]);
        assert_eq!(query(&format!("topics: [read]\n{reset}")), (read(), vec!["reset".to_owned()]));
        assert_eq!(query("topics: [read]"), (read(), vec![]));
        assert_eq!(query(reset), (None, vec![]));
    }
}
