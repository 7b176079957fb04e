//! Properties of the generated CustomResourceDefinitions.

use std::path::Path;

use super::*;

fn schemas() -> Vec<(String, Value)> {
    let crds = all().unwrap();
    crds.iter()
        .map(|crd| {
            let json = serde_json::to_value(crd).unwrap();
            let kind = crd.spec.names.kind.clone();
            (kind, json["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone())
        })
        .collect()
}

/// Calls `visit` with the path and schema of every property at any depth.
fn every_property(schema: &Value, path: &str, visit: &mut impl FnMut(&str, &Value)) {
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        visit(&path, property);
        every_property(property, &path, visit);
    }
    if schema["items"].is_object() {
        every_property(&schema["items"], &format!("{path}[]"), visit);
    }
}

#[test]
fn the_committed_yaml_is_current() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    for crd in all().unwrap() {
        for directory in [here.to_owned(), here.join("../charts/millrace/crds")] {
            let path = directory.join(format!("{}.yaml", crd.spec.names.plural));
            let committed = std::fs::read_to_string(&path).unwrap_or_default();
            assert!(
                committed == to_yaml(&crd).unwrap(),
                "{} is out of date: run `cargo run -p millrace-crds --example generate`",
                path.display()
            );
        }
    }
}

#[test]
fn every_field_is_documented() {
    for (kind, schema) in schemas() {
        assert!(schema["description"].as_str().is_some_and(|text| text.len() > 40), "{kind}");
        every_property(&schema, &kind, &mut |path, property| {
            let parts: Vec<&str> = path.split('.').collect();
            // Kubernetes documents these.
            if ["apiVersion", "kind", "metadata"].contains(&parts[1]) {
                return;
            }
            let text = property["description"].as_str().unwrap_or_default();
            assert!(text.ends_with('.') || text.ends_with(')'), "{path} needs a sentence, has {text:?}");
            assert!(!text.contains("[`") && !text.contains('\n'), "{path}: {text:?}");
        });
    }
}

#[test]
fn only_configs_are_nullable() {
    let mut nullable = Vec::new();
    for (kind, schema) in schemas() {
        every_property(&schema, &kind, &mut |path, property| {
            if property["nullable"] == true || property["additionalProperties"]["nullable"] == true {
                nullable.push(path.to_owned());
            }
        });
    }
    assert_eq!(nullable, ["Topic.spec.config", "ConsumerGroup.spec.config"]);
}

#[test]
fn only_the_status_the_cluster_and_replicas_have_defaults_and_no_field_is_empty() {
    for crd in all().unwrap() {
        let yaml = to_yaml(&crd).unwrap();
        let defaults: Vec<&str> =
            yaml.split(" default:\n").skip(1).filter_map(|rest| rest.trim_start().lines().next()).collect();
        let expected: &[&str] = match crd.spec.names.kind.as_str() {
            "BrokerCluster" => &["observedGeneration: -1"],
            _ => &["name: main", "observedGeneration: -1"],
        };
        assert_eq!(defaults, expected, "{}", crd.spec.names.kind);
        let scalars = yaml.lines().filter(|line| line.trim_start().starts_with("default: ")).count();
        assert_eq!(scalars, usize::from(crd.spec.names.kind == "BrokerCluster"), "{}", crd.spec.names.kind);
        for useless in [": []", ": null", ": ''", "title:"] {
            assert!(!yaml.contains(useless), "{} has {useless:?}", crd.spec.names.kind);
        }
        let empty: Vec<&str> = yaml.lines().filter(|line| line.ends_with(": {}")).map(str::trim).collect();
        assert_eq!(empty, ["status: {}"], "only the subresource");
    }
}

/// Kubernetes rejects rules for values without a limit, because it cannot estimate their cost.
#[test]
fn values_with_rules_have_limits() {
    for (kind, schema) in schemas() {
        every_property(&schema, &kind, &mut |path, property| {
            let bounded = match property["type"].as_str() {
                Some("array") => property["maxItems"].is_u64() || path.contains(".status."),
                Some("object") if property["additionalProperties"].is_object() => {
                    property["maxProperties"].is_u64()
                }
                Some("string") => {
                    let ruled = property["x-kubernetes-validations"].is_array();
                    !ruled || property["maxLength"].is_u64() || property["enum"].is_array()
                }
                _ => true,
            };
            assert!(bounded, "{path} has no limit");
        });
    }
}

