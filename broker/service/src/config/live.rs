//! The configuration of a running broker: the static configuration, changed at run time by AlterConfigs and SIGHUP.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use millrace_metadata::config::{ConfigLayers, ConfigMap, UpdateMode, broker_def};
use millrace_metadata::image::ClusterImage;
use millrace_network::{Listener, ListenerTls};
use millrace_protocol::messages::create_topics::CreatableTopic;
use millrace_quorum::VoterSet;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::inputs::{Inputs, Settings};
use super::listeners::listeners;
use super::quorum::{OWN_CLUSTER, OWN_CLUSTER_HELP};
use super::sasl::SaslConfig;
use super::server::{InvalidSetting, ServerConfig, Values};
use super::stored;

/// The current configuration. Reading it takes no lock.
#[derive(Debug)]
pub struct LiveConfig {
    current: ArcSwap<ServerConfig>,
    /// The logins, which do not change at run time.
    pub sasl: Arc<SaslConfig>,
    layers: Mutex<Layers>,
    /// Notified after each reload.
    reloaded: Notify,
}

/// The layers that `current` is computed from.
#[derive(Debug)]
struct Layers {
    inputs: Inputs,
    settings: Settings,
    /// The settings of this broker and of all brokers in the metadata log, including those without effect.
    stored: [ConfigMap; 2],
    /// Dynamic settings of this broker.
    broker: ConfigMap,
    /// Dynamic settings of all brokers.
    default_broker: ConfigMap,
}

/// The keys that a reload has changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// Keys whose new values are in effect.
    pub applied: Vec<String>,
    /// Keys whose new values take effect after a restart.
    pub restart_needed: Vec<String>,
    /// New settings that have no effect, and why.
    pub warnings: Vec<String>,
}

impl LiveConfig {
    /// Reads and checks the static configuration. Returns warnings about settings that are unsafe or have no effect.
    ///
    /// # Errors
    /// All invalid settings, one per line.
    pub fn load_from(inputs: Inputs) -> Result<(Self, Vec<String>), String> {
        let (config, warnings) = Self::load_as(inputs.clone())?;
        // Only the files can tell what the backslashes in their passwords mean.
        let opens_files = |it: &Self| it.load().tls.iter().all(|tls| ListenerTls::load(tls.clone()).is_ok());
        let is_ambiguous = config.layers.lock().settings.has_ambiguous_password;
        if is_ambiguous && !opens_files(&config) {
            let other = Self::load_as(Inputs { unescapes_passwords: true, ..inputs })?;
            if opens_files(&other.0) {
                return Ok(other);
            }
        }
        Ok((config, warnings))
    }

    fn load_as(inputs: Inputs) -> Result<(Self, Vec<String>), String> {
        let settings = inputs.read()?;
        let mut warnings = settings.warnings.clone();
        let (stored, broker, default_broker) = Default::default();
        let layers = Layers { inputs, settings, stored, broker, default_broker };
        let config = layers.resolve(&layers.settings, |values| listeners(values, &mut warnings));
        let config = config.map_err(|(key, reason)| layers.settings.error(key, &reason))?;
        if let Some((key, reason)) = config.misplaced_client_auth() {
            return Err(layers.settings.error(key, &reason));
        }
        warnings.extend(config.listener_warnings(config.properties.keys()));
        warnings.extend(super::tls::warnings(&config));
        warnings.extend(super::exposure::warnings(&config));
        // Only voters with both roles tell the number of brokers.
        let quorum = &config.cluster.quorum;
        let brokers = if config.cluster.is_broker && quorum.is_voter { quorum.voters.len() } else { 1 };
        warnings.extend(layers.settings.lost_protections(brokers));
        warnings.extend(config.groups.consumer.warnings());
        if config.cluster.ignores_zookeeper {
            warnings.push(format!("{OWN_CLUSTER}. {OWN_CLUSTER_HELP}"));
        }
        let sasl = Arc::new(SaslConfig::read(&layers.settings, &config, &mut warnings)?);
        let current = ArcSwap::from_pointee(config);
        Ok((Self { current, sasl, layers: Mutex::new(layers), reloaded: Notify::new() }, warnings))
    }

    /// The current configuration. Load it again for each request.
    pub fn load(&self) -> Guard<Arc<ServerConfig>> {
        self.current.load()
    }

