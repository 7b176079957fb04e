//! Converts the nodes of a Kafka: the number, roles, storage and pod template of each KafkaNodePool.

use serde_json::{Value, json};

use super::Difference::Deletion;
use super::Severity::{self, Note};
use super::source::Source;
use crate::model::quantity::bytes;

/// For brokers whose storage has no size.
const DEFAULT_SIZE: &str = "10Gi";
/// The fields of `template.pod` that have the same name in `podTemplate`.
const POD_FIELDS: &str = "affinity tolerations topologySpreadConstraints priorityClassName securityContext imagePullSecrets \
                          terminationGracePeriodSeconds volumes";
/// The settings that our pools also have.
const OF_EACH_POOL: [&str; 4] = ["resources", "affinity", "tolerations", "topologySpreadConstraints"];

pub(super) struct Nodes<'s, 'a> {
    kafka: &'s mut Source<'a>,
    /// Each with its entry of `spec.pools`. The first one has brokers.
    pools: Vec<(&'s mut Source<'a>, Value)>,
}

fn has_role(pool: &Value, role: &str) -> bool {
    pool["roles"].as_array().is_some_and(|roles| roles.contains(&json!(role)))
}

fn count<'v>(pools: impl Iterator<Item = &'v Value>, role: &str) -> u64 {
    pools
        .filter(|pool| has_role(pool, role))
        .filter_map(|pool| pool["replicas"].as_u64())
        .fold(0, u64::saturating_add)
}

/// `keeps_name` is true if the BrokerCluster has the name of the Kafka.
fn read_pool(pool: &mut Source<'_>, keeps_name: bool) -> Value {
    let metadata = pool.resource("", Value::Null)["metadata"].take();
    for part in ["labels", "annotations"].into_iter().filter(|part| !metadata[*part].is_null()) {
        pool.note(&format!("metadata.{part}"), "the BrokerCluster has the metadata of the Kafka");
    }
    if keeps_name && metadata["name"] == "broker" {
        match pool.get("spec.storage.type").as_str() {
            Some("persistent-claim") => pool.differs(
                Deletion,
                "metadata.name",
                "Millrace's brokers can have the same names of pods and volume claims, so in the same namespace they would take \
                 Kafka's volumes; use --rename",
            ),
            _ => pool.note("metadata.name", "Millrace's pods can have the same names; use --rename to run both in one namespace"),
        }
    }
    let role = |name: &Value| ["Broker", "Controller"].into_iter().find(|role| *name == role.to_lowercase());
    let roles =
        pool.take_as("spec.roles", |roles| roles.as_array()?.iter().map(role).collect::<Option<Vec<_>>>());
    let replicas = pool.take_as("spec.replicas", Value::as_u64);
    if roles.is_none() || replicas.is_none() {
        pool.fail("spec", "a pool needs replicas, and a list of the roles broker and controller");
    }
    let (storage, disks) = storage(pool, "spec.storage");
    json!({ "name": metadata["name"], "replicas": replicas, "roles": roles, "storage": storage, "disks": (disks > 1).then_some(disks) })
}

/// One volume of a node.
#[derive(PartialEq)]
struct Disk {
    /// In bytes; 0 if it is unknown.
    size: u128,
    class: Option<String>,
    is_deleted: bool,
}

fn disk(source: &mut Source<'_>, path: &str) -> Option<Disk> {
    let field = |name: &str| format!("{path}.{name}");
    let is_persistent = match source.text(&field("type"))? {
        "persistent-claim" => true,
        "ephemeral" => false,
        _ => return None,
    };
    // They only arrange several volumes.
    for name in ["id", "kraftMetadata"] {
        source.take(&field(name));
    }
    let size = source.take_as(&field(if is_persistent { "size" } else { "sizeLimit" }), |size| {
        bytes(&size.as_str().map_or_else(|| size.to_string(), str::to_owned))
    });
    Some(Disk {
        size: size.or((!is_persistent).then_some(0))?,
        class: source.text(&field("class")).map(str::to_owned),
        is_deleted: source.take_as(&field("deleteClaim"), Value::as_bool).unwrap_or(false) || !is_persistent,
    })
}

