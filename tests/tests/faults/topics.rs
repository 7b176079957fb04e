//! Further topics in the test with random faults: a compacted one with tombstones, and one for large backlogs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use millrace_client::{Producer, ProducerConfig, Record};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::clients::SEND_INTERVAL;
use super::replicas::Values;

pub(super) const COMPACTED: &str = "compacted";
/// Compaction removes tombstones while a broker is down.
pub(super) const COMPACTED_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.ms", "500"),
    ("delete.retention.ms", "500"),
    ("min.cleanable.dirty.ratio", "0.01"),
];

pub(super) const BULK: &str = "bulk";
pub(super) const BULK_PARTITIONS: i32 = 24;
pub(super) const BULK_CONFIGS: &[(&str, &str)] = &[("retention.bytes", "3000000")];
/// Retention keeps more bytes than these records have.
pub(super) const BULK_RECORDS_KEPT: i64 = 29;
/// For each partition, twice `replica.fetch.max.bytes`. Some leader has more than `replica.fetch.response.max.bytes`.
const BACKLOG_RECORDS: i32 = 22;
const BACKLOG_RECORD_BYTES: usize = 100_000;

/// How often each key is written. Every other key ends with a tombstone.
const VERSIONS: u64 = 3;
/// The number of new keys between two versions of a key: about two seconds.
const KEYS_BETWEEN_VERSIONS: u64 = 100;

/// Writes to [`COMPACTED`] until it is stopped.
pub(super) struct KeyWriter {
    /// The number of records that are acknowledged without a gap.
    acknowledged: Arc<AtomicU64>,
    is_stopping: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl KeyWriter {
    pub(super) fn start(config: ProducerConfig) -> Self {
        let (acknowledged, is_stopping) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let writing = write_keys(config, Arc::clone(&acknowledged), Arc::clone(&is_stopping));
        let thread = std::thread::spawn(move || Runtime::new().unwrap().block_on(writing));
        Self { acknowledged, is_stopping, thread }
    }

    /// Waits for the last acknowledgement.
    pub(super) fn stop(self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
    }

    /// The keys whose last version is acknowledged.
    pub(super) fn settled(&self) -> Settled {
        assert!(!self.thread.is_finished(), "the producer of {COMPACTED} has failed");
        let steps = self.acknowledged.load(Ordering::Relaxed) / VERSIONS;
        Settled { keys: steps.saturating_sub((VERSIONS - 1) * KEYS_BETWEEN_VERSIONS) }
    }
}

/// The keys below a number. They do not change any more.
#[derive(Clone, Copy)]
pub(super) struct Settled {
    keys: u64,
}

impl Settled {
    pub(super) fn contains(self, key: &[u8]) -> bool {
        str::from_utf8(key).unwrap().parse::<u64>().is_ok_and(|key| key < self.keys)
    }

    pub(super) fn values(self) -> Values {
        let entry = |key: u64| Some((key.to_string().into(), value(key, VERSIONS - 1)?.into()));
        (0..self.keys).filter_map(entry).collect()
    }
}

fn value(key: u64, version: u64) -> Option<String> {
    (version < VERSIONS - 1 || key.is_multiple_of(2)).then(|| format!("version {version} of {key}"))
}

async fn write_keys(config: ProducerConfig, acknowledged: Arc<AtomicU64>, is_stopping: Arc<AtomicBool>) {
    let producer = Producer::new(config).await.unwrap();
    let (sender, mut deliveries) = mpsc::unbounded_channel();
    let send = async move {
        for number in (0..).take_while(|_| !is_stopping.load(Ordering::Relaxed)) {
            let (step, version) = (number / VERSIONS, number % VERSIONS);
            let Some(key) = step.checked_sub(version * KEYS_BETWEEN_VERSIONS) else { continue };
            let (key, value) = (key.to_string(), value(key, version));
            let record = Record {
                key: Some(key.as_bytes()),
                value: value.as_deref().map(str::as_bytes),
                ..Record::to(COMPACTED)
            };
            sender.send((number, producer.send(record).await.unwrap())).unwrap();
            tokio::time::sleep(SEND_INTERVAL).await;
        }
        producer.flush().await.unwrap();
    };
    let receive = async {
        while let Some((number, delivery)) = deliveries.recv().await {
            delivery.await.unwrap();
            acknowledged.store(number + 1, Ordering::Relaxed);
        }
    };
    tokio::join!(send, receive);
}

/// Writes more to [`BULK`] than a follower receives with one fetch. Returns the number of records in each partition.
pub(super) fn write_backlog(config: ProducerConfig) -> i64 {
    Runtime::new().unwrap().block_on(async {
        let producer = Producer::new(config).await.unwrap();
        let mut value = vec![0; BACKLOG_RECORD_BYTES];
        let mut deliveries = Vec::new();
        for number in 0..BACKLOG_RECORDS * BULK_PARTITIONS {
            value.fill(number.to_le_bytes()[0]);
            let partition = Some(number % BULK_PARTITIONS);
            let record = Record { partition, value: Some(&value), ..Record::to(BULK) };
            deliveries.push(producer.send(record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    });
    BACKLOG_RECORDS.into()
}
