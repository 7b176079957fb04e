//! Examines the partitions of a restore before it begins, without a download: which objects are gone, and how much space the
//! others need.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use millrace_metadata::config::Tiering;
use millrace_metadata::image::{ClusterImage, TopicImage};
use millrace_protocol::Uuid;
use millrace_runtime::clock::now_ms;
use millrace_storage::point::{Point, PointPartition};
use millrace_storage::{Backup, StoreError};

use super::Restorer;

/// How many partitions are examined at the same time.
const PARTITIONS_MAX: usize = 16;

/// What the backup has of one partition.
pub(super) struct Surveyed {
    pub(super) topic_id: Uuid,
    pub(super) end_offset: i64,
    /// What each replica keeps on its disk.
    pub(super) local_bytes: u64,
    /// A sentence with the offsets of each object that is gone.
    pub(super) gaps: Vec<String>,
}

/// The offsets of a partition in a point. A partition that was added later is empty.
pub(super) fn range_in(point: &Point, topic_id: Uuid, index: i32) -> PointPartition {
    let found = point.topic(topic_id).and_then(|topic| topic.partitions.get(usize::try_from(index).ok()?));
    found.cloned().unwrap_or_default()
}

impl Restorer {
    /// Examines all partitions of these topics of the metadata `old`, in their order. `point` and `loss` select the records as in
    /// [`TopicRestore`](millrace_metadata::image::TopicRestore).
    pub(super) async fn survey(
        &self,
        backup: &Backup,
        (old, topics): (&ClusterImage, Vec<&TopicImage>),
        point: Option<&Point>,
        loss: Option<usize>,
    ) -> Result<Vec<Surveyed>, StoreError> {
        let mut surveys = Vec::new();
        for topic in topics {
            let tiering = self.tiering(old, topic);
            for index in 0..topic.partition_count() {
                surveys.push(Box::pin(async move {
                    let range = point.map(|point| range_in(point, topic.id, index));
                    let stored = backup.partition_with_gaps(topic.id, index, range.as_ref(), loss).await?;
                    let gaps = stored.gaps().await?;
                    Ok::<_, StoreError>(Surveyed {
                        topic_id: topic.id,
                        end_offset: stored.end_offset,
                        local_bytes: stored.local_bytes(tiering, now_ms()),
                        gaps: gaps.iter().map(|gap| format!("{}-{index} lacks {gap}", topic.name)).collect(),
                    })
                }));
            }
        }
        stream::iter(surveys).buffered(PARTITIONS_MAX).try_collect().await
    }

    /// Without a backup of its own, a cluster keeps all records on its disks.
    fn tiering(&self, old: &ClusterImage, topic: &TopicImage) -> Option<Tiering> {
        self.backup_writer.as_ref()?;
        Tiering::resolve(&old.configs.topic_layers(&topic.name, "", &self.service.config.load().properties))
    }
}