    /// The topics in `KAFKA_CREATE_TOPICS`.
    pub fn topics_to_create(&self) -> Vec<CreatableTopic> {
        self.layers.lock().settings.topics.clone()
    }

    /// A warning for each setting that has no effect because the cluster has stored something else. Derives keys of passwords.
    pub fn ignored_by(&self, image: &ClusterImage, voters: &VoterSet) -> Vec<String> {
        let (settings, config) = (self.layers.lock().settings.clone(), self.load());
        let set = image.configs.broker_layers(&config.node_id.to_string(), &config.properties);
        let (broker, default_broker) = (dynamic(set.broker), dynamic(set.default_broker));
        let overridden = |key: &String| stored::overridden(&settings, key, [&broker, &default_broker]);
        settings
            .values
            .keys()
            .filter_map(overridden)
            .chain(stored::initial(&settings, &config, image, voters))
            .collect()
    }

    /// Applies the dynamic broker settings in `image`, and logs a warning for each new one that has no effect.
    pub(crate) fn follow(&self, image: &ClusterImage) {
        let mut layers = self.layers.lock();
        let current = self.load();
        let set = image.configs.broker_layers(&current.node_id.to_string(), &current.properties);
        let stored = [set.broker.clone(), set.default_broker.clone()];
        if layers.stored == stored {
            return;
        }
        for (new, old) in stored.iter().zip(&layers.stored) {
            for (name, value) in new.iter().filter(|(name, value)| old.get(*name) != Some(*value)) {
                if let Some(reason) = current.why_stored_is_unused(name, value) {
                    tracing::warn!("ignoring the dynamic setting {name}: {reason}");
                }
            }
        }
        (layers.broker, layers.default_broker, layers.stored) =
            (dynamic(set.broker), dynamic(set.default_broker), stored);
        // The controller checks each value, but does not resolve host names. The other settings still apply.
        loop {
            match layers.resolve(&layers.settings, |_| Ok(current.listeners.clone())) {
                Ok(config) => return self.current.store(Arc::new(config)),
                Err((key, reason))
                    if layers.broker.remove(key).is_some() || layers.default_broker.remove(key).is_some() =>
                {
                    tracing::warn!("ignoring the dynamic setting {key}: {reason}");
                }
                Err((key, reason)) => {
                    return tracing::error!("ignoring the dynamic settings: {key}: {reason}");
                }
            }
        }
    }

    /// Waits for the next reload.
    pub async fn reloaded(&self) {
        self.reloaded.notified().await;
    }

    /// Reads all sources again. Keys that need a restart keep their values.
    ///
    /// # Errors
    /// All invalid settings, one per line. The configuration is unchanged.
    pub fn reload(&self) -> Result<Reloaded, String> {
        let mut layers = self.layers.lock();
        let mut settings = layers.inputs.read()?;
        let (old, new) = (&layers.settings.values, settings.values.clone());
        let changed: BTreeSet<_> =
            old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect();
        let (applied, restart_needed): (Vec<_>, Vec<_>) =
            changed.into_iter().cloned().partition(|key| is_dynamic(key));
        for key in &restart_needed {
            settings.values = settings.values.alter(|_| old.get(key).cloned(), key.clone());
        }
        let config = layers.resolve(&settings, |_| Ok(self.load().listeners.clone()));
        let config = config.map_err(|(key, reason)| settings.error(key, &reason))?;
        let is_new = |warning: &&String| !layers.settings.warnings.contains(warning);
        let mut warnings: Vec<_> = settings.warnings.iter().filter(is_new).cloned().collect();
        warnings.extend(config.listener_warnings(applied.iter().filter(|key| new.contains_key(*key))));
        let dynamic = [&layers.broker, &layers.default_broker];
        warnings.extend(applied.iter().filter_map(|key| stored::overridden(&settings, key, dynamic)));
        layers.settings = settings;
        self.current.store(Arc::new(config));
        self.reloaded.notify_one();
        Ok(Reloaded { applied, restart_needed, warnings })
    }
}

