//! Finds the partitions of Kafka that begin with messages from before Kafka 0.11. That reads a batch of each, so good results
//! are kept: Kafka 4 cannot write such messages.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use millrace_client::{Admin, TopicPartition};
use millrace_protocol::records::MAGIC_V2;
use parking_lot::Mutex;

use crate::controllers::broker_cluster::plan::survey::MixedCluster;
use crate::model::problem::error_text;
use crate::model::resource::ObjectKey;

/// Each batch can take a megabyte of the operator's memory.
const CONCURRENT_READS: usize = 8;
/// The next pass continues after this time.
const READING_MAX: Duration = Duration::from_secs(20);

/// The partitions of each cluster that have only the current format.
#[derive(Default)]
pub(crate) struct RecordFormats(Mutex<HashMap<ObjectKey, BTreeSet<TopicPartition>>>);

impl RecordFormats {
    /// Adds the partitions with old messages to `mixed`, and why others were not read.
    pub(super) async fn read(&self, cluster: &ObjectKey, admin: &Admin, mixed: &mut MixedCluster) {
        let known = self.0.lock().remove(cluster).unwrap_or_default();
        let (mut current, unknown): (Vec<TopicPartition>, Vec<TopicPartition>) = mixed
            .partitions
            .iter()
            .map(|set| set.partition.clone())
            .partition(|partition| known.contains(partition));
        let started = Instant::now();
        for chunk in unknown.chunks(CONCURRENT_READS) {
            if started.elapsed() > READING_MAX {
                mixed.unread_formats.get_or_insert_with(|| {
                    "the operator is still reading the record formats; wait".to_owned()
                });
                break;
            }
            for (partition, format) in admin.oldest_formats(chunk.to_vec()).await {
                match format {
                    Ok(Some(magic)) if magic < MAGIC_V2 => {
                        mixed.kafka.old_formats.push(partition.to_string())
                    }
                    Ok(_) => current.push(partition),
                    Err(error) => {
                        let reason = error_text(&error);
                        mixed.unread_formats = Some(format!(
                            "cannot read the record format of {partition}: {reason}; check its leader"
                        ));
                    }
                }
            }
        }
        self.0.lock().insert(cluster.clone(), current.into_iter().collect());
    }

    pub(crate) fn forget(&self, cluster: &ObjectKey) {
        self.0.lock().remove(cluster);
    }
}
