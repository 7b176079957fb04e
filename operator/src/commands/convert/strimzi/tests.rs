//! Conversions. Each result must pass `check`.

use super::Difference::*;
use super::*;
use crate::commands::check::checker::{Checker, invalid_configs};

const PLAIN: &str = "{name: plain, port: 9092, type: internal, tls: false}";
const DISK: &str = "{type: persistent-claim, size: 10Gi}";

fn member(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: kafka.strimzi.io/v1\nkind: {kind}\nmetadata: {{name: {name}, labels: {{strimzi.io/cluster: main}}}}\n\
         spec: {{{spec}}}\n"
    )
}

/// With three brokers, and `more` fields in `spec.kafka`.
fn kafka(listeners: &str, more: &str) -> String {
    member(
        "Kafka",
        "main",
        &format!("kafka: {{replicas: 3, storage: {DISK}, listeners: [{listeners}], {more}}}"),
    )
}

fn unchecked(text: &str) -> Conversion {
    convert(&manifests::parse("test", text).unwrap(), &Options::default())
}

#[track_caller]
fn converted(text: &str) -> Conversion {
    thread_local!(static CHECKER: Checker = Checker::new().unwrap());
    let result = unchecked(text);
    let mut findings = CHECKER.with(|checker| checker.check(&result.manifests, &[]));
    findings.extend(invalid_configs(&result.manifests));
    findings.extend(result.remarks.iter().filter(|it| it.0 == Severity::Error).map(|it| it.1.clone()));
    assert_eq!(findings, []);
    result
}

fn yaml(text: &str) -> Value {
    serde_yaml::from_str(text).unwrap()
}

impl Conversion {
    fn spec(&self, index: usize) -> &Value {
        &self.manifests[index].value["spec"]
    }

    /// With the ends of their fields.
    fn differences(&self) -> Vec<(Difference, &str)> {
        let all = self.remarks.iter().filter_map(|(severity, finding)| match severity {
            Severity::Differs(difference) => Some((*difference, finding.field.rsplit('.').next()?)),
            _ => None,
        });
        all.collect()
    }

    #[track_caller]
    fn assert_remark(&self, field: &str, part: &str) {
        let matches = |(_, finding): &Remark| finding.field == field && finding.message.contains(part);
        assert!(self.remarks.iter().any(matches), "{:#?}", self.remarks);
    }
}

#[test]
fn each_protection_that_a_config_turns_off_has_a_note() {
    let config = "config: {log.flush.interval.messages: 9223372036854776000, log.retention.hours: 168}";
    let result = converted(&kafka(PLAIN, config));
    assert_eq!(result.spec(0)["config"]["log.flush.interval.messages"], i64::MAX);
    result.assert_remark("spec.kafka.config.log.flush.interval.messages", "a power failure can lose");
    result.assert_remark("spec.kafka.config.log.retention.hours", "also if a group has not read them");
    result.assert_remark("spec.kafka.config.min.insync.replicas", "only one broker");

    let topic = member(
        "KafkaTopic",
        "orders",
        "replicas: 3, config: {retention.ms: 7200000, min.insync.replicas: 1}",
    );
    let result = converted(&(kafka(PLAIN, "") + &topic));
    result.assert_remark("spec.config.retention.ms", "also if a group has not read them");
    result.assert_remark("spec.config.min.insync.replicas", "only one broker");
}

#[test]
fn a_plain_cluster_admits_the_same_clients() {
    let config =
        "config: {num.partitions: 3, log.retention.ms: 6.048e+08, super.users: 'User:a', no.such.config: 1}";
    let result =
        converted(&kafka(PLAIN, &format!("{config}, jvmOptions: {{-Xmx: 1g}}, future: {{field: 1}}")));
    let expected = "{replicas: 3, storage: {size: 10Gi}, networkPolicy: {clients: [{namespaceSelector: {}}]},
        config: {num.partitions: 3, log.retention.ms: 604800000, min.insync.replicas: 1}}";
    assert_eq!((result.spec(0), result.differences()), (&yaml(expected), vec![]));
    result.assert_remark("spec.kafka.config.super.users", "left out");
    result.assert_remark("spec.kafka.config.no.such.config", "left out");
    result.assert_remark("spec.kafka.jvmOptions", "no JVM");
    result.assert_remark("spec.kafka.future.field", "no equivalent");
}

