//! Manifests with errors.

use expect_test::{Expect, expect};

use super::*;
use crate::manifests::parse;

fn check(text: &str, before: &str, expected: Expect) {
    let checker = Checker::new().unwrap();
    let findings = checker.check(&parse("m.yaml", text).unwrap(), &parse("old.yaml", before).unwrap());
    expected.assert_eq(&lines(findings));
}

fn lines(findings: Vec<Finding>) -> String {
    let line = |one: Finding| format!("{} {} {}: {}\n", one.source, one.object, one.field, one.message);
    findings.into_iter().map(line).collect()
}

fn topic(name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: millrace.dev/v1alpha1\nkind: Topic\nmetadata: {{name: {name}, namespace: shop}}\nspec: {{clusterRef: {{name: main}}, {spec}}}\n"
    )
}

fn group(spec: &str) -> String {
    format!(
        "---\napiVersion: millrace.dev/v1alpha1\nkind: ConsumerGroup\nmetadata: {{name: readers, namespace: shop}}\nspec: {{clusterRef: {{name: main}}, {spec}}}\n"
    )
}

fn cluster(spec: &str) -> String {
    unstated(&if spec.contains("storage:") { spec.to_owned() } else { format!("temporary: true, {spec}") })
}

/// A cluster with nothing but these fields.
fn unstated(spec: &str) -> String {
    format!(
        "---\napiVersion: millrace.dev/v1alpha1\nkind: BrokerCluster\nmetadata: {{name: main, namespace: shop}}\nspec: {{{spec}}}\n"
    )
}

#[test]
fn valid_manifests_and_other_kinds_are_accepted() {
    let all = [
        topic(
            "orders",
            "partitions: 4, config: {retention.ms: 1000, segment.bytes: null, preallocate: true}",
        ),
        topic("auto", "autoscaling: {maxPartitions: 8, lagPerPartition: 1000}"),
        group("maxLag: {records: 10}, offsetReset: {id: a, to: {timestamp: '2026-07-01T06:00:00Z'}}"),
        cluster(
            "storage: {size: 10Gi}, config: {log.retention.hours: 24}, resources: {requests: {cpu: 1, memory: 1Gi}}, listeners: [{name: out, type: NodePort, port: 9094, advertisedHost: localhost, nodePort: 30092, insecure: true}], podTemplate: {tolerations: [{operator: Exists}], affinity: {nodeAffinity: {}}}",
        ),
        "---\napiVersion: apps/v1\nkind: Deployment\nspec: 5\n".to_owned(),
    ];
    check(&all.concat(), "", expect![""]);
}

