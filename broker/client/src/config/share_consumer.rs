//! Settings of a share consumer (`org.apache.kafka.clients.consumer.ShareConsumerConfig`).

use std::time::Duration;

use super::{ClientConfig, ConsumerConfig, FetchConfig, Properties, rejected};
use crate::error::ClientError;

/// Properties of consumers that a share consumer does not have, with the setting of the group that replaces each.
const UNSUPPORTED: [(&str, Option<&str>); 10] = [
    ("auto.offset.reset", Some("share.auto.offset.reset")),
    ("isolation.level", Some("share.isolation.level")),
    ("session.timeout.ms", Some("share.session.timeout.ms")),
    ("heartbeat.interval.ms", Some("share.heartbeat.interval.ms")),
    ("enable.auto.commit", None),
    ("group.instance.id", None),
    ("group.protocol", None),
    ("group.remote.assignor", None),
    ("interceptor.classes", None),
    ("partition.assignment.strategy", None),
];

/// How exactly a broker follows `max.poll.records` (`share.acquire.mode`, KIP-1206).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcquireMode {
    /// It may acquire more records, up to the end of a batch.
    BatchOptimized = 0,
    /// It acquires no more records. Kafka 4.1 ignores this.
    RecordLimit = 1,
}

/// Settings of a [`crate::ShareConsumer`].
#[derive(Debug, Clone)]
pub struct ShareConsumerConfig {
    /// Connection settings.
    pub client: ClientConfig,
    /// `group.id`.
    pub group: String,
    /// ShareFetch requests. They have no limit per partition, and the group decides the isolation level.
    pub fetch: FetchConfig,
    /// The number of records to acquire from a broker at once (`max.poll.records`).
    pub poll_records_max: usize,
    /// `share.acquire.mode`.
    pub acquire_mode: AcquireMode,
    /// The member leaves after this time without a poll, and joins again with the next one (`max.poll.interval.ms`).
    pub poll_interval_max: Duration,
    /// Allow the broker to create subscribed topics (`allow.auto.create.topics`).
    pub auto_create_topics: bool,
}

impl ShareConsumerConfig {
    /// Kafka's defaults with these bootstrap servers (`host:port,host:port`) and this share group.
    #[must_use]
    pub fn new(bootstrap_servers: &str, group: &str) -> Self {
        Self::like(ConsumerConfig::new(bootstrap_servers), group)
    }

    fn like(consumer: ConsumerConfig, group: &str) -> Self {
        Self {
            client: consumer.client,
            group: group.to_owned(),
            fetch: consumer.fetch,
            poll_records_max: consumer.poll_records_max,
            acquire_mode: AcquireMode::BatchOptimized,
            poll_interval_max: consumer.group.map_or(Duration::from_secs(300), |it| it.poll_interval_max),
            auto_create_topics: consumer.auto_create_topics,
        }
    }

    /// Settings from property pairs. Later pairs take precedence.
    ///
    /// # Errors
    /// [`ClientError::Config`].
    pub fn from_properties<K: Into<String>, V: Into<String>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, ClientError> {
        let pairs: Vec<(String, String)> =
            pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        let properties = Properties::new(pairs.clone());
        if let Some((key, setting)) = UNSUPPORTED.into_iter().find(|(key, _)| properties.get(key).is_some()) {
            let remedy = setting.map(|setting| format!("; set {setting} of the group")).unwrap_or_default();
            return Err(rejected(key, format!("{key} cannot be set when using a share group{remedy}")));
        }
        let group = properties.get("group.id").filter(|id| !id.is_empty());
        let group = group.ok_or_else(|| rejected("group.id", "a share consumer needs a group.id"))?;
        let mut config = Self::like(ConsumerConfig::from_properties(pairs)?, group);
        let modes =
            [("batch_optimized", AcquireMode::BatchOptimized), ("record_limit", AcquireMode::RecordLimit)];
        properties.choice("share.acquire.mode", &modes, &mut config.acquire_mode)?;
        properties.choice("share.acknowledgement.mode", &[("implicit", ()), ("explicit", ())], &mut ())?;
        Ok(config)
    }
}
