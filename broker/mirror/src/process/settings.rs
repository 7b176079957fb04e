//! Decides which settings of the source's topic a mirror gets, and names the others.

use millrace_metadata::config::{CREATOR_NAMESPACE, RESTORE_FROM, is_mirror_key, topic_def};
use millrace_protocol::shell;

use crate::MirrorError;
use crate::copied_settings::{COPIED_SETTINGS, Refused, Values, translate};
use crate::requests::Settings;

/// What Kafka had before 3.6 in place of `message.timestamp.after.max.ms`.
const OLD_TIMESTAMP_LIMIT: &str = "message.timestamp.difference.max.ms";
/// These decide how soon retention and compaction remove a record. Kafka's defaults are not copied, so that the target's apply.
const SEGMENT_SETTINGS: [&str; 5] =
    ["min.cleanable.dirty.ratio", "segment.bytes", "segment.index.bytes", "segment.jitter.ms", "segment.ms"];
/// These describe an operation in the source's cluster, and not the topic.
const LOCAL_SETTINGS: [&str; 4] = [
    CREATOR_NAMESPACE,
    RESTORE_FROM,
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
];

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// What the process sets on the mirror.
    pub(super) values: Values,
    /// A sentence for each other setting in which the two topics differ.
    pub(super) differences: Vec<String>,
}

/// A value that is set on the mirror wins, unless it is the one that was `copied` last.
pub(super) fn plan(
    topic: &str,
    original: &Settings,
    copy: &Settings,
    copied: &Values,
) -> Result<Plan, MirrorError> {
    let mut source = original.effective.clone();
    if let Some(limit) = source.remove(OLD_TIMESTAMP_LIMIT) {
        source.entry("message.timestamp.after.max.ms".to_owned()).or_insert(limit);
    }
    source.retain(|key, _| !is_mirror_key(key) && !LOCAL_SETTINGS.contains(&key.as_str()));

    let mut plan = Plan::default();
    for (key, value) in &source {
        let is_set = original.own.contains_key(key);
        let is_default = is_same(key, value, topic_def(key).and_then(|def| def.default));
        let is_followed = COPIED_SETTINGS.contains(&key.as_str())
            || key == "message.timestamp.type"
            || (SEGMENT_SETTINGS.contains(&key.as_str())
                && (is_set || !is_default || copied.contains_key(key)));
        // A stated week would delete records that the default retention keeps.
        let shares_default = key == "retention.ms"
            && is_default
            && !copied.contains_key(key)
            && is_same(key, value, copy.effective.get(key).map(String::as_str));
        if !is_set && (!is_followed || shares_default) {
            continue;
        }

        let is_overridden =
            copy.own.get(key).is_some_and(|own| !is_same(key, own, copied.get(key).map(String::as_str)));
        match translate(key, value) {
            Ok(value) if is_followed && !is_overridden => plan.values.extend([(key.clone(), value)]),
            Ok(value) if is_same(key, &value, copy.effective.get(key).map(String::as_str)) => {}
            Ok(value) => plan.differences.push(format!(
                "the source has another {key}; to take it over, run `millrace config set topic {topic} {key}={}`",
                shell::word(&value)
            )),
            Err(_) if is_overridden => {}
            Err(Refused { message, is_error: false }) => {
                // Otherwise the value that was copied last would look like the user's own.
                plan.values.extend(copied.get(key).map(|last| (key.clone(), last.clone())));
                plan.differences.push(message);
            }
            Err(Refused { message, .. }) => {
                return Err(MirrorError::new(format!("'{topic}' needs its own {key} on the target, because {message}")));
            }
        }
    }
    Ok(plan)
}

/// Brokers write the same number or list in different ways.
fn is_same(key: &str, value: &str, other: Option<&str>) -> bool {
    let parse = |text: &str| topic_def(key)?.parse(text).ok();
    other.is_some_and(|other| value == other || parse(value).is_some_and(|value| Some(value) == parse(other)))
}

pub(super) fn has_policy(settings: &Settings, policy: &str) -> bool {
    settings.effective.get("cleanup.policy").is_some_and(|policies| policies.contains(policy))
}

/// A time or a size of the source, unless it is unlimited.
pub(super) fn limit(settings: &Settings, key: &str) -> Option<i64> {
    translate(key, settings.effective.get(key)?).ok()?.trim().parse().ok().filter(|limit| *limit >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Values {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn settings(own: &str, inherited: &str) -> Settings {
        Settings { effective: values(&format!("{inherited} {own}")), own: values(own) }
    }

    #[test]
    fn segments_are_copied_and_other_overrides_are_named() {
        let inherited = "segment.bytes=1073741824 min.cleanable.dirty.ratio=0.1 flush.ms=5 retention.ms=7";
        let original = settings(
            "segment.ms=100 min.insync.replicas=2 preallocate=false redpanda.remote.read=true",
            inherited,
        );
        let copy = settings("", "min.insync.replicas=1 preallocate=false flush.ms=9");

        let plan = plan("orders", &original, &copy, &Values::new()).unwrap();
        assert_eq!(plan.values, values("min.cleanable.dirty.ratio=0.1 retention.ms=7 segment.ms=100"));
        let [command, unknown] = &plan.differences[..] else { unreachable!("{plan:?}") };
        assert!(command.ends_with("`millrace config set topic orders min.insync.replicas=2`"), "{command}");
        assert!(unknown.contains("redpanda.remote.read=true"), "{unknown}");
    }

    #[test]
    fn the_default_retention_is_stated_only_on_a_target_with_another_one() {
        let week = "retention.ms=604800000";
        let stated = |original: Settings, target| {
            plan("orders", &original, &settings("", target), &Values::new()).unwrap().values
        };
        assert_eq!(stated(settings("", week), week), Values::new());
        assert_eq!(stated(settings("", week), "retention.ms=5"), values(week));
        assert_eq!(stated(settings(week, ""), week), values(week));
    }

    #[test]
    fn a_removed_override_is_followed_unless_the_mirror_has_its_own_value() {
        let original = settings("", "segment.ms=604800000 min.cleanable.dirty.ratio=0.5");
        let copy = settings("segment.ms=200 min.cleanable.dirty.ratio=0.0", "");

        let plan =
            plan("orders", &original, &copy, &values("segment.ms=100 min.cleanable.dirty.ratio=0")).unwrap();
        assert_eq!(plan.values, values("min.cleanable.dirty.ratio=0.5"));
        assert_eq!(plan.differences.len(), 1);
    }

    #[test]
    fn a_refused_change_stays_named_and_the_setting_is_followed_again_later() {
        let copy = settings("segment.ms=100", "");
        let mut copied = values("segment.ms=100");
        for _ in 0..2 {
            let plan = plan("orders", &settings("segment.ms=-1", ""), &copy, &copied).unwrap();
            assert_eq!(plan.differences.len(), 1);
            copied = plan.values;
        }

        let plan = plan("orders", &settings("segment.ms=200", ""), &copy, &copied).unwrap();
        assert_eq!(plan.values, values("segment.ms=200"));
    }

    #[test]
    fn a_refused_cleanup_policy_needs_a_value_on_the_target() {
        let original = settings("cleanup.policy=none", "");
        let failure = plan("orders", &original, &Settings::default(), &Values::new()).unwrap_err();
        assert!(failure.message.contains("cleanup.policy=none"), "{failure:?}");

        let plan = plan("orders", &original, &settings("cleanup.policy=delete", ""), &Values::new()).unwrap();
        assert!(plan.values.is_empty() && plan.differences.is_empty());
    }
}
