//! Reads the settings in the property file, the environment and the command line, and checks each of them. The
//! command line takes precedence over the environment, and the environment over the file.

use std::collections::BTreeMap;
use std::fmt;
use std::mem::discriminant;
use std::path::{Path, PathBuf};

use millrace_client::config::file::parse;
use millrace_client::config::providers::{self, Providers};
use millrace_client::config::secrets;
use millrace_client::text;
use millrace_metadata::config::{
    BrokerKey, ConfigError, ConfigMap, broker_def, check_key_length, classify_broker_key, is_disabled,
    lost_protection, misspelled_broker_key, topic_def, why_value_is_unused,
};
use millrace_protocol::messages::create_topics::CreatableTopic;
use millrace_security::Secret;
use millrace_security::sasl::oauth;

use super::bitnami;
use super::environment::{self, variable_of};
use super::escapes::{self, Reading};
use super::listeners::derive_listeners;
use super::memory::derive_budgets;
use super::{sasl, volumes};

pub(super) const EXISTING_CLUSTER_ID: &str = "existing.cluster.id";
/// A cluster id is a part of the name of its backup's directory.
const CLUSTER_ID_BYTES_MAX: usize = 200;

/// It quotes no character of the password, because logs are less protected than the file.
const PASSWORD_IN_UTF_8: &str = "a name or password has characters beyond ASCII. Millrace reads them as UTF-8, but Java reads \
                                 properties files as Latin-1, so a Java client with the same text cannot log in; write each \
                                 such character as \\u and its code point in both files, as in \\u00fc for ü";

/// The sources of settings. They are read at startup and again on SIGHUP.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// The property file.
    pub file: Option<PathBuf>,
    /// Names and values of environment variables.
    pub environment: Vec<(String, String)>,
    /// `KEY=VALUE` arguments of `--override`.
    pub overrides: Vec<String>,
    /// `--cluster-id`.
    pub cluster_id: Option<String>,
    /// The memory that the process may use, which limits the default budgets.
    pub memory_limit_bytes: Option<u64>,
    /// Whether the passwords of keystores in variables have the escapes of a properties file.
    pub unescapes_passwords: bool,
}

/// Where a setting was found. Error messages show it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// `FILE:LINE`.
    File(String),
    /// An environment variable.
    Variable(String),
    /// `--override`.
    Override,
    /// What Bitnami's image adds to its variables.
    Bitnami,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(position) => f.write_str(position),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Override => f.write_str("--override"),
            Self::Bitnami => f.write_str("as in Bitnami's image"),
        }
    }
}

/// A setting as it was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) source: Source,
}

/// The static configuration: the valid settings of all sources.
#[derive(Debug, Clone, Default)]
pub(super) struct Settings {
    pub(super) values: ConfigMap,
    sources: BTreeMap<String, Source>,
    pub(super) cluster_id: Option<String>,
    pub(super) memory_limit_bytes: Option<u64>,
    /// Topics to create at startup.
    pub(super) topics: Vec<CreatableTopic>,
    /// Whether `zookeeper.connect` is set.
    pub(super) names_zookeeper: bool,
    /// The settings that Millrace does not use.
    pub(super) ignored: ConfigMap,
    /// Settings without a definition that matter for logins.
    pub(super) related: BTreeMap<String, Secret>,
    /// `KAFKA_OPTS`.
    pub(super) java_options: Secret,
    /// `KUBERNETES_SERVICE_HOST` and `KUBERNETES_SERVICE_PORT`.
    pub(super) api_server: [Option<String>; 2],
    /// Whether [`Inputs::unescapes_passwords`] would change a password.
    pub(super) has_ambiguous_password: bool,
    /// Settings that have no effect, and why.
    pub(super) warnings: Vec<String>,
}

