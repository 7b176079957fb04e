//! Validates the spec of a Topic. This repeats the rules of the schema: resources that are older than a rule
//! do not follow it.

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use millrace_client::{Growth, Refusal, Waiver};
use millrace_crds::{TopicAutoscaling, TopicRestore, TopicSpec};
use millrace_metadata::config::{CREATOR_NAMESPACE, RESTORE_FROM, is_mirror_key};
use millrace_metadata::controller::validate_topic_name;
use millrace_metadata::image::{CLUSTER_METADATA_TOPIC, is_internal_topic};

use crate::model::problem::Problem;

/// The most partitions with which `maxPartitions` lets a topic start.
const INITIAL_PARTITIONS_MAX: i32 = 16;
/// These limit each partition, so a wider topic would need more disk space.
pub(super) const SIZE_LIMITS: [&str; 2] = ["retention.bytes", "local.retention.bytes"];

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ValidatedTopic {
    /// In Kafka.
    pub name: String,
    /// `None` for the broker's default.
    pub partitions: Option<i32>,
    /// `None` for the broker's default.
    pub replication_factor: Option<i16>,
    /// The cluster's default, to which a created topic rises without `replication_factor`. Only the controller knows it.
    pub default_replication_factor: Option<i16>,
    pub confirm_deletion: Option<String>,
    /// Configs with the value `None` are left alone.
    pub configs: BTreeMap<String, Option<String>>,
    pub autoscaling: Option<TopicAutoscaling>,
    /// Whether the cluster is secured and in another namespace. Only the controller knows it.
    pub is_of_tenant: bool,
    pub allow_reordering: bool,
    /// Whether the spec has `keepKeyOrder`.
    pub has_keys: bool,
    /// The value of [`RESTORE_FROM`] with which a missing topic is created.
    pub restore_from: Option<String>,
}

impl ValidatedTopic {
    /// The partitions of a new topic; `None` for the broker's default. An autoscaled topic starts wide, because it can grow only
    /// slowly, and with keys only at the cost of their order.
    pub(super) fn initial_partitions(&self) -> Option<i32> {
        let is_limit =
            |name: &&str| self.configs.get(*name).is_some_and(|value| is_size_limit(value.as_deref()));
        let spec = self
            .autoscaling
            .as_ref()
            .filter(|_| self.restore_from.is_none() && !SIZE_LIMITS.iter().any(is_limit));
        self.partitions.or(spec.map(|spec| spec.max_partitions.min(INITIAL_PARTITIONS_MAX)))
    }

    /// The request for a growth to this number of partitions. Any other number than that of the spec comes from autoscaling.
    pub(crate) fn growth_to(&self, partitions: i32) -> Growth {
        let waiver = match &self.autoscaling {
            _ if self.partitions == Some(partitions) => {
                self.allow_reordering.then_some(Waiver::OrderAndJoins)
            }
            spec => spec.as_ref().filter(|spec| spec.allow_reordering == Some(true)).map(|_| Waiver::Order),
        };
        Growth {
            topic: self.name.clone(),
            partitions,
            waiver: waiver.unwrap_or_default(),
            assume_keys: self.has_keys,
            // The operator asks with its own rights.
            hides_other_topics: self.is_of_tenant,
        }
    }
}

/// The refusal of a growth to `spec.partitions`.
pub(super) fn explain_refusal(refusal: &Refusal, current: i32) -> Problem {
    let advice = refusal.reason.advice("set allowReordering: true");
    Problem::new(
        refusal.reason.name(),
        format!("{refusal}; set partitions to {current}, or to grow, {advice}"),
    )
}

/// Whether the value of one of the [`SIZE_LIMITS`] limits a partition. That of an unmanaged config may.
pub(super) fn is_size_limit(value: Option<&str>) -> bool {
    value.is_none_or(|value| !value.trim().starts_with('-'))
}

