//! Which workers hold jobs, so that an autoscaler can remove the others. A leader knows that of share consumers. The address of an
//! HTTP worker is known only to the broker that gets its requests.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use millrace_runtime::clock::steady_ms;
use parking_lot::Mutex;

use super::Queues;

/// The workers of further jobs look idle.
const HELD_MAX: usize = 100_000;

/// The holder, partition and offset in a receipt.
type Receipt = (i64, i32, i64);

struct Held {
    group: Arc<str>,
    address: IpAddr,
    until_ms: i64,
}

/// A job that is acknowledged through another broker counts here until its lock would end.
#[derive(Default)]
pub(crate) struct HttpWorkers(Mutex<HashMap<Receipt, Held>>);

impl HttpWorkers {
    /// Notes jobs that a worker has received or renewed.
    pub(crate) fn hold(
        &self,
        group: &str,
        address: IpAddr,
        lock_ms: i32,
        receipts: impl Iterator<Item = Receipt>,
    ) {
        let (group, until_ms) = (Arc::<str>::from(group), steady_ms() + i64::from(lock_ms));
        let mut held = self.0.lock();
        let capacity = HELD_MAX.saturating_sub(held.len());
        held.extend(
            receipts
                .take(capacity)
                .map(|receipt| (receipt, Held { group: Arc::clone(&group), address, until_ms })),
        );
    }

    pub(crate) fn finish(&self, receipt: Receipt) {
        self.0.lock().remove(&receipt);
    }

    pub(crate) fn forget_expired(&self) {
        let (mut held, now_ms) = (self.0.lock(), steady_ms());
        held.retain(|_, job| job.until_ms > now_ms);
        held.shrink_to_fit();
    }
}

impl Queues {
    /// The addresses of a group's HTTP workers that hold a job, and the ids of such members.
    pub(crate) fn busy_workers(&self, group: &str) -> BTreeSet<String> {
        let queues = self.queues.lock().get(group).cloned().unwrap_or_default();
        let holders: BTreeSet<u64> = queues.values().flat_map(|queue| queue.holders()).collect();
        let mut workers: BTreeSet<String> = (self.sessions.lock().members_of(group))
            .filter(|(_, number)| holders.contains(&number.0))
            .map(|(id, _)| id.to_owned())
            .collect();
        let (held, now_ms) = (self.http_workers.0.lock(), steady_ms());
        let jobs = held.values().filter(|job| &*job.group == group && job.until_ms > now_ms);
        workers.extend(jobs.map(|job| job.address.to_string()));
        workers
    }
}