impl Inputs {
    /// Reads all sources.
    ///
    /// # Errors
    /// All invalid settings, one per line.
    pub(super) fn read(&self) -> Result<Settings, String> {
        let mut errors = Vec::new();
        let mut settings = Settings { memory_limit_bytes: self.memory_limit_bytes, ..Settings::default() };
        (settings.topics, settings.warnings) = environment::topics_to_create(&self.environment);
        let mut found = self.read_files(&mut settings.warnings).unwrap_or_else(|error| {
            errors.push(error);
            Vec::new()
        });
        found.extend(self.read_variables(&mut settings));
        for text in &self.overrides {
            match text.split_once('=') {
                Some((key, value)) => {
                    let (key, value) = (key.trim().to_owned(), value.to_owned());
                    found.push(Setting { key, value, source: Source::Override });
                }
                None => {
                    // Any text other than a known key may be a secret.
                    let key = secrets::only_key(text);
                    let is_known = broker_def(key.trim_end_matches('.')).is_some();
                    let shown = if is_known { &*key } else { "[hidden]" };
                    errors.push(format!("--override: {shown}: expected KEY=VALUE"));
                }
            }
        }
        errors.extend(self.replace_placeholders(&mut found));
        errors.extend(bitnami::translate(&mut found, &bitnami::CERTIFICATES).err());
        settings.cluster_id = self.cluster_id.clone().or_else(|| environment::cluster_id(&self.environment));
        errors.extend(settings.cluster_id.as_deref().and_then(|id| check_cluster_id(id).err()));

        let mut ignored: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        settings.names_zookeeper = found.iter().any(|setting| setting.key == "zookeeper.connect");
        let java_options = self.environment.iter().find(|(name, _)| name == "KAFKA_OPTS");
        settings.java_options = java_options.map(|(_, options)| Secret::new(options)).unwrap_or_default();
        settings.api_server = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"].map(|variable| {
            self.environment.iter().find(|(name, _)| name == variable).map(|(_, value)| value.clone())
        });
        for mut setting in found {
            if broker_def(&setting.key).is_some() {
                if let Err(error) = secrets::check_value(&setting.key, &setting.value) {
                    errors.push(format!("{}: {error}", setting.source));
                    continue;
                }
            } else if !matches!(setting.source, Source::Variable(_)) {
                // Without the equals sign after it, a key includes the start of its value.
                setting.key = secrets::only_key(&setting.key).into_owned();
            }
            if let Err(error) = check_key_length(&setting.key) {
                errors.push(format!("{}: {error}", setting.source));
                continue;
            }
            if sasl::is_related(&setting.key) {
                settings.related.insert(setting.key.clone(), Secret::new(&setting.value));
                settings.sources.insert(setting.key.clone(), setting.source.clone());
                if environment::CREDENTIALS.contains(&setting.key.as_str())
                    || oauth::is_built_in(&setting.value)
                {
                    continue;
                }
            }
            let mut ignore = |reason| {
                ignored.entry(reason).or_default().push(format!(
                    "{} ({})",
                    shown_key(&setting),
                    setting.source
                ));
            };
            match check(&setting) {
                Ok(None) => {
                    // Topics still show it as their default.
                    if let Some(reason) =
                        broker_def(&setting.key).and_then(|def| why_value_is_unused(def, &setting.value))
                    {
                        ignore(reason);
                    }
                    settings.insert(setting);
                }
                Ok(Some(reason)) => {
                    ignore(reason);
                    settings.ignored.insert(setting.key, setting.value);
                }
                Err(error) => errors.push(format!("{}: {}: {error}", setting.source, setting.key)),
            }
        }
        let ignored =
            ignored.into_iter().map(|(reason, keys)| format!("ignoring {}: {reason}", keys.join(", ")));
        settings.warnings.extend(ignored);
        errors.extend(settings.pin_cluster_id().err());
        derive_listeners(&mut settings);
        derive_budgets(&mut settings);
        if self.is_in_image() && matches!(settings.sources.get("log.dirs"), Some(Source::File(_))) {
            volumes::derive_data_dir(&mut settings);
        }
        if self.is_in_image() {
            errors.extend(volumes::check_dirs(&mut settings).err());
        }
        if errors.is_empty() { Ok(settings) } else { Err(errors.join("\n")) }
    }

    /// Whether the broker runs in the container image, with the image's properties file.
    pub(super) fn is_in_image(&self) -> bool {
        self.file.as_deref() == Some(Path::new(volumes::IMAGE_PROPERTIES))
    }

    /// Applies `config.providers`. Removes the settings for which that fails, and returns their errors.
    fn replace_placeholders(&self, found: &mut Vec<Setting>) -> Vec<String> {
        let variable = |name: &str| {
            self.environment.iter().find(|(found, _)| found == name).map(|(_, value)| value.clone())
        };
        let declarations = found.extract_if(.., |setting| providers::is_declaration(&setting.key));
        let providers = Providers::new(declarations.map(|setting| (setting.key, setting.value)), &variable);
        let mut errors = Vec::new();
        found.retain_mut(|Setting { key, value, source }| {
            let replaced = providers.resolve(value).map(|resolved| *value = resolved);
            replaced
                .map_err(|reason| errors.push(format!("{source}: {}: {reason}", secrets::only_key(key))))
                .is_ok()
        });
        errors
    }

    fn read_variables(&self, settings: &mut Settings) -> Vec<Setting> {
        let mut found = environment::settings(&self.environment);
        for Setting { key, value, source } in &mut found {
            match escapes::read(key, value) {
                Reading::Clear(meant) => *value = meant,
                Reading::Ambiguous(in_image) if escapes::opens_file(key) => {
                    settings.has_ambiguous_password = true;
                    if self.unescapes_passwords {
                        *value = in_image;
                    }
                }
                Reading::Ambiguous(_) => settings.warnings.push(format!(
                    "{source}: its backslashes are used as they are written, although Kafka's image would read \
                     them as escapes; to get that meaning, set {key} in a properties file"
                )),
            }
        }
        found
    }

    fn read_files(&self, warnings: &mut Vec<String>) -> Result<Vec<Setting>, String> {
        let Some(path) = &self.file else { return Ok(Vec::new()) };
        let found = self.read_file(path, warnings)?;
        match self.is_in_image().then(volumes::mounted_properties).flatten() {
            Some(mounted) => {
                Ok(volumes::merge_properties(found, self.read_file(mounted, warnings)?, warnings))
            }
            None => Ok(found),
        }
    }

    fn read_file(&self, path: &Path, warnings: &mut Vec<String>) -> Result<Vec<Setting>, String> {
        let text = text::read_lossy(path);
        let path = path.display();
        // The shell splits an unquoted secret at its spaces, and the second part is taken for the file.
        let may_be_secret = !path.to_string().ends_with(".properties")
            && self.overrides.iter().any(|it| secrets::is_mentioned(it));
        let text = text.map_err(|error| match may_be_secret {
            true => {
                format!("cannot read the properties file: {error}; if a secret has spaces, put it in quotes")
            }
            false => format!("cannot read {path}: {error}"),
        })?;
        let properties = parse(&text).map_err(|error| format!("{path}:{error}"))?;
        let settings = properties.into_iter().map(|(line, key, value)| {
            let source = Source::File(format!("{path}:{line}"));
            if has_password_in_utf_8(&key, &value, text.lines().skip(line - 1)) {
                warnings.push(format!("{source}: {key}: {PASSWORD_IN_UTF_8}"));
            }
            // Java keeps other white space than ASCII's, such as the wide space of Chinese and Japanese keyboards.
            Setting { key: key.trim().to_owned(), value, source }
        });
        Ok(settings.collect())
    }
}

