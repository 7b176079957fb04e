//! Releases the held partitions that this broker leads, and learns what the other leaders have released. The leader of a topic's
//! first held partition removes the hold when all have made their last step.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{HELD_PARTITIONS, Hold};
use millrace_metadata::image::{ClusterImage, ResourceType, TopicImage};
use millrace_partitions::{FetchIsolation, Partition};
use millrace_protocol::Uuid;
use millrace_protocol::messages::describe_holds::{
    DescribeHoldsRequest, HeldPartition, HoldReport, ParentQuery, ParentState, TopicReader,
};
use millrace_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_runtime::blocking;
use millrace_runtime::clock::{next_tick, steady_ms};
use tokio::time::timeout;
use tracing::{debug, info, warn};

use super::steps::{Release, Steps, WAIT_MAX_MS};
use super::{NAMED_GROUPS_MAX, TIMEOUT, some_groups};
use crate::node::controller::Origin;
use crate::node::leader::PartitionId;
use crate::service::Service;

/// The time between two steps.
const INTERVAL: Duration = Duration::from_secs(2);
/// Holds whose deadline has passed are not in effect, so only a search of all topics finds them.
const ROUNDS_PER_SEARCH: u64 = 30;
/// How long the result of a hold is reported.
const REPORT_MS: i64 = 24 * 3_600_000;
/// How far the clock of a producer can be ahead, so that its queue is still recognized.
const CLOCK_SKEW_MAX_MS: i64 = 300_000;
/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const SUBTRACT: i8 = 3;

/// A held partition that this broker leads.
struct Led {
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// Since when this broker makes its steps, on a steady clock.
    since_ms: i64,
    hold: Hold,
    steps: Steps,
    /// The parent's end in its last answer, or -1.
    parent_end: i64,
}

/// Makes the steps of all holds, until it is cancelled.
pub async fn release_holds(service: Arc<Service>) {
    let mut led = BTreeMap::new();
    for round in 0..=u64::MAX {
        next_tick(INTERVAL).await;
        let image = service.metadata.load();
        let held = service.partitions.holds().all().into_iter();
        let held: Vec<_> = held.filter_map(|(id, hold)| Some((&**image.topics.by_id(id)?, hold))).collect();
        let stepped: Vec<_> = held.iter().copied().filter(|(_, hold)| hold.has_steps()).collect();

        update_reports(&service, &stepped, &led);
        led = find_led(&service, &stepped, led);
        if !stepped.is_empty() {
            make_steps(&service, &image, &mut led).await;
        }

        let change = |topic: &TopicImage| change_of(&service, &image, topic);
        let resources: Vec<_> = if round.is_multiple_of(ROUNDS_PER_SEARCH) {
            image.topics.iter().filter_map(|topic| change(topic)).collect()
        } else {
            held.iter().filter_map(|(topic, _)| change(topic)).collect()
        };
        if !resources.is_empty() {
            let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
            let response = timeout(TIMEOUT, service.controller.forward(Origin::Broker, &request)).await;
            debug!(?response, "asked the controller to change held.partitions");
        }
    }
}

/// Begins a report for each new hold, and ends and later drops the others.
fn update_reports(service: &Service, stepped: &[(&TopicImage, Hold)], led: &BTreeMap<PartitionId, Led>) {
    let mut reports = service.partitions.hold_reports();
    let now_ms = service.partitions.clock().now_ms();
    for report in reports.values_mut().filter(|report| report.ended_ms < 0) {
        if !stepped.iter().any(|(topic, _)| topic.id == report.topic_id) {
            let is_led = |held: &&HeldPartition| led.contains_key(&(report.topic_id, held.partition_index));
            let was_removed =
                report.partitions.iter().filter(is_led).any(|held| held.released_offset < i64::MAX);
            (report.ended_ms, report.was_removed) = (now_ms, was_removed);
        }
    }
    reports.retain(|_, report| report.ended_ms < 0 || now_ms - report.ended_ms < REPORT_MS);

    for (topic, hold) in stepped {
        let report = reports.entry(topic.id).or_default();
        if report.first_partition != hold.first_partition {
            *report = HoldReport {
                topic_id: topic.id,
                first_partition: hold.first_partition,
                ..HoldReport::default()
            };
        }
        report.until_ms = hold.deadline_ms;
    }
}

