//! The settings of one broker, as DescribeConfigs reports them.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{ConfigEntry, ConfigSource};
use millrace_metadata::config::{ConfigDef, ConfigValue};

pub(super) const KERBEROS: &str = "GSSAPI";

#[derive(Debug, Clone, Default)]
pub(super) struct Settings(BTreeMap<String, ConfigEntry>);

impl Settings {
    pub(super) fn new(entries: Vec<ConfigEntry>) -> Self {
        Self(entries.into_iter().map(|entry| (entry.name.clone(), entry)).collect())
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &ConfigEntry> {
        self.0.values()
    }

    /// Empty if the value is null or hidden.
    pub(super) fn value(&self, name: &str) -> &str {
        self.0.get(name).and_then(|entry| entry.value.as_deref()).unwrap_or_default().trim()
    }

    /// Whether it is configured, also with a hidden value.
    pub(super) fn is_set(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|entry| {
            entry.source != ConfigSource::Default && (entry.sensitive || !self.value(name).is_empty())
        })
    }

    pub(super) fn list(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.value(name).split(',').map(str::trim).filter(|element| !element.is_empty())
    }

    /// The names and ports of the listeners for clients and brokers.
    pub(super) fn listeners(&self) -> Vec<(&str, &str)> {
        let listeners = self.list("listeners").filter_map(|listener| {
            let (name, address) = listener.split_once("://")?;
            Some((name, address.rsplit(':').next()?))
        });
        let is_for_controller =
            |name| self.list("controller.listener.names").any(|it| it.eq_ignore_ascii_case(name));
        listeners.filter(|(name, _)| !is_for_controller(*name)).collect()
    }

    pub(super) fn uses_sasl(&self, listener: &str) -> bool {
        let mut protocols =
            self.list("listener.security.protocol.map").filter_map(|entry| entry.split_once(':'));
        let protocol =
            protocols.find(|(name, _)| name.eq_ignore_ascii_case(listener)).map_or(listener, |(_, it)| it);
        protocol.to_uppercase().starts_with("SASL_")
    }

    /// The mechanisms with which clients log in at a listener.
    pub(super) fn mechanisms(&self, listener: &str) -> BTreeSet<&str> {
        let own = format!("listener.name.{}.sasl.enabled.mechanisms", listener.to_lowercase());
        let mechanisms = self.list(if self.is_set(&own) { &own } else { "sasl.enabled.mechanisms" });
        mechanisms.filter(|_| self.uses_sasl(listener)).collect()
    }

    /// The listeners of other nodes at which the broker logs in, each with its mechanism.
    pub(super) fn logins(&self) -> Vec<(&str, &str)> {
        let brokers =
            self.list("inter.broker.listener.name").chain(self.list("security.inter.broker.protocol")).next();
        let controllers = self.list("controller.listener.names").next();
        let peers = [
            (brokers, "sasl.mechanism.inter.broker.protocol"),
            (controllers, "sasl.mechanism.controller.protocol"),
        ];
        let login = |(listener, key): (Option<_>, _)| {
            Some((listener.filter(|it: &&str| self.uses_sasl(it))?, self.value(key)))
        };
        peers.into_iter().filter_map(login).collect()
    }

    /// The value of a topic setting in topics that have none of their own.
    pub(super) fn topic_default(&self, def: &ConfigDef) -> Option<ConfigValue> {
        let synonym = def.synonyms.iter().find(|synonym| !self.value(synonym.name).is_empty())?;
        let text = synonym.unit.convert(self.value(synonym.name));
        Some(def.parse(&text).unwrap_or(ConfigValue::Text(text)))
    }

    /// Settings from lines of `KEY=VALUE`. The value `?` is hidden, and `~` before a key marks a default.
    #[cfg(test)]
    pub(super) fn parse(text: &str) -> Self {
        let entry = |line: &str| {
            let (name, value) = line.trim().split_once('=').unwrap();
            ConfigEntry {
                name: name.trim_start_matches('~').to_owned(),
                value: Some(value.to_owned()).filter(|value| value != "?"),
                read_only: true,
                source: if name.starts_with('~') {
                    ConfigSource::Default
                } else {
                    ConfigSource::StaticBroker
                },
                sensitive: value == "?",
                synonyms: Vec::new(),
                kind: 0,
                documentation: None,
            }
        };
        Self::new(text.lines().filter(|line| !line.trim().is_empty()).map(entry).collect())
    }
}