#[test]
fn all_kinds_have_a_category_and_short_names() {
    let names: Vec<(String, Vec<String>, Vec<String>)> = all()
        .unwrap()
        .into_iter()
        .map(|crd| {
            let names = crd.spec.names;
            (names.kind, names.short_names.unwrap_or_default(), names.categories.unwrap_or_default())
        })
        .collect();
    let category = || vec!["millrace".to_owned()];
    assert_eq!(
        names,
        [
            ("BrokerCluster".to_owned(), vec!["bc".to_owned()], category()),
            ("Topic".to_owned(), vec!["tp".to_owned()], category()),
            ("ConsumerGroup".to_owned(), vec!["cg".to_owned()], category()),
            ("User".to_owned(), vec!["mu".to_owned()], category()),
            ("Schema".to_owned(), Vec::new(), category()),
        ]
    );
}

#[test]
fn required_fields() {
    let mut required = Vec::new();
    for (kind, schema) in schemas() {
        every_property(&schema["properties"]["spec"], &kind, &mut |path, property| {
            let property = if property["items"].is_object() { &property["items"] } else { property };
            for name in property["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                required.push(format!("{path}.{name}"));
            }
        });
    }
    expect_test::expect![[r#"
        BrokerCluster.inherited.strimzi
        BrokerCluster.inherited.listeners.name
        BrokerCluster.inherited.listeners.port
        BrokerCluster.inherited.listeners.tls
        BrokerCluster.listeners.name
        BrokerCluster.listeners.port
        BrokerCluster.listeners.type
        BrokerCluster.listeners[].brokers.broker
        BrokerCluster.listeners[].gateway.name
        BrokerCluster.migration.strimzi
        BrokerCluster.migration.listeners.name
        BrokerCluster.migration.listeners.port
        BrokerCluster.migration.listeners.tls
        BrokerCluster.objectStorage.url
        BrokerCluster.objectStorage.restore.from
        BrokerCluster.podTemplate.env.name
        BrokerCluster.podTemplate.env[].valueFrom.configMapKeyRef.key
        BrokerCluster.podTemplate.env[].valueFrom.configMapKeyRef.name
        BrokerCluster.podTemplate.env[].valueFrom.fieldRef.fieldPath
        BrokerCluster.podTemplate.env[].valueFrom.secretKeyRef.key
        BrokerCluster.podTemplate.env[].valueFrom.secretKeyRef.name
        BrokerCluster.podTemplate.initContainers.image
        BrokerCluster.podTemplate.initContainers.name
        BrokerCluster.podTemplate.initContainers[].env.name
        BrokerCluster.podTemplate.initContainers[].env[].valueFrom.configMapKeyRef.key
        BrokerCluster.podTemplate.initContainers[].env[].valueFrom.configMapKeyRef.name
        BrokerCluster.podTemplate.initContainers[].env[].valueFrom.fieldRef.fieldPath
        BrokerCluster.podTemplate.initContainers[].env[].valueFrom.secretKeyRef.key
        BrokerCluster.podTemplate.initContainers[].env[].valueFrom.secretKeyRef.name
        BrokerCluster.podTemplate.initContainers[].envFrom[].configMapRef.name
        BrokerCluster.podTemplate.initContainers[].envFrom[].secretRef.name
        BrokerCluster.podTemplate.initContainers[].livenessProbe.exec.command
        BrokerCluster.podTemplate.initContainers[].livenessProbe.httpGet.port
        BrokerCluster.podTemplate.initContainers[].livenessProbe.tcpSocket.port
        BrokerCluster.podTemplate.initContainers[].ports.containerPort
        BrokerCluster.podTemplate.initContainers[].readinessProbe.exec.command
        BrokerCluster.podTemplate.initContainers[].readinessProbe.httpGet.port
        BrokerCluster.podTemplate.initContainers[].readinessProbe.tcpSocket.port
        BrokerCluster.podTemplate.initContainers[].startupProbe.exec.command
        BrokerCluster.podTemplate.initContainers[].startupProbe.httpGet.port
        BrokerCluster.podTemplate.initContainers[].startupProbe.tcpSocket.port
        BrokerCluster.podTemplate.initContainers[].volumeMounts.mountPath
        BrokerCluster.podTemplate.initContainers[].volumeMounts.name
        BrokerCluster.podTemplate.sidecars.image
        BrokerCluster.podTemplate.sidecars.name
        BrokerCluster.podTemplate.sidecars[].env.name
        BrokerCluster.podTemplate.sidecars[].env[].valueFrom.configMapKeyRef.key
        BrokerCluster.podTemplate.sidecars[].env[].valueFrom.configMapKeyRef.name
        BrokerCluster.podTemplate.sidecars[].env[].valueFrom.fieldRef.fieldPath
        BrokerCluster.podTemplate.sidecars[].env[].valueFrom.secretKeyRef.key
        BrokerCluster.podTemplate.sidecars[].env[].valueFrom.secretKeyRef.name
        BrokerCluster.podTemplate.sidecars[].envFrom[].configMapRef.name
        BrokerCluster.podTemplate.sidecars[].envFrom[].secretRef.name
        BrokerCluster.podTemplate.sidecars[].livenessProbe.exec.command
        BrokerCluster.podTemplate.sidecars[].livenessProbe.httpGet.port
        BrokerCluster.podTemplate.sidecars[].livenessProbe.tcpSocket.port
        BrokerCluster.podTemplate.sidecars[].ports.containerPort
        BrokerCluster.podTemplate.sidecars[].readinessProbe.exec.command
        BrokerCluster.podTemplate.sidecars[].readinessProbe.httpGet.port
        BrokerCluster.podTemplate.sidecars[].readinessProbe.tcpSocket.port
        BrokerCluster.podTemplate.sidecars[].startupProbe.exec.command
        BrokerCluster.podTemplate.sidecars[].startupProbe.httpGet.port
        BrokerCluster.podTemplate.sidecars[].startupProbe.tcpSocket.port
        BrokerCluster.podTemplate.sidecars[].volumeMounts.mountPath
        BrokerCluster.podTemplate.sidecars[].volumeMounts.name
        BrokerCluster.podTemplate.volumeMounts.mountPath
        BrokerCluster.podTemplate.volumeMounts.name
        BrokerCluster.podTemplate.volumes.name
        BrokerCluster.podTemplate.volumes[].configMap.name
        BrokerCluster.podTemplate.volumes[].configMap.items.key
        BrokerCluster.podTemplate.volumes[].configMap.items.path
        BrokerCluster.podTemplate.volumes[].persistentVolumeClaim.claimName
        BrokerCluster.podTemplate.volumes[].secret.secretName
        BrokerCluster.podTemplate.volumes[].secret.items.key
        BrokerCluster.podTemplate.volumes[].secret.items.path
        BrokerCluster.pools.firstId
        BrokerCluster.pools.name
        BrokerCluster.pools.replicas
        BrokerCluster.pools[].storage.size
        BrokerCluster.rack.topologyKey
        BrokerCluster.security.issuerRef.name
        BrokerCluster.security.users.namespace
        BrokerCluster.security.users.prefixes
        BrokerCluster.storage.size
        Topic.autoscaling.maxPartitions
        Topic.clusterRef.name
        ConsumerGroup.autoscaling.maxReplicas
        ConsumerGroup.autoscaling.targetRef
        ConsumerGroup.autoscaling.targetRef.name
        ConsumerGroup.clusterRef.name
        ConsumerGroup.offsetReset.id
        ConsumerGroup.offsetReset.to
        User.acls.operations
        User.acls.resource
        User.clusterRef.name
        User.passwordFrom.name
        Schema.clusterRef.name
        Schema.references.name
        Schema.references.subject"#]]
    .assert_eq(&required.join("\n"));
}