/// The topic's name in Kafka.
pub(crate) fn topic_name<'a>(object_name: &'a str, spec: &'a TopicSpec) -> &'a str {
    spec.topic_name.as_deref().unwrap_or(object_name)
}

pub(crate) fn validate(object_name: &str, spec: &TopicSpec) -> Result<ValidatedTopic, Problem> {
    let name = topic_name(object_name, spec);
    validate_name(name)?;
    if spec.partitions.is_some_and(|count| count < 1) {
        return Err(Problem::new("InvalidPartitions", "partitions must be at least 1"));
    }
    let replication_factor = spec.replication_factor.map(i16::try_from).transpose();
    let replication_factor =
        replication_factor.ok().filter(|factor| factor.is_none_or(|factor| factor >= 1)).ok_or_else(
            || Problem::new("InvalidReplicationFactor", "replicationFactor must be between 1 and 32767"),
        )?;
    if let Some(autoscaling) = &spec.autoscaling {
        validate_autoscaling(autoscaling, spec.partitions)?;
    }
    Ok(ValidatedTopic {
        name: name.to_owned(),
        partitions: spec.partitions,
        replication_factor,
        default_replication_factor: None,
        is_of_tenant: false,
        confirm_deletion: spec.confirm_deletion.clone(),
        configs: configs(spec)?,
        autoscaling: spec.autoscaling.clone(),
        allow_reordering: spec.allow_reordering.unwrap_or(false),
        has_keys: spec.keep_key_order.is_some(),
        restore_from: spec.restore_from.as_ref().map(|restore| restore_source(name, restore)).transpose()?,
    })
}

/// `TOPIC`, or `TOPIC@MILLISECONDS`.
fn restore_source(own_name: &str, restore: &TopicRestore) -> Result<String, Problem> {
    let name = restore.topic_name.as_deref().unwrap_or(own_name);
    validate_name(name)?;
    let Some(time) = &restore.time else { return Ok(name.to_owned()) };
    let parsed = time.parse::<Timestamp>().map_err(|_| {
        Problem::new(
            "InvalidRestore",
            format!("restoreFrom.time {time:?} is not a time such as 2027-01-05T09:00:00Z"),
        )
    })?;
    Ok(format!("{name}@{}", parsed.as_millisecond()))
}

fn configs(spec: &TopicSpec) -> Result<BTreeMap<String, Option<String>>, Problem> {
    let mut configs = BTreeMap::new();
    for (name, value) in spec.config.iter().flatten() {
        if name == CREATOR_NAMESPACE {
            return Err(Problem::new(
                "InvalidConfig",
                format!("config: remove {name}, which the operator sets"),
            ));
        }
        // It would let a Topic of another namespace read any topic of the backup.
        if name == RESTORE_FROM {
            return Err(Problem::new("InvalidConfig", format!("config: use restoreFrom instead of {name}")));
        }
        // The operator's rights would let any Topic promote a mirror, or ask for a topic of the source.
        if is_mirror_key(name) {
            return Err(Problem::new(
                "InvalidConfig",
                format!("config: remove {name}, which only millrace mirror sets"),
            ));
        }
        let value = value.as_ref().map(|value| value.config_value(name)).transpose();
        let value = value.map_err(|message| Problem::new("InvalidConfig", format!("config: {message}")))?;
        configs.insert(name.clone(), value);
    }
    for name in spec.unmanaged_config.iter().flatten() {
        if configs.insert(name.clone(), None).flatten().is_some() {
            let message = format!("{name} has a value in config and is listed in unmanagedConfig");
            return Err(Problem::new("InvalidConfig", message));
        }
    }
    Ok(configs)
}

fn validate_name(name: &str) -> Result<(), Problem> {
    if is_internal_topic(name) || name == CLUSTER_METADATA_TOPIC {
        return Err(Problem::new("InvalidName", format!("{name:?} is an internal topic")));
    }
    validate_topic_name(name).map_err(|error| Problem::new("InvalidName", error.message.unwrap_or_default()))
}

