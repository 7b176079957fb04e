//! The sentences in which all programs warn of settings that give up a protection of the defaults.

use super::MIN_INSYNC_REPLICAS;

/// What this setting of brokers or topics gives up, to follow `KEY=VALUE`. `brokers` is the size of the cluster, or a lower bound.
#[must_use]
pub fn lost_protection(key: &str, value: &str, brokers: usize) -> Option<&'static str> {
    let number = value.trim().parse::<i64>().ok();
    let is_replicated = brokers >= 3;
    match (key, number) {
        ("log.flush.interval.messages" | "flush.messages", Some(2..)) => Some(
            "turns off the sync of each record, so a power failure can lose acknowledged records; remove it to sync them",
        ),
        ("log.retention.ms" | "log.retention.minutes" | "log.retention.hours", Some(0..)) => Some(
            "deletes records by their timestamps alone, also if a group has not read them; without it, records stay for \
             seven days after their arrival, and longer for groups and queues that need them",
        ),
        ("unclean.leader.election.enable", _) if value.trim().eq_ignore_ascii_case("true") => Some(
            "lets a replica lead that lacks acknowledged records, which are then lost; remove it to wait for a complete replica",
        ),
        (MIN_INSYNC_REPLICAS | "transaction.state.log.min.isr", Some(1)) if is_replicated => {
            Some("acknowledges records that only one broker has; remove it to require two")
        }
        (_, Some(1)) if is_replicated && key.ends_with(".replication.factor") => Some(
            "keeps records on only one broker, whose failure stops or loses them; remove it to get three replicas",
        ),
        _ => None,
    }
}

/// Whether a partition with several replicas needs all of them for writes with `acks=all`.
#[must_use]
pub fn needs_all_replicas(replicas: usize, min_insync_replicas: usize) -> bool {
    (2..=min_insync_replicas).contains(&replicas)
}

/// The warning for [`needs_all_replicas`], with both remedies.
#[must_use]
pub fn fault_tolerance_warning(replicas: usize, min_insync_replicas: usize) -> Option<String> {
    needs_all_replicas(replicas, min_insync_replicas).then(|| {
        format!(
            "with {replicas} replicas and {MIN_INSYNC_REPLICAS} {min_insync_replicas}, writes with acks=all stop while one \
             broker is down; give the topic {} replicas, or set its {MIN_INSYNC_REPLICAS} to {}",
            min_insync_replicas + 1,
            replicas - 1
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_gives_up_a_protection_has_a_warning() {
        for (key, unsafe_value, safe_value, loss) in [
            ("log.retention.hours", "168", "-1", "also if a group has not read them"),
            ("log.flush.interval.messages", "10000", "1", "a power failure can lose"),
            ("flush.messages", "9223372036854775807", "1", "a power failure can lose"),
            ("unclean.leader.election.enable", "True", "false", "lacks acknowledged records"),
            ("min.insync.replicas", "1", "2", "only one broker"),
            ("offsets.topic.replication.factor", "1", "3", "only one broker"),
        ] {
            assert!(lost_protection(key, unsafe_value, 3).is_some_and(|text| text.contains(loss)), "{key}");
            assert_eq!(lost_protection(key, safe_value, 3), None, "{key}");
        }
        assert_eq!(lost_protection("offsets.topic.replication.factor", "1", 1), None);
    }

    #[test]
    fn a_topic_that_needs_all_its_replicas_gets_both_remedies() {
        let warning = fault_tolerance_warning(2, 2).unwrap();
        assert!(
            warning.ends_with("give the topic 3 replicas, or set its min.insync.replicas to 1"),
            "{warning}"
        );
        for (replicas, minimum) in [(1, 2), (2, 1), (3, 2)] {
            assert_eq!(fault_tolerance_warning(replicas, minimum), None);
        }
    }
}
