//! Lists the changes to the Kubernetes objects of a cluster, in the order in which they are made. Has no side effects.

use std::collections::BTreeMap;

use kube::ResourceExt;
use millrace_crds::NodeRole;
use serde_json::{Value, json};

use super::roll::{Upgrade, pod_count};
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::properties::Advertised;
use crate::controllers::broker_cluster::build::{self, addresses, stateful_set};
use crate::controllers::broker_cluster::children::{Children, claim_of};
use crate::controllers::broker_cluster::pools::{NodeSet, voter_count};
use crate::controllers::broker_cluster::security::PHASE_ANNOTATION;
use crate::model::names;
use crate::model::problem::Problem;

/// On the StatefulSets of a cluster whose consumers may read from the replica in their rack.
const RACK_READS_ANNOTATION: &str = "millrace.dev/rack-aware-reads";
const REPLICA_SELECTOR: &str = "replica.selector.class";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    ServiceAccount,
    Service,
    PodDisruptionBudget,
    NetworkPolicy,
    ConfigMap,
    StatefulSet,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// Does nothing if the object is up to date.
    Apply(Kind, Value),
    /// By name. Does nothing if the object does not exist, or belongs to another owner.
    Delete(Kind, String),
    /// With reason and note.
    Event(&'static str, String),
}

/// Rejects a new cluster whose brokers could not elect a controller with the volumes of an earlier one.
pub(crate) fn check_volumes(cluster: &ValidatedCluster, children: &Children) -> Result<(), Problem> {
    let majority = voter_count(children.brokers_with_data) / 2 + 1;
    let has_controller_pool = cluster.pools.iter().any(|pool| pool.spec.has_role(NodeRole::Controller));
    if children.stateful_set.is_some() || has_controller_pool || cluster.replicas >= majority {
        return Ok(());
    }
    let message = format!(
        "the volumes belong to a cluster of {} brokers, and a majority of its controllers must run: set replicas to at least \
         {majority}, or delete the volumes",
        children.brokers_with_data
    );
    Err(Problem::new("TooFewBrokers", message))
}

/// Whether a new release of the operator changes the pods. `has_own_image` is true if the spec names the image.
pub(crate) fn is_upgrade(
    cluster: &ValidatedCluster,
    children: &Children,
    generation: i64,
    has_own_image: bool,
) -> bool {
    let Some(image) = children.image() else { return false };
    match children.revision() {
        Some(before) if stateful_set::has_generation(before, generation) => {
            before != stateful_set::revision(cluster, generation)
        }
        // A changed spec does not wait for other clusters, but a new default image does.
        Some(_) => !has_own_image && cluster.image != *image,
        None => true,
    }
}

/// The objects that the brokers need. They come first, because the brokers' files contain the addresses of Services.
pub(crate) fn prerequisites(
    cluster: &ValidatedCluster,
    children: &Children,
    operator_namespace: &str,
    scrape_namespaces: &[String],
) -> Vec<Change> {
    let services = build::listener_services(cluster);
    let node_port = |service: &Value| service["spec"]["ports"][0]["nodePort"].as_i64();
    let wanted: BTreeMap<&str, Option<i64>> =
        services.iter().filter_map(|one| Some((one["metadata"]["name"].as_str()?, node_port(one)))).collect();
    let (mut in_the_way, mut unused) = (Vec::new(), Vec::new());
    for existing in &children.listener_services {
        let name = existing.name_any();
        let held =
            existing.spec.as_ref().and_then(|spec| spec.ports.as_ref()?.first()?.node_port).map(i64::from);
        let own = wanted.get(name.as_str());
        // A Service without a node port in the spec keeps the assigned one, which its clients use.
        let gives_up_port = own.is_none_or(|port| port.is_some() && *port != held);
        if gives_up_port && held.is_some() && wanted.values().any(|port| *port == held) {
            in_the_way.push(Change::Delete(Kind::Service, name));
        } else if own.is_none() {
            unused.push(Change::Delete(Kind::Service, name));
        }
    }
    let mut changes = vec![
        Change::Apply(Kind::ServiceAccount, build::service_account(cluster)),
        Change::Apply(Kind::Service, build::headless(cluster)),
        Change::Apply(Kind::Service, build::bootstrap(cluster)),
    ];

    // Kubernetes refuses a node port while another Service has it.
    changes.extend(in_the_way);
    changes.extend(services.into_iter().map(|service| Change::Apply(Kind::Service, service)));
    changes.extend(unused);
    changes.push(match build::network_policy(cluster, operator_namespace, scrape_namespaces) {
        Some(policy) => Change::Apply(Kind::NetworkPolicy, outlasting_pods(policy, children)),
        None => Change::Delete(Kind::NetworkPolicy, names::broker(&cluster.key.name)),
    });
    changes
}

