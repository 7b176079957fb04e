//! The `object.storage.*` settings: the store, the backup and the restore of a cluster.

use std::time::Duration;

use millrace_metadata::config::RESTORE_FROM;
use millrace_storage::StoreConfig;

use super::server::{InvalidSetting, Values};

const URL: &str = "object.storage.url";
const CREDENTIALS: &str = "object.storage.credentials";
const RESTORE_URL: &str = "object.storage.restore.url";
const RESTORE_ENDPOINT: &str = "object.storage.restore.endpoint";
const RESTORE_REGION: &str = "object.storage.restore.region";
const RESTORE_TIME: &str = "object.storage.restore.time";

/// The `object.storage.*` settings.
#[derive(Debug, Clone)]
pub struct ObjectStorageConfig {
    /// The store at `object.storage.url`.
    pub store: Option<StoreConfig>,
    /// Whether the cluster writes a backup to `store`. It is false without a store.
    pub has_backup: bool,
    /// The time between two restore points.
    pub interval: Duration,
    /// How long restore points are kept.
    pub window: Duration,
    /// The memory for remote records of tiered topics.
    pub read_cache_bytes: u64,
    /// The backup from which a new cluster is restored.
    pub restore: Option<RestoreConfig>,
    /// How long nothing expires by age after a restore.
    pub retention_pause: Duration,
}

/// The `object.storage.restore.*` settings.
#[derive(Debug, Clone)]
pub struct RestoreConfig {
    /// `latest`, a cluster id, or the name of a backup.
    pub from: String,
    /// `object.storage.restore.time` in milliseconds since 1970.
    pub time_ms: Option<i64>,
    /// The number of brokers to wait for.
    pub brokers: Option<usize>,
    /// Whether the cluster is created although some partitions cannot be downloaded.
    pub allows_damaged: bool,
    /// The store at `object.storage.restore.url`, or else at `object.storage.url`.
    pub store: StoreConfig,
}

impl ObjectStorageConfig {
    /// How long coordinators keep the positions in a deleted topic. The backup has its records for somewhat more than one window.
    pub(crate) fn keep_positions_ms(&self) -> i64 {
        let kept = if self.has_backup { self.window.saturating_mul(2) } else { Duration::ZERO };
        i64::try_from(kept.as_millis()).unwrap_or(i64::MAX)
    }

    pub(super) fn read(values: &Values<'_>) -> Result<Self, InvalidSetting> {
        let (store, source) = (store(values, URL)?, store(values, RESTORE_URL)?);
        let time = values.text(RESTORE_TIME).map(|text| {
            let invalid =
                |_| (RESTORE_TIME, "expected a time with its zone, such as 2027-01-05T09:00Z".to_owned());
            text.parse::<jiff::Timestamp>().map(jiff::Timestamp::as_millisecond).map_err(invalid)
        });
        let time_ms = time.transpose()?;
        let restore = match values.text(RESTORE_FROM) {
            Some(from) => {
                let store = source.or_else(|| store.clone());
                let store =
                    store.ok_or_else(|| (RESTORE_FROM, format!("it needs {URL} or {RESTORE_URL}")))?;
                let store = for_restore(values, store)?;
                let brokers = values.number("object.storage.restore.brokers").ok();
                let allows_damaged = values.bool("object.storage.restore.allow.damaged")?;
                Some(RestoreConfig { from, time_ms, brokers, allows_damaged, store })
            }
            // The cluster would start empty although a restore was meant.
            None if time_ms.is_some() => return Err((RESTORE_TIME, format!("it needs {RESTORE_FROM}"))),
            None if source.is_some() => return Err((RESTORE_URL, format!("it needs {RESTORE_FROM}"))),
            None => {
                match [RESTORE_ENDPOINT, RESTORE_REGION].into_iter().find(|key| values.text(key).is_some()) {
                    Some(key) => return Err((key, format!("it needs {RESTORE_FROM}"))),
                    None => None,
                }
            }
        };
        Ok(Self {
            has_backup: store.is_some() && values.bool("object.storage.backup.enable")?,
            interval: values.duration("object.storage.upload.interval.ms")?,
            window: values.duration("object.storage.restore.window.ms")?,
            read_cache_bytes: values.number("object.storage.read.cache.bytes")?,
            retention_pause: values.duration("object.storage.restore.retention.pause.ms")?,
            store,
            restore,
        })
    }
}

fn store(values: &Values<'_>, key: &'static str) -> Result<Option<StoreConfig>, InvalidSetting> {
    let Some(url) = values.text(key) else { return Ok(None) };
    let mut config = StoreConfig::new(&url);
    config.endpoint = values.text("object.storage.endpoint");
    config.region = values.text("object.storage.region");
    let credentials = values.text(CREDENTIALS).unwrap_or_default().parse();
    config.credentials =
        credentials.map_err(|_| (CREDENTIALS, "is not environment or instance".to_owned()))?;
    config.check().map_err(|error| (key, error.reason))?;
    Ok(Some(config))
}

/// Gives the store of a restore its own endpoint, region and variables, as far as it has any.
fn for_restore(values: &Values<'_>, mut config: StoreConfig) -> Result<StoreConfig, InvalidSetting> {
    config.variables = StoreConfig::with_prefix(&config.url, "RESTORE_").variables;
    config.endpoint = values.text(RESTORE_ENDPOINT).or(config.endpoint);
    config.check().map_err(|error| (RESTORE_ENDPOINT, error.reason))?;
    config.region = values.text(RESTORE_REGION).or(config.region);
    config.check().map_err(|error| (RESTORE_REGION, error.reason))?;
    Ok(config)
}
