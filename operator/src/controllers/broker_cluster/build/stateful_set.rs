//! The StatefulSets of the nodes. The operator itself restarts the pods (`OnDelete`).

use std::collections::BTreeMap;

use crc_fast::{CrcAlgorithm, Digest};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use millrace_crds::{PoolSpec, ResourcesSpec, Scalar};
use serde_json::{Value, json};

use super::super::ValidatedCluster;
use super::super::pools::NodeSet;
use super::properties::{Advertised, data_mount, hashed_properties};
use super::{addresses, file_name, migration, object, object_storage, pod_additions, security};
use crate::model::names::{self, BROKERS_PORT, HTTP_PORT, KAFKA_PORT, headless_service};

/// The annotation with the [`revision`].
pub(crate) const REVISION_ANNOTATION: &str = "millrace.dev/revision";
/// The annotation with the spec of a pool, which the operator needs until a removed pool is drained.
pub(crate) const POOL_ANNOTATION: &str = "millrace.dev/pool";
const CONFIG_MOUNT: &str = "/etc/millrace";
/// The user of the image.
const USER: i64 = 1000;
const GRACE_SECONDS: i64 = 60;
/// How long a broker responds after its pod was deleted. Clients may use its address for this long, because
/// CoreDNS caches it for 5 seconds. A connection to an address that does not exist would fail only after 10
/// seconds (Java) or 30 seconds (kafka-python).
const PRE_STOP_SECONDS: i64 = 6;
/// How long a broker may take until it responds. It responds before it recovers its logs.
const START_SECONDS: i32 = 3600;
/// An idle broker uses about 20 MiB, one with 10,000 partitions 80 MiB.
const DEFAULT_REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "128Mi")];

/// `pods` is the number of pods, see `plan::roll::pod_count`. `claim` is the volume claim in the existing StatefulSet, which
/// cannot change.
pub(crate) fn of_nodes(
    nodes: NodeSet<'_>,
    advertised: &Advertised,
    pods: i32,
    claim: Option<&PersistentVolumeClaim>,
) -> Value {
    let (cluster, storage) = (nodes.cluster, nodes.storage());
    let claimed_size = || claim?.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage");
    let spec = json!({
        "replicas": pods,
        "ordinals": nodes.pool.map(|pool| json!({ "start": pool.first_id })),
        "serviceName": headless_service(&cluster.key.name),
        "podManagementPolicy": "Parallel",
        "updateStrategy": { "type": "OnDelete" },
        "selector": { "matchLabels": nodes.selector() },
        "template": template(nodes, advertised),
        "volumeClaimTemplates": storage.map(|storage| Vec::from_iter(nodes.disks().map(|disk| json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": { "name": disk, "labels": nodes.labels(), "annotations": claim.and_then(|claim| claim.metadata.annotations.as_ref()) },
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": storage.class_name,
                "resources": { "requests": { "storage": claimed_size().map_or(&storage.size, |size| &size.0) } },
            },
        })))),
    });
    let mut set = object(cluster, "apps/v1", "StatefulSet", nodes.name(), json!({ "spec": spec }));
    for (label, value) in nodes.labels().into_iter().chain(addresses::labels(nodes, advertised, pods)) {
        set["metadata"]["labels"][label] = json!(value);
    }
    if let Some(pool) = nodes.pool {
        let without_nodes = json!(PoolSpec { replicas: 0, ..pool.clone() });
        set["metadata"]["annotations"][POOL_ANNOTATION] = json!(without_nodes.to_string());
    }
    set
}

/// The generation of the BrokerCluster, and a hash of the pod template. If only the hash changes, a new
/// release of the operator builds other pods. The addresses of load balancers are not included, and neither is what
/// pools change in the template.
pub(crate) fn revision(cluster: &ValidatedCluster, generation: i64) -> String {
    let template = template(cluster.main_set(), &Advertised::new()).to_string();
    format!("{generation}-{:016x}", crc_fast::checksum(CrcAlgorithm::Crc64Nvme, template.as_bytes()))
}

/// Whether two revisions have the same pod template.
pub(crate) fn has_same_template(one: &str, other: &str) -> bool {
    let template = |revision: &str| revision.split_once('-').map(|(_, template)| template.to_owned());
    template(one) == template(other)
}