/// The steps of a partition begin again after another broker has led it.
fn find_led(
    service: &Service,
    stepped: &[(&TopicImage, Hold)],
    mut known: BTreeMap<PartitionId, Led>,
) -> BTreeMap<PartitionId, Led> {
    let mut led = BTreeMap::new();
    for &(topic, hold) in stepped {
        for index in hold.first_partition..topic.partition_count() {
            let Ok(partition) = service.partitions.leader(topic.id, index) else { continue };
            let known = known.remove(&(topic.id, index)).filter(|known| {
                Arc::ptr_eq(&known.partition, &partition) && partition.is_leader_since(known.leader_epoch)
            });
            let current = known.unwrap_or_else(|| Led::new(service, partition, hold));
            led.insert((topic.id, index), Led { hold, ..current });
        }
    }
    led
}

async fn make_steps(service: &Service, image: &ClusterImage, led: &mut BTreeMap<PartitionId, Led>) {
    blocking::in_place(|| led.values_mut().for_each(|led| led.begin_step(service)));

    let mut topics: Vec<Uuid> = led.keys().map(|(topic_id, _)| *topic_id).collect();
    topics.dedup();
    let parents = led.values().map(Led::query).collect();
    let request = DescribeHoldsRequest { topics, parents, ..DescribeHoldsRequest::default() };
    let asked_ms = steady_ms();
    let answers = service.ask_about_holds(image, &request, TIMEOUT).await;
    let asked_ms = asked_ms..steady_ms();

    for report in &answers.reports {
        for held in &report.partitions {
            service.partitions.release_held(report.topic_id, held.partition_index, held.released_offset);
        }
        if let Some(own) = service.partitions.hold_reports().get_mut(&report.topic_id) {
            adopt_failures(own, report);
        }
    }

    let parents: BTreeMap<_, _> =
        answers.parents.iter().map(|parent| ((parent.topic_id, parent.held_index), parent)).collect();
    let mut waiting = BTreeMap::<Uuid, Vec<String>>::new();
    let mut outages = BTreeMap::new();
    for (id, led) in led {
        let parent = parents.get(id).copied();
        let release = led.observe(asked_ms.clone(), parent, answers.readers.as_deref());
        service.partitions.release_held(id.0, id.1, release.offset);
        led.report(service, release.skipped, parent.map_or(0, |parent| parent.late_records));
        waiting.entry(id.0).or_default().extend(release.waiting_for);
        if answers.readers.is_none() {
            outages.insert(id.0, "a group coordinator does not answer".to_owned());
        } else if parent.is_none_or(|parent| !parent.is_writable) {
            outages.insert(id.0, format!("partition {} accepts no records", led.parent_index()));
        }
    }

    let mut reports = service.partitions.hold_reports();
    for (topic_id, report) in reports.iter_mut() {
        report.waiting_for = some_groups(waiting.remove(topic_id).unwrap_or_default());
        let outage = outages.remove(topic_id).unwrap_or_default();
        if report.outage.is_empty()
            && !outage.is_empty()
            && let Some(topic) = image.topics.by_id(*topic_id)
        {
            info!(topic = %topic.name, "the steps of a hold have stopped, because {outage}");
        }
        report.outage = outage;
    }
}

/// Each broker keeps what has gone wrong on the others, so that the result of a hold outlasts a restart or a change of leader.
fn adopt_failures(own: &mut HoldReport, other: &HoldReport) {
    if own.first_partition != other.first_partition {
        return;
    }
    own.skipped_groups = some_groups([&own.skipped_groups[..], &other.skipped_groups[..]].concat());
    for late in other.partitions.iter().filter(|held| held.late_records > 0) {
        let held = entry_of(own, late.partition_index);
        held.late_records = held.late_records.max(late.late_records);
    }
}