#[test]
fn pools_keep_their_roles_disks_and_resources() {
    let pool = |name: &str, spec: &str| member("KafkaNodePool", name, spec);
    let disks =
        "{type: jbod, volumes: [{id: 0, type: persistent-claim, size: 1Ti, class: fast, deleteClaim: true},
        {id: 1, type: persistent-claim, size: 512Gi, deleteClaim: true}]}";
    let result = converted(
        &[
            member(
                "Kafka",
                "main",
                &format!("kafka: {{listeners: [{PLAIN}], resources: {{limits: {{cpu: 1}}}}}}"),
            ),
            pool("quorum", &format!("replicas: 3, roles: [controller], storage: {DISK}")),
            pool("large", &format!("replicas: 2, roles: [broker], storage: {disks}")),
            pool(
                "broker",
                &format!("replicas: 2, roles: [broker], storage: {DISK}, resources: {{limits: {{cpu: 2}}}}"),
            ),
        ]
        .concat(),
    );
    let spec = result.spec(0);
    assert_eq!((&spec["replicas"], &spec["resources"]), (&json!(0), &yaml("limits: {cpu: 1}")));
    let expected = "[
        {name: large, firstId: 100, replicas: 2, roles: [Broker], disks: 2, storage: {size: 1024Gi, className: fast, retainOnDelete: false}},
        {name: broker, firstId: 200, replicas: 2, roles: [Broker], storage: {size: 10Gi}, resources: {limits: {cpu: 2}}},
        {name: quorum, firstId: 300, replicas: 3, roles: [Controller], storage: {size: 10Gi}}]";
    assert_eq!((&spec["pools"], result.differences()), (&yaml(expected), vec![(Deletion, "name")]));
    result.assert_remark("spec.storage", "the largest size");
}

/// A template whose pods must be on other nodes than those that `selector` selects.
fn apart_from(selector: &str) -> String {
    let term = format!("{{labelSelector: {selector}, topologyKey: kubernetes.io/hostname}}");
    format!(
        "template: {{pod: {{affinity: {{podAntiAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: [{term}]}}}}}}}}"
    )
}

fn anti_affinity(placement: &Value) -> &Value {
    &placement["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"]
}

fn one_of(key: &str, values: &str) -> String {
    format!("{{matchExpressions: [{{key: {key}, operator: In, values: [{values}]}}]}}")
}

const ALL_NODES: &str = "{matchLabels: {app.kubernetes.io/name: millrace, app.kubernetes.io/instance: new}}";

fn renamed(text: &str) -> Conversion {
    let options = Options { names: [("main".to_owned(), "new".to_owned())].into(), ..Options::default() };
    let result = convert(&manifests::parse("test", text).unwrap(), &options);
    assert!(result.remarks.iter().all(|(severity, _)| *severity == Severity::Note), "{:#?}", result.remarks);
    result
}

#[test]
fn brokers_that_strimzi_keeps_apart_stay_apart() {
    let by_name = "{matchLabels: {app.kubernetes.io/name: kafka}}";
    let result = converted(&kafka(PLAIN, &apart_from(by_name)));
    assert_eq!(anti_affinity(&result.spec(0)["podTemplate"]), &yaml(&by_name.replace("kafka", "millrace")));
    result.assert_remark("template: affinity", "becomes");

    let of_database = "{matchLabels: {app.kubernetes.io/name: postgres}}";
    for (selector, expected) in [
        ("{matchLabels: {strimzi.io/cluster: main}}", ALL_NODES),
        ("{matchLabels: {app.kubernetes.io/instance: main}}", ALL_NODES),
        ("{matchLabels: {app.kubernetes.io/part-of: strimzi-main, strimzi.io/kind: Kafka}}", ALL_NODES),
        (&one_of("strimzi.io/name", "main-kafka, main-zookeeper"), ALL_NODES),
        ("{matchLabels: {of-resource: a}}", ALL_NODES),
        ("{matchLabels: {of-template: b}}", "{matchLabels: {of-template: b}}"),
        (of_database, of_database),
    ] {
        let template = apart_from(selector).replace("pod: {", "pod: {metadata: {labels: {of-template: b}}, ");
        let result = renamed(&kafka(PLAIN, &template).replacen("labels: {", "labels: {of-resource: a, ", 1));
        assert_eq!(anti_affinity(&result.spec(0)["podTemplate"]), &yaml(expected), "{selector}");
    }
}