/// Kubernetes deletes the object only after its last owner, so that it protects the pods of a deleted cluster while they stop, and
/// those of an orphaned StatefulSet.
fn outlasting_pods(mut object: Value, children: &Children) -> Value {
    let sets = children.stateful_sets();
    let sets = sets.map(|set| json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": set.name_any(), "uid": set.uid() }));
    let pods = children.pods.iter();
    let pods = pods.map(|pod| json!({ "apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid }));
    if let Some(owners) = object["metadata"]["ownerReferences"].as_array_mut() {
        owners.extend(sets.chain(pods));
    }
    object
}

/// The brokers' files and pods. Nothing changes while only an upgrade is due, and it waits for another cluster.
pub(crate) fn brokers(
    cluster: &ValidatedCluster,
    children: &Children,
    advertised: &Advertised,
    generation: i64,
    upgrade: Option<&Upgrade>,
) -> Vec<Change> {
    let is_same_spec =
        children.revision().is_none_or(|before| stateful_set::has_generation(before, generation));
    if is_same_spec && matches!(upgrade, Some(Upgrade::WaitingFor(_))) {
        return Vec::new();
    }
    let revision = stateful_set::revision(cluster, generation);
    let mut changes = vec![Change::Apply(Kind::ConfigMap, build::config_map(cluster, advertised))];
    let mut removed = Vec::new();
    for nodes in cluster.node_sets() {
        let (pods, existing) =
            (next_pod_count(nodes, children, advertised, &revision), children.stateful_set_of(nodes));
        let mut set = stateful_set::of_nodes(nodes, advertised, pods, existing.and_then(claim_of));
        if let Some(existing) = existing {
            addresses::count_changes(nodes, advertised, existing, &mut set);
        }
        set["metadata"]["annotations"][stateful_set::REVISION_ANNOTATION] = json!(revision);
        if cluster.has_tls() {
            set["metadata"]["annotations"][PHASE_ANNOTATION] = json!(cluster.phase);
        }
        changes.push(Change::Apply(Kind::StatefulSet, set));
        let stopping = pods..children.pod_count_of(nodes).unwrap_or(pods);
        removed.extend(stopping.map(|index| (nodes.first_id() + index).to_string()));
    }
    if !removed.is_empty() {
        changes.push(Change::Event("RemovingBrokers", format!("removing brokers: {}", removed.join(", "))));
    }
    changes
}

/// Adds a line to the file of each node. It restarts no node, and takes effect at the next start.
pub(super) fn add_property(changes: &mut [Change], name: &str, value: &str) {
    for change in changes {
        let Change::Apply(Kind::ConfigMap, map) = change else { continue };
        for file in map["data"].as_object_mut().into_iter().flat_map(|files| files.values_mut()) {
            *file = json!(format!("{}{name}={value}\n", file.as_str().unwrap_or_default()));
        }
    }
}

/// Lets the consumers of a new cluster read within their rack (KIP-392). Those of an older cluster, or of one that was Kafka's,
/// keep reading from the leaders.
pub(super) fn read_within_racks(changes: &mut [Change], cluster: &ValidatedCluster, children: &Children) {
    let is_on = match &children.stateful_set {
        Some(set) => set.annotations().contains_key(RACK_READS_ANNOTATION),
        None => cluster.migration.is_none(),
    };
    if !is_on {
        return;
    }
    if cluster.rack_key.is_some() && !cluster.static_configs.contains_key(REPLICA_SELECTOR) {
        add_property(changes, REPLICA_SELECTOR, "org.apache.kafka.common.replica.RackAwareReplicaSelector");
    }
    for change in changes {
        if let Change::Apply(Kind::StatefulSet, set) = change {
            set["metadata"]["annotations"][RACK_READS_ANNOTATION] = json!("true");
        }
    }
}

/// The number of pods that a StatefulSet gets now. A new pool grows from none, like any other set.
fn next_pod_count(nodes: NodeSet<'_>, children: &Children, advertised: &Advertised, revision: &str) -> i32 {
    let has_run = || nodes.ids().any(|id| children.has_data(nodes.cluster, id));
    let existing = match children.pod_count_of(nodes) {
        None if children.stateful_set.is_none() || has_run() => return nodes.replicas,
        existing => existing.unwrap_or(0),
    };
    if !children.has_template(revision) {
        existing.min(nodes.replicas)
    } else if addresses::awaited(nodes, advertised, existing).is_some() {
        existing
    } else {
        pod_count(nodes.replicas, existing, &children.pod_states())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::broker_cluster::observe::tests::cluster;
    use crate::model::resource::ObjectKey;

    const ONE: &str = "{storage: {size: 1Gi}}";
    const THREE: &str = "{replicas: 3, storage: {size: 1Gi}}";

    fn plan(spec: &str, children: &Children, generation: i64, upgrade: Option<&Upgrade>) -> Vec<Change> {
        brokers(&cluster(spec), children, &Advertised::new(), generation, upgrade)
    }

    fn replicas_in(children: &Children) -> Option<i32> {
        children.stateful_set.as_ref()?.spec.as_ref()?.replicas
    }

    /// The objects after Kubernetes has processed the changes.
    fn after(changes: &[Change]) -> Children {
        let set = changes.iter().find_map(|change| match change {
            Change::Apply(Kind::StatefulSet, set) => Some(serde_json::from_value(set.clone()).unwrap()),
            _ => None,
        });
        Children { stateful_set: set, ..Children::default() }
    }

    #[test]
    fn a_cluster_grows_after_the_template_has_changed_and_can_shrink_again() {
        let one = after(&plan(ONE, &Children::default(), 1, None));
        let prepared = after(&plan(THREE, &one, 2, None));
        let three = after(&plan(THREE, &prepared, 2, None));
        assert_eq!([&one, &prepared, &three].map(replicas_in), [Some(1), Some(1), Some(3)]);
        let back = plan(ONE, &three, 3, None);
        assert_eq!(back.last(), Some(&Change::Event("RemovingBrokers", "removing brokers: 1, 2".to_owned())));
        let spec = |children: Children| children.stateful_set.unwrap().spec;
        assert_eq!(spec(after(&back)), spec(one));
    }

    #[test]
    fn an_upgrade_waits_for_another_cluster_but_a_changed_spec_does_not() {
        let running = after(&plan(THREE, &Children::default(), 1, None));
        let upgraded = ValidatedCluster { image: "millrace:2".to_owned(), ..cluster(THREE) };
        assert!(
            !is_upgrade(&cluster(THREE), &running, 1, false) && is_upgrade(&upgraded, &running, 1, false)
        );
        assert!(!is_upgrade(&upgraded, &running, 2, true), "the spec names the image");
        assert!(!is_upgrade(&upgraded, &Children::default(), 1, false), "a new cluster");
        let waiting = Upgrade::WaitingFor(ObjectKey::new("shop", "other"));
        assert_eq!(plan(THREE, &running, 1, Some(&waiting)), []);
        assert_eq!(replicas_in(&after(&plan(THREE, &running, 2, Some(&waiting)))), Some(3));
    }

    #[test]
    fn objects_that_the_spec_does_not_have_are_deleted() {
        let service = serde_json::from_value(json!({ "metadata": { "name": "main-outside-0" } })).unwrap();
        let children = Children { listener_services: vec![service], ..Children::default() };
        let mut changes =
            prerequisites(&cluster("networkPolicy: {enabled: false}"), &children, "millrace", &[]);
        changes.retain(|change| !matches!(change, Change::Apply(..)));
        let deleted = [(Kind::Service, "main-outside-0"), (Kind::NetworkPolicy, "main-broker")];
        assert_eq!(changes, deleted.map(|(kind, name)| Change::Delete(kind, name.to_owned())));
    }

    #[test]
    fn a_service_whose_node_port_another_one_needs_is_deleted_first() {
        let with = |listeners: &[(&str, &str)]| {
            let listeners = listeners.iter().zip(9094..).map(|((name, fields), port)| {
                format!("{{name: {name}, type: NodePort, port: {port}, advertisedHost: h, insecure: true, {fields}}}")
            });
            let listeners = Vec::from_iter(listeners).join(", ");
            cluster(&format!("{{replicas: 3, storage: {{size: 1Gi}}, listeners: [{listeners}]}}"))
        };
        let services =
            build::listener_services(&with(&[("a", "nodePort: 30001, bootstrap: {nodePort: 30000}")]));
        let listener_services = serde_json::from_value(services.into()).unwrap();
        let children = Children { listener_services, ..Children::default() };
        let deleted_first = |listeners: &[(&str, &str)]| -> Vec<String> {
            let changes = prerequisites(&with(listeners), &children, "millrace", &[]).into_iter();
            let before = changes.take_while(
                |change| !matches!(change, Change::Apply(_, object) if object["spec"]["type"] == "NodePort"),
            );
            before
                .filter_map(|change| if let Change::Delete(_, name) = change { Some(name) } else { None })
                .collect()
        };
        assert_eq!(deleted_first(&[("a", "nodePort: 30002")]), ["main-a-1", "main-a-2"]);
        assert_eq!(deleted_first(&[("a", "nodePort: 30000")]), ["main-a-0", "main-a-1", "main-a-bootstrap"]);
        assert_eq!(deleted_first(&[("renamed", "nodePort: 30001")]), ["main-a-0", "main-a-1", "main-a-2"]);
        assert_eq!(deleted_first(&[("a", "nodePort: 30001")]), [""; 0]);
        assert_eq!(deleted_first(&[("a", "nodePort: 30004")]), [""; 0]);
        assert_eq!(
            deleted_first(&[("a", ""), ("b", "nodePort: 30001")]),
            [""; 0],
            "the clients of a use these ports"
        );
    }

    #[test]
    fn brokers_are_added_when_their_load_balancers_have_addresses() {
        // The StatefulSet after a reconcile, if the first `assigned` load balancers have addresses.
        let reconcile = |before: &Children, replicas: i32, assigned: i32| {
            let listener = "{name: cloud, type: LoadBalancer, port: 9094, insecure: true}";
            let cluster = cluster(&format!(
                "{{replicas: {replicas}, storage: {{size: 1Gi}}, listeners: [{listener}]}}"
            ));
            let services = (0..assigned).map(|broker| {
                let status =
                    json!({ "loadBalancer": { "ingress": [{ "ip": format!("192.0.2.{broker}") }] } });
                json!({ "metadata": { "name": format!("main-cloud-{broker}") }, "status": status })
            });
            let children = Children {
                stateful_set: before.stateful_set.clone(),
                listener_services: serde_json::from_value(services.collect()).unwrap(),
                ..Children::default()
            };
            after(&brokers(&cluster, &children, &children.advertised(&cluster, &[]), replicas.into(), None))
        };
        let template = |children: &Children| children.stateful_set.clone().unwrap().spec.unwrap().template;
        let three = reconcile(&Children::default(), 3, 3);
        let waiting = reconcile(&reconcile(&three, 5, 3), 5, 4);
        let five = reconcile(&waiting, 5, 5);
        assert_eq!([&waiting, &five].map(replicas_in), [Some(3), Some(5)]);
        assert_eq!(template(&five), template(&three), "the brokers restart");
        let without_provider = reconcile(&reconcile(&Children::default(), 3, 0), 5, 0);
        assert_eq!(replicas_in(&without_provider), Some(5));
    }

    #[test]
    fn only_new_clusters_read_within_racks() {
        let apply = |spec: &str, children: &Children| {
            let mut changes = plan(spec, children, 1, None);
            read_within_racks(&mut changes, &cluster(spec), children);
            (format!("{changes:?}").matches("RackAwareReplicaSelector").count(), after(&changes))
        };
        let (files, single) = apply(ONE, &Children::default());
        assert_eq!((files, apply(THREE, &single).0), (0, 3));
        assert_eq!(apply(THREE, &after(&plan(THREE, &Children::default(), 1, None))).0, 0);
    }

    #[test]
    fn old_volumes_need_a_majority_of_their_controllers() {
        let children = Children { brokers_with_data: 3, ..Children::default() };
        assert_eq!(check_volumes(&cluster(ONE), &children).unwrap_err().reason, "TooFewBrokers");
        assert_eq!(check_volumes(&cluster(THREE), &children), Ok(()));
    }
}