/// The settings of the volumes, and their number.
fn storage(source: &mut Source<'_>, path: &str) -> (Value, usize) {
    let paths = match source.take_as(&format!("{path}.type"), |it| (it == "jbod").then_some(())) {
        Some(()) => source.items(&format!("{path}.volumes")),
        None => vec![path.to_owned()],
    };
    let disks = Vec::from_iter(paths.iter().filter_map(|path| disk(source, path)));
    let Some(first) = disks.first().filter(|_| disks.len() == paths.len()) else {
        source.fail(path, "each volume needs the type ephemeral, or the type persistent-claim and a size");
        return (Value::Null, 0);
    };
    let is_deleted = disks.iter().all(|disk| disk.is_deleted);
    if !is_deleted && disks.iter().any(|disk| disk.is_deleted) {
        source.differs(
            Deletion,
            path,
            "Strimzi deletes some of the volumes with the cluster, but Millrace keeps all",
        );
    } else if disks.iter().any(|disk| disk != first) {
        source.note(path, "the volumes of a node are equal, so all get the largest size and the first class");
    }
    let size = match disks.iter().map(|disk| disk.size).max().unwrap_or(0) {
        0 => DEFAULT_SIZE.to_owned(),
        size if size.is_multiple_of(1 << 30) => format!("{}Gi", size >> 30),
        size => format!("{}Mi", size.div_ceil(1 << 20)),
    };
    (
        json!({ "size": size, "className": first.class, "retainOnDelete": is_deleted.then_some(false) }),
        disks.len(),
    )
}

/// Whether a node loses its records with its pod.
fn is_ephemeral(storage: &Value) -> bool {
    storage["type"] == "ephemeral"
        || storage["volumes"].as_array().is_some_and(|all| all.iter().all(is_ephemeral))
}