impl Settings {
    /// Adds a setting, whose source must not have a lower precedence than those of the previous settings.
    fn insert(&mut self, Setting { key, value, source }: Setting) {
        let is_same_source = |other: &Source| discriminant(other) == discriminant(&source);
        // log.retention.hours on the command line replaces log.retention.ms in the file.
        for synonym in synonyms(&key) {
            if self.sources.get(synonym).is_some_and(|other| !is_same_source(other)) {
                self.values.remove(synonym);
                self.sources.remove(synonym);
            }
        }
        if let Some(other) = self.sources.get(&key).filter(|other| is_same_source(other)) {
            self.warnings.push(format!("{key} ({other}) is set more than once; the last value is used"));
        }
        self.sources.insert(key.clone(), source);
        self.values.insert(key, value);
    }

    /// Makes `existing.cluster.id` the id that the data directories must have.
    fn pin_cluster_id(&mut self) -> Result<(), String> {
        let Some(id) = self.get(EXISTING_CLUSTER_ID).map(str::to_owned) else { return Ok(()) };
        check_cluster_id(&id).map_err(|reason| self.error(EXISTING_CLUSTER_ID, &reason))?;
        let Some(other) = self.cluster_id.replace(id.clone()).filter(|other| *other != id) else {
            return Ok(());
        };
        Err(self.error(EXISTING_CLUSTER_ID, &format!("is {id}, but --cluster-id or CLUSTER_ID is {other}")))
    }

