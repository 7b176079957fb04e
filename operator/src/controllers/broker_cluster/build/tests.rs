//! Snapshots of all objects, and what changes them.

use expect_test::{ExpectFile, expect_file};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use millrace_crds::BrokerClusterSpec;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::properties::Address;
use super::stateful_set::of_nodes;
use super::*;
use crate::controllers::broker_cluster::validate::validate;
use crate::model::resource::ObjectKey;

const FULL: &str = r"
replicas: 1
image: registry.example/millrace:2
storage: {size: 10Gi, className: fast, retainOnDelete: false}
listeners:
- {name: outside, type: NodePort, port: 9094, advertisedHost: node.example, nodePort: 30092, insecure: true}
- {name: cloud, type: LoadBalancer, port: 9095, insecure: true, annotations: {example.com/kind: internal}}
config: {log.retention.ms: 60000, num.partitions: 4, log4j.path: 'C:\temp'}
resources: {requests: {cpu: 1, memory: 512Mi}, limits: {memory: 1Gi}}
rack: {topologyKey: topology.kubernetes.io/zone}
metrics: {scrapeAnnotations: true}
networkPolicy: {clients: [{namespaceSelector: {matchLabels: {team: shop}}}]}
podTemplate:
  labels: {team: shop}
  env: [{name: MILLRACE_LOG_LEVEL, value: debug}]
  tolerations: [{operator: Exists}]
  imagePullPolicy: Never
  terminationGracePeriodSeconds: 30
";