impl<'s, 'a> Nodes<'s, 'a> {
    pub(super) fn read(kafka: &'s mut Source<'a>, pools: &'s mut [Source<'a>], keeps_name: bool) -> Self {
        let mut pools = Vec::from_iter(pools.iter_mut().map(|pool| {
            let converted = read_pool(pool, keeps_name);
            (pool, converted)
        }));
        pools.sort_by_key(|(_, pool)| !has_role(pool, "Broker"));
        Self { kafka, pools }
    }

    /// `replicas`, `storage` and `pools` of the spec, and the number of brokers. The first pool becomes `spec.replicas` if it can,
    /// because the ids of those brokers start at 0, unless Kafka's nodes have these ids.
    pub(super) fn into_shape(mut self, is_takeover: bool) -> (Value, u64) {
        let are_pools = !self.pools.is_empty();
        let mut pools = Vec::from_iter(self.pools.iter_mut().map(|(_, pool)| pool.take()));
        if !are_pools {
            let replicas = self.kafka.take_as("spec.kafka.replicas", Value::as_u64).unwrap_or(0);
            let (storage, disks) =
                if replicas > 0 { storage(self.kafka, "spec.kafka.storage") } else { (Value::Null, 0) };
            let (roles, disks) = (["Broker", "Controller"], (disks > 1).then_some(disks));
            pools.push(json!({ "name": "nodes", "replicas": replicas, "roles": roles, "storage": storage, "disks": disks }));
        }
        for path in ["spec.kafka.replicas", "spec.kafka.storage"] {
            if !self.kafka.take(path).is_null() && are_pools {
                self.kafka.note(path, "the pools override it");
            }
        }
        let (brokers, controllers) = (count(pools.iter(), "Broker"), count(pools.iter(), "Controller"));
        if brokers == 0 {
            self.kafka
                .fail("spec.kafka.replicas", "the input has no brokers; add the cluster's KafkaNodePools");
        }
        let dedicated = pools.iter_mut().find(|pool| !has_role(pool, "Broker"));
        if let Some(pool) = dedicated.filter(|_| brokers >= 3 && controllers < 3) {
            pool["replicas"] = json!(pool["replicas"].as_u64().unwrap_or(0) + 3 - controllers);
            self.kafka.note("spec", "the cluster gets three controllers, which three or more brokers need");
        }
        let is_single = pools.len() == 1 && brokers == 1 && pools[0]["disks"].is_null() && !is_takeover;
        let sources = self.pools.iter_mut().map(|(pool, _)| (&mut **pool, "spec.storage"));
        let mut storage = pools[0]["storage"].clone();
        for (source, path) in sources.chain((!are_pools).then_some((&mut *self.kafka, "spec.kafka.storage")))
        {
            if is_ephemeral(source.get(path)) && is_single {
                storage = Value::Null;
                source.note(
                    path,
                    "in a temporary cluster, the broker's data has no limit, and is lost with its pod",
                );
            } else if is_ephemeral(source.get(path)) {
                source.note(path, "several nodes need volumes, which are deleted with the cluster");
            }
        }
        let shares_votes =
            has_role(&pools[0], "Controller") && pools[1..].iter().any(|pool| has_role(pool, "Controller"));
        let has_main = !is_takeover && !shares_votes && pools[0]["disks"].is_null();
        let replicas = if has_main { pools.remove(0)["replicas"].take() } else { json!(0) };
        // With ZooKeeper, no pool has controllers.
        if !has_main && controllers == 0 {
            pools[0]["roles"] = json!(["Broker", "Controller"]);
        }
        let step = if pools.iter().any(|pool| pool["replicas"].as_u64() > Some(50)) { 1000 } else { 100 };
        let used = self
            .pools
            .iter()
            .filter(|_| is_takeover)
            .filter_map(|(pool, _)| pool.get("status.nodeIds").as_array());
        let first = used.flatten().filter_map(Value::as_u64).max().unwrap_or(0) / step + 1;
        (first..)
            .zip(&mut pools)
            .for_each(|(number, pool)| pool["firstId"] = json!(number.saturating_mul(step)));
        (
            json!({ "replicas": replicas, "storage": storage, "temporary": storage.is_null().then_some(true), "pools": (!pools.is_empty()).then_some(pools) }),
            brokers,
        )
    }

    /// A setting of the first pool, which inherits it from the Kafka. A pool with another value keeps it if it can.
    pub(super) fn shared(&mut self, field: &str, severity: Severity) -> Value {
        let (inherited, path) = (self.kafka.take(&format!("spec.kafka.{field}")), format!("spec.{field}"));
        let mut first = None;
        for (pool, converted) in &mut self.pools {
            let own =
                Some(pool.take(&path)).filter(|own| !own.is_null()).unwrap_or_else(|| inherited.clone());
            let (first, name) =
                (first.get_or_insert_with(|| own.clone()), field.rsplit('.').next().unwrap_or(field));
            if *first != own && OF_EACH_POOL.contains(&name) {
                // A pool without the field would inherit it.
                converted[name] =
                    if own.is_null() { if first.is_array() { json!([]) } else { json!({}) } } else { own };
            } else if *first != own {
                pool.remark(severity, &path, "all nodes get the value of the first pool with brokers");
            }
        }
        first.unwrap_or(inherited)
    }

    pub(super) fn pod_template(&mut self) -> Value {
        let mut pod = json!({});
        let same = POD_FIELDS.split_whitespace().map(|name| (name, "pod"));
        let moved = [
            ("labels", "pod.metadata"),
            ("annotations", "pod.metadata"),
            ("env", "kafkaContainer"),
            ("volumeMounts", "kafkaContainer"),
        ];
        for (name, parent) in same.chain(moved) {
            pod[name] = self.shared(&format!("template.{parent}.{name}"), Note);
        }
        let kafka = &mut *self.kafka;
        // Before Strimzi had templates.
        for name in ["affinity", "tolerations"] {
            if pod[name].is_null() {
                pod[name] = kafka.take(&format!("spec.kafka.{name}"));
            }
        }
        let mut note = |name: &str, message: &str| kafka.note(&format!("template: {name}"), message);
        if pod["securityContext"]["runAsUser"] == 0 {
            pod["securityContext"] = Value::Null;
            note("securityContext", "left out: brokers never run as root");
        }
        let mut retain = |list: &mut Value, field: &str, reason: &str, keeps: &dyn Fn(&Value) -> bool| {
            let Some(items) = list.as_array_mut() else { return };
            for item in items.extract_if(.., |item| !keeps(item)) {
                note(field, &format!("{} is left out: {reason}", item["name"]));
            }
        };
        retain(&mut pod["env"], "env", "it configures Kafka or Strimzi", &|variable| {
            let name = variable["name"].as_str().unwrap_or_default();
            !["KAFKA_", "STRIMZI_", "CLUSTER_ID", "POD_INDEX"].iter().any(|prefix| name.starts_with(prefix))
        });
        retain(&mut pod["volumes"], "volumes", "Millrace does not support its type", &|volume| {
            ["secret", "configMap", "emptyDir", "persistentVolumeClaim"]
                .iter()
                .any(|kind| !volume[*kind].is_null())
        });
        let volumes = pod["volumes"].as_array().cloned().unwrap_or_default();
        retain(&mut pod["volumeMounts"], "volumeMounts", "its volume is not converted", &|mount| {
            volumes.iter().any(|volume| volume["name"] == mount["name"])
        });
        pod
    }
}
