//! Describing, listing and altering configurations.

use millrace_protocol::messages::alter_configs::{self, AlterConfigsRequest};
use millrace_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use millrace_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_protocol::messages::list_config_resources::{ConfigResource, ListConfigResourcesRequest};
use millrace_tests::{Connection, until};

use super::topics::create;
use super::{Case, PRESENT, format_error};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// A topic that these cases alter.
const CONFIGURED: &str = "altered";

pub(super) const CASES: &[Case] = &[
    ("configs: create the topic to alter", |c| create(c, CONFIGURED, 1, 1)),
    ("configs: describe missing topic", |c| describe(c, TOPIC, "absent", &["retention.ms"])),
    ("configs: describe a bad topic name", |c| describe(c, TOPIC, "a b", &["retention.ms"])),
    ("configs: describe an empty topic name", |c| describe(c, TOPIC, "", &["retention.ms"])),
    ("configs: describe missing broker", |c| describe(c, BROKER, "77", &["log.retention.ms"])),
    ("configs: describe a broker with a non-numeric id", |c| {
        describe(c, BROKER, "one", &["log.retention.ms"])
    }),
    ("configs: describe an unknown resource type", |c| {
        // Kafka's message is a generic one for malformed requests.
        describe(c, 99, "thing", &["retention.ms"]).split(':').next().unwrap_or_default().to_owned()
    }),
    ("configs: describe unknown keys", |c| describe(c, TOPIC, CONFIGURED, &["retention.ms", "nonsense"])),
    ("configs: list client metrics", |c| list_resources(c, 0, &[])),
    ("configs: list topics and brokers", |c| list_resources(c, 1, &[TOPIC, BROKER])),
    ("configs: list brokers, twice", |c| list_resources(c, 1, &[BROKER, BROKER])),
    ("configs: list loggers", |c| list_resources(c, 1, &[8])),
    ("configs: list groups and client metrics", |c| list_resources(c, 1, &[16, 32])),
    ("configs: list everything", |c| list_resources(c, 1, &[])),
    ("configs: list an unknown resource type", |c| list_resources(c, 1, &[TOPIC, 99])),
    ("configs: list resource type UNKNOWN", |c| list_resources(c, 1, &[0])),
    ("configs: set an unknown key", |c| alter(c, TOPIC, CONFIGURED, &[("nonsense", SET, Some("1"))])),
    ("configs: set a number to a word", |c| {
        alter(c, TOPIC, CONFIGURED, &[("retention.ms", SET, Some("soon"))])
    }),
    ("configs: set a number out of range", |c| {
        alter(c, TOPIC, CONFIGURED, &[("min.insync.replicas", SET, Some("0"))])
    }),
    ("configs: set an enum to an unknown value", |c| {
        alter(c, TOPIC, CONFIGURED, &[("compression.type", SET, Some("lzma"))])
    }),
    ("configs: set a boolean to a number", |c| {
        alter(c, TOPIC, CONFIGURED, &[("preallocate", SET, Some("2"))])
    }),
    ("configs: set to null", |c| alter(c, TOPIC, CONFIGURED, &[("retention.ms", SET, None)])),
    ("configs: set twice", |c| {
        let twice = [("retention.ms", SET, Some("1")), ("retention.ms", SET, Some("2"))];
        alter(c, TOPIC, CONFIGURED, &twice)
    }),
    ("configs: append to a config that is not a list", |c| {
        alter(c, TOPIC, CONFIGURED, &[("retention.ms", APPEND, Some("5"))])
    }),
    ("configs: subtract from a config that is not a list", |c| {
        alter(c, TOPIC, CONFIGURED, &[("retention.ms", SUBTRACT, Some("5"))])
    }),
    ("configs: append to a list", |c| {
        let response = alter(c, TOPIC, CONFIGURED, &[("cleanup.policy", APPEND, Some("compact"))]);
        format!("{response}, then {}", wait_for_config(c, "cleanup.policy", "delete,compact"))
    }),
    ("configs: subtract from a list", |c| {
        let response = alter(c, TOPIC, CONFIGURED, &[("cleanup.policy", SUBTRACT, Some("delete"))]);
        format!("{response}, then {}", wait_for_config(c, "cleanup.policy", "compact"))
    }),
    ("configs: delete a config that was not set", |c| {
        alter(c, TOPIC, CONFIGURED, &[("segment.bytes", DELETE, None)])
    }),
    ("configs: alter missing topic", |c| alter(c, TOPIC, "absent", &[("retention.ms", SET, Some("5"))])),
    ("configs: alter missing broker", |c| alter(c, BROKER, "77", &[("log.cleaner.threads", SET, Some("2"))])),
    ("configs: alter a read-only broker config", |c| {
        alter(c, BROKER, "1", &[("log.dirs", SET, Some("/elsewhere"))])
    }),
    ("configs: replace all configs of a missing topic", |c| replace_all(c, "absent", "retention.ms", "5")),
    ("configs: replace all configs, unknown key", |c| replace_all(c, CONFIGURED, "nonsense", "5")),
    ("configs: replace all configs", |c| {
        let response = replace_all(c, CONFIGURED, "retention.ms", "5000");
        format!("{response}, then {}", wait_for_config(c, "cleanup.policy", "delete"))
    }),
];

