//! Keeps the order of each key while a topic grows (`spec.keepKeyOrder`).
//!
//! Growing to a multiple moves keys only into added partitions. The config `held.partitions` keeps those from consumers until
//! the producers have switched, and the groups have committed the earlier records. If the status is lost, the operator waits
//! and measures again, because later end offsets are always safe.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use millrace_client::{ClientError, OffsetSpec, TopicPartition};
use millrace_crds::{Condition, ConditionStatus, KeepKeyOrder, KeyOrderStatus, Topic};
use millrace_metadata::config::{HELD_PARTITIONS, Hold};

use crate::api::error::ReconcileError;
use crate::conditions::{
    KEY_ORDER_KEPT, find, has_new_reason, is_false, is_true, is_unknown, replace_condition, rfc3339,
};
use crate::consumer_group::reset;
use crate::entity::{EntityReconciler, EntityResource};
use crate::index::KafkaEntity;
use crate::kafka::configs::operation;
use crate::kafka::groups::{self, GroupObservation, GroupQuery, Position};
use crate::kafka::monitor::{ClusterMonitor, now_ms};
use crate::kafka::record_times::RecordTimes;
use crate::kafka::topics::{self, TopicObservation};
use crate::problem::Problem;

const TIMEOUT_SECONDS: i32 = 3600;
const NAMED_GROUPS_MAX: usize = 10;
const GROUPS_TIMEOUT: Duration = Duration::from_secs(5);
const HOLD_REMOVED: &str = "HoldRemoved";
const NO_CONSUMER_GROUP: &str = "NoConsumerGroup";
const GROUPS_LISTED: &str = "the operator has listed the ConsumerGroups of all watched namespaces";