#[test]
fn the_selectors_of_pools_select_the_same_pools() {
    let pool = |name: &str, role: &str, template: &str| {
        member("KafkaNodePool", name, &format!("replicas: 3, roles: [{role}], storage: {DISK}, {template}"))
    };
    let spread = "template: {pod: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule,
        labelSelector: {matchLabels: {strimzi.io/broker-role: 'true'}}}]}}";
    let text = [
        member("Kafka", "main", &format!("kafka: {{listeners: [{PLAIN}]}}")),
        pool("first", "broker", spread),
        pool("second", "broker", spread),
        pool("quorum", "controller", &apart_from("{matchLabels: {strimzi.io/pool-name: quorum}}")),
    ]
    .concat();
    converted(&text);

    let result = renamed(&text);

    let with_quorum = |operator: &str| {
        let mut selector = yaml(ALL_NODES);
        selector["matchExpressions"] =
            json!([{ "key": "millrace.dev/pool", "operator": operator, "values": ["quorum"] }]);
        selector
    };
    let spec = result.spec(0);
    assert_eq!(spec["podTemplate"]["topologySpreadConstraints"][0]["labelSelector"], with_quorum("NotIn"));
    assert_eq!(anti_affinity(&spec["pools"][1]), &with_quorum("In"));
}

#[test]
fn peers_admit_the_new_pods_and_the_clients_that_strimzi_still_runs() {
    let peers = "[{podSelector: {matchLabels: {strimzi.io/kind: KafkaConnect}}}, {podSelector: {matchLabels: {strimzi.io/cluster: main}}}";
    let result = renamed(&kafka(&PLAIN.replace('}', &format!(", networkPolicyPeers: {peers}]}}")), ""));
    assert_eq!(
        result.spec(0)["networkPolicy"]["clients"],
        yaml(&format!("{peers}, {{podSelector: {ALL_NODES}}}]"))
    );
}

#[test]
fn a_selector_that_cannot_be_translated_is_an_error() {
    let variable =
        "{name: POOL, valueFrom: {fieldRef: {fieldPath: \"metadata.labels['strimzi.io/pool-name']\"}}}";
    for (template, cause) in [
        (apart_from("{matchLabels: {strimzi.io/name: main-zookeeper}}"), "other pods"),
        (apart_from("{matchLabels: {app.kubernetes.io/name: zookeeper}}"), "other pods"),
        (apart_from("{matchLabels: {strimzi.io/cluster: other}}"), "other pods"),
        (apart_from(&one_of("app.kubernetes.io/name", "kafka, postgres")), "other pods"),
        (apart_from(&one_of("app.kubernetes.io/name", "kafka").replace("In", "NotIn")), "other pods"),
        (apart_from("{}, matchLabelKeys: [strimzi.io/pool-name]"), "matchLabelKeys"),
        (format!("template: {{kafkaContainer: {{env: [{variable}]}}}}"), "remove the variable"),
    ] {
        let remarks = unchecked(&kafka(PLAIN, &template)).remarks;
        let is_refusal =
            |(severity, finding): &Remark| *severity == Severity::Error && finding.message.contains(cause);
        assert!(remarks.iter().any(is_refusal), "{template}: {remarks:#?}");
    }
}

