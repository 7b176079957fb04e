//! Generates the manual's page of all settings.

use millrace_tests::manual::{check_page, code_list, table};

use super::table::{IGNORED, ONLY_DEFAULT, REFUSED, UnusedKeys};
use super::{
    BrokerKey, ConfigDef, GROUP_KEYS, SHARE_GROUP_KEYS, Validator, broker_defs, classify_broker_key,
    group_defs, own_topic_defs, topic_defs,
};

/// The defaults that the controller raises.
const FOR_THREE_BROKERS: [(&str, usize); 2] = [("default.replication.factor", 3), ("min.insync.replicas", 2)];

/// `extra` names the column that differs between brokers and topics, and computes its cells.
fn settings(
    defs: impl Iterator<Item = &'static ConfigDef>,
    extra: (&str, fn(&ConfigDef) -> String),
) -> String {
    let row = |def: &ConfigDef| {
        let values = match def.validator {
            Validator::Any => def.kind.to_string(),
            // Custom rules are worded as error messages.
            rule => format!("{}; {rule}", def.kind).replace("Value must be ", "").replace("it must be ", ""),
        };
        let default = match def.default {
            Some(value)
                if let Some((_, larger)) = FOR_THREE_BROKERS.iter().find(|(name, _)| *name == def.name) =>
            {
                format!("`{value}`; [`{larger}` with three brokers](cluster.md#default-replication)")
            }
            None => "not set".to_owned(),
            Some("") => "empty".to_owned(),
            Some(value) => format!("`{value}`"),
        };
        [format!("`{}`", def.name), def.doc.to_owned(), default, values, extra.1(def)]
    };
    let mut rows: Vec<_> = defs.map(row).collect();
    rows.sort();
    table(["setting", "description", "default", "values", extra.0], rows)
}

fn unused(keys: &[UnusedKeys]) -> String {
    let row = |keys: &UnusedKeys| [code_list(keys.names.iter().copied()), keys.reason.to_owned()];
    table(["settings", "reason"], keys.iter().map(row))
}

#[test]
fn the_page_of_settings_is_current() {
    let has_effect = |def: &&ConfigDef| matches!(classify_broker_key(def.name), Ok(BrokerKey::Known(_)));
    let brokers = settings(broker_defs().filter(has_effect), ("update", |def| def.update.to_string()));
    let topics = topic_defs().chain(own_topic_defs());
    let topics =
        settings(topics, ("broker's default", |def| code_list(def.synonyms.iter().map(|it| it.name))));
    let row =
        |key: &super::GroupKey| [key.name, key.default, key.min, key.max].map(|name| format!("`{name}`"));
    let keys = GROUP_KEYS.iter().chain(&SHARE_GROUP_KEYS);
    let groups = table(["setting", "broker's default", "minimum", "maximum"], keys.map(row));
    let share_groups = settings(group_defs(), ("update", |_| "at once".to_owned()));
    let (ignored, only_default, refused) = (unused(IGNORED), unused(ONLY_DEFAULT), unused(REFUSED));
    let page = format!(
        "# Settings

Settings have Kafka's names. [Running a broker](../broker.md#settings) shows how to set them. These commands \
explain a setting, and change it for all brokers while they run:

```sh
millrace config explain log.retention.ms
millrace config set broker default log.retention.ms=3d
```

## Broker settings

A `read-only` setting changes only at a restart. `millrace config set broker ID` changes a `per-broker` or \
`cluster-wide` setting of a running broker, and `millrace config set broker default` changes a `cluster-wide` \
setting of all brokers. With little memory, [some defaults are lower](../broker.md#memory).

{brokers}
## Topic settings

`millrace config set topic NAME` changes these while the broker runs. Without a value of its own, a topic uses the \
first of the broker's defaults that is set.

{topics}
## Group settings

`kafka-configs --entity-type groups` changes these for one group with the consumer protocol or one \
[share group](../queues.md), also before the group exists. The session timeout must be longer than the heartbeat interval.

{groups}
The broker has no default for these, most of which are for share groups:

{share_groups}
## Kafka's settings without effect

The broker accepts these with a warning. A name that ends with a dot matches all settings with that prefix.

{ignored}
These give a warning unless they have their default value:

{only_default}
## Kafka's settings that are refused

Ignoring these would be unsafe, so they must be empty or `false`.

{refused}"
    );
    check_page("broker/docs/reference/settings.md", "-p millrace-metadata --lib reference", &page);
}
