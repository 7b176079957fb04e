//! Compares the old and new replicas of partitions. That can take hours, so each cluster has a task that compares one partition
//! after the other. Another operator begins again.

use std::collections::HashMap;
use std::sync::Arc;

use millrace_client::{Admin, ClientError, Compared, Comparison};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::controllers::broker_cluster::plan::survey::{CopiedPartition, Verdicts};
use crate::model::problem::error_text;
use crate::model::resource::ObjectKey;

/// They take about 15 MB of the operator's memory.
const KEYS_MAX: usize = 250_000;

#[derive(Default)]
pub(crate) struct Comparisons(Mutex<HashMap<ObjectKey, Comparer>>);

#[derive(Default)]
struct Comparer {
    queue: Arc<Mutex<Vec<Entry>>>,
    task: Option<AbortOnDropHandle<()>>,
}

struct Entry {
    copied: CopiedPartition,
    /// Why the replicas differ, or could not be compared.
    verdict: Option<Result<(), String>>,
    /// A comparison that could not be completed is tried again in the next pass.
    is_due: bool,
}

impl Comparisons {
    /// Compares the `wanted` partitions, and forgets all others. Returns the results so far.
    pub(super) fn follow(
        &self,
        cluster: &ObjectKey,
        admin: &Admin,
        wanted: Vec<CopiedPartition>,
        rate: Option<i64>,
    ) -> Verdicts {
        if wanted.is_empty() {
            self.stop(cluster);
            return Verdicts::new();
        }
        let mut all = self.0.lock();
        let Comparer { queue, task } = all.entry(cluster.clone()).or_default();
        let mut entries = queue.lock();
        entries.retain(|entry| wanted.contains(&entry.copied));
        for copied in wanted {
            if entries.iter().all(|entry| entry.copied != copied) {
                entries.push(Entry { copied, verdict: None, is_due: true });
            }
        }
        if task.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
            let due = entries.iter().filter(|entry| entry.is_due).map(|entry| entry.copied.clone()).collect();
            let rate = rate.and_then(|rate| u64::try_from(rate).ok());
            *task = Some(AbortOnDropHandle::new(tokio::spawn(compare_all(
                admin.clone(),
                Arc::clone(queue),
                due,
                rate,
            ))));
        }
        entries
            .iter()
            .filter_map(|entry| Some((entry.copied.partition.clone(), entry.verdict.clone()?)))
            .collect()
    }

    pub(crate) fn stop(&self, cluster: &ObjectKey) {
        self.0.lock().remove(cluster);
    }
}

async fn compare_all(
    admin: Admin,
    queue: Arc<Mutex<Vec<Entry>>>,
    due: Vec<CopiedPartition>,
    rate: Option<u64>,
) {
    for copied in due {
        let result = compare(&admin, &copied, rate).await;
        if let Some(entry) = queue.lock().iter_mut().find(|entry| entry.copied == copied) {
            entry.is_due = result.is_err();
            entry.verdict = Some(
                result
                    .unwrap_or_else(|error| Err(format!("cannot compare them yet: {}", error_text(&error)))),
            );
        }
    }
}

/// The inner error describes the first difference.
async fn compare(
    admin: &Admin,
    copied: &CopiedPartition,
    bytes_per_second: Option<u64>,
) -> Result<Result<(), String>, ClientError> {
    let (partition, original) = (&copied.partition, copied.original);
    for copy in copied.copies.iter().copied() {
        let comparison = Comparison {
            partition,
            original,
            copy,
            start_offset: 0,
            bytes_per_second,
            keys_max: KEYS_MAX,
            on_read: &|_| {},
        };
        if let Compared::Differs(difference) = admin.compare_replicas(&comparison).await? {
            return Ok(Err(format!(
                "broker {copy} differs from broker {original}: {difference}; go the other way to remove the new ones"
            )));
        }
    }
    Ok(Ok(()))
}