#[test]
fn a_takeover_keeps_the_listeners_and_rights_and_is_not_paused() {
    let take_over = |listener: &str| {
        let more = "authorization: {type: simple, superUsers: [admin]}, config: {allow.everyone.if.no.acl.found: true}";
        let text = kafka(listener, more)
            .replace("labels:", "annotations: {strimzi.io/pause-reconciliation: 'true'}, labels:");
        let options = Options {
            names: [("main".to_owned(), "new".to_owned())].into(),
            is_takeover: true,
            ..Options::default()
        };
        convert(&manifests::parse("test", &text).unwrap(), &options)
    };
    let result = take_over("{name: tls, port: 9093, type: internal, tls: true}");
    assert_eq!(
        (Checker::new().unwrap().check(&result.manifests, &[]), result.differences()),
        (vec![], vec![])
    );
    let expected = "{strimzi: main, step: Check, listeners: [{name: tls, port: 9093, tls: true}],
        authorization: {superUsers: [admin], allowEveryoneIfNoAclFound: true}}";
    assert_eq!(
        (&result.spec(0)["migration"], &result.manifests[0].value["metadata"]),
        (&yaml(expected), &yaml("name: new"))
    );
    assert_eq!(result.spec(0)["config"], yaml("{default.replication.factor: 1, min.insync.replicas: 1}"));
    take_over("{name: out, port: 9094, type: route, tls: true}").assert_remark("spec.kafka", "cannot serve");
}

#[test]
fn a_takeover_reports_what_would_block_the_operator() {
    let errors = |text: String| {
        let options = Options { is_takeover: true, ..Options::default() };
        let remarks = convert(&manifests::parse("test", &text).unwrap(), &options).remarks.into_iter();
        String::from_iter(
            remarks.filter(|(severity, _)| *severity == Severity::Error).map(|(_, finding)| finding.message),
        )
    };
    let with_zookeeper =
        kafka(PLAIN, "version: 4.1.0").replace("spec: {", "spec: {zookeeper: {replicas: 3}, ");
    assert_eq!(errors(with_zookeeper.clone() + "status: {kafkaMetadataState: KRaft}"), "");
    for (text, expected) in [
        (with_zookeeper, "uses ZooKeeper"),
        (kafka(PLAIN, "version: 4.0.1"), "Kafka 4.1 or later"),
        (kafka(PLAIN, "") + "status: {kafkaVersion: 4.0.0}", "Kafka 4.1 or later"),
        (kafka(PLAIN, "version: 4.3.1, metadataVersion: 3.8-IV0"), "raise spec.kafka.metadataVersion"),
        (kafka(PLAIN, "config: {delegation.token.secret.key: s3cret}"), "delegation tokens"),
    ] {
        let found = errors(text);
        assert!(found.contains(expected) && !found.contains("s3cret"), "{expected}: {found}");
    }
}

#[test]
fn no_listener_admits_more_clients_unnoticed() {
    let peers = "networkPolicyPeers: [{podSelector: {matchLabels: {app: a}}}]";
    let scram = "authentication: {type: scram-sha-512}";
    let new_ca = (Logins, "clusterCa");
    for (fields, expected) in [
        (format!("type: internal, tls: false, {peers}"), vec![]),
        (format!("type: internal, tls: true, {scram}"), vec![new_ca]),
        (
            format!("type: internal, tls: true, {scram}, {peers}"),
            vec![(Network, "networkPolicyPeers"), new_ca],
        ),
        (format!("type: internal, tls: false, {scram}"), vec![(Logins, "authentication"), new_ca]),
        ("type: internal, tls: true".to_owned(), vec![(Logins, "authentication"), new_ca]),
        (
            "type: loadbalancer, tls: false, authentication: {type: oauth}".to_owned(),
            vec![(Logins, "authentication"), new_ca],
        ),
        (
            "type: loadbalancer, tls: false, configuration: {class: internal}".to_owned(),
            vec![(Network, "class")],
        ),
        ("type: nodeport, tls: false".to_owned(), vec![(Network, "0")]),
        (format!("type: ingress, tls: true, {scram}"), vec![(Network, "0")]),
    ] {
        let result = converted(&kafka(&format!("{{name: one, port: 9094, {fields}}}"), ""));
        assert_eq!(result.differences(), expected, "{fields}");
        // Port 9092 is open only if Strimzi has such a listener.
        let spec = result.spec(0);
        let is_open = spec["security"]["plaintext"] != false && spec["networkPolicy"]["clients"] != json!([]);
        assert_eq!(is_open, fields == format!("type: internal, tls: false, {peers}"), "{fields}: {spec}");
    }
}

