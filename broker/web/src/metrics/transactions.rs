//! Metrics of transactions: how they end, and which of them keep `read_committed` consumers waiting.

use millrace_service::Service;

use super::exposition::{Exposition, Labels};

/// A transaction is late if it outlives `transaction.max.timeout.ms` by this time (`ProducerStateManager`).
const LATE_AFTER_MS: i64 = 5 * 60_000;

pub(super) fn write_metrics(exposition: &mut Exposition, service: &Service, now_ms: i64) {
    exposition.start_counter(
        "millrace_transactions_total",
        "Transactions that this broker has ended as their coordinator: by commit, abort or timeout.",
    );
    for (result, count) in service.transaction_counts() {
        exposition.write_sample(&Labels::new(&[("result", &result)]), count);
    }
    exposition.start_gauge(
        "millrace_open_transaction_age_seconds",
        "Age of the oldest open transaction of a partition, if it has one. Consumers with read_committed wait for it.",
    );
    let late_ms = i64::from(service.settings().transactions.timeout_max_ms) + LATE_AFTER_MS;
    let mut late = 0;
    for partition in service.replicas().all().iter().filter(|it| it.leadership().is_leader) {
        let Some(open) = partition.oldest_open_transaction() else { continue };
        // Kafka uses the timestamp of the last record, so that applications that process old records cause alerts.
        let age_ms = now_ms.saturating_sub(open.started_ms).max(0);
        late += usize::from(age_ms > late_ms);
        let labels = Labels::new(&[
            ("topic", &partition.topic()),
            ("partition", &partition.index()),
            ("producer_id", &open.producer_id),
        ]);
        exposition.write_sample(&labels, age_ms as f64 / 1000.0);
    }
    exposition.write_gauge(
        "kafka_server_replicamanager_partitionswithlatetransactionscount",
        "Partitions that this broker leads, with a transaction that is open for longer than transaction.max.timeout.ms and 5 minutes.",
        late,
    );
}
