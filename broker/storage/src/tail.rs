//! The tail of a deleted topic: the records that were not uploaded when it was deleted. Its last leaders upload them from the
//! deleted logs. The objects here say what the topic was, and whether that upload has finished.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use millrace_metadata::MetadataRecord;
use millrace_metadata::image::{ClusterImage, DIRECTORY_UNASSIGNED, ResourceType, TopicImage};
use millrace_protocol::Uuid;
use millrace_protocol::messages::metadata_records::{ConfigRecord, PartitionRecord, TopicRecord};
use serde::{Deserialize, Serialize};

use crate::layout::{self, id_as_text};
use crate::{Document, ErrorKind, Store, StoreError, envelope};

/// How long the leaders of a deleted topic keep uploading.
pub const UPLOAD_MAX: Duration = Duration::from_secs(60);
const TAILS: &str = "tails";
/// The directory, within that of the topic, with an [`End`] for each partition, and with [`Held`].
const ENDS: &str = "ends";
const HELD: &str = "held";
const REQUESTS_MAX: usize = 16;

/// A topic as it was when it was deleted. No restore point needs to have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    /// Its id.
    #[serde(with = "id_as_text")]
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// When it was deleted, in milliseconds since 1970.
    pub time_ms: i64,
    /// When its leaders stop uploading.
    pub deadline_ms: i64,
    /// The number of its partitions.
    pub partitions: i32,
    /// The number of replicas of its first partition.
    pub replication_factor: usize,
    /// The highest leader epoch of its partitions.
    pub leader_epoch: i32,
    /// Its own settings.
    pub configs: BTreeMap<String, String>,
    /// Whether the brokers that have deleted it keep the positions of its groups for an undelete.
    #[serde(default)]
    pub keeps_positions: bool,
}

/// Whether all uploaded records of a deleted topic can be restored together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TailState {
    /// The backup has all committed records, and all transactions are whole if the open ones are aborted.
    Complete,
    /// Why that is not certain. This can change until [`Tail::deadline_ms`].
    Incomplete(String),
}

/// Says that the manifest of a partition has reached its last high watermark.
#[derive(Serialize, Deserialize)]
struct End {
    has_open_transaction: bool,
}

/// Says that all decided commits had their markers before the deletion, and that no other was decided until all leaders had stopped.
#[derive(Serialize, Deserialize)]
struct Held {}

impl Document for Tail {
    const KIND: &'static str = "tail";
}

impl Document for End {
    const KIND: &'static str = "tail-end";
}

impl Document for Held {
    const KIND: &'static str = "tail-held";
}

impl Tail {
    /// Describes a `topic` of the last `image` before its deletion.
    #[must_use]
    pub fn new(image: &ClusterImage, topic: &TopicImage, time_ms: i64) -> Self {
        let configs = image.configs.of(ResourceType::Topic, &topic.name);
        Self {
            id: topic.id,
            name: topic.name.to_string(),
            time_ms,
            deadline_ms: time_ms + UPLOAD_MAX.as_millis() as i64,
            partitions: topic.partition_count(),
            replication_factor: topic.partition(0).map_or(1, |partition| partition.replication_factor()),
            leader_epoch: topic.partitions.values().map(|partition| partition.leader_epoch).fold(0, i32::max),
            configs: configs.iter().map(|(name, value)| (name.clone(), value.clone())).collect(),
            keeps_positions: image
                .brokers
                .values()
                .all(|broker| broker.fenced || image.has_millrace_broker(broker.id)),
        }
    }

    pub(crate) async fn ids(store: &Store) -> Result<Vec<Uuid>, StoreError> {
        let listed = store.list(TAILS).await?;
        Ok(listed.iter().filter_map(|object| layout::name(&object.key).parse().ok()).collect())
    }

    /// `None` if the topic exists, an earlier version has deleted it, or the store was down then.
    ///
    /// # Errors
    /// Those of [`Store::read`].
    pub async fn read(store: &Store, id: Uuid) -> Result<Option<Self>, StoreError> {
        Ok(store.read(&Self::key(id)).await?.map(|(tail, _)| tail))
    }

    pub(crate) fn key(id: Uuid) -> String {
        format!("{TAILS}/{id}")
    }

    pub(crate) fn ends(id: Uuid) -> String {
        format!("{}/{ENDS}", layout::topic(id))
    }

    /// Metadata that has only this topic. Its replicas name no real brokers.
    #[must_use]
    pub fn image(&self) -> ClusterImage {
        let (topic_id, replicas) = (self.id, Vec::from_iter((0..).take(self.replication_factor)));
        let mut records = vec![MetadataRecord::from(TopicRecord { name: self.name.clone(), topic_id })];
        records.extend((0..self.partitions).map(|partition_id| {
            MetadataRecord::from(PartitionRecord {
                partition_id,
                topic_id,
                replicas: replicas.clone(),
                isr: replicas.clone(),
                directories: vec![DIRECTORY_UNASSIGNED; replicas.len()],
                leader_epoch: self.leader_epoch,
                ..PartitionRecord::default()
            })
        }));
        records.extend(self.configs.iter().map(|(name, value)| {
            MetadataRecord::from(ConfigRecord {
                resource_type: ResourceType::Topic.wire_id(),
                resource_name: self.name.clone(),
                name: name.clone(),
                value: Some(value.clone()),
            })
        }));
        let empty = ClusterImage::new("");
        empty.apply(&records).map_or(empty, |(image, _)| image)
    }

    /// Finds out how far the upload has come.
    ///
    /// # Errors
    /// Those of [`Store::read`].
    pub async fn state(&self, store: &Store) -> Result<TailState, StoreError> {
        let (ends, name) = (&store.child(&Self::ends(self.id)), &self.name);
        let is_whole = self.partitions == 1 || ends.read::<Held>(HELD).await?.is_some();
        let read = |index: i32| async move { (index, ends.read::<End>(&index.to_string()).await) };
        let mut reads = stream::iter(0..self.partitions).map(read).buffered(REQUESTS_MAX);
        while let Some((index, end)) = reads.next().await {
            return Ok(TailState::Incomplete(match end? {
                None => format!("the last records of {name}-{index} are not uploaded"),
                Some((end, _)) if end.has_open_transaction && !is_whole => {
                    format!(
                        "a transaction that is open in {name}-{index} may be committed in another partition"
                    )
                }
                Some(_) => continue,
            }));
        }
        Ok(TailState::Complete)
    }

    /// Writes this description, unless another node has.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn write(&self, store: &Store) -> Result<(), StoreError> {
        create_once(store, &Self::key(self.id), self).await
    }

    /// Notes that a partition is uploaded up to its last high watermark.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn write_end(
        &self,
        store: &Store,
        index: i32,
        has_open_transaction: bool,
    ) -> Result<(), StoreError> {
        create_once(store, &format!("{}/{index}", Self::ends(self.id)), &End { has_open_transaction }).await
    }

    /// Notes that the commits of transactions were held during the deletion of a topic.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn write_held(store: &Store, id: Uuid) -> Result<(), StoreError> {
        create_once(store, &format!("{}/{HELD}", Self::ends(id)), &Held {}).await
    }
}

/// Writes a document unless its key exists.
pub(crate) async fn create_once<T: Document>(
    store: &Store,
    key: &str,
    document: &T,
) -> Result<(), StoreError> {
    match store.create(key, envelope::encode(document)).await {
        Err(error) if error.kind != ErrorKind::Conflict => Err(error),
        _ => Ok(()),
    }
}