fn cluster(yaml: &str) -> ValidatedCluster {
    let spec: BrokerClusterSpec = serde_yaml::from_str(yaml).unwrap();
    let owner = OwnerReference {
        api_version: "millrace.dev/v1alpha1".into(),
        kind: "BrokerCluster".into(),
        name: "main".into(),
        uid: "8d4f2a3c".into(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    validate(ObjectKey::new("shop", "main"), owner, &spec, "millrace:1").unwrap()
}

fn addresses() -> Advertised {
    [
        (("outside".to_owned(), 0), Address { host: "node.example".into(), port: 30092 }),
        (("cloud".to_owned(), 0), Address { host: "2001:db8::1".into(), port: 9095 }),
    ]
    .into()
}

/// The YAML of an object. Its Kubernetes type has to know all fields.
fn yaml<K: DeserializeOwned + Serialize>(object: &Value) -> String {
    let typed: K = serde_json::from_value(object.clone()).unwrap();
    assert_eq!(serde_json::to_value(&typed).unwrap(), *object);
    format!("---\n{}", serde_yaml::to_string(&typed).unwrap())
}

fn check(spec: &str, advertised: &Advertised, expected: ExpectFile) {
    let cluster = &cluster(spec);
    let mut all = yaml::<ServiceAccount>(&service_account(cluster));
    all += &yaml::<ConfigMap>(&config_map(cluster, advertised));
    for service in [headless(cluster), bootstrap(cluster)].iter().chain(&listener_services(cluster)) {
        all += &yaml::<Service>(service);
    }
    all += &yaml::<PodDisruptionBudget>(&pod_disruption_budget(cluster));
    all += &yaml::<NetworkPolicy>(&network_policy(cluster, "millrace", &["monitoring".to_owned()]).unwrap());
    all += &yaml::<StatefulSet>(&of_nodes(cluster.main_set(), advertised, cluster.replicas, None));
    expected.assert_eq(&all);
}

#[test]
fn the_smallest_cluster() {
    check("{}", &Advertised::new(), expect_file!["snapshots/small.yaml"]);
}

#[test]
fn a_cluster_with_all_fields() {
    check(FULL, &addresses(), expect_file!["snapshots/full.yaml"]);
}

#[test]
fn three_brokers() {
    check("{replicas: 3, storage: {size: 1Gi}}", &Advertised::new(), expect_file!["snapshots/three.yaml"]);
}

const SECURED: &str = r"
replicas: 2
storage: {size: 1Gi}
security: {issuerRef: {name: company, kind: ClusterIssuer}}
listeners:
- {name: outside, type: NodePort, port: 9094, advertisedHost: node.example, login: Certificate, certificateSecret: public}
- {name: cloud, type: TLSRoute, port: 9095, advertisedHost: 'b{broker}.example.com', gateway: {name: edge, namespace: ingress}}
";

#[test]
fn a_secured_cluster() {
    check(SECURED, &addresses(), expect_file!["snapshots/secured.yaml"]);
    let cluster = cluster(SECURED);
    let mut hosts = Vec::from_iter(names::service_hosts(names::bootstrap_service("main"), "shop"));
    hosts.extend([cluster.host(0), "192.0.2.1".to_owned()]);
    let objects = security::certificate(&cluster, &hosts).into_iter().chain(tls_routes(&cluster));
    let all = objects.map(|object| format!("---\n{}", serde_yaml::to_string(&object).unwrap()));
    expect_file!["snapshots/optional.yaml"].assert_eq(&String::from_iter(all));
}

#[test]
fn each_phase_opens_only_what_it_must() {
    use millrace_crds::SecurityPhase::*;
    let file = |spec: &str, phase| properties(&ValidatedCluster { phase, ..cluster(spec) }, 0, &addresses());
    let spec = "{replicas: 3, storage: {size: 1Gi}, security: {plaintext: false},
                 listeners: [{name: cloud, type: LoadBalancer, port: 9095}]}";
    let lines = [AcceptingTls, ConnectingTls, RemovingUsers, RequiringTls].map(|phase| {
        let file = file(spec, phase);
        let is_shown = |line: &&str| {
            ["listener.security", "super.", "inter.broker.tls"].iter().any(|it| line.starts_with(it))
        };
        format!("{phase:?}\n  {}\n", Vec::from_iter(file.lines().filter(is_shown)).join("\n  "))
    });
    expect_test::expect![[r#"
        AcceptingTls
          listener.security.protocol.map=INTERNAL:PLAINTEXT,BROKERS:SSL,INTERNAL_OPERATOR:SSL
          super.users=User:CN=operator,O=millrace;User:ANONYMOUS
          inter.broker.tls.migration=accept
        ConnectingTls
          listener.security.protocol.map=INTERNAL:PLAINTEXT,BROKERS:SSL,INTERNAL_OPERATOR:SSL
          super.users=User:CN=operator,O=millrace
          inter.broker.tls.migration=connect
        RemovingUsers
          listener.security.protocol.map=BROKERS:SSL,INTERNAL_OPERATOR:SSL
          super.users=User:CN=operator,O=millrace
        RequiringTls
          listener.security.protocol.map=BROKERS:SSL,INTERNAL_OPERATOR:SSL,INTERNAL_PASSWORDS:SASL_SSL,INTERNAL_CERTIFICATES:SSL,CLOUD:SASL_SSL
          super.users=User:CN=operator,O=millrace
    "#]]
    .assert_eq(&lines.concat());
    assert_eq!(file(spec, Secured), file(spec, RequiringTls));
    assert_eq!(file(spec, Preparing), file("{replicas: 3, storage: {size: 1Gi}}", Preparing));
}

const SERVICES: &str = r"
replicas: 2
storage: {size: 1Gi}
listeners:
- name: cloud
  type: LoadBalancer
  port: 9094
  insecure: true
  loadBalancerSourceRanges: [192.0.2.0/24]
  annotations: {example.com/kind: internal, example.com/host: none}
  perBrokerAnnotationsTemplate: {example.com/host: 'broker-{broker}'}
  brokers: [{broker: 1, annotations: {example.com/host: second}}, {broker: 7, annotations: {a: b}}]
  bootstrap: {annotations: {example.com/host: all}}
- {name: nodes, type: NodePort, port: 9095, advertisedHost: h, nodePort: 30092, insecure: true, bootstrap: {nodePort: 30091}}
- {name: inside, type: ClusterIP, port: 9096, insecure: true}
";

#[test]
fn the_services_of_listeners() {
    let services: String = listener_services(&cluster(SERVICES)).iter().map(yaml::<Service>).collect();
    expect_file!["snapshots/listeners.yaml"].assert_eq(&services);
}

#[test]
fn settings_of_services_restart_no_broker() {
    let template = |fields: &str| {
        let listener = "name: cloud, type: LoadBalancer, port: 9094, advertisedHost: h, insecure: true";
        part(&format!("listeners: [{{{listener}, {fields}}}]"), "/spec/template")
    };
    let fields =
        "bootstrap: {}, loadBalancerSourceRanges: [10.0.0.0/8], brokers: [{broker: 0, annotations: {a: b}}]";
    assert_eq!(template(""), template(fields));
}

#[test]
fn the_longest_names_fit_into_that_of_a_bootstrap_service() {
    let name = names::listener_bootstrap_service(&"c".repeat(40), &"l".repeat(15));
    assert_eq!((name.len(), &name[55..]), (63, "l-bootst"));
}

const ADDITIONS: &str = r"
podTemplate:
  env: [{name: LEVEL, valueFrom: {secretKeyRef: {name: settings, key: level, optional: true}}}]
  volumes:
  - {name: scratch, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
  - {name: keys, secret: {secretName: keys, defaultMode: 288, optional: true, items: [{key: a, path: b}]}}
  - {name: scripts, configMap: {name: scripts, defaultMode: 365, optional: false, items: [{key: a, path: b}]}}
  - {name: backup, persistentVolumeClaim: {claimName: backup, readOnly: true}}
  volumeMounts: [{name: keys, mountPath: /mnt/key, subPath: b, readOnly: true}]
  initContainers:
  - {name: prepare, image: tools, command: [touch], args: [ready], workingDir: /tmp}
  - {name: proxy, image: proxy, restartPolicy: Always, startupProbe: {tcpSocket: {port: 8443}}}
  sidecars:
  - name: exporter
    image: exporter
    imagePullPolicy: Always
    env:
    - {name: KAFKA_SERVER, value: 'localhost:9092'}
    - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: MODE, valueFrom: {configMapKeyRef: {name: scripts, key: mode}}}
    envFrom: [{secretRef: {name: keys}, prefix: KEY_}, {configMapRef: {name: scripts, optional: true}}]
    ports: [{name: http, containerPort: 8080}, {containerPort: 8125, protocol: UDP}]
    resources: {requests: {cpu: 10m}, limits: {memory: 32Mi}}
    volumeMounts: [{name: data, mountPath: /data, readOnly: true}]
    securityContext: {runAsUser: 7, runAsGroup: 8, readOnlyRootFilesystem: false}
    livenessProbe: {exec: {command: [check]}, initialDelaySeconds: 1, periodSeconds: 2}
    readinessProbe: {httpGet: {path: /ready, port: http, scheme: HTTP}, timeoutSeconds: 3, failureThreshold: 4}
";

#[test]
fn additional_containers_and_volumes() {
    let cluster = &cluster(ADDITIONS);
    let all =
        yaml::<NetworkPolicy>(&network_policy(cluster, "millrace", &["monitoring".to_owned()]).unwrap())
            + &yaml::<StatefulSet>(&of_nodes(cluster.main_set(), &Advertised::new(), 1, None));
    expect_file!["snapshots/additions.yaml"].assert_eq(&all);
}

/// The API server removes these fields. A definition that keeps them must not help either.
#[test]
fn fields_that_give_access_to_the_node_never_reach_the_pods() {
    let template = |container: &str, mount: &str, volume: &str| {
        let mount = format!("volumeMounts: [{{name: v, mountPath: /v, {mount}}}]");
        let containers = format!("[{{name: c, image: i, {mount}, {container}}}]");
        let volumes = format!("[{{name: v, emptyDir: {{}}, {volume}}}]");
        let spec = format!(
            "podTemplate: {{sidecars: {containers}, initContainers: {containers}, volumes: {volumes}}}"
        );
        part(&spec, "/spec/template")
    };
    let privileged = "ports: [{containerPort: 80, hostPort: 80}], securityContext: \
        {privileged: true, runAsNonRoot: false, allowPrivilegeEscalation: true, capabilities: {add: [SYS_ADMIN]}}";
    assert_eq!(
        template(privileged, "mountPropagation: Bidirectional", "hostPath: {path: /mnt}"),
        template("ports: [{containerPort: 80}]", "", "")
    );
}

/// The part of the StatefulSet at this path, without known addresses.
fn part(spec: &str, path: &str) -> Value {
    let set = of_nodes(cluster(spec).main_set(), &Advertised::new(), 1, None);
    set.pointer(path).cloned().unwrap_or_default()
}

#[test]
fn only_static_configs_and_addresses_restart_brokers() {
    let template = |spec: &str| part(spec, "/spec/template");
    let before = template("config: {log.retention.ms: 1, num.partitions: 1}");
    assert_eq!(
        before,
        template("config: {log.retention.ms: 2, num.partitions: 1}\nallowedNamespaces: ['*']")
    );
    assert_ne!(before, template("config: {log.retention.ms: 1, num.partitions: 2}"));
    let balanced = "listeners: [{name: cloud, type: LoadBalancer, port: 9095, insecure: true}]";
    let with_address = of_nodes(cluster(balanced).main_set(), &addresses(), 1, None);
    assert_ne!(template(balanced), with_address["spec"]["template"]);
}

/// Only a cluster of one has another configuration: it has no listener for other brokers.
#[test]
fn a_new_broker_does_not_restart_the_others() {
    let template = |replicas: i32, node_port: &str| {
        let listener = "name: outside, type: NodePort, port: 9094, advertisedHost: a, insecure: true";
        let listeners = format!("listeners: [{{{listener}{node_port}}}]");
        let cluster = cluster(&format!("{{replicas: {replicas}, storage: {{size: 1Gi}}, {listeners}}}"));
        let address = |broker| Address { host: "a".into(), port: 30092 + broker };
        let addresses = (0..replicas).map(|broker| (("outside".to_owned(), broker), address(broker)));
        of_nodes(cluster.main_set(), &addresses.collect(), 1, None)["spec"]["template"].clone()
    };
    let fixed = ", nodePort: 30092";
    assert_eq!(template(3, fixed), template(5, fixed));
    assert_ne!(template(1, fixed), template(3, fixed));
    assert_eq!(template(3, ""), template(5, ""));
}

#[test]
fn a_new_cluster_starts_without_the_fourth_and_fifth_broker() {
    let template_and_servers = |is_created| {
        let cluster = ValidatedCluster { is_created, ..cluster("{replicas: 5, storage: {size: 1Gi}}") };
        let template = of_nodes(cluster.main_set(), &Advertised::new(), 5, None)["spec"]["template"].clone();
        let properties = properties(&cluster, 0, &Advertised::new());
        let mut lines = properties.lines();
        let servers = lines.find_map(|line| line.strip_prefix("controller.quorum.bootstrap.servers="));
        (template, servers.unwrap().split(',').count())
    };
    let (new, created) = (template_and_servers(false), template_and_servers(true));
    assert_eq!((new.1, created.1), (3, 5));
    assert_eq!(new.0, created.0, "the brokers do not restart");
}

#[test]
fn the_revision_changes_with_the_pods() {
    let revision = |spec: &str| stateful_set::revision(&cluster(spec), 3);
    let before = revision("config: {log.retention.ms: 1}");
    assert!(stateful_set::has_generation(&before, 3) && !stateful_set::has_generation(&before, 33));
    assert_eq!(before, revision("config: {log.retention.ms: 2}"));
    assert_ne!(before, revision("image: another:1"));
    assert!(stateful_set::has_same_template(&before, &before.replacen('3', "4", 1)));
    assert!(!stateful_set::has_same_template(&before, &revision("image: another:1")));
    assert_ne!(before, revision("config: {num.partitions: 2}"));
}

#[test]
fn default_requests_do_not_exceed_limits() {
    let resources = |spec: &str| part(spec, "/spec/template/spec/containers/0/resources");
    assert_eq!(resources("{}"), json!({ "requests": { "cpu": "100m", "memory": "128Mi" } }));
    assert_eq!(
        resources("resources: {requests: {cpu: 2}, limits: {memory: 64Mi}}"),
        json!({ "requests": { "cpu": "2" }, "limits": { "memory": "64Mi" } })
    );
}

#[test]
fn brokers_never_run_as_root() {
    let context = |context: &str| {
        let spec = format!("podTemplate: {{securityContext: {context}}}");
        part(&spec, "/spec/template/spec/securityContext")
    };
    assert_eq!(
        context("{}"),
        json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } })
    );
    assert_eq!(
        context("{runAsUser: 7, fsGroup: 8, runAsNonRoot: false, seccompProfile: {type: Unconfined}}"),
        json!({
            "runAsUser": 7, "fsGroup": 8, "runAsNonRoot": true, "seccompProfile": { "type": "Unconfined" },
        })
    );
}