fn entry_of(report: &mut HoldReport, partition_index: i32) -> &mut HeldPartition {
    let found = report.partitions.binary_search_by_key(&partition_index, |held| held.partition_index);
    let (Ok(at) | Err(at)) = found;
    if found.is_err() {
        report.partitions.insert(at, HeldPartition { partition_index, ..HeldPartition::default() });
    }
    &mut report.partitions[at]
}

/// Whether a leader that has made steps for `led_ms` begins the last one. `now_ms` is `None` while its clock is in doubt.
fn is_last_step(hold: Hold, now_ms: Option<i64>, led_ms: i64) -> bool {
    now_ms.is_some_and(|now_ms| now_ms >= hold.deadline_ms) || led_ms >= WAIT_MAX_MS
}

impl Led {
    fn new(service: &Service, partition: Arc<Partition>, hold: Hold) -> Self {
        let released = service.partitions.holds().withheld_from(partition.topic_id(), partition.index());
        let last = (1..i64::MAX).contains(&released).then(|| released - 1);
        let closed_ms = last.and_then(|last| blocking::in_place(|| partition.timestamp_at(last)).ok()?);
        let latest_ms = service.partitions.clock().now_ms() + CLOCK_SKEW_MAX_MS;
        let steps = Steps::after(released, closed_ms.map(|closed_ms| closed_ms.min(latest_ms)));
        Self {
            leader_epoch: partition.leader_epoch(),
            since_ms: steady_ms(),
            partition,
            hold,
            steps,
            parent_end: -1,
        }
    }

    fn parent_index(&self) -> i32 {
        self.partition.index() % self.hold.first_partition
    }

    /// Blocks on the disk.
    fn begin_step(&mut self, service: &Service) {
        let Ok(end) = self.partition.latest_offset(FetchIsolation::HighWatermark) else { return };
        let clock = service.partitions.clock();
        let is_last = is_last_step(self.hold, clock.confirmed_ms(), steady_ms() - self.since_ms);
        // A timestamp in the far future must not make all other records look old.
        let newest_ms = || match self.partition.max_timestamp() {
            Ok(newest) => {
                newest.map_or(i64::MIN, |newest| newest.timestamp_ms.min(clock.now_ms() + CLOCK_SKEW_MAX_MS))
            }
            Err(_) => clock.now_ms(),
        };
        self.steps.begin(steady_ms(), if is_last { i64::MAX } else { end }, newest_ms);
    }

    fn query(&self) -> ParentQuery {
        let late = self.steps.late_timestamps();
        ParentQuery {
            topic_id: self.partition.topic_id(),
            partition_index: self.parent_index(),
            held_index: self.partition.index(),
            from_offset: self.parent_end,
            reader_offset: self.steps.reader_offset(),
            late_from_ms: late.start,
            late_before_ms: late.end,
        }
    }

    /// Releases nothing unless the parent's leader and all coordinators have answered.
    fn observe(
        &mut self,
        asked_ms: Range<i64>,
        parent: Option<&ParentState>,
        readers: Option<&[TopicReader]>,
    ) -> Release {
        let now_ms = asked_ms.end;
        self.steps.observe_parent(asked_ms, parent);
        self.parent_end = parent.map_or(self.parent_end, |parent| parent.end_offset);
        let Some((parent, readers)) = parent.zip(readers) else { return Release::default() };

        let (topic_id, at) = (self.partition.topic_id(), self.parent_index() as usize);
        let readers = readers.iter().filter(|reader| reader.topic_id == topic_id);
        let positions =
            readers.filter_map(|reader| Some((reader.group_id.as_str(), *reader.positions.get(at)?)));
        self.steps.observe_readers(now_ms, positions);
        self.steps.release(now_ms, parent, self.hold.reader_timeout_ms.unwrap_or(i64::MAX))
    }

