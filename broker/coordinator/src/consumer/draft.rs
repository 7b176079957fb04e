//! The changes that one request or timer makes to a consumer group. Each step writes records and applies them to a copy of the
//! group, so the next step sees them. A rejected request drops the draft, and nothing has changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use millrace_metadata::config::GroupConfig;
use millrace_metadata::image::{ClusterImage, TopicImage};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::group_records as r;

use super::group::{Assignment, ConsumerGroup, Member, Partitions, Subscription, by_topic};
use super::reconcile::next_assignment;
use super::record::ConsumerRecord;
use super::regex::{TopicFilter, matching_topics};
use super::{ConsumerGroupManager, ConsumerSettings};
use crate::metadata::Versions;
use crate::outcome::{GroupEvent, Outcome, Rejection, printable};
use crate::record::GroupRecord;
use crate::shard::Now;

/// When a group was last compared with the metadata.
#[derive(Debug, Clone, Default)]
pub(super) struct Refreshed {
    image_version: Option<u64>,
    /// The version of the topic names and the steady time at which each regular expression was resolved.
    regexes: OrdMap<String, (u64, i64)>,
}

/// FNV-1a of the ids and sizes of a group's topics; 0 without topics. Kafka computes another hash, so a group gets one more epoch
/// when it moves between the two.
pub(crate) fn metadata_hash<'a>(topics: impl IntoIterator<Item = &'a TopicImage>) -> i64 {
    let bytes = topics
        .into_iter()
        .flat_map(|topic| topic.id.0.into_iter().chain(topic.partition_count().to_be_bytes()));
    bytes.fold(0, |hash: i64, byte| (hash ^ i64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

pub(super) struct Draft {
    /// The group with all changes so far.
    pub(super) group: ConsumerGroup,
    pub(super) records: Vec<GroupRecord>,
    pub(super) events: Vec<GroupEvent>,
    pub(super) image: Arc<ClusterImage>,
    pub(super) config: GroupConfig,
    /// Why the group needs a new epoch.
    rebalance_reason: Option<String>,
    refreshed: Refreshed,
    versions: Versions,
    now: Now,
}

impl ConsumerGroupManager<'_> {
    /// A draft for a consumer group, which is empty if it does not exist.
    pub(super) fn draft(&self, group_id: &str, now: Now) -> Draft {
        let group = self.committed.consumer_groups.get(group_id).cloned();
        Draft {
            group: group.unwrap_or_else(|| ConsumerGroup::new(group_id.into())),
            records: Vec::new(),
            events: Vec::new(),
            image: Arc::clone(&self.metadata.image),
            config: self.group_config(group_id),
            rebalance_reason: None,
            refreshed: self.refreshes.0.get(group_id).cloned().unwrap_or_default(),
            versions: self.metadata.versions,
            now,
        }
    }

    /// Adds the records of a draft to the outcome, if they fit into one batch. Returns the group as it will be.
    pub(super) fn accept(&mut self, draft: Draft, outcome: &mut Outcome) -> Result<ConsumerGroup, Rejection> {
        let Draft { group, records, events, refreshed, .. } = draft;
        if !self.settings.fits_into_a_batch(&records) {
            outcome.events.push(GroupEvent::TooLarge { group: group.id });
            return Err(Rejection::too_large());
        }
        outcome.records.extend(records);
        outcome.events.extend(events);
        self.refreshes.0.insert(Arc::clone(&group.id), refreshed);
        Ok(group)
    }
}

impl ConsumerGroup {
    /// The records that delete the group, but not its offsets. Kafka cannot load them in another order.
    pub(crate) fn tombstones(&self) -> Vec<GroupRecord> {
        let group_id = || self.id.to_string();
        let mut records = Vec::new();
        records.extend(self.members.keys().map(|id| self.assignment_record(id, None)));
        records.extend(self.targets.keys().map(|id| self.target_record(id, None)));
        let target_epoch = r::ConsumerGroupTargetAssignmentMetadataKey { group_id: group_id() };
        records.push(ConsumerRecord::TargetEpoch(target_epoch, None));
        records.extend(self.members.keys().map(|id| self.member_record(id, None)));
        records.extend(self.regexes.keys().map(|regex| self.regex_record(regex, None)));
        records.push(ConsumerRecord::Topics(
            r::ConsumerGroupPartitionMetadataKey { group_id: group_id() },
            None,
        ));
        records.push(ConsumerRecord::Group(r::ConsumerGroupMetadataKey { group_id: group_id() }, None));
        records.into_iter().map(GroupRecord::Consumer).collect()
    }

    fn member_record(&self, id: &str, subscription: Option<Subscription>) -> ConsumerRecord {
        let key =
            r::ConsumerGroupMemberMetadataKey { group_id: self.id.to_string(), member_id: id.to_owned() };
        ConsumerRecord::Member(key, subscription)
    }

    fn target_record(&self, id: &str, target: Option<&Partitions>) -> ConsumerRecord {
        let (group_id, member_id) = (self.id.to_string(), id.to_owned());
        let value = target.map(|target| {
            let topics = by_topic(target).into_iter();
            let topics = topics.map(|(topic_id, partitions)| r::TopicPartition { topic_id, partitions });
            r::ConsumerGroupTargetAssignmentMemberValue { topic_partitions: topics.collect() }
        });
        ConsumerRecord::Target(r::ConsumerGroupTargetAssignmentMemberKey { group_id, member_id }, value)
    }

    fn assignment_record(&self, id: &str, assignment: Option<&Assignment>) -> ConsumerRecord {
        let (group_id, member_id) = (self.id.to_string(), id.to_owned());
        let key = r::ConsumerGroupCurrentMemberAssignmentKey { group_id, member_id };
        ConsumerRecord::Assignment(key, assignment.map(Assignment::to_record))
    }

    fn regex_record(
        &self,
        regex: &str,
        value: Option<r::ConsumerGroupRegularExpressionValue>,
    ) -> ConsumerRecord {
        let (group_id, regular_expression) = (self.id.to_string(), regex.to_owned());
        ConsumerRecord::Regex(r::ConsumerGroupRegularExpressionKey { group_id, regular_expression }, value)
    }
}

impl Draft {
    fn write(&mut self, record: ConsumerRecord) {
        self.group.replay(&record);
        self.records.push(GroupRecord::Consumer(record));
    }

    /// The member with this id, or a new one.
    pub(super) fn member(&self, id: &str) -> Member {
        self.group.members.get(id).cloned().unwrap_or_default()
    }

    pub(super) fn set_assignment(&mut self, id: &str, assignment: &Assignment) {
        self.write(self.group.assignment_record(id, Some(assignment)));
    }

    /// Adds a member that already has partitions.
    pub(super) fn add_member(
        &mut self,
        id: &str,
        subscription: Subscription,
        target: &Partitions,
        assignment: &Assignment,
    ) {
        self.write(self.group.member_record(id, Some(subscription)));
        self.write(self.group.target_record(id, Some(target)));
        self.set_assignment(id, assignment);
    }

    pub(super) fn remove_member(&mut self, id: &str) {
        self.write(self.group.assignment_record(id, None));
        self.write(self.group.target_record(id, None));
        self.write(self.group.member_record(id, None));
    }

    /// Gives the subscription and partitions of a static member to its successor.
    pub(super) fn replace_member(&mut self, old_id: &str, new_id: &str) {
        let (old, target) = (self.member(old_id), self.group.target(old_id).clone());
        if old_id != new_id {
            if self.group.members.contains_key(new_id) {
                self.request_rebalance(format!("member {} has changed its instance id", printable(new_id)));
            }
            self.remove_member(old_id);
        }
        let assignment = Assignment { epoch: 0, previous_epoch: 0, ..(*old.assignment).clone() };
        self.add_member(new_id, (*old.subscription).clone(), &target, &assignment);
    }

    /// Rejects a further member if the group is full.
    pub(super) fn check_size(&self, id: &str, settings: &ConsumerSettings) -> Result<(), Rejection> {
        let size_max = settings.size_max;
        if self.group.members.len() < size_max || self.group.members.contains_key(id) {
            return Ok(());
        }
        let message = format!("The consumer group has reached its maximum capacity of {size_max} members.");
        Err(Rejection::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message))
    }

    /// Adds or changes a member. Returns whether it subscribes to other topics than before.
    pub(super) fn subscribe(
        &mut self,
        id: &str,
        mut subscription: Subscription,
        settings: &ConsumerSettings,
    ) -> bool {
        subscription.subscribed_topic_names.sort_unstable();
        subscription.subscribed_topic_names.dedup();
        let (old, is_new) = (self.member(id), !self.group.members.contains_key(id));
        if !is_new && *old.subscription == subscription {
            return false;
        }
        let has_voted = old.subscription.server_assignor != subscription.server_assignor;
        let old_assignor = has_voted.then(|| self.group.assignor(settings));
        self.write(self.group.member_record(id, Some(subscription)));
        let new = self.member(id);
        let has_changed = old.regex() != new.regex()
            || old.subscription.subscribed_topic_names != new.subscription.subscribed_topic_names;
        if has_changed {
            let event = if is_new { "joined" } else { "changed its subscription" };
            self.request_rebalance(format!("member {} {event}", printable(id)));
        }
        if old_assignor.is_some_and(|old| old != self.group.assignor(settings)) {
            self.request_rebalance("the members prefer another assignor".to_owned());
        }
        if old.regex().is_some() {
            self.remove_unused_regexes();
        }
        has_changed
    }

    pub(super) fn remove_unused_regexes(&mut self) {
        let mut unused: BTreeSet<String> = self.group.regexes.keys().cloned().collect();
        // Most groups have no expression, or the same one for all members, so the search ends early.
        for member in self.group.members.values() {
            if unused.is_empty() {
                break;
            }
            if let Some(regex) = member.regex() {
                unused.remove(regex);
            }
        }
        for regex in unused {
            self.refreshed.regexes.remove(&regex);
            self.write(self.group.regex_record(&regex, None));
        }
    }

    /// Resolves the regular expression of a member if it is new, if topics were created or deleted, or if the permissions may
    /// have changed. As in Kafka, members with the same expression share the result.
    pub(super) fn resolve_regex(
        &mut self,
        id: &str,
        filter: &TopicFilter,
        settings: &ConsumerSettings,
    ) -> Result<(), Rejection> {
        let member = self.member(id);
        let Some(regex) = member.regex() else { return Ok(()) };
        let is_fresh = self.refreshed.regexes.get(regex).is_some_and(|(version, at_ms)| {
            *version == self.versions.topic_names
                && self.now.steady_ms - at_ms < i64::from(settings.regex_refresh_interval_ms)
        });
        if is_fresh {
            return Ok(());
        }
        // A coordinator of Kafka may have resolved an expression that is invalid here. Its consumers continue.
        let topics = matching_topics(regex, &self.image.topics, filter)
            .or_else(|rejection| self.group.matched_topics(&member).cloned().ok_or(rejection))?;
        self.refreshed.regexes.insert(regex.to_owned(), (self.versions.topic_names, self.now.steady_ms));
        if self.group.matched_topics(&member) != Some(&topics) {
            // With version 0, a coordinator of Kafka resolves the expression again.
            let (topics, timestamp) = (topics.into_iter().collect(), self.now.wall_ms);
            let value = r::ConsumerGroupRegularExpressionValue { topics, version: 0, timestamp };
            self.write(self.group.regex_record(regex, Some(value)));
            self.request_rebalance(format!("other topics match {}", printable(regex)));
        }
        Ok(())
    }

    /// Makes [`Draft::update_epoch`] start a new epoch. The first reason is logged.
    pub(super) fn request_rebalance(&mut self, reason: String) {
        self.rebalance_reason.get_or_insert(reason);
    }

    /// Starts a new group epoch if members, subscriptions or topics have changed.
    pub(super) fn update_epoch(&mut self) {
        let is_known = self.refreshed.image_version.replace(self.versions.image) == Some(self.versions.image);
        if is_known && self.rebalance_reason.is_none() {
            return;
        }
        if self.metadata_hash() != self.group.metadata_hash {
            self.request_rebalance("its topics have changed".to_owned());
        }
        if let Some(reason) = self.rebalance_reason.take() {
            self.set_epoch(self.group.epoch.saturating_add(1));
            self.events.push(GroupEvent::Rebalancing { group: Arc::clone(&self.group.id), reason });
        }
    }

    pub(super) fn set_epoch(&mut self, epoch: i32) {
        let key = r::ConsumerGroupMetadataKey { group_id: self.group.id.to_string() };
        let value = r::ConsumerGroupMetadataValue { epoch, metadata_hash: self.metadata_hash() };
        self.write(ConsumerRecord::Group(key, Some(value)));
    }

    fn metadata_hash(&self) -> i64 {
        let topics = self.group.topics().into_iter().filter_map(|name| self.image.topics.by_name(name));
        metadata_hash(topics.map(|topic| &**topic))
    }

    /// Computes the target assignment of a new group epoch, at most once in `consumer.assignment.interval.ms`.
    pub(super) fn update_target(&mut self, settings: &ConsumerSettings) {
        let ConsumerGroup { epoch, target_epoch, target_timestamp_ms, .. } = self.group;
        // The age is negative if the clock was set back.
        let age_ms = self.now.wall_ms.saturating_sub(target_timestamp_ms);
        let is_recent = (0..i64::from(self.config.assignment_interval_ms)).contains(&age_ms);
        if target_epoch >= epoch || is_recent {
            return;
        }
        for (id, target) in self.group.assignor(settings).assign(&self.group, &self.image.topics) {
            if self.group.targets.get(&id).is_none_or(|old| **old != target) {
                self.write(self.group.target_record(&id, Some(&target)));
            }
        }
        self.set_target_epoch(epoch, self.now.wall_ms);
        let (group, members) = (Arc::clone(&self.group.id), self.group.members.len());
        self.events.push(GroupEvent::Joined { group, generation: epoch, members });
    }

    pub(super) fn set_target_epoch(&mut self, assignment_epoch: i32, assignment_timestamp: i64) {
        let key = r::ConsumerGroupTargetAssignmentMetadataKey { group_id: self.group.id.to_string() };
        let value = r::ConsumerGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp };
        self.write(ConsumerRecord::TargetEpoch(key, Some(value)));
    }

    /// Moves a member one step towards the target assignment. Returns whether its assignment has changed.
    pub(super) fn reconcile(
        &mut self,
        id: &str,
        has_subscription_changed: bool,
        owned: Option<&Partitions>,
    ) -> Result<bool, Rejection> {
        let member = (id, &self.member(id));
        let next = next_assignment(&self.group, &self.image.topics, member, has_subscription_changed, owned)?;
        Ok(next.inspect(|next| self.set_assignment(id, next)).is_some())
    }
}