pub(crate) fn has_generation(revision: &str, generation: i64) -> bool {
    revision.split_once('-').is_some_and(|(before, _)| before == generation.to_string())
}

fn template(nodes: NodeSet<'_>, advertised: &Advertised) -> Value {
    let cluster = nodes.cluster;
    let (name, pod) = (&cluster.key.name, &nodes.pod_template());
    let mut all_labels = pod.labels.clone().unwrap_or_default();
    all_labels.extend(nodes.labels());
    let mut annotations = pod.annotations.clone().unwrap_or_default();
    // A changed file restarts the brokers.
    annotations.insert("millrace.dev/config-hash".to_owned(), config_hash(nodes, advertised));
    if cluster.scrape_annotations {
        let port = HTTP_PORT.to_string();
        for (name, value) in [("scrape", "true"), ("port", port.as_str()), ("path", "/metrics")] {
            annotations.insert(format!("prometheus.io/{name}"), value.to_owned());
        }
    }
    let mut volumes = vec![json!({ "name": "config", "configMap": { "name": names::broker(name) } })];
    if cluster.storage.is_none() {
        volumes.push(json!({ "name": "data", "emptyDir": {} }));
    }
    let selector = json!({ "matchLabels": nodes.component_selector() });
    let different_nodes = json!({ "podAntiAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [{
            "weight": 100,
            "podAffinityTerm": { "topologyKey": "kubernetes.io/hostname", "labelSelector": selector },
        }],
    } });
    let different_racks = cluster.rack_key.as_ref().map(|key| {
        json!([{
            "maxSkew": 1,
            "topologyKey": key,
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": selector,
        }])
    });
    let constraints = pod.topology_spread_constraints.as_ref();
    let mut template = json!({
        "metadata": { "labels": all_labels, "annotations": annotations },
        "spec": {
            "containers": [container(nodes)],
            "volumes": volumes,
            "serviceAccountName": names::broker(name),
            "automountServiceAccountToken": false,
            // The broker would read variables such as KAFKA_PORT, which Kubernetes sets for a Service named
            // kafka.
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": grace_seconds(cluster),
            "securityContext": pod_security_context(cluster),
            "affinity": pod.affinity.as_ref().map_or(different_nodes, |affinity| json!(affinity)),
            "topologySpreadConstraints": constraints.map(|constraints| json!(constraints)).or(different_racks),
            "nodeSelector": pod.node_selector,
            "tolerations": pod.tolerations,
            "priorityClassName": pod.priority_class_name,
            "imagePullSecrets": pod.image_pull_secrets,
        },
    });
    security::add_volumes(&mut template["spec"], cluster);
    if let Some(store) = &cluster.object_storage {
        object_storage::add_to_pod(&mut template, store);
    }
    pod_additions::add(&mut template["spec"], pod);
    template
}

fn grace_seconds(cluster: &ValidatedCluster) -> i64 {
    cluster.pod.termination_grace_period_seconds.unwrap_or(GRACE_SECONDS)
}

/// A security context in the spec replaces only the user and group.
fn pod_security_context(cluster: &ValidatedCluster) -> Value {
    let mut context = match &cluster.pod.security_context {
        Some(context) => json!(context),
        None => json!({
            "runAsUser": USER,
            "runAsGroup": USER,
            "fsGroup": USER,
            "fsGroupChangePolicy": "OnRootMismatch",
        }),
    };
    context["runAsNonRoot"] = json!(true);
    if context["seccompProfile"].is_null() {
        context["seccompProfile"] = json!({ "type": "RuntimeDefault" });
    }
    context
}