/// Lists resources. Only topics that exist in every run are included.
fn list_resources(connection: &mut Connection, version: i16, kinds: &[i8]) -> String {
    let request = ListConfigResourcesRequest { resource_types: kinds.to_vec() };
    let response = connection.request(&request, version);
    let known = |resource: &&ConfigResource| {
        resource.resource_type != TOPIC || [CONFIGURED, PRESENT].contains(&&*resource.resource_name)
    };
    let mut shown: Vec<_> = response.config_resources.iter().filter(known).collect();
    shown.sort_by_key(|resource| (resource.resource_type, &resource.resource_name));
    let shown = shown.iter().map(|resource| format!("{} {}", resource.resource_type, resource.resource_name));
    format!("{:?}, [{}]", response.error_code, shown.collect::<Vec<_>>().join(", "))
}

pub(super) fn describe(connection: &mut Connection, resource_type: i8, name: &str, keys: &[&str]) -> String {
    let resource = DescribeConfigsResource {
        resource_type,
        resource_name: name.to_owned(),
        configuration_keys: Some(keys.iter().map(|key| (*key).to_owned()).collect()),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = connection.request(&request, 4);
    let result = &response.results[0];
    let configs: Vec<_> = result.configs.iter().map(|config| (&config.name, &config.value)).collect();
    format!("{}, {configs:?}", format_error(result.error_code, result.error_message.as_deref()))
}

/// Waits until the topic's config `key` has this value; returns the value and its source.
fn wait_for_config(connection: &mut Connection, key: &str, value: &str) -> String {
    until("the change is visible", || {
        let resource = DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: CONFIGURED.to_owned(),
            configuration_keys: Some(vec![key.to_owned()]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let response = connection.request(&request, 4);
        let config = &response.results[0].configs[0];
        (config.value.as_deref() == Some(value)).then(|| format!("{value} from {}", config.config_source))
    })
}

pub(super) fn alter(
    connection: &mut Connection,
    resource_type: i8,
    name: &str,
    changes: &[(&str, i8, Option<&str>)],
) -> String {
    let configs = changes.iter().map(|(key, config_operation, value)| AlterableConfig {
        name: (*key).to_owned(),
        config_operation: *config_operation,
        value: value.map(str::to_owned),
    });
    let resource =
        AlterConfigsResource { resource_type, resource_name: name.to_owned(), configs: configs.collect() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = connection.request(&request, 1);
    format_error(response.responses[0].error_code, response.responses[0].error_message.as_deref())
}

fn replace_all(connection: &mut Connection, name: &str, key: &str, value: &str) -> String {
    let config = alter_configs::AlterableConfig { name: key.to_owned(), value: Some(value.to_owned()) };
    let resource = alter_configs::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: name.to_owned(),
        configs: vec![config],
    };
    let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = connection.request(&request, 2);
    format_error(response.responses[0].error_code, response.responses[0].error_message.as_deref())
}
