//! The configuration as typed values, checked together.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use millrace_metadata::acls::{Authorizer, Nodes};
use millrace_metadata::config::{
    ConfigLayers, ConfigMap, ConfigValue, broker_def, effective, is_disabled, listener_key,
    why_stored_is_unused,
};
use millrace_metadata::controller::ControllerSettings;
use millrace_network::{Limits, Listener, NodeAccess, SocketConfig, TlsConfig};
use millrace_partitions::ReplicationConfig;
use millrace_quorum::MetadataLogConfig;
use millrace_security::SecurityProtocol;

use super::groups::{ConsumerGroupsConfig, ShareGroupsConfig};
use super::inputs::Settings;
use super::memory::decompressed_bytes_max;
use super::object_storage::ObjectStorageConfig;
use super::quorum::ClusterConfig;

/// A hundred years, for timeouts without a limit.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The key of a setting that breaks a rule, and the reason.
pub(super) type InvalidSetting = (&'static str, String);

/// The broker's configuration at one point in time.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// `node.id`.
    pub node_id: i32,
    /// This node's roles, and how it reaches the others.
    pub cluster: ClusterConfig,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The id for a new cluster. An existing cluster must have the same id.
    pub cluster_id: Option<String>,
    /// Absolute paths, at least one.
    pub log_dirs: Vec<PathBuf>,
    /// Those of `log_dirs` that get no new partitions.
    pub(crate) cordoned_log_dirs: Vec<PathBuf>,
    /// At least one for clients, then those for the controller.
    pub listeners: Vec<Listener>,
    /// For the listeners with TLS that this node has or connects to.
    pub tls: Vec<TlsConfig>,
    /// The address of the status page, metrics and probes, if they are enabled.
    pub http_listen: Option<SocketAddr>,
    /// The HTTP API, if it is enabled: its address, with the name and the protocol of the Kafka listener whose settings apply.
    pub http_api: Option<Listener>,
    /// Whether the status page shows records to clients on other machines.
    pub http_records: bool,
    has_users_in_metrics: bool,
    /// `None` if every client may do everything.
    pub authorizer: Option<Authorizer>,
    /// Creation and deletion of topics.
    pub topics: TopicsConfig,
    /// Limits for clients.
    pub limits: LimitsConfig,
    /// The windows in which quotas are measured.
    pub quotas: QuotasConfig,
    /// The options of the listeners' sockets.
    pub socket: SocketConfig,
    /// The settings for all logs.
    pub log: LogConfig,
    /// The settings of all kinds of group.
    pub groups: GroupsConfig,
    /// The settings of the transaction coordinator.
    pub transactions: TransactionsConfig,
    /// The settings of leaders and followers.
    pub replication: ReplicationConfig,
    replica_fetchers: u32,
    /// The backup, and the restore of a new cluster.
    pub object_storage: ObjectStorageConfig,
    /// The static configuration as text. Topics take their defaults from it.
    pub properties: ConfigMap,
}

