//! Starts the queues that may have waiting dead letters when this broker becomes a leader, because their groups may have no members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::image::ResourceType;
use millrace_protocol::messages::read_share_group_state_summary::{
    PartitionData, ReadShareGroupStateSummaryRequest, ReadStateSummaryData,
};
use millrace_protocol::{ErrorCode, Uuid};

use super::{PartitionKey, Queues};

/// Collects changes of the metadata, and lets the fetches of members go first after a failover.
const PAUSE: Duration = Duration::from_millis(500);

impl Queues {
    /// Follows the metadata. It does not say which topics a group reads, so the share coordinators are asked once in each leader
    /// epoch, for all groups with a dead-letter topic.
    pub async fn resume_dead_letters(self: Arc<Self>) {
        let (mut metadata, mut checked) = (self.metadata.subscribe(), BTreeSet::new());
        metadata.mark_changed();
        while metadata.changed().await.is_ok() {
            tokio::time::sleep(PAUSE).await;
            metadata.mark_unchanged();
            let groups = self.groups_with_dead_letters();
            if groups.is_empty() {
                continue;
            }
            let mut led = self.led_partitions();
            let new: BTreeMap<PartitionKey, i32> = led.difference(&checked).copied().collect();
            if !new.is_empty() {
                for group in groups {
                    let unanswered = self.resume(&group, &new).await;
                    if !unanswered.is_empty() {
                        led.retain(|(key, _)| !unanswered.contains(key));
                        metadata.mark_changed();
                    }
                }
            }
            checked = led;
        }
    }

    fn groups_with_dead_letters(&self) -> Vec<Arc<str>> {
        let image = self.metadata.load();
        let groups = image.configs.iter().filter(|(kind, name, _)| {
            *kind == ResourceType::Group && self.config(name).dead_letter_topic.is_some()
        });
        groups.map(|(_, name, _)| Arc::from(name)).collect()
    }

    /// The partitions that this broker leads and that have ever had a record, with their leader epochs.
    fn led_partitions(&self) -> BTreeSet<(PartitionKey, i32)> {
        let (image, node_id) = (self.metadata.load(), self.config.load().node_id);
        let led = image.topics.on_broker(node_id).filter_map(|(topic, index, _)| {
            let partition = self.partitions.leader(topic.id, index).ok()?;
            (partition.log().end_offset() > 0).then_some(((topic.id, index), partition.leader_epoch()))
        });
        led.collect()
    }

    /// Starts the queues in which a group has unfinished records. Returns the partitions whose coordinator has not answered.
    async fn resume(
        self: &Arc<Self>,
        group: &Arc<str>,
        led: &BTreeMap<PartitionKey, i32>,
    ) -> BTreeSet<PartitionKey> {
        let mut by_topic = BTreeMap::<Uuid, Vec<PartitionData>>::new();
        for (&(topic_id, partition), &leader_epoch) in led {
            by_topic.entry(topic_id).or_default().push(PartitionData { partition, leader_epoch });
        }
        let topics = by_topic
            .into_iter()
            .map(|(topic_id, partitions)| ReadStateSummaryData { topic_id, partitions })
            .collect();
        let request = ReadShareGroupStateSummaryRequest { group_id: group.to_string(), topics };
        let mut unanswered = BTreeSet::new();
        for topic in self.states.summary(request).await.results {
            for found in topic.partitions {
                let key = (topic.topic_id, found.partition);
                let end = self.partitions.leader(key.0, key.1).map_or(0, |it| it.log().end_offset());
                if found.error_code == ErrorCode::COORDINATOR_NOT_AVAILABLE {
                    unanswered.insert(key);
                } else if found.error_code.is_ok() && (0..end).contains(&found.start_offset) {
                    // The queue loads its state, and ends when no dead letter waits.
                    drop(self.subscribe(group, key));
                }
            }
        }
        unanswered
    }
}