impl EntityReconciler<'_, Topic> {
    /// With `keepKeyOrder`, holds the partitions that are about to be added. Fails with a problem if the order cannot be kept.
    pub(super) async fn hold_partitions(
        &self,
        monitor: &ClusterMonitor,
        name: &str,
        current: &TopicObservation,
        to: i32,
    ) -> Result<(), ReconcileError> {
        let Some(spec) = &self.object.spec.keep_key_order else { return Ok(()) };
        let from = current.partition_count();
        if to.checked_rem(from) != Some(0) {
            let message = format!(
                "with keepKeyOrder, the topic can only grow to a multiple of its {from} partitions, not to {to}"
            );
            return Err(Problem::new("NotAMultiple", message).into());
        }
        if current.hold().is_some_and(|hold| hold.first_partition < from) {
            let message = "the topic grows again when the partitions of the last growth are released";
            return Err(Problem::new("PartitionsHeld", message).into());
        }
        if !self.knows_all_groups() {
            return Err(
                Problem::new(NO_CONSUMER_GROUP, format!("the topic grows when {GROUPS_LISTED}")).into()
            );
        }
        if self.declared_groups(monitor, name).await.is_empty() {
            let message = "keepKeyOrder waits only for groups with a ConsumerGroup, and none reads the topic; create them first";
            return Err(Problem::new(NO_CONSUMER_GROUP, message).into());
        }
        let seconds = i64::from(spec.producer_refresh_seconds)
            + i64::from(spec.timeout_seconds.unwrap_or(TIMEOUT_SECONDS));
        let held = async {
            topics::add_partitions(monitor.admin(), name, to, true).await?;
            set_hold(monitor, name, Some(Hold::new(from, now_ms() + seconds * 1000))).await
        };
        held.await.or_else(|error| Err(Problem::from_rejection(error)?.into()))
    }

    /// Takes the next step of a growth, and writes it to the status.
    pub(super) async fn advance_hold(
        &mut self,
        monitor: &ClusterMonitor,
        name: &str,
        current: &TopicObservation,
    ) -> Result<(), ReconcileError> {
        let last = find(&self.status.conditions, KEY_ORDER_KEPT).cloned();
        let is_waiting = last.as_ref().is_some_and(|last| last.status == ConditionStatus::Unknown);
        let removed = || {
            is_false(
                KEY_ORDER_KEPT,
                HOLD_REMOVED,
                "the hold was removed early, so keys may have arrived out of order",
            )
        };
        let hold = current.hold();
        let is_expired = hold.is_some_and(|hold| hold.deadline_ms <= now_ms());
        let grown = hold.filter(|hold| hold.first_partition < current.partition_count());
        let is_over = match (&self.object.spec.keep_key_order, grown) {
            (Some(spec), Some(hold)) => {
                let known = self.status.key_order.clone().filter(|state| state.held_until == deadline(hold));
                // A broker that is behind can make a hold look removed, so that result is not final.
                let result =
                    last.filter(|last| known.is_some() && !is_waiting && last.reason != HOLD_REMOVED);
                let mut state = known.unwrap_or_else(|| new_state(hold));
                let condition = match result {
                    Some(result) => result,
                    None => self.measure(monitor, name, spec, hold, &mut state).await,
                };
                let is_over = condition.status != ConditionStatus::Unknown;
                // First, because nothing else shows the result once the hold is gone.
                self.record_growth(Some(state), Some(condition)).await?;
                is_over
            }
            (Some(_), None) => {
                let condition = if is_waiting { Some(removed()) } else { last };
                self.record_growth(self.status.key_order.clone(), condition).await?;
                is_expired
            }
            (None, _) => {
                if is_waiting {
                    set_hold(monitor, name, None).await?;
                    self.warn_if_new(Some(&removed())).await;
                }
                self.record_growth(None, None).await?;
                is_expired
            }
        };
        if is_over {
            set_hold(monitor, name, None).await?;
        }
        Ok(())
    }

    /// Updates the state, and returns the condition. It is Unknown as long as the partitions have to be held.
    async fn measure(
        &self,
        monitor: &ClusterMonitor,
        name: &str,
        spec: &KeepKeyOrder,
        hold: Hold,
        state: &mut KeyOrderStatus,
    ) -> Condition {
        // `grown_at` is rounded down to seconds.
        let waited =
            state.grown_at.parse::<Timestamp>().map_or(0, |grown| now_ms() / 1000 - grown.as_second());
        if state.end_offsets.is_empty() && waited > i64::from(spec.producer_refresh_seconds) {
            let partitions = BTreeSet::from_iter(
                (0..hold.first_partition).map(|number| TopicPartition::new(name, number)),
            );
            let ends = groups::list_offsets(
                &monitor.admin().within(GROUPS_TIMEOUT),
                &partitions,
                OffsetSpec::Latest,
            )
            .await;
            state.end_offsets = ends.into_values().collect::<Result<Vec<_>, _>>().unwrap_or_default();
        }
        let knows_all_groups = self.knows_all_groups();
        if knows_all_groups && !state.end_offsets.is_empty() {
            let groups = self.declared_groups(monitor, name).await.into_iter();
            let late = groups.filter(|(_, seen)| {
                !seen.as_ref().is_some_and(|seen| has_passed(seen, name, &state.end_offsets))
            });
            let late = Vec::from_iter(late.map(|(id, _)| id).take(NAMED_GROUPS_MAX));
            // A group that catches up after the deadline was late nevertheless.
            if now_ms() < hold.deadline_ms || !late.is_empty() {
                state.waiting_for = late;
            }
        }
        condition(state, knows_all_groups, hold.deadline_ms <= now_ms())
    }

    fn knows_all_groups(&self) -> bool {
        !self.context.index.is_listing_groups.load(Ordering::Acquire)
    }

    /// The consumer groups with a resource that read the topic or may do so, with `None` if they cannot be observed. The
    /// monitor alone would lack paused groups, and others after a restart of the operator.
    async fn declared_groups(
        &self,
        monitor: &ClusterMonitor,
        topic: &str,
    ) -> Vec<(String, Option<GroupObservation>)> {
        let (index, cluster) = (&self.context.index, self.object.entity().cluster);
        let mut declared = index.groups.targets();
        declared.retain(|group| group.cluster == cluster && index.owner(&index.groups, group).is_some());
        declared.sort();
        let mut queries = Vec::from_iter(declared.into_iter().map(|group| {
            monitor
                .query(&group.name)
                .unwrap_or_else(|| GroupQuery { group: group.name, ..GroupQuery::default() })
        }));
        queries.retain(|query| !query.is_share && query.includes(topic));
        let observed =
            groups::observe(&monitor.admin().within(GROUPS_TIMEOUT), &queries, &mut RecordTimes::default())
                .await;
        let is_secured = index.cluster(&cluster).is_some_and(|entry| entry.security.is_some());
        let groups = queries.into_iter().zip(observed).filter_map(|(query, seen)| {
            let seen = seen
                .ok()
                .filter(|seen| !seen.errors.contains_key(topic) && !seen.missing_topics.contains(topic));
            // A leader that does not know its partition yet causes no error, only a missing position.
            let seen = seen.filter(|seen| {
                query.topics.is_none()
                    || !seen.is_complete()
                    || seen.partitions == Some(topics::count(seen.counted().count()))
            });
            // Another tenant can name any topic. Only a member's commit proves that it may read this one.
            let owner = index
                .owner(&index.groups, &KafkaEntity { cluster: cluster.clone(), name: query.group.clone() })?;
            let is_trusted =
                !is_secured || [&self.key.namespace, &cluster.namespace].contains(&&owner.namespace);
            let counts = |position: &Position| {
                is_trusted
                    || position.committed.is_some() && !position.metadata.starts_with(&reset::metadata(""))
            };
            let reads = |seen: &GroupObservation| {
                !seen.has_other_type
                    && seen
                        .counted()
                        .any(|(partition, position)| *partition.topic == *topic && counts(position))
            };
            seen.as_ref().is_none_or(reads).then_some((query.group, seen))
        });
        groups.collect()
    }

    async fn record_growth(
        &mut self,
        state: Option<KeyOrderStatus>,
        condition: Option<Condition>,
    ) -> Result<(), ReconcileError> {
        match condition.as_ref().filter(|condition| has_new_reason(&self.status.conditions, condition)) {
            Some(new) if new.status == ConditionStatus::False => {
                self.warn(&new.reason, new.message.clone()).await
            }
            Some(new) => self.event(&new.reason, new.message.clone()).await,
            None => {}
        }
        let mut status = self.status.clone();
        status.key_order = state;
        replace_condition(
            &mut status.conditions,
            &self.status.conditions,
            KEY_ORDER_KEPT,
            condition,
            self.generation(),
            Timestamp::now(),
        );
        self.update_status(status).await
    }
}