    fn report(&self, service: &Service, skipped: Option<String>, late_records: i64) {
        let (topic_id, index) = (self.partition.topic_id(), self.partition.index());
        let mut reports = service.partitions.hold_reports();
        let Some(report) = reports.get_mut(&topic_id) else { return };
        let partition = self.partition.log().partition();
        if let Some(group) = skipped {
            warn!(%partition, ?group, "the hold no longer waits for a group that makes no progress; it may get keys out of order");
            if report.skipped_groups.len() < NAMED_GROUPS_MAX && !report.skipped_groups.contains(&group) {
                report.skipped_groups.push(group);
            }
        }

        let held = entry_of(report, index);
        if late_records > 0 && held.late_records == 0 {
            warn!(%partition, late_records, "records have reached the old partition after newer ones were released; they may be out of order");
        }
        held.late_records = held.late_records.saturating_add(late_records);
        held.released_offset = service.partitions.holds().withheld_from(topic_id, index);
    }
}

/// Ends a hold after its last steps or its deadline, or gives steps to one that was set before the growth. Only one broker does so.
fn change_of(service: &Service, image: &ClusterImage, topic: &TopicImage) -> Option<AlterConfigsResource> {
    let hold = Hold::of(image.configs.of(ResourceType::Topic, &topic.name))?;
    if topic.partition(hold.first_partition)?.leader != service.node_id() {
        return None;
    }

    let now_ms = service.partitions.clock().confirmed_ms()?;
    let is_released = |index: i32| service.partitions.holds().withheld_from(topic.id, index) == i64::MAX;
    let (config_operation, value) = if hold.has_steps() {
        // The image can have a hold before the partitions do.
        let is_in_effect = service.partitions.holds().get(topic.id, i32::MAX) == Some(hold);
        let is_over = is_in_effect && (hold.first_partition..topic.partition_count()).all(is_released);
        is_over.then_some((SUBTRACT, hold))?
    } else if !image.has_safe_defaults() {
        return None;
    } else if now_ms >= hold.deadline_ms {
        (SUBTRACT, hold)
    } else {
        (SET, hold.taken_over(now_ms))
    };

    let action = if config_operation == SET { "releasing held partitions in steps" } else { "ending a hold" };
    info!(topic = %topic.name, first_partition = hold.first_partition, "{action}");
    let config = AlterableConfig {
        name: HELD_PARTITIONS.to_owned(),
        config_operation,
        value: Some(value.to_string()),
    };
    Some(AlterConfigsResource {
        resource_type: ResourceType::Topic.wire_id(),
        resource_name: topic.name.to_string(),
        configs: vec![config],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_step_begins_at_the_deadline_or_after_a_day() {
        let hold = Hold::new(2, 5000);
        assert!(!is_last_step(hold, Some(4999), 0) && is_last_step(hold, Some(5000), 0));
        assert!(!is_last_step(hold, None, WAIT_MAX_MS - 1) && is_last_step(hold, Some(0), WAIT_MAX_MS));
    }

    #[test]
    fn a_broker_adopts_the_failures_of_the_same_hold_once() {
        let late = HeldPartition { partition_index: 3, released_offset: 9, late_records: 5 };
        let own = |first_partition| HoldReport { first_partition, ..HoldReport::default() };
        let other = HoldReport { partitions: vec![late], skipped_groups: vec!["ledger".into()], ..own(2) };

        let (mut same, mut next) = (own(2), own(4));
        for _ in 0..2 {
            adopt_failures(&mut same, &other);
            adopt_failures(&mut next, &other);
        }
        assert_eq!(same.skipped_groups, ["ledger"]);
        assert_eq!(
            same.partitions,
            [HeldPartition { partition_index: 3, released_offset: 0, late_records: 5 }]
        );
        assert_eq!(next, own(4));
    }
}