#[test]
fn the_settings_of_single_brokers_become_patterns() {
    let broker = |id: u16| {
        format!("{{broker: {id}, advertisedHost: b{id}.k0.example.com, nodePort: {}}}", 30_001 + id)
    };
    let listener = format!(
        "{{name: kafka, port: 9093, type: nodeport, tls: true, authentication: {{type: tls}}, configuration: {{
            bootstrap: {{nodePort: 30000, alternativeNames: [k0.example.com]}}, brokers: [{}, {}, {}]}}}}",
        broker(1),
        broker(0),
        broker(2)
    );
    let result = converted(&kafka(&listener, "authorization: {type: simple}"));
    let expected = "[{name: ext-kafka, port: 9200, type: NodePort, login: Certificate, advertisedHost: 'b{broker}.k0.example.com',
        nodePort: 30001, bootstrap: {nodePort: 30000}}]";
    assert_eq!(result.spec(0)["listeners"], yaml(expected));
    let expected = "{anonymous: None, plaintext: false, serviceAccountTokens: false, alternativeNames: [k0.example.com]}";
    assert_eq!(
        (&result.spec(0)["security"], result.differences()),
        (&yaml(expected), vec![(Logins, "clusterCa")])
    );
    let gaps = converted(&kafka(&listener.replace("30003", "30005"), ""));
    assert!(gaps.differences().contains(&(Network, "nodePort")), "{:#?}", gaps.remarks);
}

#[test]
fn listeners_in_the_old_form_are_converted() {
    let listeners = "{plain: {}, external: {type: loadbalancer, tls: false, overrides: {bootstrap: {dnsAnnotations: {a: b}}}}}";
    let spec = format!(
        "zookeeper: {{replicas: 3}}, kafka: {{replicas: 1, storage: {{type: ephemeral}}, listeners: {listeners}}}"
    );
    let result = converted(&member("Kafka", "main", &spec).replace("io/v1", "io/v1beta1"));
    let expected = "[{name: external, port: 9094, type: LoadBalancer, insecure: true, bootstrap: {annotations: {a: b}}}]";
    assert_eq!((&result.spec(0)["listeners"], result.differences()), (&yaml(expected), vec![]));
    assert!(result.spec(0)["storage"].is_null());
    result.assert_remark("spec.zookeeper", "ZooKeeper");
}

#[test]
fn topics_outlive_their_resources() {
    let config = "config: {cleanup.policy: [compact, delete], retention.ms: a week}";
    let unmanaged = member("KafkaTopic", "old", "")
        .replace("labels:", "annotations: {strimzi.io/managed: 'false'}, labels:");
    let result = converted(
        &[
            member(
                "KafkaTopic",
                "orders",
                &format!("topicName: Orders, partitions: 4, replicas: 3, {config}"),
            ),
            member("KafkaTopic", "consumer-offsets", "topicName: __consumer_offsets"),
            unmanaged,
        ]
        .concat(),
    );
    let expected = "{clusterRef: {name: main}, topicName: Orders, partitions: 4, replicationFactor: 3,
        config: {cleanup.policy: 'compact,delete'}}";
    assert_eq!((result.spec(0), result.differences()), (&yaml(expected), vec![(Deletion, "ms")]));
    assert_eq!(
        result.manifests[1].value["metadata"],
        yaml("{name: old, annotations: {millrace.dev/pause: 'true'}}")
    );
}