impl Layers {
    /// Computes the configuration. `listeners` resolves host names at the start, and then returns the same listeners.
    fn resolve(
        &self,
        settings: &Settings,
        listeners: impl FnOnce(&Values<'_>) -> Result<Vec<Listener>, InvalidSetting>,
    ) -> Result<ServerConfig, InvalidSetting> {
        let layers = ConfigLayers {
            topic: None,
            is_internal: false,
            broker: &self.broker,
            default_broker: &self.default_broker,
            static_configs: &settings.values,
        };
        ServerConfig::read(&Values { settings, layers }, listeners)
    }
}

/// Whether a change of `key` takes effect without a restart.
fn is_dynamic(key: &str) -> bool {
    broker_def(key).is_some_and(|def| def.update != UpdateMode::ReadOnly)
}

/// The settings that take effect without a restart.
fn dynamic(layer: &ConfigMap) -> ConfigMap {
    layer.iter().filter(|(key, _)| is_dynamic(key)).map(|(key, value)| (key.clone(), value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use millrace_metadata::config::{broker_defs, topic_defs};

    use super::*;

    #[test]
    fn defaults_need_no_configuration() {
        let (live, warnings) = LiveConfig::load_from(Inputs::default()).unwrap();
        let config = live.load();
        assert!(warnings.is_empty(), "{warnings:?}");
        assert_eq!((config.node_id, config.topics.auto_create), (1, true));
        assert_eq!(config.log_dirs, [std::env::current_dir().unwrap().join("millrace-data")]);
        assert_eq!(config.log.metadata.dir, config.log_dirs[0]);
        assert_eq!(config.http_listen, Some("127.0.0.1:9644".parse().unwrap()));
        assert_eq!(config.limits.request_bytes_max, 100 << 20);
    }

    #[test]
    fn the_default_of_each_key_is_valid() {
        let settings = broker_defs().filter_map(|def| Some(format!("{}={}", def.name, def.default?)));
        let inputs = Inputs { overrides: settings.collect(), ..Inputs::default() };
        LiveConfig::load_from(inputs).unwrap();
    }

    /// Finds keys that the source does not mention. The compiler finds unused fields of [`ServerConfig`].
    #[test]
    fn each_key_is_used() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let mut directories = ["server", "service", "web", "metadata", "security"]
            .map(|name| crates.join(name).join("src"))
            .to_vec();
        let mut sources = String::new();
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_file() {
                    sources += &std::fs::read_to_string(path).unwrap();
                } else if !path.ends_with("config/table") {
                    directories.push(path);
                }
            }
        }
        let topic_defaults: Vec<_> =
            topic_defs().flat_map(|def| def.synonyms).map(|synonym| synonym.name).collect();
        let unused = broker_defs()
            .map(|def| def.name)
            .filter(|name| !topic_defaults.contains(name) && !sources.contains(&format!("\"{name}\"")));
        assert_eq!(unused.collect::<Vec<_>>(), Vec::<&str>::new());
    }

