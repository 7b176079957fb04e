//! Keeps producers alive while their coordinator moves. With `transaction.version=2`, the leaders of partitions can begin a
//! transaction at the new coordinator while the producer still uses the old one. If that has not noticed its replacement yet, it
//! knows no transaction, and answers the commit with INVALID_TXN_STATE, which is fatal.

use std::time::Duration;

use futures_util::future::join_all;
use millrace_coordinator::transactions::Producer;
use millrace_metadata::image::{METADATA_VERSION, SupportedFeature, TRANSACTION_STATE_TOPIC, is_millrace};
use millrace_protocol::ErrorCode;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{LOAD_CHECK, Transactions, leader_of};

/// How much later than the new coordinator the old one may apply the metadata. Kafka first deletes the replicas that it has lost.
const LAG_MAX: Duration = Duration::from_secs(5);
/// How many refused commits are remembered.
const REFUSED_MAX: usize = 1000;

impl Transactions {
    /// As the old coordinator: whether the metadata names another coordinator within [`LAG_MAX`]. The time counts from the
    /// first attempt to commit, so that a producer with a shorter request timeout gets its answer, too.
    pub(super) async fn is_being_replaced(&self, transactional_id: &str, producer: Producer) -> bool {
        let (Some(index), 2..) = (self.partition_of(transactional_id), self.metadata.load().brokers.len())
        else {
            return false;
        };
        let own = Some(self.config.load().node_id);
        let has_moved = || leader_of(&self.metadata.load(), TRANSACTION_STATE_TOPIC, index) != own;
        timeout_at(self.first_refusal(producer) + LAG_MAX, self.metadata.wait_until(has_moved)).await.is_ok()
    }

    /// Each transaction has its own epoch, so `producer` identifies the commit.
    fn first_refusal(&self, producer: Producer) -> Instant {
        let (mut refused, now) = (self.refused_commits.lock(), Instant::now());
        if let Some((_, time)) = refused.iter().find(|(other, _)| *other == producer) {
            return *time;
        }
        refused.truncate(REFUSED_MAX - 1);
        refused.push_front((producer, now));
        now
    }

    /// As the new coordinator: waits until no broker of Kafka answers for this id, once in each leader epoch.
    pub(super) async fn wait_for_kafka(&self, transactional_id: &str, producer: Producer) {
        let (image, Some(index)) = (self.metadata.load(), self.partition_of(transactional_id)) else {
            return;
        };
        let partition =
            image.topics.by_name(TRANSACTION_STATE_TOPIC).and_then(|topic| topic.partition(index));
        let Some(partition) = partition.filter(|it| it.leader == self.config.load().node_id) else { return };
        if self.handed_over.lock().get(&index) == Some(&partition.leader_epoch) {
            return;
        }
        let resigns = async |broker| {
            let any = [(TRANSACTION_STATE_TOPIC, index)];
            let verify = || self.ask_broker(broker, transactional_id, producer, &any, true);
            while verify().await.is_ok_and(|codes| codes != [ErrorCode::NOT_COORDINATOR]) {
                sleep(LOAD_CHECK).await;
            }
        };
        let is_of_kafka = |it: &SupportedFeature| it.name == METADATA_VERSION && !is_millrace(it.min_version);
        let kafka =
            image.brokers.values().filter(|broker| !broker.fenced && broker.features.iter().any(is_of_kafka));
        let kafka = Vec::from_iter(kafka.map(|broker| broker.id));
        // A broker that hangs does not stop transactions for longer.
        let _ = timeout(LAG_MAX, join_all(kafka.into_iter().map(resigns))).await;
        self.handed_over.lock().insert(index, partition.leader_epoch);
    }
}