    /// Sets `key` to a value that is derived from the setting `origin`.
    pub(super) fn derive(&mut self, key: &str, value: String, origin: &str) {
        self.values.insert(key.to_owned(), value);
        if let Some(source) = self.sources.get(origin).cloned() {
            self.sources.insert(key.to_owned(), source);
        }
    }

    /// The value of `key`, unless it is empty.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// The key and value with the highest precedence among the keys that match, unless the value is empty.
    pub(super) fn find(&self, matches: impl Fn(&str) -> bool) -> Option<(&str, &str)> {
        let precedence = |key: &&String| match self.sources.get(*key) {
            Some(Source::Override) => 2,
            Some(Source::Variable(_)) => 1,
            _ => 0,
        };
        let key = self.values.keys().filter(|key| matches(key)).max_by_key(precedence)?;
        Some((key, self.get(key)?))
    }

    /// A warning for each setting that gives up a protection of the defaults, in a cluster of at least this size.
    pub(super) fn lost_protections(&self, brokers: usize) -> impl Iterator<Item = String> {
        self.values.iter().filter_map(move |(key, value)| {
            let loss = lost_protection(key, value, brokers)?;
            // Of a setting in several units, only the first applies.
            let mut names = broker_def(key)?.synonyms.iter().map(|synonym| synonym.name);
            let applies = names.find(|name| self.get(name).is_some()).is_none_or(|first| first == key);
            applies.then(|| self.error(key, &format!("the value {} {loss}", value.trim())))
        })
    }

    /// A key, and where it is set.
    pub(super) fn shown(&self, key: &str) -> String {
        self.sources.get(key).map_or_else(|| key.to_owned(), |source| format!("{key} ({source})"))
    }

    /// An error message about `key` that says where it is set.
    pub(super) fn error(&self, key: &str, reason: &str) -> String {
        match self.sources.get(key) {
            Some(source) => format!("{source}: {key}: {reason}"),
            None => format!("{key}: {reason}"),
        }
    }
}

/// Whether a login has characters that are neither ASCII nor escaped. `lines` start with those of the setting.
fn has_password_in_utf_8<'a>(key: &str, value: &str, mut lines: impl Iterator<Item = &'a str>) -> bool {
    let is_unescaped = |line: &str| line.chars().any(|letter| !letter.is_ascii() && value.contains(letter));
    let last = lines.find(|line| is_unescaped(line) || !line.ends_with('\\'));
    (key.ends_with("sasl.jaas.config") || key == sasl::INITIAL_USERS) && last.is_some_and(is_unescaped)
}

/// Kafka generates 16 bytes in base64, but accepts any text.
fn check_cluster_id(id: &str) -> Result<(), String> {
    if (1..=CLUSTER_ID_BYTES_MAX).contains(&id.len()) && id.trim() == id && !id.contains(char::is_control) {
        return Ok(());
    }
    Err(format!(
        "{id:?} is not a cluster id, which has 1 to {CLUSTER_ID_BYTES_MAX} bytes, without control characters and without \
         white space around it"
    ))
}

/// Hides what may be the next line of a private key or password, after a missing backslash.
fn shown_key(Setting { key, value, source }: &Setting) -> &str {
    let is_unknown_line = matches!(source, Source::File(_)) && classify_broker_key(key).is_err();
    if is_unknown_line && (value.is_empty() || !key.trim_end_matches('.').contains('.')) {
        "a line"
    } else {
        key
    }
}

