//! Initializes and deletes the state of a share group's partitions, which the share coordinators store. A record notes each change
//! before its command, so that the next group coordinator repeats the command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_metadata::image::ClusterImage;
use millrace_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
};
use millrace_protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic,
};
use millrace_protocol::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
};
use millrace_protocol::{ErrorCode, Uuid};

use super::ShareGroupManager;
use super::draft::Draft;
use super::group::{ShareGroup, partitions_of};
use crate::committed_state::CommittedState;
use crate::consumer::{Partition, Partitions, by_topic};
use crate::outcome::{GroupEvent, Outcome, Rejection, Reply, Token};
use crate::shard::Now;
use crate::timers::TimerKey;

/// The start offset with which the partition's leader follows `share.auto.offset.reset`.
const NO_OFFSET: i64 = -1;
/// The wait after a failed command doubles between these limits.
const RETRY_MIN_MS: i64 = 100;
const RETRY_MAX_MS: i64 = 10_000;

/// A request to the share coordinators. Send it when the records before it are committed, and pass its result to
/// [`ShareInput::Executed`](super::ShareInput::Executed).
#[derive(Debug, Clone, PartialEq)]
pub enum ShareCommand {
    /// Creates or resets state.
    Initialize(initialize::InitializeShareGroupStateRequest),
    /// Deletes state.
    Delete(delete::DeleteShareGroupStateRequest),
}

impl ShareCommand {
    /// The start offset in all partitions of an undeleted topic. The caller replaces it with the state in the deleted topic.
    pub const INHERITED_OFFSET: i64 = -2;
}

/// A command without a result yet.
#[derive(Debug)]
pub(super) struct Running {
    change: Change,
    /// The request that has caused it, and its reply if the command succeeds.
    waiting: Option<(Token, Reply)>,
}

#[derive(Debug)]
enum Change {
    /// The start offsets.
    Initialize(BTreeMap<Partition, i64>),
    Delete(Partitions),
}

impl Running {
    pub(super) fn command(&self, group: &ShareGroup) -> ShareCommand {
        let group_id = group.id.to_string();
        match &self.change {
            Change::Initialize(offsets) => {
                let topics = by_topic(offsets.keys()).into_iter().map(|(topic_id, partitions)| {
                    let partitions = partitions.into_iter().map(|partition| initialize::PartitionData {
                        partition,
                        state_epoch: group.epoch,
                        start_offset: offsets[&(topic_id, partition)],
                    });
                    initialize::InitializeStateData { topic_id, partitions: partitions.collect() }
                });
                let request =
                    initialize::InitializeShareGroupStateRequest { group_id, topics: topics.collect() };
                ShareCommand::Initialize(request)
            }
            Change::Delete(partitions) => {
                let topics = by_topic(partitions).into_iter().map(|(topic_id, partitions)| {
                    let partitions =
                        partitions.into_iter().map(|partition| delete::PartitionData { partition });
                    delete::DeleteStateData { topic_id, partitions: partitions.collect() }
                });
                ShareCommand::Delete(delete::DeleteShareGroupStateRequest {
                    group_id,
                    topics: topics.collect(),
                })
            }
        }
    }
}

impl Draft {
    /// Continues a deletion, or else initializes the subscribed partitions that have no state. No command may be running.
    pub(super) fn plan_command(&mut self) {
        let image = Arc::clone(&self.image);
        self.change_topics(|topics| {
            // An interrupted reset is not repeated: its offsets are not recorded, and its client has no confirmation.
            topics.initializing.retain(|partition| !topics.initialized.contains(partition));
            // Kafka can leave a topic in both lists. Its members use the state.
            let unused = topics.deleting.iter().copied().filter(|id| !topics.has_initialized(*id));
            topics.deleting = unused.filter(|id| image.topics.by_id(*id).is_some()).collect();
        });
        let topics = Arc::clone(&self.group.topics);
        if !topics.deleting.is_empty() {
            return self.delete(&topics.deleting);
        }
        let mut offsets = BTreeMap::new();
        for topic in self.group.subscribed(&image.topics) {
            // The records of an added partition are not skipped (KAFKA-20742).
            let start_offset = if topics.has_initialized(topic.id) { 0 } else { NO_OFFSET };
            let missing = partitions_of(topic).filter(|partition| !topics.initialized.contains(partition));
            offsets.extend(missing.map(|partition| (partition, start_offset)));
        }
        // This needs no member, so that a stopped queue shows its lag again.
        let undeleted = self.undeleted.iter().filter(|id| !topics.has_initialized(**id));
        for topic in undeleted.filter_map(|id| image.topics.by_id(*id)) {
            offsets.extend(partitions_of(topic).map(|partition| (partition, ShareCommand::INHERITED_OFFSET)));
        }
        self.initialize(offsets);
    }