#[test]
fn unknown_missing_and_invalid_fields() {
    let all = [
        topic("typo", "partitons: 4"),
        topic("text", "partitions: four"),
        topic("zero", "partitions: 0"),
        topic("map", "config: {retention.ms: {a: 1}}"),
        "---\napiVersion: millrace.dev/v1alpha1\nkind: Topic\nmetadata: {name: Bare_Name}\nspec: {}\n"
            .to_owned(),
        "---\napiVersion: millrace.dev/v1\nkind: Topic\n".to_owned(),
        "---\napiVersion: millrace.dev/v1alpha1\nkind: Topik\n".to_owned(),
    ];
    check(
        &all.concat(),
        "",
        expect![[r#"
            m.yaml#1 Topic shop/typo spec: Additional properties are not allowed ('partitons' was unexpected)
            m.yaml#2 Topic shop/text spec.partitions: "four" is not of type "integer"
            m.yaml#3 Topic shop/zero spec.partitions: 0 is less than the minimum of 1
            m.yaml#4 Topic shop/map spec: config: retention.ms must be a string, a number or a boolean, not {"a":1}
            m.yaml#5 Topic Bare_Name metadata.name: "Bare_Name" does not match "^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"
            m.yaml#6 Topic apiVersion: unknown version millrace.dev/v1; use millrace.dev/v1alpha1
            m.yaml#7 Topik kind: unknown kind "Topik"; use one of BrokerCluster, ConsumerGroup, Schema, Topic, User
        "#]],
    );
}

#[test]
fn validation_rules() {
    let all = [
        topic("reserved", "topicName: __consumer_offsets"),
        topic("autoscaled", "autoscaling: {maxPartitions: 8}"),
        topic("bounds", "partitions: 9, autoscaling: {maxPartitions: 8, lagPerPartition: 1}"),
        group(
            "maxLag: {}, offsetReset: {id: a, to: {offset: 1, shiftBy: 2}}, autoscaling: {targetRef: {name: d}, minReplicas: 5, maxReplicas: 2, lagPerReplica: 1}",
        ),
        cluster(
            "replicas: 3, storage: {size: large}, config: {log.dirs: /tmp}, listeners: [{name: internal, type: NodePort, port: 9092}], podTemplate: {env: [{name: KAFKA_LISTENERS, value: x}, {name: POD_INDEX}]}",
        ),
        cluster("").replace("name: main", "name: main.v2"),
    ];
    check(
        &all.concat(),
        "",
        expect![[r#"
            m.yaml#1 Topic shop/reserved spec.topicName: this is an internal topic
            m.yaml#3 Topic shop/bounds spec.autoscaling: autoscaling.maxPartitions must not be less than partitions
            m.yaml#4 ConsumerGroup shop/readers spec.autoscaling.maxReplicas: maxReplicas must not be below minReplicas
            m.yaml#4 ConsumerGroup shop/readers spec.maxLag: at least one of records and seconds is required
            m.yaml#4 ConsumerGroup shop/readers spec.offsetReset.to: exactly one of position, timestamp, offset and shiftBy is required
            m.yaml#5 BrokerCluster shop/main spec.listeners: without spec.security, connections are neither encrypted nor authenticated, so anyone who can reach a listener can read, write and delete all topics; add security: {plaintext: false}, or set insecure: true to accept that
            m.yaml#5 BrokerCluster shop/main spec.listeners[0]: type NodePort requires advertisedHost, a name or address of the nodes that clients can reach
            m.yaml#5 BrokerCluster shop/main spec.listeners[0].name: this name is reserved
            m.yaml#5 BrokerCluster shop/main spec.listeners[0].port: ports 9091, 9092, 9093 and 9644 are already in use
            m.yaml#5 BrokerCluster shop/main spec.podTemplate.env[0].name: set broker configs in spec.config
            m.yaml#5 BrokerCluster shop/main spec.podTemplate.env[1].name: the operator sets POD_INDEX itself
            m.yaml#5 BrokerCluster shop/main spec.storage.size: the size must be a quantity such as 10Gi
            m.yaml#6 BrokerCluster shop/main.v2 : the name must consist of lower-case letters, digits and hyphens and start with a letter, as names of Services do
        "#]],
    );
}

#[test]
fn autoscaling_has_exactly_one_rule() {
    let scaled = |rule: &str| format!("autoscaling: {{targetRef: {{name: d}}, maxReplicas: 2, {rule}}}");
    for rule in ["targetSeconds: 60", "lagPerReplica: 1"] {
        check(&group(&scaled(rule)), "", expect![""]);
    }
    for rule in ["", "targetSeconds: 60, lagPerReplica: 1"] {
        let refused = expect![[r#"
            m.yaml ConsumerGroup shop/readers spec.autoscaling: exactly one of targetSeconds and lagPerReplica is required
        "#]];
        check(&group(&scaled(rule)), "", refused);
    }

    check(&group(&format!("type: Share, topics: [a], {}", scaled("targetSeconds: 60"))), "", expect![""]);
}

#[test]
fn share_groups() {
    let queue = group("type: Share, topics: [jobs], deadLetterTopic: dlq.jobs");
    check(&queue, &queue, expect![""]);
    check(&group("type: Consumer"), &group(""), expect![""]);
    let changed = expect![[r#"
        m.yaml ConsumerGroup shop/readers spec: the type of the group cannot change; create a ConsumerGroup with another id instead
    "#]];
    check(&queue, &group(""), changed);
    check(
        &group("type: Share"),
        "",
        expect![[r#"
        m.yaml ConsumerGroup shop/readers spec: type: Share needs topics
    "#]],
    );
    let configs = "share.lock.ms: 1, share.delivery.count.limit: many, share.auto.offset.reset: none, \
                   share.record.lock.duration.ms: 600000, share.isolation.level: null";
    let invalid =
        parse("m.yaml", &group(&format!("type: Share, topics: [jobs], config: {{{configs}}}"))).unwrap();
    expect![[r#"
        m.yaml ConsumerGroup shop/readers spec.config: Invalid value none for configuration share.auto.offset.reset: share.auto.offset.reset must be earliest, latest or by_duration:PnDTnHnMn.nS
        m.yaml ConsumerGroup shop/readers spec.config: share.delivery.count.limit must be a whole number, not "many"
        m.yaml ConsumerGroup shop/readers spec.config: Unknown group config name: share.lock.ms
    "#]].assert_eq(&lines(invalid_configs(&invalid)));
}

#[test]
fn duplicate_list_items() {
    let listener = "{name: out, type: LoadBalancer, port: 9094, insecure: true}";
    let all = [
        group("topics: [a, b, a]"),
        cluster(&format!(
            "podTemplate: {{env: [{{name: A}}, {{name: A, value: x}}]}}, listeners: [{listener}, {}]",
            listener.replace("9094", "9095")
        )),
    ];
    check(
        &all.concat(),
        "",
        expect![[r#"
            m.yaml#1 ConsumerGroup shop/readers spec.topics[2]: Duplicate value: "a"
            m.yaml#2 BrokerCluster shop/main spec.listeners[1]: Duplicate value: {"name":"out"}
            m.yaml#2 BrokerCluster shop/main spec.podTemplate.env[1]: Duplicate value: {"name":"A"}
        "#]],
    );
}

#[test]
fn reserved_configs() {
    check(
        &cluster("config: {log.dirs: /tmp}"),
        "",
        expect![[r#"
            m.yaml BrokerCluster shop/main spec: config: log.dirs is set by the operator
        "#]],
    );
}

#[test]
fn partitions_may_return_to_the_real_count() {
    let before = topic("orders", "partitions: 8").replacen("\nspec:", "\nstatus: {partitions: 2}\nspec:", 1);
    check(&topic("orders", "partitions: 2"), &before, expect![""]);
    check(&topic("orders", "partitions: 1, autoscaling: {maxPartitions: 8}"), &before, expect![""]);
    check(
        &topic("orders", "partitions: 1"),
        &before,
        expect![[r#"
            m.yaml Topic shop/orders spec.partitions: partitions can be added, not removed; use at least status.partitions, or create a new topic
        "#]],
    );
}

#[test]
fn rules_for_changes() {
    let before = [
        topic("orders", "partitions: 4, topicName: o"),
        group("groupId: g"),
        cluster("replicas: 3, storage: {size: 10Gi, className: fast}"),
    ];
    let after = [
        topic("orders", "partitions: 2, topicName: p").replace("main", "other"),
        group("groupId: h").replace("main", "other"),
        cluster("storage: {size: 5Gi, className: slow}"),
    ];
    check(
        &after.concat(),
        &before.concat(),
        expect![[r#"
            m.yaml#1 Topic shop/orders : the name of the topic cannot change; create a new Topic instead
            m.yaml#1 Topic shop/orders spec.clusterRef: clusterRef cannot change; create a new Topic instead
            m.yaml#1 Topic shop/orders spec.partitions: partitions can be added, not removed; use at least status.partitions, or create a new topic
            m.yaml#2 ConsumerGroup shop/readers : the id of the group cannot change; create a new ConsumerGroup instead
            m.yaml#2 ConsumerGroup shop/readers spec.clusterRef: clusterRef cannot change; create a new ConsumerGroup instead
            m.yaml#3 BrokerCluster shop/main spec.replicas: brokers can be removed only down to three, which the replicas of topics need
            m.yaml#3 BrokerCluster shop/main spec.storage.className: the StorageClass cannot change; create a new BrokerCluster instead
            m.yaml#3 BrokerCluster shop/main spec.storage.size: volumes can grow, not shrink
        "#]],
    );
    let grown = [
        topic("orders", "partitions: 8, topicName: o"),
        cluster("replicas: 5, storage: {size: 20Gi, className: fast}"),
    ];
    check(&grown.concat(), &before.concat(), expect![""]);
}

#[test]
fn the_status_of_the_current_resource_allows_to_take_a_change_back() {
    let grown =
        cluster("replicas: 3, storage: {size: 20Gi}") + "status: {joinedReplicas: 1, volumeSize: 10Gi}\n";
    check(&cluster("storage: {size: 10Gi}"), &grown, expect![""]);
}

/// The API server accepts them, and ignores the unknown field: this policy would allow all pods.
#[test]
fn unknown_fields_in_types_of_kubernetes() {
    let wrong = [
        cluster("networkPolicy: {clients: [{podSelector: {matchLabel: {team: logs}}}]}"),
        cluster("podTemplate: {tolerations: [{key: a}, {keys: b}]}").replace("main", "other"),
    ];
    check(
        &wrong.concat(),
        "",
        expect![[r#"
            m.yaml#1 BrokerCluster shop/main spec: invalid resource: unknown field `[0].podSelector.matchLabel`
            m.yaml#2 BrokerCluster shop/other spec: invalid resource: unknown field `[1].keys`
        "#]],
    );
}

#[test]
fn topic_names_that_collide() {
    let all = [topic("one", "topicName: a.b"), topic("two", "topicName: a_b"), group("groupId: a.b")];
    check(
        &all.concat(),
        "",
        expect![[r#"
            m.yaml#2 Topic shop/two spec: topic "a_b" collides with "a.b" of shop/one: they differ only in dots and underscores
        "#]],
    );
}

#[test]
fn configs_that_are_not_scalars() {
    let all = [
        topic("list", "config: {cleanup.policy: [compact, delete]}"),
        topic("map", "config: {retention.ms: {a: 1}}"),
        cluster("config: {log.cleanup.policy: [compact, delete]}"),
        cluster("config: {log.retention.hours: null}").replace("main", "other"),
    ];
    check(
        &all.concat(),
        "",
        expect![[r#"
            m.yaml#1 Topic shop/list spec: config: cleanup.policy is a list; use a string instead: "compact,delete"
            m.yaml#2 Topic shop/map spec: config: retention.ms must be a string, a number or a boolean, not {"a":1}
            m.yaml#3 BrokerCluster shop/main spec: config: log.cleanup.policy is a list; use a string instead: "compact,delete"
            m.yaml#4 BrokerCluster shop/other spec: config: log.retention.hours must be a string, a number or a boolean, not null
        "#]],
    );
}

#[test]
fn duplicate_resources_and_topics() {
    let all = [topic("one", "topicName: same"), topic("same", ""), topic("one", "partitions: 2")];
    check(
        &all.concat(),
        "",
        expect![[r#"
            m.yaml#2 Topic shop/same spec: shop/one also describes "same" of cluster shop/main
            m.yaml#3 Topic shop/one metadata.name: the resource is also defined in m.yaml#1
        "#]],
    );
}

#[test]
fn configs_that_brokers_reject() {
    let all = [
        topic("misspelled", "config: {retention.mss: 1, cleanup.policy: compress, segment.bytes: null}"),
        topic("contradiction", "config: {min.compaction.lag.ms: 10, max.compaction.lag.ms: 5}"),
        topic("valid", "config: {retention.ms: 60000, preallocate: 'TRUE'}"),
        cluster(
            "config: {log.retention.hour: 1, num.partitions: many, zookeeper.connect: a, alter.config.policy.class.name: b}",
        ),
    ];
    let findings = invalid_configs(&parse("m.yaml", &all.concat()).unwrap());
    expect![[r#"
        m.yaml#1 Topic shop/misspelled spec.config: Invalid value compress for configuration cleanup.policy: String must be one of: compact, delete
        m.yaml#1 Topic shop/misspelled spec.config: Unknown topic config name: retention.mss; did you mean retention.ms?
        m.yaml#2 Topic shop/contradiction spec.config: conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)
        m.yaml#4 BrokerCluster shop/main spec.config: Configuration alter.config.policy.class.name is not supported: it names a Java class for access control, and Millrace cannot run Java classes
        m.yaml#4 BrokerCluster shop/main spec.config: Unknown broker config name: log.retention.hour; did you mean log.retention.hours?
        m.yaml#4 BrokerCluster shop/main spec.config: Invalid value many for configuration num.partitions: Not a number of type INT
    "#]].assert_eq(&lines(findings));
}

#[test]
fn users_with_errors() {
    let user = |name: &str, spec: &str| topic(name, spec).replace("kind: Topic", "kind: User");
    let all = [
        user("valid", "consume: [{topic: a, group: b}], quotas: {produceBytesPerSecond: 10Mi}"),
        user("both", "produce: [{topic: a, topicPrefix: b}]"),
        user("star", "consume: [{topic: a, group: 'b-*'}]"),
        user("cluster", "acls: [{resource: Cluster, name: a, operations: [Describe]}]"),
        user("account", "login: ServiceAccount"),
        user("broker", "login: External, externalName: 'CN=broker-0,O=millrace'"),
        user("first", "login: ServiceAccount, serviceAccountName: app"),
        user("second", "login: ServiceAccount, serviceAccountName: app"),
        user("changed", "login: ServiceAccount, serviceAccountName: new"),
    ];
    check(
        &all.concat(),
        &user("changed", ""),
        expect![[r#"
            m.yaml#2 User shop/both spec.produce[0]: set either topic or topicPrefix
            m.yaml#3 User shop/star spec: "b-*" ends with *; use the field for a prefix without the *, or the name * for all
            m.yaml#4 User shop/cluster spec.acls[0]: set either name or prefix, and neither for resource: Cluster
            m.yaml#5 User shop/account spec: login: ServiceAccount and serviceAccountName need each other
            m.yaml#6 User shop/broker spec: externalName "CN=broker-0,O=millrace" must be the common name alone, without CN=: whole subjects are reserved for brokers and the operator
            m.yaml#9 User shop/changed spec: serviceAccountName and externalName cannot change; create a new User instead
            m.yaml#8 User shop/second spec: shop/first also describes "system:serviceaccount:shop:app" of cluster shop/main
        "#]],
    );
}

#[test]
fn mistakes_about_backups_and_the_http_api_are_named() {
    let checker = Checker::new().unwrap();
    let findings = |text: &str, before: &str| {
        lines(checker.check(&parse("m.yaml", text).unwrap(), &parse("old.yaml", before).unwrap()))
    };
    let store = |fields: &str| cluster(&format!("objectStorage: {{url: 's3://b/p', {fields}}}"));
    let elsewhere = |spec: &str| topic("t", spec).replace("{name: main}", "{name: main, namespace: infra}");
    for valid in [
        store("restore: {from: latest, time: '2027-01-05T09:00:00+01:00'}, backup: false"),
        cluster("objectStorage: {url: 'file:///backup'}, http: {}"),
        cluster("security: {plaintext: false}, http: {}"),
        topic("t", "restoreFrom: {topicName: other, time: '2027-01-05T09:00:00Z'}"),
    ] {
        assert_eq!(findings(&valid, ""), "", "{valid}");
    }
    for (invalid, expected) in [
        (cluster("objectStorage: {url: 's3://key:secret@b/p'}"), "spec.objectStorage.url"),
        (cluster("objectStorage: {url: backups}"), "spec.objectStorage.url"),
        (store("backup: false"), "the store is not used"),
        (store("caSecret: ca"), "caSecret requires an endpoint"),
        (store("restore: {time: '2027-01-05T09:00:00Z'}"), "\"from\" is a required property"),
        (store("restore: {from: latest, time: yesterday}"), "spec.objectStorage.restore.time"),
        (cluster("config: {object.storage.url: 's3://b'}"), "use spec.objectStorage"),
        (cluster("config: {http.api.listener.name: BROKERS}"), "use spec.http"),
        (
            cluster("security: {plaintext: true}, config: {HTTP_API_LISTEN: ':80'}"),
            "cannot be set together with security",
        ),
        (cluster("http: {login: Password}"), "a login needs spec.security"),
        (cluster("http: {login: None}, security: {plaintext: false}"), "needs port 9092"),
        (cluster("http: {port: 9191}"), "already in use"),
        (
            cluster("http: {}, listeners: [{name: a, type: ClusterIP, port: 8081, insecure: true}]"),
            "set http.port",
        ),
        (elsewhere("restoreFrom: {}"), "only Topics in the cluster's namespace"),
        (elsewhere("config: {object.storage.restore.from: payroll}"), "use restoreFrom"),
    ] {
        let found = findings(&invalid, "");
        assert!(found.contains(expected), "{invalid}{found}");
    }
    assert!(
        findings(&cluster("http: {}, security: {plaintext: true}"), &cluster("http: {}"))
            .contains("would require TLS")
    );
    assert_eq!(
        findings(&cluster("http: {login: None}, security: {plaintext: true}"), &cluster("http: {}")),
        ""
    );
}

#[test]
fn only_a_running_cluster_may_leave_its_storage_and_its_plaintext_port_unstated() {
    let findings = |new: &str, old: &str| {
        lines(Checker::new().unwrap().check(&parse("m", new).unwrap(), &parse("old", old).unwrap()))
    };
    let old = unstated("security: {}");
    let errors = findings(&old, "");
    assert!(
        errors.contains(millrace_crds::NEEDS_STORAGE) && errors.contains(millrace_crds::NEEDS_PLAINTEXT),
        "{errors}"
    );
    assert_eq!(findings(&unstated("security: {}, image: next"), &old), "");
    assert!(findings(&old, &unstated("")).contains(millrace_crds::NEEDS_PLAINTEXT));
    assert!(findings(&old, &unstated("security: {plaintext: false}")).contains("would open again"));
    assert_eq!(findings(&old, &unstated("security: {plaintext: true}")), "", "a rollback");
}