/// Validates one setting. Returns the reason if it has no effect.
fn check(Setting { key, value, source }: &Setting) -> Result<Option<&'static str>, String> {
    match classify_broker_key(key) {
        Ok(BrokerKey::Known(def)) => match def.parse(value) {
            Ok(_) => Ok(None),
            Err(ConfigError::Invalid { value, rule, .. }) => Err(format!("invalid value {value:?}: {rule}")),
            Err(error) => Err(error.to_string()),
        },
        Ok(BrokerKey::Ignored { reason }) => Ok(Some(reason)),
        Ok(BrokerKey::Unsupported { .. }) if is_disabled(value) => Ok(None),
        Ok(BrokerKey::Unsupported { reason, .. }) => Err(format!("not supported: {reason}")),
        Err(_) => check_unknown(key, source),
    }
}

/// Rejects an unknown key if it is probably a mistake. Kafka passes unknown properties to its plug-ins, and
/// environment variables may belong to a client.
fn check_unknown(key: &str, source: &Source) -> Result<Option<&'static str>, String> {
    let variable = match source {
        Source::Variable(name) => Some(name),
        _ => None,
    };
    // KAFKA_RETENTION_MS may belong to an application that creates topics; KAFKA_CFG_RETENTION_MS cannot.
    let is_for_broker = variable.is_none_or(|name| name.starts_with(environment::BITNAMI_PREFIX));
    if let Some(def) = topic_def(key).filter(|_| is_for_broker) {
        return Err(match def.synonyms.first() {
            Some(synonym) => {
                format!("this is a topic setting; use {} to set its default for all topics", synonym.name)
            }
            None => "this is a topic setting; set it on each topic".to_owned(),
        });
    }
    match misspelled_broker_key(key) {
        Some(nearest) if variable.is_some() => {
            Err(format!("no such key; did you mean {nearest} ({})?", variable_of(nearest)))
        }
        Some(nearest) => Err(format!("no such key; did you mean {nearest}?")),
        None => Ok(Some("Millrace has no such settings")),
    }
}