#[test]
fn the_volume_claim_of_an_existing_stateful_set_does_not_change() {
    let cluster = cluster("storage: {size: 20Gi}");
    let claim = json!({
        "metadata": { "annotations": { "a": "b" } },
        "spec": { "resources": { "requests": { "storage": "10Gi" } } },
    });
    let claim = serde_json::from_value(claim).unwrap();
    let field = |claim, path: &str| {
        let set = of_nodes(cluster.main_set(), &Advertised::new(), 1, claim);
        set.pointer(&format!("/spec/volumeClaimTemplates/0/{path}")).cloned()
    };
    let size = "spec/resources/requests/storage";
    assert_eq!((field(Some(&claim), size), field(None, size)), (Some(json!("10Gi")), Some(json!("20Gi"))));
    assert_eq!(field(Some(&claim), "metadata/annotations"), Some(json!({ "a": "b" })));
}

#[test]
fn only_several_brokers_have_addresses_before_they_are_ready() {
    for (replicas, published) in [(1, Value::Null), (3, json!(true))] {
        let cluster = ValidatedCluster { replicas, ..cluster(FULL) };
        let services = [vec![headless(&cluster)], listener_services(&cluster)].concat();
        assert_eq!(services.len(), 1 + 2 * usize::try_from(replicas).unwrap());
        for service in services {
            assert_eq!(service["spec"]["publishNotReadyAddresses"], published, "{replicas} brokers");
        }
    }
}