    fn initialize(&mut self, offsets: BTreeMap<Partition, i64>) {
        if offsets.is_empty() {
            return;
        }
        // The new state epoch fences earlier attempts, and leaders that have loaded the old state (KAFKA-20910).
        self.start_epoch();
        self.change_topics(|topics| {
            topics.initializing.extend(offsets.keys());
            offsets.keys().for_each(|(id, _)| _ = topics.deleting.remove(id));
        });
        self.running = Some(Running { change: Change::Initialize(offsets), waiting: None });
    }

    /// Deletes the state of all partitions of some topics. The share coordinators delete that of deleted topics themselves.
    fn delete(&mut self, ids: &BTreeSet<Uuid>) {
        let image = Arc::clone(&self.image);
        let existing = ids.iter().filter_map(|id| image.topics.by_id(*id));
        self.change_topics(|topics| {
            topics.retain(|id| !ids.contains(&id));
            topics.deleting.extend(existing.clone().map(|topic| topic.id));
        });
        let partitions: Partitions = existing.flat_map(|topic| partitions_of(topic)).collect();
        if !partitions.is_empty() {
            self.running = Some(Running { change: Change::Delete(partitions), waiting: None });
        }
    }
}

impl ShareGroupManager<'_> {
    pub(super) fn alter_share_offsets(
        &mut self,
        token: Token,
        request: AlterShareGroupOffsetsRequest,
        outcome: &mut Outcome,
    ) -> Result<Option<Reply>, Rejection> {
        let mut draft = self.draft_for_offsets(&request.group_id, true)?;
        let (mut offsets, mut responses) = (BTreeMap::new(), Vec::new());
        for topic in request.topics {
            let known = draft.image.topics.by_name(&topic.topic_name);
            let topic_id = known.map_or(Uuid::ZERO, |known| known.id);
            let partitions = topic.partitions.into_iter().map(|partition| {
                let partition_index = partition.partition_index;
                let (error_code, error_message) = match known.and_then(|it| it.partition(partition_index)) {
                    None => with_message(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                    Some(_) if partition.start_offset < NO_OFFSET => {
                        (ErrorCode::INVALID_REQUEST, Some("The start offset must be at least -1.".to_owned()))
                    }
                    Some(_) => {
                        offsets.insert((topic_id, partition_index), partition.start_offset);
                        (ErrorCode::NONE, None)
                    }
                };
                AlterShareGroupOffsetsResponsePartition { partition_index, error_code, error_message }
            });
            let partitions = partitions.collect();
            responses.push(AlterShareGroupOffsetsResponseTopic {
                topic_name: topic.topic_name,
                topic_id,
                partitions,
            });
        }
        draft.initialize(offsets);
        let response = AlterShareGroupOffsetsResponse { responses, ..Default::default() };
        self.reply_after_command(draft, (token, Reply::AlterShareOffsets(response)), outcome)
    }

    pub(super) fn delete_share_offsets(
        &mut self,
        token: Token,
        group_id: &str,
        names: Option<Vec<String>>,
        outcome: &mut Outcome,
    ) -> Result<Option<Reply>, Rejection> {
        let mut draft = self.draft_for_offsets(group_id, false)?;
        let (image, known) = (Arc::clone(&draft.image), draft.group.topics.ids());
        let mut ids = if names.is_none() { known.clone() } else { BTreeSet::new() };
        let names = names.unwrap_or_else(|| {
            known.iter().filter_map(|id| Some(image.topics.by_id(*id)?.name.to_string())).collect()
        });
        let responses = names.into_iter().map(|topic_name| {
            let (topic_id, (error_code, error_message)) = match image.topics.by_name(&topic_name) {
                Some(topic) if known.contains(&topic.id) => {
                    ids.insert(topic.id);
                    (topic.id, (ErrorCode::NONE, None))
                }
                Some(_) => {
                    let message = "There is no offset information to delete.".to_owned();
                    (Uuid::ZERO, (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(message)))
                }
                None => (Uuid::ZERO, with_message(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)),
            };
            DeleteShareGroupOffsetsResponseTopic { topic_name, topic_id, error_code, error_message }
        });
        let response =
            DeleteShareGroupOffsetsResponse { responses: responses.collect(), ..Default::default() };
        draft.delete(&ids);
        self.reply_after_command(draft, (token, Reply::DeleteShareOffsets(response)), outcome)
    }

    /// Only the offsets of an empty group can change.
    fn draft_for_offsets(&self, id: &str, may_create: bool) -> Result<Draft, Rejection> {
        let rejection = |code: ErrorCode| Err(Rejection::new(code, code.message()));
        if id.is_empty() {
            return rejection(ErrorCode::INVALID_GROUP_ID);
        }
        if (!may_create || self.groups().get(id).is_some())
            && self.groups().share_group(id)?.member_count() > 0
        {
            return rejection(ErrorCode::NON_EMPTY_GROUP);
        }
        if self.activities.has_running_command(id) {
            // Clients retry after this error.
            let message = "An earlier change of the group's offsets is in progress.";
            return Err(Rejection::new(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, message));
        }
        Ok(self.share_draft(id))
    }

    /// Returns the reply if the draft has no command.
    fn reply_after_command(
        &mut self,
        mut draft: Draft,
        waiting: (Token, Reply),
        outcome: &mut Outcome,
    ) -> Result<Option<Reply>, Rejection> {
        let mut waiting = Some(waiting);
        if let Some(running) = &mut draft.running {
            running.waiting = waiting.take();
        }
        self.accept_share(draft, outcome)?;
        Ok(waiting.map(|(_, reply)| reply))
    }

    /// Records the result of a command, and answers the request that waits for it.
    pub(super) fn finish_command(
        &mut self,
        group_id: &str,
        results: &BTreeMap<Partition, ErrorCode>,
        now: Now,
        outcome: &mut Outcome,
    ) {
        let running = self.activities.0.get_mut(group_id).and_then(|activity| activity.running.take());
        let Some(Running { change, waiting }) = running else { return };
        let result =
            |it: &Partition| results.get(it).copied().unwrap_or(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        let partitions: Vec<Partition> = match &change {
            Change::Initialize(offsets) => offsets.keys().copied().collect(),
            Change::Delete(partitions) => partitions.iter().copied().collect(),
        };
        let errors = partitions.iter().map(|partition| (partition.0, result(partition)));
        let errors: BTreeMap<Uuid, ErrorCode> = errors.filter(|(_, code)| !code.is_ok()).collect();
        let mut draft = self.share_draft(group_id);
        draft.change_topics(|topics| {
            for partition in &partitions {
                let has_topic_failed = errors.contains_key(&partition.0);
                match change {
                    Change::Delete(_) if has_topic_failed => {}
                    Change::Delete(_) => _ = topics.deleting.remove(&partition.0),
                    Change::Initialize(_) => {
                        // A new topic is repeated as a whole, because its other partitions would count as added.
                        let is_done =
                            if waiting.is_some() { result(partition).is_ok() } else { !has_topic_failed };
                        if is_done && topics.initializing.remove(partition) {
                            topics.initialized.insert(*partition);
                        }
                    }
                }
            }
        });
        let group = Arc::clone(&draft.group.id);
        let rejected = self.accept_share(draft, outcome).err().map(|rejection| rejection.code);
        if let Some((token, mut reply)) = waiting {
            set_errors(&mut reply, result, &errors);
            rejected.into_iter().for_each(|code| reply.set_error(code));
            outcome.reply(token, reply);
        }
        let error = errors.into_values().next().or(rejected);
        outcome.events.extend(error.map(|code| GroupEvent::StateFailed { group: Arc::clone(&group), code }));
        self.schedule_command(group, error.is_some(), now);
    }

    fn schedule_command(&mut self, group: Arc<str>, has_failed: bool, now: Now) {
        let activity = self.activity(&group);
        let wait_ms = if has_failed { retry_ms(activity.failures) } else { 0 };
        activity.failures = if has_failed { activity.failures.saturating_add(1) } else { 0 };
        self.timers.schedule(TimerKey::ShareCommand(group), now.steady_ms + wait_ms);
    }

    /// Schedules [`Self::next_command`], unless that will run anyway.
    pub(crate) fn plan_command_soon(&mut self, group: Arc<str>, now: Now) {
        if self.command_wait_ms(&group).is_none() {
            self.schedule_command(group, false, now);
        }
    }

    /// Starts the next command of a group, if it needs one.
    pub(crate) fn next_command(&mut self, group: &Arc<str>, now: Now) -> Outcome {
        let mut outcome = Outcome::default();
        if !self.activities.has_running_command(group) {
            let mut draft = self.share_draft(group);
            draft.plan_command();
            if self.accept_share(draft, &mut outcome).is_err() {
                self.schedule_command(Arc::clone(group), true, now);
            }
        }
        outcome
    }

    /// If a command runs or is scheduled, an estimate of the time until it has a result.
    pub(super) fn command_wait_ms(&self, id: &Arc<str>) -> Option<i64> {
        let is_busy = self.activities.has_running_command(id)
            || self.timers.contains(&TimerKey::ShareCommand(Arc::clone(id)));
        is_busy.then(|| retry_ms(self.activities.0.get(id).map_or(0, |activity| activity.failures)))
    }
}

/// The records that remove the topics that are not in `image` from all share groups. `known` is the shard's image.
pub(crate) fn forget_deleted_topics(
    committed: &CommittedState,
    image: &ClusterImage,
    known: &Arc<ClusterImage>,
) -> Outcome {
    let mut outcome = Outcome::default();
    for group in committed.share_groups.values() {
        let mut draft = Draft::new(group.clone(), Arc::clone(known));
        draft.change_topics(|topics| topics.retain(|id| image.topics.by_id(id).is_some()));
        outcome.records.extend(draft.records);
    }
    outcome
}

fn retry_ms(failures: u32) -> i64 {
    RETRY_MIN_MS.saturating_mul(2_i64.saturating_pow(failures)).min(RETRY_MAX_MS)
}

fn with_message(code: ErrorCode) -> (ErrorCode, Option<String>) {
    (code, (!code.is_ok()).then(|| code.message().to_owned()))
}

/// Adds the errors of a command's partitions or topics to the reply of its request.
fn set_errors(
    reply: &mut Reply,
    result: impl Fn(&Partition) -> ErrorCode,
    errors: &BTreeMap<Uuid, ErrorCode>,
) {
    match reply {
        Reply::AlterShareOffsets(response) => {
            for topic in &mut response.responses {
                for it in topic.partitions.iter_mut().filter(|it| it.error_code.is_ok()) {
                    (it.error_code, it.error_message) =
                        with_message(result(&(topic.topic_id, it.partition_index)));
                }
            }
        }
        Reply::DeleteShareOffsets(response) => {
            for topic in &mut response.responses {
                if let Some(code) = errors.get(&topic.topic_id) {
                    (topic.error_code, topic.error_message) = with_message(*code);
                }
            }
        }
        _ => {}
    }
}