fn container(nodes: NodeSet<'_>) -> Value {
    let cluster = nodes.cluster;
    let port = |name: &str, port: i32| json!({ "name": name, "containerPort": port, "protocol": "TCP" });
    let mut ports = Vec::from_iter(cluster.has_plaintext().then(|| port("kafka", KAFKA_PORT)));
    ports.push(port("metrics", HTTP_PORT));
    // Without names, which listeners of the spec may have.
    let unnamed = security::ports(cluster).into_iter().map(|(_, port)| port);
    let unnamed = unnamed.chain(cluster.open_http().map(|http| http.port)).chain(migration::ports(cluster));
    ports.extend(unnamed.map(|port| json!({ "containerPort": port, "protocol": "TCP" })));
    ports.extend(cluster.has_several_nodes().then(|| port("brokers", BROKERS_PORT)));
    ports.extend(cluster.listeners.iter().map(|listener| port(&listener.name, listener.port)));
    let probe = |path: &str, period: i32, failures: i32| {
        json!({
            "httpGet": { "path": path, "port": HTTP_PORT },
            "timeoutSeconds": 5,
            "periodSeconds": period,
            "failureThreshold": failures,
        })
    };
    let disks = nodes.disks().map(|disk| json!({ "name": disk, "mountPath": data_mount(&disk) }));
    let config = json!({ "name": "config", "mountPath": CONFIG_MOUNT, "readOnly": true });
    json!({
        "name": "broker",
        "image": cluster.image,
        "imagePullPolicy": cluster.pod.image_pull_policy,
        "args": [
            "serve",
            format!("{CONFIG_MOUNT}/{}", file_name("$(POD_INDEX)")),
            "--log-format",
            "json",
        ],
        "env": environment(cluster),
        "ports": ports,
        "volumeMounts": Vec::from_iter(disks.chain([config])),
        "resources": resources(nodes.resources()),
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
        "lifecycle": {
            "preStop": { "sleep": { "seconds": PRE_STOP_SECONDS.min(grace_seconds(cluster) / 3) } },
        },
        "startupProbe": probe("/livez", 1, START_SECONDS),
        "livenessProbe": probe("/livez", 10, 6),
        "readinessProbe": probe("/readyz", 2, 3),
        // The status of the pod, and so that of the cluster, contains the error of a broker that does not
        // start.
        "terminationMessagePolicy": "FallbackToLogsOnError",
    })
}

fn environment(cluster: &ValidatedCluster) -> Vec<Value> {
    let from_label = |name: &str, label: &str| {
        let field = json!({ "apiVersion": "v1", "fieldPath": format!("metadata.labels['{label}']") });
        json!({ "name": name, "valueFrom": { "fieldRef": field } })
    };
    let mut variables = vec![from_label("POD_INDEX", "apps.kubernetes.io/pod-index")];
    variables.extend(cluster.rack_key.as_ref().map(|key| from_label("KAFKA_BROKER_RACK", key)));
    let own = cluster.pod.env.iter().flatten();
    variables.extend(own.map(|variable| match &variable.value_from {
        Some(source) => json!({ "name": variable.name, "valueFrom": source }),
        None => json!({ "name": variable.name, "value": variable.value }),
    }));
    variables
}

fn resources(spec: &ResourcesSpec) -> Value {
    let quantities = |amounts: &Option<BTreeMap<String, Scalar>>| -> BTreeMap<String, String> {
        amounts.iter().flatten().map(|(name, amount)| (name.clone(), amount.to_string())).collect()
    };
    let (mut requests, limits) = (quantities(&spec.requests), quantities(&spec.limits));
    for (name, amount) in DEFAULT_REQUESTS {
        // With only a limit, Kubernetes requests the limit.
        if !limits.contains_key(name) {
            requests.entry(name.to_owned()).or_insert_with(|| amount.to_owned());
        }
    }
    let not_empty = |amounts: BTreeMap<String, String>| Some(amounts).filter(|amounts| !amounts.is_empty());
    json!({ "requests": not_empty(requests), "limits": not_empty(limits) })
}

/// The hash of the configuration; a change restarts all brokers. It covers the file of the first node and the host names in the spec,
/// but not the addresses that other brokers were assigned, so that a new broker restarts nothing: see [`addresses`].
fn config_hash(nodes: NodeSet<'_>, advertised: &Advertised) -> String {
    let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
    digest.update(hashed_properties(nodes, advertised).as_bytes());
    let listeners = nodes.cluster.listeners.iter().filter(|_| nodes.are_brokers());
    for listener in listeners.filter(|listener| !addresses::is_assigned(listener)) {
        digest.update(listener.advertised_host.as_deref().unwrap_or_default().as_bytes());
    }
    format!("{:016x}", digest.finalize())
}
