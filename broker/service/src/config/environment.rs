//! Environment variables of the common Kafka images: `KAFKA_NUM_PARTITIONS` (apache/kafka, Confluent, wurstmeister) or
//! `KAFKA_CFG_NUM_PARTITIONS` (Bitnami) for `num.partitions`.

use millrace_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

use super::inputs::{Setting, Source};

const PREFIX: &str = "KAFKA_";
pub(super) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// Variables with the id of a new cluster.
const CLUSTER_ID: [&str; 3] = ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

/// Variable with topics to create at the start.
const CREATE_TOPICS: &str = "KAFKA_CREATE_TOPICS";

/// Users and passwords for which Bitnami's image enables SASL.
pub(super) const CREDENTIALS: [&str; 6] = [
    "client.passwords",
    "client.users",
    "controller.password",
    "controller.user",
    "inter.broker.password",
    "inter.broker.user",
];

/// The settings in environment variables.
pub(super) fn settings(variables: &[(String, String)]) -> Vec<Setting> {
    let settings = variables.iter().filter_map(|(variable, value)| {
        let name = variable.strip_prefix(BITNAMI_PREFIX).or_else(|| variable.strip_prefix(PREFIX))?;
        if variable == CREATE_TOPICS || CLUSTER_ID.contains(&variable.as_str()) || !is_setting(name, value) {
            return None;
        }
        // Bitnami's name.
        let name = if name == "TLS_CLIENT_AUTH" { "SSL_CLIENT_AUTH" } else { name };
        let key = name.to_lowercase().replace('_', ".");
        Some(Setting { key, value: value.clone(), source: Source::Variable(variable.clone()) })
    });
    settings.collect()
}

/// The environment variable that sets `key`.
pub(crate) fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.to_uppercase().replace('.', "_"))
}

fn is_setting(name: &str, value: &str) -> bool {
    // Kubernetes sets KAFKA_PORT=tcp://10.0.0.7:9092, KAFKA_SERVICE_HOST and KAFKA_PORT_9092_TCP_ADDR in every pod if
    // there is a Service named kafka.
    let is_service_link = value.starts_with("tcp://")
        || ["SERVICE_HOST", "SERVICE_PORT", "_TCP"].iter().any(|part| name.contains(part));
    let configures_jvm_or_image = name.ends_with("OPTS")
        || ["JMX_", "LOG4J_", "TOOLS_LOG4J_"].iter().any(|prefix| name.starts_with(prefix))
        || ["ENABLE_KRAFT", "HOME", "VERSION"].contains(&name);
    !is_service_link && !configures_jvm_or_image
}

/// The id of a new cluster.
pub(super) fn cluster_id(variables: &[(String, String)]) -> Option<String> {
    let mut ids = variables.iter().filter(|(variable, _)| CLUSTER_ID.contains(&variable.as_str()));
    ids.find_map(|(_, id)| Some(id.trim().to_owned()).filter(|id| !id.is_empty()))
}

/// The topics in `KAFKA_CREATE_TOPICS`, and a warning for each element that is not a topic: applications use this
/// variable, too.
pub(super) fn topics_to_create(variables: &[(String, String)]) -> (Vec<CreatableTopic>, Vec<String>) {
    let (mut topics, mut warnings) = (Vec::new(), Vec::new());
    let values = variables.iter().filter(|(variable, _)| variable == CREATE_TOPICS);
    let elements = values.flat_map(|(_, value)| value.split([',', ';', ' ', '\n']).map(str::trim));
    for element in elements.filter(|element| !element.is_empty()) {
        match parse_topic(element) {
            Some(topic) => topics.push(topic),
            None => warnings.push(format!(
                "{CREATE_TOPICS}: ignoring {element}; expected NAME:PARTITIONS:REPLICAS or \
                 NAME:PARTITIONS:REPLICAS:CLEANUP_POLICY"
            )),
        }
    }
    (topics, warnings)
}

fn parse_topic(text: &str) -> Option<CreatableTopic> {
    let mut parts = text.split(':');
    let (name, partitions, replicas) = (parts.next()?, parts.next()?, parts.next()?);
    let policy = parts.next().map(|policy| CreatableTopicConfig {
        name: "cleanup.policy".to_owned(),
        value: Some(policy.to_owned()),
    });
    Some(CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions.parse().ok()?,
        replication_factor: replicas.parse().ok()?,
        configs: policy.into_iter().collect(),
        ..CreatableTopic::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn variables_of_the_common_images_set_keys() {
        let cases = [
            ("KAFKA_ADVERTISED_LISTENERS", "advertised.listeners"),
            ("KAFKA_CFG_NODE_ID", "node.id"),
            ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper.connect"),
            ("KAFKA_PORT", "port"),
        ];
        for (variable, key) in cases {
            let found = settings(&variables(&[(variable, "1")]));
            assert_eq!(found.iter().map(|setting| setting.key.as_str()).collect::<Vec<_>>(), [key]);
        }
        for def in millrace_metadata::config::broker_defs() {
            assert_eq!(settings(&[(variable_of(def.name), String::new())])[0].key, def.name);
        }
    }

    #[test]
    fn variables_for_kubernetes_the_jvm_and_images_are_not_settings() {
        let others = variables(&[
            ("KAFKA_HOME", "/opt/kafka"),
            ("KAFKA_HEAP_OPTS", "-Xmx1g"),
            ("KAFKA_LOG4J_ROOT_LOGLEVEL", "INFO"),
            ("KAFKA_JMX_PORT", "9999"),
            ("KAFKA_PORT", "tcp://10.0.0.7:9092"),
            ("KAFKA_SERVICE_HOST", "10.0.0.7"),
            ("KAFKA_SERVICE_PORT_CLIENT", "9092"),
            ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.7"),
            ("KAFKA_HEADLESS_PORT", "tcp://10.0.0.8:9092"),
            ("KAFKA_CLUSTER_ID", "MkU3OEVBNTcwNTJENDM2Qk"),
            ("PATH", "/bin"),
        ]);
        assert_eq!(settings(&others), []);
    }

    #[test]
    fn topics_to_create_are_parsed() {
        let parse = |value| {
            let (topics, warnings) = topics_to_create(&variables(&[("KAFKA_CREATE_TOPICS", value)]));
            let topics = topics.into_iter().map(|topic| {
                let policy = topic.configs.into_iter().find_map(|config| config.value);
                (topic.name, topic.num_partitions, topic.replication_factor, policy.unwrap_or_default())
            });
            (topics.collect::<Vec<_>>(), warnings.len())
        };
        let topic =
            |name: &str, partitions, policy: &str| (name.to_owned(), partitions, 1, policy.to_owned());
        assert_eq!(parse("a:1:1,b:3:1:compact"), (vec![topic("a", 1, ""), topic("b", 3, "compact")], 0));
        assert_eq!(
            parse("input:2:1, output:2:1\n"),
            (vec![topic("input", 2, ""), topic("output", 2, "")], 0)
        );
        assert_eq!(parse("true"), (Vec::new(), 1));
        assert_eq!(parse("a:many:1"), (Vec::new(), 1));
    }
}