#[test]
fn only_clients_may_connect_to_a_listener_of_type_cluster_ip() {
    let listeners = "listeners: [{name: own, type: ClusterIP, port: 9094, insecure: true},
        {name: cloud, type: LoadBalancer, port: 9095, insecure: true}]";
    let policy = network_policy(&cluster(listeners), "millrace", &["monitoring".to_owned()]).unwrap();
    let rules = policy["spec"]["ingress"].as_array().unwrap();
    let peers = |port: i32| &rules.iter().find(|rule| rule["ports"][0]["port"] == port).unwrap()["from"];
    assert!(peers(9092).is_array() && peers(9095).is_null());
    assert_eq!(peers(9094), peers(9092));
}

#[test]
fn internal_topics_allow_a_broker_to_restart() {
    for prefix in ["transaction.state.log.", "share.coordinator.state.topic."] {
        let settings = |spec: &str| {
            let file =
                properties(&cluster(&format!("{{storage: {{size: 1Gi}}, {spec}}}")), 0, &Advertised::new());
            let mut lines = Vec::from_iter(file.lines().filter_map(|line| line.strip_prefix(prefix)));
            lines.sort_unstable();
            lines.join(" ")
        };
        assert_eq!(settings("replicas: 2"), "min.isr=1 replication.factor=2");
        assert_eq!(settings("replicas: 5"), "min.isr=2 replication.factor=3");
        let own = |name: &str, value| settings(&format!("replicas: 5, config: {{{prefix}{name}: {value}}}"));
        assert_eq!(own("replication.factor", 2), "min.isr=1 replication.factor=2");
        assert_eq!(own("min.isr", 1), "min.isr=1 replication.factor=3");
    }
}