async fn set_hold(monitor: &ClusterMonitor, topic: &str, hold: Option<Hold>) -> Result<(), ClientError> {
    let change = operation(HELD_PARTITIONS, hold.map(|hold| hold.to_string()));
    topics::alter_configs(monitor.admin(), topic, vec![change], false).await
}

fn deadline(hold: Hold) -> String {
    rfc3339(Timestamp::from_millisecond(hold.deadline_ms).unwrap_or(Timestamp::MAX))
}

fn new_state(hold: Hold) -> KeyOrderStatus {
    let mut state = KeyOrderStatus::default();
    (state.first_held_partition, state.grown_at, state.held_until) =
        (hold.first_partition, rfc3339(Timestamp::now()), deadline(hold));
    state
}

/// Whether a group has nothing left to read before `ends`. Markers and aborted records need no commit.
fn has_passed(group: &GroupObservation, topic: &str, ends: &[i64]) -> bool {
    (0..).zip(ends).all(|(number, end)| {
        // A group that assigns partitions by hand has no position in the others.
        group.positions.get(&TopicPartition::new(topic, number)).is_none_or(|position| {
            position.next_offset().filter(|_| position.unread() > 0).unwrap_or(position.end) >= *end
        })
    })
}

fn condition(state: &KeyOrderStatus, knows_all_groups: bool, is_expired: bool) -> Condition {
    let KeyOrderStatus { first_held_partition: first, held_until, .. } = state;
    let groups = state.waiting_for.join(", ");
    if is_expired {
        let cause = match state.waiting_for.is_empty() || !knows_all_groups {
            true => "the operator had checked the groups".to_owned(),
            false => format!("group {groups} had committed the earlier records"),
        };
        let message = format!(
            "keys may have arrived out of order: the partitions from {first} were released at {held_until}, before {cause}"
        );
        return is_false(KEY_ORDER_KEPT, "TimedOut", message);
    }
    let (reason, event) = if state.end_offsets.is_empty() {
        ("WaitingForProducers", "the producers use them".to_owned())
    } else if !knows_all_groups {
        ("WaitingForGroups", GROUPS_LISTED.to_owned())
    } else if !state.waiting_for.is_empty() {
        ("WaitingForGroups", format!("group {groups} has committed the earlier records"))
    } else {
        let message = format!(
            "the partitions from {first} were released after all ConsumerGroups had committed the earlier records"
        );
        return is_true(KEY_ORDER_KEPT, "Released", message);
    };
    is_unknown(
        KEY_ORDER_KEPT,
        reason,
        format!("the partitions from {first} are held until {event}, or until {held_until}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::groups::NextRecord;

    #[test]
    fn a_group_has_passed_when_no_record_before_the_end_offset_is_left() {
        let passed = |committed, start, end, next| {
            let position = Position { committed, start, end, next, ..Position::default() };
            let positions = [(TopicPartition::new("t", 0), position)].into();
            has_passed(&GroupObservation { positions, ..GroupObservation::default() }, "t", &[10])
        };
        assert!(passed(Some(10), 0, 99, NextRecord::Pending) && !passed(Some(9), 0, 99, NextRecord::Pending));
        assert!(passed(Some(9), 0, 10, NextRecord::OnlyMarkers));
        assert!(passed(None, 10, 10, NextRecord::None) && !passed(None, 0, 10, NextRecord::Pending));
        assert!(!passed(Some(8), 0, 8, NextRecord::None), "a new leader reports an earlier end");
    }
}