    /// If two keys contradict each other, the error names the one that is set.
    #[test]
    fn rules_between_keys_are_checked() {
        let cases = [
            "KAFKA_PROCESS_ROLES=controller",
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1,3@c:1",
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,1@b:1",
            "KAFKA_CONTROLLER_QUORUM_VOTERS=localhost:9093",
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1 KAFKA_PROCESS_ROLES=broker",
            "KAFKA_CONTROLLER_QUORUM_VOTERS=2@a:1 KAFKA_PROCESS_ROLES=broker,controller",
            "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:1",
            "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:1,b KAFKA_PROCESS_ROLES=broker",
            "KAFKA_NODE_ID=1 KAFKA_BROKER_ID=2",
            "KAFKA_LOG_DIRS=/a,/b,/a",
            "KAFKA_QUEUED_MAX_REQUEST_BYTES=1000",
            "KAFKA_SOCKET_REQUEST_MAX_BYTES=2000000000",
            "KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS=2000000",
            "KAFKA_GROUP_MAX_SESSION_TIMEOUT_MS=5",
            "KAFKA_MAX_CONNECTIONS_PER_IP_OVERRIDES=127.0.0.1",
            "KAFKA_HTTP_LISTEN=nonsense",
            "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=OTHER:PLAINTEXT",
            "KAFKA_CONTROLLER_LISTENER_NAMES=PLAINTEXT",
        ];
        let errors = cases.map(|variables| {
            let variables = variables.split(' ').filter_map(|variable| variable.split_once('='));
            let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            LiveConfig::load_from(Inputs { environment, ..Inputs::default() }).unwrap_err()
        });
        expect_test::expect![[r#"
            listeners: PLAINTEXT is for clients, and this node has only the role controller: controller.listener.names must name all listeners
            KAFKA_CONTROLLER_QUORUM_VOTERS: controller.quorum.voters: has other controllers, so controller.listener.names must name a listener for them
            KAFKA_CONTROLLER_QUORUM_VOTERS: controller.quorum.voters: each voter must have a different id
            KAFKA_CONTROLLER_QUORUM_VOTERS: controller.quorum.voters: expected ID@HOST:PORT, found localhost:9093
            KAFKA_PROCESS_ROLES: process.roles: controller.quorum.voters lists this node, 1: add the role controller
            KAFKA_PROCESS_ROLES: process.roles: controller.quorum.voters lists 2@a:1, and this is node 1: remove the role controller
            KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: controller.quorum.bootstrap.servers: names no controller listener of this node, so it needs process.roles: broker,controller if this node is a controller, and broker if not. For a single broker, remove this setting
            KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: controller.quorum.bootstrap.servers: expected HOST:PORT, found b
            KAFKA_NODE_ID: node.id: is 1, and broker.id is 2: set one of them, or both to the same
            KAFKA_LOG_DIRS: log.dirs: /a is listed twice
            KAFKA_QUEUED_MAX_REQUEST_BYTES: queued.max.request.bytes: queued.max.request.bytes, 1000, must be larger or equal to socket.request.max.bytes, 104857600
            KAFKA_SOCKET_REQUEST_MAX_BYTES: socket.request.max.bytes: queued.max.request.bytes, 268435456, must be larger or equal to socket.request.max.bytes, 2000000000
            KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS: group.min.session.timeout.ms: group.min.session.timeout.ms, 2000000, must not be above group.max.session.timeout.ms, 1800000
            KAFKA_GROUP_MAX_SESSION_TIMEOUT_MS: group.max.session.timeout.ms: group.min.session.timeout.ms, 6000, must not be above group.max.session.timeout.ms, 5
            KAFKA_MAX_CONNECTIONS_PER_IP_OVERRIDES: max.connections.per.ip.overrides: invalid value "127.0.0.1": expected ADDRESS:COUNT separated by commas
            KAFKA_HTTP_LISTEN: http.listen: nonsense: invalid socket address
            KAFKA_LISTENERS: listeners: clients cannot connect to 0.0.0.0; set advertised.listeners to an address that they can reach, such as PLAINTEXT://localhost:9092
            KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: listener.security.protocol.map: listener PLAINTEXT has no security protocol; add PLAINTEXT:PLAINTEXT to listener.security.protocol.map
            KAFKA_CONTROLLER_LISTENER_NAMES: controller.listener.names: at least one listener for clients must be defined"#]].assert_eq(&errors.join("\n").replace("environment variable ", ""));
    }

    #[test]
    fn connection_limits_by_address_are_parsed() {
        let overrides = vec!["max.connections.per.ip.overrides=127.0.0.1:5,[::1]:7".to_owned()];
        let (live, _) = LiveConfig::load_from(Inputs { overrides, ..Inputs::default() }).unwrap();
        let limits = &live.load().limits.connections_of_ip_max;
        assert_eq!((limits[&"127.0.0.1".parse().unwrap()], limits[&"::1".parse().unwrap()]), (5, 7));
    }

    #[test]
    fn a_reload_applies_dynamic_keys() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("server.properties");
        std::fs::write(&file, "log.retention.ms=1000\nnum.partitions=1\nmax.connections=10\n").unwrap();
        let (live, _) =
            LiveConfig::load_from(Inputs { file: Some(file.clone()), ..Inputs::default() }).unwrap();
        std::fs::write(&file, "log.retention.ms=2000\nnum.partitions=3\n").unwrap();
        let reloaded = live.reload().unwrap();
        assert_eq!(reloaded.applied, ["log.retention.ms", "max.connections"]);
        assert_eq!(reloaded.restart_needed, ["num.partitions"]);
        let config = live.load();
        assert_eq!(config.limits.connections_max, 2_147_483_647);
        assert_eq!(config.properties.get("num.partitions").map(String::as_str), Some("1"));
        assert_eq!(config.properties.get("log.retention.ms").map(String::as_str), Some("2000"));
        std::fs::write(&file, "log.retention.ms=soon\n").unwrap();
        assert!(live.reload().unwrap_err().contains("server.properties:1: log.retention.ms"));
        assert_eq!(live.load().properties.get("log.retention.ms").map(String::as_str), Some("2000"));
    }
}