/// Other keys for the same setting.
fn synonyms(key: &str) -> Vec<&'static str> {
    match key {
        "log.dir" => vec!["log.dirs"],
        "log.dirs" => vec!["log.dir"],
        _ => {
            let names = broker_def(key).into_iter().flat_map(|def| def.synonyms).map(|synonym| synonym.name);
            names.filter(|name| *name != key).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn file(text: &str) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    }

    #[test]
    fn a_password_that_java_reads_differently_has_a_warning_without_its_characters() {
        let warnings = |password: &str| {
            let text = format!(
                "sasl.jaas.config=PlainLoginModule required \\\n  user_shop=\"{password}\";\n# grün§7\n"
            );
            read(&file(&text), &[], &[]).unwrap().warnings.concat()
        };
        let warning = warnings("grün§7");
        assert!(warning.contains(":1: sasl.jaas.config: ") && warning.contains(r"\u00fc for ü"), "{warning}");
        assert!(!warning.contains('§') && !warning.contains("00a7"), "{warning}");
        assert_eq!(warnings(r"gr\u00fcn\u00a77"), "");
    }

    #[test]
    fn the_retention_of_kafkas_sample_names_the_protection_that_it_turns_off() {
        let warnings = |text: &str| Vec::from_iter(read(&file(text), &[], &[]).unwrap().lost_protections(1));
        let found = warnings("offsets.topic.replication.factor=1\nlog.retention.hours=168\n");
        let expected = ":2: log.retention.hours: the value 168 deletes records by their timestamps alone";
        assert!(matches!(&found[..], [only] if only.contains(expected)), "{found:?}");
        assert_eq!(warnings("log.retention.hours=168\nlog.retention.ms=-1\n"), [""; 0]);
    }

    fn read(
        file: &tempfile::NamedTempFile,
        environment: &[(&str, &str)],
        overrides: &[&str],
    ) -> Result<Settings, String> {
        let inputs = Inputs {
            file: Some(file.path().to_owned()),
            environment: environment.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
            overrides: overrides.iter().map(|text| (*text).into()).collect(),
            ..Inputs::default()
        };
        inputs.read()
    }

    #[test]
    fn the_next_line_of_a_secret_is_not_shown() {
        let file = file("ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMG\nR86NOY==\nhunter.2\n");
        let warnings = read(&file, &[], &[]).unwrap().warnings.join("\n");
        assert_eq!(
            warnings.replace(&file.path().display().to_string(), "FILE"),
            "ignoring a line (FILE:2), a line (FILE:3), a line (FILE:4): Millrace has no such settings"
        );
    }

    #[test]
    fn the_command_line_overrides_the_environment_and_the_file() {
        let file = file("num.partitions=2\nlog.retention.bytes=5\nlog.segment.bytes=2000000\n");
        let environment = [("KAFKA_NUM_PARTITIONS", "3"), ("KAFKA_LOG_RETENTION_BYTES", "6")];
        let settings = read(&file, &environment, &["num.partitions=4"]).unwrap();
        let values: Vec<_> =
            settings.values.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(
            values,
            [("log.retention.bytes", "6"), ("log.segment.bytes", "2000000"), ("num.partitions", "4")]
        );
        let position = format!("{}:3: log.segment.bytes: wrong", file.path().display());
        assert_eq!(settings.error("log.segment.bytes", "wrong"), position);
    }

    #[test]
    fn a_setting_overrides_its_synonyms() {
        let file = file("log.retention.ms=1000\nbroker.id=7\nlog.dirs=/a,/b\n");
        let settings = read(&file, &[], &["log.retention.hours=2", "node.id=8", "log.dir=/c"]).unwrap();
        assert_eq!(settings.values.keys().collect::<Vec<_>>(), ["log.dir", "log.retention.hours", "node.id"]);
    }

    #[test]
    fn all_errors_are_reported_with_their_source() {
        let file = file(
            "num.partition=2\nretention.ms=5\nnum.partitions=x\nauthorizer.class.name=a.b.C\n\
             authoriser.class.name=a.b.C\n",
        );
        let environment = [
            ("KAFKA_DEFAULT_REPLICATION_FACTOR", "0"),
            ("KAFKA_ADVERTISED_LISTENER", "x"),
            ("KAFKA_BROKERID", "1"),
            ("KAFKA_AUTO_CREATE_TOPICS", "true"),
            ("KAFKA_CFG_LISTNERS", "x"),
            ("KAFKA_CFG_RETENTION_MS", "1"),
        ];
        let errors = read(&file, &environment, &["nonsense"]).unwrap_err();
        let path = file.path().display().to_string();
        expect_test::expect![[r#"
            --override: [hidden]: expected KEY=VALUE
            FILE:1: num.partition: no such key; did you mean num.partitions?
            FILE:2: retention.ms: this is a topic setting; use log.retention.ms to set its default for all topics
            FILE:3: num.partitions: invalid value "x": Not a number of type INT
            FILE:4: authorizer.class.name: invalid value "a.b.C": Millrace cannot run Java classes; only org.apache.kafka.metadata.authorizer.StandardAuthorizer is built in
            FILE:5: authoriser.class.name: no such key; did you mean authorizer.class.name?
            environment variable KAFKA_DEFAULT_REPLICATION_FACTOR: default.replication.factor: invalid value "0": Value must be between 1 and 32767
            environment variable KAFKA_ADVERTISED_LISTENER: advertised.listener: no such key; did you mean advertised.listeners (KAFKA_ADVERTISED_LISTENERS)?
            environment variable KAFKA_BROKERID: brokerid: no such key; did you mean broker.id (KAFKA_BROKER_ID)?
            environment variable KAFKA_AUTO_CREATE_TOPICS: auto.create.topics: no such key; did you mean auto.create.topics.enable (KAFKA_AUTO_CREATE_TOPICS_ENABLE)?
            environment variable KAFKA_CFG_LISTNERS: listners: no such key; did you mean listeners (KAFKA_LISTENERS)?
            environment variable KAFKA_CFG_RETENTION_MS: retention.ms: this is a topic setting; use log.retention.ms to set its default for all topics"#]]
        .assert_eq(&errors.replace(&path, "FILE"));
    }

    #[test]
    fn settings_without_effect_give_warnings() {
        let file = file(
            "zookeeper.connect=a:2181\n\
             zookeeper.session.timeout.ms=1\n\
             cruise.control.metrics.reporter.bootstrap.servers=localhost:9092\n\
             client.quota.callback.static.produce=1000000\n\
             config.providers=\n\
             num.partitions=1\n\
             num.partitions=2\n",
        );
        let environment = [
            ("KAFKA_NUM_PARTITIONS", "3"),
            ("KAFKA_ZOOKEEPER_CONNECT", "b:2181"),
            ("KAFKA_BROKERS", "a:9092"),
            ("KAFKA_CFG_OPA_AUTHORIZER_URL", "b"),
            ("KAFKA_RETENTION_MS", "5"),
        ];
        let settings = read(&file, &environment, &["strimzi.x=y"]).unwrap();
        let warnings = settings.warnings.join("\n").replace(&file.path().display().to_string(), "FILE");
        expect_test::expect![[r#"
            num.partitions (FILE:6) is set more than once; the last value is used
            ignoring zookeeper.connect (FILE:1), zookeeper.session.timeout.ms (FILE:2), zookeeper.connect (environment variable KAFKA_ZOOKEEPER_CONNECT): Millrace does not use ZooKeeper
            ignoring cruise.control.metrics.reporter.bootstrap.servers (FILE:3), client.quota.callback.static.produce (FILE:4), brokers (environment variable KAFKA_BROKERS), opa.authorizer.url (environment variable KAFKA_CFG_OPA_AUTHORIZER_URL), retention.ms (environment variable KAFKA_RETENTION_MS), strimzi.x (--override): Millrace has no such settings"#]].assert_eq(&warnings);
    }

    #[test]
    fn defaults_of_topics_without_effect_give_warnings() {
        let overrides =
            ["log.preallocate=true", "compression.lz4.level=9", "listener.name.a.num.network.threads=2"];
        expect_test::expect![[r#"
            ignoring log.preallocate (--override): files grow as they are written
            ignoring listener.name.a.num.network.threads (--override): it has no effect on a single listener"#]]
        .assert_eq(&read(&file(""), &[], &overrides).unwrap().warnings.join("\n"));
    }

    #[test]
    fn providers_replace_placeholders_in_all_sources() {
        let file = file("config.providers=env\nnum.partitions=${env:PARTITIONS}\n");
        let class = (
            "KAFKA_CONFIG_PROVIDERS_ENV_CLASS",
            "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        );
        let settings =
            read(&file, &[class, ("PARTITIONS", "6")], &["broker.rack=r${env:PARTITIONS}"]).unwrap();
        assert_eq!((settings.get("num.partitions"), settings.get("broker.rack")), (Some("6"), Some("r6")));
        assert_eq!(settings.warnings, [""; 0]);
        let error = read(&file, &[class], &[]).unwrap_err();
        assert!(error.ends_with(":2: num.partitions: cannot replace ${env:PARTITIONS}: the environment variable PARTITIONS is not set, or is not UTF-8"), "{error}");
    }

    #[test]
    fn a_missing_file_is_an_error() {
        let error = Inputs { file: Some("/no/such/file".into()), ..Inputs::default() }.read().unwrap_err();
        assert!(error.starts_with("cannot read /no/such/file: No such file"), "{error}");
    }

    #[test]
    fn the_cluster_id_is_any_line_of_text() {
        for id in ["MkU3OEVBNTcwNTJENDM2Qk", "shop-dev-cluster", "1", "q1Sh/9+ISia_zwGINzRvyQ==", "\"a b\""] {
            let settings = read(&file(""), &[("CLUSTER_ID", id)], &[]).unwrap();
            assert_eq!(settings.cluster_id.as_deref(), Some(id));
        }
        for id in ["a\nnode.id=2", &"a".repeat(201)] {
            let error = read(&file(""), &[("KAFKA_KRAFT_CLUSTER_ID", id)], &[]).unwrap_err();
            assert!(error.contains("is not a cluster id"), "{error}");
        }
    }
}