#[test]
fn users_keep_their_secrets_and_rights() {
    let password =
        "authentication: {type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: vault, key: k}}}}";
    let acls = "[{resource: {type: topic, name: a, patternType: prefix}, operation: Read, host: '*'},
        {resource: {type: group, name: g}, operations: [Write, Create]},
        {resource: {type: cluster}, operations: [Alter], type: deny, host: 192.0.2.1},
        {resource: {type: topic, name: 'b*'}, operations: [Read]}]";
    let users = [
        member("KafkaUser", "app", &format!("{password}, authorization: {{type: simple, acls: {acls}}}, quotas: {{producerByteRate: 1024}}")),
        member("KafkaUser", "admin", "authentication: {type: scram-sha-512}"),
    ]
    .concat();
    let cluster = |more: &str| {
        kafka(PLAIN, more).replace("spec: {", "spec: {entityOperator: {userOperator: {secretPrefix: s-}}, ")
    };
    let result = converted(&format!(
        "{users}{}",
        cluster("authorization: {type: simple, superUsers: [admin, CN=app]}")
    ));
    let expected = "{clusterRef: {name: main}, secretName: s-app, passwordFrom: {name: vault, key: k},
        quotas: {produceBytesPerSecond: 1024}, acls: [{resource: Topic, prefix: a, operations: [Read]},
        {resource: Group, name: g, operations: [Describe]}, {resource: Cluster, operations: [Alter], deny: true, host: 192.0.2.1}]}";
    assert_eq!(
        (result.spec(0), result.differences()),
        (&yaml(expected), vec![(Permissions, "3"), (Permissions, "1")])
    );
    assert_eq!(
        result.spec(2)["security"],
        yaml("{anonymous: None, plaintext: true, serviceAccountTokens: false}")
    );

    let rules = |result: &Conversion| result.spec(1)["acls"].as_array().map(Vec::len);
    assert_eq!(rules(&result), Some(4), "a super user");
    assert_eq!(rules(&converted(&format!("{users}{}", cluster("")))), Some(4), "nothing is authorized");
    assert_eq!(rules(&converted(&format!("{users}{}", cluster("authorization: {type: simple}")))), None);
    let alone = converted(&users);
    assert_eq!((rules(&alone), alone.differences().pop()), (None, Some((Permissions, "authorization"))));
}

#[test]
fn input_that_cannot_be_converted_is_an_error() {
    let topic = member("KafkaTopic", "a", "");
    let in_namespace =
        |name: &str| kafka(PLAIN, "").replace("labels:", &format!("namespace: {name}, labels:"));
    let denial = "{resource: {type: cluster}, type: deny, operations: [All], host: 192.0.2.0/24}";
    for (text, cause) in [
        (topic.repeat(2), "twice"),
        ([in_namespace("dev"), in_namespace("prod"), topic.clone()].concat(), "several Kafkas"),
        (member("KafkaUser", "a", &format!("authorization: {{acls: [{denial}]}}")), "not an IP address"),
        (topic.replace("io/v1", "io/v2"), "unknown version"),
        (topic.replace("strimzi.io/cluster", "other"), "label"),
        (member("KafkaNodePool", "a", "replicas: 1"), "not in the input"),
        (kafka(PLAIN, "").replace("replicas: 3,", ""), "KafkaNodePools"),
        (kafka(&PLAIN.replace("false", "'true'"), ""), "true or false"),
        (kafka(PLAIN, "").replace("10Gi", "large"), "a size"),
        (
            member("KafkaUser", "a", "authorization: {acls: [{resource: {type: cluster}, type: Deny}]}"),
            "not valid",
        ),
    ] {
        let remarks = unchecked(&text).remarks;
        assert!(
            remarks.iter().any(|it| it.0 == Severity::Error && it.1.message.contains(cause)),
            "{remarks:#?}"
        );
    }
}

#[test]
fn kubectl_reads_the_values_that_were_written() {
    for text in ["plain", "no", "on", "0777", "1_000", "1:30"] {
        let resource = json!({ "metadata": { "name": text } });
        assert_eq!(manifests::parse("", &to_yaml(&resource).repeat(2)).unwrap()[1].value, resource);
    }
}

#[test]
fn a_resource_from_kubernetes_loses_the_labels_by_which_tools_prune() {
    let labels = |more: &str| {
        let labels = format!("{more} labels: {{team: a, app.kubernetes.io/instance: b,");
        converted(&member("KafkaTopic", "a", "").replace("labels: {", &labels)).manifests[0].value["metadata"]
            ["labels"]
            .take()
    };
    assert_eq!(
        [labels(""), labels("uid: abc,")],
        [yaml("{team: a, app.kubernetes.io/instance: b}"), yaml("team: a")]
    );
}