fn validate_autoscaling(spec: &TopicAutoscaling, partitions: Option<i32>) -> Result<(), Problem> {
    let limits = [spec.bytes_in_per_partition, spec.lag_per_partition];
    let message = if limits.iter().flatten().any(|limit| *limit < 1) {
        "autoscaling.bytesInPerPartition and lagPerPartition must be positive"
    } else if spec.max_partitions < partitions.unwrap_or(1) {
        "autoscaling.maxPartitions must not be less than partitions"
    } else {
        return Ok(());
    };
    Err(Problem::new("InvalidAutoscaling", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_crds::Scalar;

    #[test]
    fn configs_become_text_and_unmanaged_ones_have_no_value() {
        let config = BTreeMap::from([
            ("retention.ms".to_owned(), Some(Scalar::Int(60_000))),
            ("preallocate".to_owned(), Some(Scalar::Bool(false))),
            ("segment.bytes".to_owned(), None),
        ]);
        let unmanaged_config = Some(vec!["segment.bytes".to_owned(), "segment.ms".to_owned()]);
        let spec = TopicSpec { config: Some(config), unmanaged_config, ..TopicSpec::default() };
        let expected = [
            ("preallocate", Some("false")),
            ("retention.ms", Some("60000")),
            ("segment.bytes", None),
            ("segment.ms", None),
        ]
        .map(|(name, value)| (name.to_owned(), value.map(str::to_owned)));
        assert_eq!(validate("orders", &spec).unwrap().configs, expected.into());
    }

    #[test]
    fn an_autoscaled_topic_starts_wide_unless_that_needs_more_disk_space() {
        let initial = |max: i32, more: &str| {
            let spec =
                format!("{{clusterRef: {{name: main}}, autoscaling: {{maxPartitions: {max}}}, {more}}}");
            validate("orders", &serde_yaml::from_str(&spec).unwrap()).unwrap().initial_partitions()
        };
        assert_eq!([initial(8, ""), initial(64, ""), initial(8, "partitions: 2")], [8, 16, 2].map(Some));
        assert_eq!(initial(8, "config: {retention.bytes: -1}"), Some(8));
        for narrow in
            ["restoreFrom: {}", "config: {retention.bytes: 1000}", "unmanagedConfig: [retention.bytes]"]
        {
            assert_eq!(initial(8, narrow), None, "{narrow}");
        }
    }

    #[test]
    fn specs_that_do_not_follow_the_schema_are_rejected() {
        let named = |name: &str| TopicSpec { topic_name: Some(name.to_owned()), ..TopicSpec::default() };
        let reason = |spec: TopicSpec| validate("object", &spec).unwrap_err().reason;
        for name in ["..", "a b", "ä", "__consumer_offsets", "__scheduled_jobs", ""] {
            assert_eq!(reason(named(name)), "InvalidName", "{name:?}");
        }
        assert_eq!(reason(TopicSpec { partitions: Some(0), ..TopicSpec::default() }), "InvalidPartitions");
        for factor in [0, 40_000] {
            let spec = TopicSpec { replication_factor: Some(factor), ..TopicSpec::default() };
            assert_eq!(reason(spec), "InvalidReplicationFactor");
        }
        let managed_and_unmanaged = TopicSpec {
            config: Some(BTreeMap::from([("a".to_owned(), Some(Scalar::Int(1)))])),
            unmanaged_config: Some(vec!["a".to_owned()]),
            ..TopicSpec::default()
        };
        assert_eq!(reason(managed_and_unmanaged), "InvalidConfig");
        let autoscaling =
            TopicAutoscaling { max_partitions: 4, lag_per_partition: Some(0), ..TopicAutoscaling::default() };
        let spec = TopicSpec { autoscaling: Some(autoscaling), ..TopicSpec::default() };
        assert_eq!(reason(spec), "InvalidAutoscaling");
    }
}