const STORE: &str = r"
replicas: 3
storage: {size: 1Gi}
http: {}
objectStorage:
  url: s3://backups/shop
  endpoint: https://s3.example.com
  region: eu-west-1
  credentialsSecret: keys
  caSecret: company-ca
  serviceAccountAnnotations: {eks.amazonaws.com/role-arn: backup}
  intervalSeconds: 60
  restoreWindowDays: 3650
  restore:
    from: latest
    url: s3://backups/old
    endpoint: https://far.example.com
    region: eu-north-1
    credentialsSecret: far-keys
    time: '2027-01-05T09:00:00Z'
";

#[test]
fn a_cluster_with_a_backup_and_the_http_api() {
    check(STORE, &Advertised::new(), expect_file!["snapshots/backup.yaml"]);
}

#[test]
fn a_new_identity_restarts_the_brokers_of_a_backup_but_a_new_broker_does_not() {
    let revision = |from: &str, to: &str| stateful_set::revision(&cluster(&STORE.replace(from, to)), 1);
    assert_eq!(revision("replicas: 3", "replicas: 4"), revision("replicas: 3", "replicas: 3"));
    assert_ne!(revision("arn: backup", "arn: other"), revision("replicas: 3", "replicas: 3"));
}

#[test]
fn the_http_api_is_open_only_with_its_listener_and_for_no_more_peers() {
    use millrace_crds::SecurityPhase::{RemovingUsers, Secured};
    let listener = |spec: &str, phase| {
        let cluster = ValidatedCluster { phase, ..cluster(&format!("{{security: {{}}, {spec}}}")) };
        let file = properties(&cluster, 0, &Advertised::new());
        let name = file.lines().find_map(|line| line.strip_prefix("http.api.listener.name="));
        let rules =
            network_policy(&cluster, "millrace", &["monitoring".to_owned()]).unwrap()["spec"]["ingress"]
                .as_array()
                .unwrap()
                .clone();
        let peers =
            |port: i32| rules.iter().find(|it| it["ports"][0]["port"] == port).map(|it| it["from"].clone());
        assert_eq!(peers(8081), name.and(peers(KAFKA_PORT)));
        assert_eq!(file.contains("http.api.listen=:8081\n"), name.is_some());
        assert_eq!(bootstrap(&cluster).to_string().contains("8081"), name.is_some());
        name.inspect(|name| assert!(file.contains(&format!("{name}://:")), "{file}")).map(str::to_owned)
    };
    assert_eq!(listener("http: {}", Secured).unwrap(), "INTERNAL_PASSWORDS");
    assert_eq!(listener("http: {login: Certificate}", Secured).unwrap(), "INTERNAL_CERTIFICATES");
    assert_eq!(listener("http: {login: None}", RemovingUsers).unwrap(), "INTERNAL");
    assert_eq!(listener("http: {}", RemovingUsers), None, "users from the time without security may exist");
}