/// Declares a struct with the value of each field, and `read`, which creates it.
macro_rules! config_struct {
    ($(#[$doc:meta])* $name:ident($values:ident) {
        $($(#[$field_doc:meta])* $vis:vis $field:ident: $type:ty = $value:expr,)*
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone)]
        #[allow(missing_docs, reason = "the key that a field is read from documents it")]
        pub struct $name {
            $($(#[$field_doc])* $vis $field: $type,)*
        }

        impl $name {
            fn read($values: &Values<'_>) -> Result<Self, InvalidSetting> {
                Ok(Self { $($field: $value,)* })
            }
        }
    };
}

config_struct! {
    /// Creation and deletion of topics.
    TopicsConfig(values) {
        pub auto_create: bool = values.bool("auto.create.topics.enable")?,
        pub deletable: bool = values.bool("delete.topic.enable")?,
        pub described_partitions_max: i32 = values.number("max.request.partition.size.limit")?,
    }
}

config_struct! {
    /// Limits for clients.
    LimitsConfig(values) {
        pub request_bytes_max: usize = values.number("socket.request.max.bytes")?,
        /// Of all connections together.
        pub queued_request_bytes_max: usize = values.limit("queued.max.request.bytes")?,
        /// Of the records of one request, if the broker has to read them.
        pub(crate) decompressed_bytes_max: usize =
            decompressed_bytes_max(values.settings.memory_limit_bytes, values.number("socket.request.max.bytes")?),
        /// Of one connection.
        pub(crate) queued_requests_max: usize = values.number("queued.max.requests")?,
        pub(crate) connections_max: usize = values.number("max.connections")?,
        pub(crate) connections_per_ip_max: usize = values.number("max.connections.per.ip")?,
        pub(crate) connections_of_ip_max: HashMap<IpAddr, usize> = connections_of_ip(values)?,
        /// New connections per second.
        pub(crate) connection_rate_max: usize = values.number("max.connection.creation.rate")?,
        /// `listener.name.NAME.KEY` by [`simplified`] name and key.
        pub(crate) of_listeners: HashMap<(String, &'static str), usize> = limits_of_listeners(values),
        pub(crate) connection_idle_max: Duration = values.duration("connections.max.idle.ms")?,
        pub fetch_bytes_max: i32 = values.number("fetch.max.bytes")?,
        pub fetch_sessions_max: usize = values.number("max.incremental.fetch.session.cache.slots")?,
        /// Kafka's `ServerConfigs.MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`.
        pub fetch_session_eviction_min: Duration = Duration::from_secs(120),
        pub parked_requests_max: usize = values.number("max.parked.requests")?,
    }
}

config_struct! {
    /// The windows of quotas. Their product is the time whose quota an idle client can use at once.
    QuotasConfig(values) {
        pub(crate) windows: u32 = values.number("quota.window.num")?,
        pub(crate) window_seconds: u32 = values.number("quota.window.size.seconds")?,
        pub(crate) controller_windows: u32 = values.number("controller.quota.window.num")?,
        pub(crate) controller_window_seconds: u32 = values.number("controller.quota.window.size.seconds")?,
    }
}

impl LimitsConfig {
    /// The value of `listener.name.LISTENER.KEY`. `usize::MAX` if it is not set.
    fn of_listener(&self, listener: &str, key: &'static str) -> usize {
        self.of_listeners.get(&(simplified(listener), key)).copied().unwrap_or(usize::MAX)
    }
}

/// A listener's name in lower case and with dots between its words: environment variables cannot tell `_` from `.`.
pub(super) fn simplified(listener: &str) -> String {
    let words: Vec<_> = listener.split(['.', '_', '-']).filter(|word| !word.is_empty()).collect();
    words.join(".").to_lowercase()
}

fn limits_of_listeners(values: &Values<'_>) -> HashMap<(String, &'static str), usize> {
    let ConfigLayers { broker, default_broker, static_configs, .. } = values.layers;
    // Later values replace earlier ones.
    let limits = static_configs.iter().chain(default_broker).chain(broker).filter_map(|(name, value)| {
        let (listener, key) = listener_key(name)?;
        Some(((simplified(listener), key), value.trim().parse().ok()?))
    });
    limits.collect()
}

fn socket(values: &Values<'_>) -> Result<SocketConfig, InvalidSetting> {
    Ok(SocketConfig {
        send_buffer_bytes: values.number("socket.send.buffer.bytes").ok(),
        receive_buffer_bytes: values.number("socket.receive.buffer.bytes").ok(),
        backlog: values.number("socket.listen.backlog.size")?,
    })
}

config_struct! {
    /// Maintenance of all logs.
    LogConfig(values) {
        pub retention_check_interval: Duration = values.duration("log.retention.check.interval.ms")?,
        pub recovery_checkpoint_interval: Duration = values.duration("log.flush.offset.checkpoint.interval.ms")?,
        pub start_checkpoint_interval: Duration = values.duration("log.flush.start.offset.checkpoint.interval.ms")?,
        pub high_watermark_checkpoint_interval: Duration =
            values.duration("replica.high.watermark.checkpoint.interval.ms")?,
        pub(crate) producer_id_expiration_ms: i64 = values.number("producer.id.expiration.ms")?,
        pub producer_id_check_interval: Duration = values.duration("producer.id.expiration.check.interval.ms")?,
        pub recovery_threads_per_dir: usize = values.number("num.recovery.threads.per.data.dir")?,
        pub format_new_dirs: bool = values.bool("format.new.log.dirs")?,
        pub(crate) move_bytes_per_second: u64 = values.number("replica.alter.log.dirs.io.max.bytes.per.second")?,
        /// By default, a part of the files that the process may open.
        pub open_files_max: Option<usize> = Some(values.number("log.max.open.files")?).filter(|max| *max > 0),
        pub cleaner: CleanerConfig = CleanerConfig::read(values)?,
        pub metadata: MetadataLogConfig = metadata_log(values)?,
    }
}

config_struct! {
    /// Compaction.
    CleanerConfig(values) {
        pub enabled: bool = values.bool("log.cleaner.enable")?,
        pub back_off: Duration = values.duration("log.cleaner.backoff.ms")?,
        pub dedupe_bytes_max: usize = values.number("log.cleaner.dedupe.buffer.size")?,
    }
}

fn metadata_log(values: &Values<'_>) -> Result<MetadataLogConfig, InvalidSetting> {
    Ok(MetadataLogConfig {
        dir: metadata_dir(values)?,
        segment_bytes: values.number("metadata.log.segment.bytes")?,
        segment_ms: values.number("metadata.log.segment.ms")?,
        snapshot_bytes: values.number("metadata.log.max.record.bytes.between.snapshots")?,
    })
}

config_struct! {
    /// Consumer groups.
    GroupsConfig(values) {
        pub(crate) initial_rebalance_delay_ms: i32 = values.number("group.initial.rebalance.delay.ms")?,
        pub(crate) session_timeout_min_ms: i32 = values.number("group.min.session.timeout.ms")?,
        pub(crate) session_timeout_max_ms: i32 = values.number("group.max.session.timeout.ms")?,
        pub(crate) size_max: usize = values.number("group.max.size")?,
        pub(crate) reads_added_partitions: bool = values.bool("group.added.partitions.earliest")?,
        pub(crate) consumer: ConsumerGroupsConfig = ConsumerGroupsConfig::read(values)?,
        pub share: ShareGroupsConfig = ShareGroupsConfig::read(values)?,
        pub(crate) commit_timeout: Duration = values.duration("offsets.commit.timeout.ms")?,
        pub(crate) offset_metadata_bytes_max: usize = values.number("offset.metadata.max.bytes")?,
        pub(crate) load_buffer_bytes: usize = values.number("offsets.load.buffer.size")?,
        pub(crate) offsets_retention_ms: i64 = values.number::<i64>("offsets.retention.minutes")? * 60_000,
        pub(crate) is_offsets_retention_set: bool = values.settings.values.contains_key("offsets.retention.minutes"),
        pub(crate) offsets_retention_check_interval: Duration = values.duration("offsets.retention.check.interval.ms")?,
        /// Kafka's number of the codec.
        pub(crate) offsets_compression: i8 = values.number("offsets.topic.compression.codec")?,
    }
}

config_struct! {
    /// Transactions.
    TransactionsConfig(values) {
        pub timeout_max_ms: i32 = values.number("transaction.max.timeout.ms")?,
        pub(crate) verifies_partitions: bool = values.bool("transaction.partition.verification.enable")?,
        pub(crate) id_expiration_ms: i64 = values.number("transactional.id.expiration.ms")?,
        pub(crate) expiration_check_interval_ms: i64 =
            values.number("transaction.remove.expired.transaction.cleanup.interval.ms")?,
        pub(crate) load_buffer_bytes: usize = values.number("transaction.state.log.load.buffer.size")?,
    }
}

fn replication(values: &Values<'_>) -> Result<ReplicationConfig, InvalidSetting> {
    Ok(ReplicationConfig {
        lag_time_max: values.duration("replica.lag.time.max.ms")?,
        fetch_wait_max: values.duration("replica.fetch.wait.max.ms")?,
        fetch_bytes_min: values.number("replica.fetch.min.bytes")?,
        fetch_bytes_max: values.number("replica.fetch.max.bytes")?,
        response_bytes_max: values.number("replica.fetch.response.max.bytes")?,
        fetch_backoff_max: values.duration("replica.fetch.backoff.ms")?,
        recovery_timeout: values.duration("unclean.recovery.timeout.ms")?,
        scan_interval: values.duration("log.scan.interval.ms")?,
        scan_rate: values.number("log.scan.bytes.per.second")?,
        reads_by_rack: values.text("replica.selector.class").is_some(),
        leader_throttled_rate: values.number("leader.replication.throttled.rate")?,
        follower_throttled_rate: values.number("follower.replication.throttled.rate")?,
    })
}

fn authorizer(values: &Values<'_>, cluster: &ClusterConfig) -> Result<Option<Authorizer>, InvalidSetting> {
    let access = super::tls::node_access(values, cluster)?;
    if values.text("authorizer.class.name").is_none_or(|class| is_disabled(&class)) {
        return match access.principal {
            Some(_) => Err(("node.principal", "it needs authorizer.class.name".to_owned())),
            None => Ok(None),
        };
    }
    let nodes = match access {
        NodeAccess { principal: Some(_), .. } => Nodes::OnlyByType,
        NodeAccess { migration: Some(_), .. } => Nodes::AlsoByType,
        _ => Nodes::ByPermission,
    };
    let super_users = values.text("super.users").unwrap_or_default();
    let authorizer = Authorizer::new(&super_users, values.bool("allow.everyone.if.no.acl.found")?)
        .map_err(|reason| ("super.users", reason))?
        .with_nodes(nodes);
    let is_listed = match cluster.controller_protocol {
        SecurityProtocol::Plaintext => authorizer.is_super_user("User:ANONYMOUS"),
        _ => authorizer.has_super_users() || nodes == Nodes::OnlyByType,
    };
    if cluster.quorum.is_voter && !cluster.quorum.is_only_voter() && !is_listed {
        let reason = "the controllers elect the active one before they have the ACLs, so super.users must list their \
                      principals; for a PLAINTEXT listener, that is User:ANONYMOUS";
        return Err(("authorizer.class.name", reason.to_owned()));
    }
    Ok(Some(authorizer))
}

impl ServerConfig {
    /// `http.metrics.users.enable`.
    #[must_use]
    pub fn has_users_in_metrics(&self) -> bool {
        self.has_users_in_metrics
    }

    /// `num.replica.fetchers`.
    pub fn replica_fetchers(&self) -> u32 {
        self.replica_fetchers
    }

    /// Reads the effective values and checks rules between several keys.
    pub(super) fn read(
        values: &Values<'_>,
        listeners: impl FnOnce(&Values<'_>) -> Result<Vec<Listener>, InvalidSetting>,
    ) -> Result<Self, InvalidSetting> {
        let node_id = node_id(values)?;
        let limits = LimitsConfig::read(values)?;
        let (queued, request) = (limits.queued_request_bytes_max, limits.request_bytes_max);
        if queued < request {
            let keys = ["queued.max.request.bytes", "socket.request.max.bytes"];
            let reason = format!("{}, {queued}, must be larger or equal to {}, {request}", keys[0], keys[1]);
            return Err((values.first_set(keys), reason));
        }
        let groups = GroupsConfig::read(values)?;
        let (min, max) = (groups.session_timeout_min_ms, groups.session_timeout_max_ms);
        if min > max {
            let keys = ["group.min.session.timeout.ms", "group.max.session.timeout.ms"];
            let reason = format!("{}, {min}, must not be above {}, {max}", keys[0], keys[1]);
            return Err((values.first_set(keys), reason));
        }
        let listeners = listeners(values)?;
        let cluster = ClusterConfig::read(values, node_id, &listeners)?;
        Ok(Self {
            node_id,
            tls: super::tls::read(values, node_id, &listeners, &cluster)?,
            authorizer: authorizer(values, &cluster)?,
            http_api: if cluster.is_broker { http_api(values, &listeners)? } else { None },
            cluster,
            rack: values.text("broker.rack"),
            cluster_id: values.settings.cluster_id.clone(),
            log_dirs: log_dirs(values)?,
            cordoned_log_dirs: cordoned_dirs(&log_dirs(values)?, &values.list(CORDONED_LOG_DIRS))?,
            listeners,
            http_listen: http_address(values, "http.listen")?,
            http_records: values.bool("http.records.enable")?,
            has_users_in_metrics: values.bool("http.metrics.users.enable")?,
            replica_fetchers: values.number::<i32>("num.replica.fetchers")?.max(1).unsigned_abs(),
            topics: TopicsConfig::read(values)?,
            quotas: QuotasConfig::read(values)?,
            limits,
            socket: socket(values)?,
            log: LogConfig::read(values)?,
            groups,
            transactions: TransactionsConfig::read(values)?,
            replication: replication(values)?,
            object_storage: ObjectStorageConfig::read(values)?,
            properties: values.settings.values.clone(),
        })
    }

    /// `existing.cluster.id`. A node that has it never creates a cluster.
    pub fn existing_cluster_id(&self) -> Option<&str> {
        self.properties
            .get(super::inputs::EXISTING_CLUSTER_ID)
            .map(|id| id.trim())
            .filter(|id| !id.is_empty())
    }

    /// What the controller's decisions need to know about this node.
    pub fn controller_settings(&self) -> ControllerSettings<'_> {
        ControllerSettings { node_id: self.node_id, static_configs: &self.properties }
    }

    /// The error if the setting `name` is `cordoned.log.dirs`, and `value` names a directory that this broker does not have.
    pub fn why_not_cordoned(&self, name: &str, value: &str) -> Option<String> {
        if name != CORDONED_LOG_DIRS {
            return None;
        }
        let entries = value.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let entries: Vec<_> = entries.map(str::to_owned).collect();
        cordoned_dirs(&self.log_dirs, &entries).err().map(|(key, reason)| format!("{key}: {reason}"))
    }

    /// The limits for a new connection.
    pub fn connection_limits(&self, listener: &str, client: IpAddr) -> Limits {
        let limits = &self.limits;
        Limits {
            connections_max: if self.is_protected(listener) { usize::MAX } else { limits.connections_max },
            on_listener_max: limits.of_listener(listener, "max.connections"),
            from_address_max: *limits
                .connections_of_ip_max
                .get(&client)
                .unwrap_or(&limits.connections_per_ip_max),
            exceeds_quota: false,
            request_bytes_max: limits.request_bytes_max,
            requests_max: limits.queued_requests_max,
            idle_max: limits.connection_idle_max,
        }
    }

    /// The number of connections that a listener accepts per second.
    pub fn accept_rate_max(&self, listener: &str) -> usize {
        let own = self.limits.of_listener(listener, "max.connection.creation.rate");
        if self.is_protected(listener) { own } else { own.min(self.limits.connection_rate_max) }
    }

    /// Whether the broker's limits on the number and rate of connections do not apply to a listener, so that clients cannot
    /// stop replication or the quorum (Kafka's `ConnectionQuotas.protectedListener`).
    pub fn is_protected(&self, listener: &str) -> bool {
        let has_several = self.listeners.iter().filter(|it| !it.is_for_controller).count() > 1;
        self.listeners.iter().any(|it| it.is_for_controller && it.name == listener)
            || has_several && listener == self.cluster.inter_broker_listener
    }

    /// The reason if `name` is a limit of a listener that this broker does not have.
    fn why_listener_limit_is_unused(&self, name: &str) -> Option<String> {
        let (listener, _) = listener_key(name)?;
        let names: Vec<_> = self.listeners.iter().map(|listener| listener.name.as_str()).collect();
        let mut used = names.iter().copied().chain(self.tls.iter().map(|tls| tls.listener.as_str()));
        let exists = used.any(|name| simplified(name) == simplified(listener));
        (!exists).then(|| format!("the listeners of broker {} are {}", self.node_id, names.join(", ")))
    }

    /// A setting that requires client certificates on a listener that no node has, and why. Its name is probably misspelled,
    /// which would leave a listener open.
    pub(super) fn misplaced_client_auth(&self) -> Option<(&str, String)> {
        let map = self.properties.get("listener.security.protocol.map").map_or("", String::as_str);
        let mapped: Vec<_> =
            map.split(',').filter_map(|entry| Some(simplified(entry.split_once(':')?.0.trim()))).collect();
        self.properties.iter().find_map(|(name, value)| {
            let listener = name.strip_prefix("listener.name.")?.strip_suffix(".ssl.client.auth")?;
            let is_misplaced =
                value.trim().eq_ignore_ascii_case("required") && !mapped.contains(&simplified(listener));
            Some((name.as_str(), self.why_listener_limit_is_unused(name).filter(|_| is_misplaced)?))
        })
    }

    /// A warning for each of `names` that is a limit of a listener that this broker does not have.
    pub(super) fn listener_warnings<'a>(&self, names: impl Iterator<Item = &'a String>) -> Vec<String> {
        names
            .filter_map(|name| Some(format!("ignoring {name}: {}", self.why_listener_limit_is_unused(name)?)))
            .collect()
    }

    /// The reason if a broker setting in the metadata log has no effect on this broker.
    pub fn why_stored_is_unused(&self, name: &str, value: &str) -> Option<String> {
        why_stored_is_unused(name, value).or_else(|| self.why_listener_limit_is_unused(name))
    }
}

pub(super) fn node_id(values: &Values<'_>) -> Result<i32, InvalidSetting> {
    let node_id = values.number("node.id")?;
    // -1 means that broker.id is not set.
    let broker_id = values.number("broker.id").unwrap_or(-1);
    if values.settings.get("node.id").is_some() && broker_id >= 0 && broker_id != node_id {
        let reason =
            format!("is {node_id}, and broker.id is {broker_id}: set one of them, or both to the same");
        return Err(("node.id", reason));
    }
    Ok(node_id)
}

fn log_dirs(values: &Values<'_>) -> Result<Vec<PathBuf>, InvalidSetting> {
    let (key, dirs) = match values.list("log.dirs") {
        dirs if dirs.is_empty() => ("log.dir", values.text("log.dir").into_iter().collect()),
        dirs => ("log.dirs", dirs),
    };
    let mut paths: Vec<PathBuf> = Vec::with_capacity(dirs.len());
    for dir in dirs {
        let path = absolute(key, &dir)?;
        if paths.contains(&path) {
            return Err((key, format!("{dir} is listed twice")));
        }
        paths.push(path);
    }
    if paths.is_empty() {
        return Err((key, "at least one directory must be defined".to_owned()));
    }
    Ok(paths)
}

fn metadata_dir(values: &Values<'_>) -> Result<PathBuf, InvalidSetting> {
    match values.text("metadata.log.dir") {
        Some(dir) => absolute("metadata.log.dir", &dir),
        None => Ok(log_dirs(values)?.swap_remove(0)),
    }
}

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

fn cordoned_dirs(log_dirs: &[PathBuf], entries: &[String]) -> Result<Vec<PathBuf>, InvalidSetting> {
    if entries == ["*"] {
        return Ok(log_dirs.to_vec());
    }
    let paths = entries.iter().map(|entry| match absolute(CORDONED_LOG_DIRS, entry)? {
        path if log_dirs.contains(&path) => Ok(path),
        _ => Err((CORDONED_LOG_DIRS, format!("{entry} is not in log.dirs"))),
    });
    paths.collect()
}

fn absolute(key: &'static str, dir: &str) -> Result<PathBuf, InvalidSetting> {
    std::path::absolute(dir).map_err(|error| (key, format!("{dir}: {error}")))
}

/// With several listeners there is no default, because the wrong one could admit clients without a login.
fn http_api(values: &Values<'_>, listeners: &[Listener]) -> Result<Option<Listener>, InvalidSetting> {
    const NAME: &str = "http.api.listener.name";
    let Some(address) = http_address(values, "http.api.listen")? else { return Ok(None) };
    let candidates: Vec<_> = listeners.iter().filter(|listener| !listener.is_for_controller).collect();
    let chosen = match values.text(NAME) {
        Some(name) => candidates.iter().find(|listener| listener.name.eq_ignore_ascii_case(&name)),
        None => candidates.first().filter(|_| candidates.len() == 1),
    };
    let Some(&chosen) = chosen else {
        let names: Vec<_> = candidates.iter().map(|listener| listener.name.as_str()).collect();
        let names = names.join(", ");
        return Err((
            NAME,
            format!("must name the listener whose TLS and logins the HTTP API uses: one of {names}"),
        ));
    };
    Ok(Some(Listener { bind: millrace_http::bind_address(address), ..chosen.clone() }))
}

fn http_address(values: &Values<'_>, key: &'static str) -> Result<Option<SocketAddr>, InvalidSetting> {
    let Some(text) = values.text(key) else { return Ok(None) };
    // An empty host means all interfaces, as in `listeners`.
    let address = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.clone() };
    let addresses = address.to_socket_addrs().map_err(|error| (key, format!("{text}: {error}")));
    Ok(addresses?.next())
}

fn connections_of_ip(values: &Values<'_>) -> Result<HashMap<IpAddr, usize>, InvalidSetting> {
    let key = "max.connections.per.ip.overrides";
    let mut limits = HashMap::new();
    for pair in values.list(key) {
        let limit = pair.rsplit_once(':').and_then(|(host, count)| Some((host, count.trim().parse().ok()?)));
        let (host, count) = limit
            .ok_or_else(|| (key, format!("expected ADDRESS:COUNT separated by commas, found {pair}")))?;
        let host = host.trim().trim_start_matches('[').trim_end_matches(']');
        let addresses = (host, 0).to_socket_addrs().map_err(|error| (key, format!("{host}: {error}")))?;
        limits.extend(addresses.map(|address| (address.ip(), count)));
    }
    Ok(limits)
}

/// The effective values of all keys: dynamic, static and default ones.
pub(super) struct Values<'a> {
    pub(super) settings: &'a Settings,
    pub(super) layers: ConfigLayers<'a>,
}

impl Values<'_> {
    fn value(&self, key: &str) -> Option<ConfigValue> {
        effective(broker_def(key)?, &self.layers)
    }

    pub(super) fn bool(&self, key: &'static str) -> Result<bool, InvalidSetting> {
        let value = self.value(key).and_then(|value| value.as_bool());
        value.ok_or_else(|| (key, "is not true or false".to_owned()))
    }

    pub(super) fn number<T: TryFrom<i64>>(&self, key: &'static str) -> Result<T, InvalidSetting> {
        let number = self.value(key).and_then(|value| value.as_i64());
        number.and_then(|number| T::try_from(number).ok()).ok_or_else(|| (key, "is out of range".to_owned()))
    }

    /// A number where -1 means no limit.
    fn limit(&self, key: &'static str) -> Result<usize, InvalidSetting> {
        Ok(usize::try_from(self.number::<i64>(key)?).unwrap_or(usize::MAX))
    }

    /// A time in milliseconds; a negative one means no limit.
    pub(super) fn duration(&self, key: &'static str) -> Result<Duration, InvalidSetting> {
        let ms = u64::try_from(self.number::<i64>(key)?);
        Ok(ms.map_or(FOREVER, |ms| Duration::from_millis(ms).min(FOREVER)))
    }

    /// `None` if the value is empty or not set.
    pub(super) fn text(&self, key: &str) -> Option<String> {
        self.value(key).map(|value| value.to_string()).filter(|text| !text.is_empty())
    }

    /// The elements of a comma-separated list.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let text = self.text(key).unwrap_or_default();
        text.split(',').map(str::trim).filter(|element| !element.is_empty()).map(str::to_owned).collect()
    }

    /// The key that an error names if the values of two keys contradict each other: the first one that is set.
    pub(super) fn first_set(&self, keys: [&'static str; 2]) -> &'static str {
        let is_set = |key: &str| self.settings.values.contains_key(key);
        if is_set(keys[1]) && !is_set(keys[0]) { keys[1] } else { keys[0] }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Inputs, LiveConfig};

    #[test]
    fn connection_limits_depend_on_address_and_listener() {
        let overrides = [
            "max.connections=4",
            "max.connections.per.ip=2",
            "max.connections.per.ip.overrides=127.0.0.3:1",
            "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
            "controller.listener.names=CONTROLLER",
        ];
        let inputs = Inputs { overrides: overrides.map(str::to_owned).to_vec(), ..Inputs::default() };
        let (config, _) = LiveConfig::load_from(inputs).unwrap();
        let limits = |listener, last| {
            let limits = config.load().connection_limits(listener, [127, 0, 0, last].into());
            (limits.connections_max, limits.from_address_max)
        };
        assert_eq!(limits("PLAINTEXT", 1), (4, 2));
        assert_eq!(limits("PLAINTEXT", 3), (4, 1));
        assert_eq!(limits("CONTROLLER", 1), (usize::MAX, 2));
    }
}
