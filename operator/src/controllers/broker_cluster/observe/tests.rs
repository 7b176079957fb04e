//! Objects as the API server returns them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};

use super::*;
use crate::controllers::broker_cluster::validate::validate;
use crate::model::resource::ObjectKey;

pub(in crate::controllers::broker_cluster) fn cluster(yaml: &str) -> ValidatedCluster {
    let (key, spec) = (ObjectKey::new("shop", "main"), serde_yaml::from_str(yaml).unwrap());
    validate(key, OwnerReference::default(), &spec, "millrace:1").unwrap()
}

#[test]
fn volumes_of_removed_brokers_count_as_data() {
    let claim = |name: &str, volume: Option<&str>| {
        let claim = json!({ "metadata": { "name": name }, "spec": { "volumeName": volume } });
        serde_json::from_value(claim).unwrap()
    };
    assert_eq!(brokers_with_data(&[claim("data-main-broker-0", None)]), 0, "it has no volume");
    let claims = [claim("data-main-broker-0", Some("a")), claim("data-main-broker-2", Some("b"))];
    assert_eq!(brokers_with_data(&claims), 3);
}

fn broker(cluster_yaml: &str, mut pod: Value, second: i64) -> BrokerPod {
    pod["metadata"]["name"] = json!("main-broker-0");
    let (pod, now) = (serde_json::from_value(pod).unwrap(), Timestamp::from_second(second).unwrap());
    broker_pod(&cluster(cluster_yaml), &pod, None, now).unwrap()
}

#[test]
fn an_unscheduled_pod_is_a_problem_after_a_minute() {
    let pod = json!({ "status": { "conditions": [{
        "type": "PodScheduled",
        "status": "False",
        "lastTransitionTime": "1970-01-01T00:00:00Z",
        "message": "pod has unbound immediate PersistentVolumeClaims",
    }] } });
    assert_eq!(broker("{}", pod.clone(), 59).problem, None);
    let problem = "not scheduled: pod has unbound immediate PersistentVolumeClaims";
    assert_eq!(broker("{}", pod, 60).problem.as_deref(), Some(problem));
}

#[test]
fn a_volume_that_does_not_attach_is_a_problem_after_three_minutes() {
    let waiting = json!({ "type": "PodReadyToStartContainers", "status": "False", "lastTransitionTime": "1970-01-01T00:00:00Z" });
    let pod = json!({ "metadata": { "namespace": "shop" }, "status": { "conditions": [waiting] } });
    assert_eq!(broker("{}", pod.clone(), 179).problem, None);
    let problem = broker("{}", pod, 180).problem.unwrap();
    assert!(problem.ends_with("kubectl -n shop events --for pod/main-broker-0"), "{problem}");
}

#[test]
fn a_pod_on_a_lost_node_is_a_problem() {
    let pod = json!({
        "metadata": { "namespace": "shop", "deletionTimestamp": "1970-01-01T00:00:00Z" },
        "spec": { "containers": [], "nodeName": "node-2" },
    });
    assert_eq!(broker("{}", pod.clone(), 59).problem, None, "it may still stop");
    let problem = "the pod does not stop, because node node-2 does not respond. If the node is off for good, run \
                   kubectl -n shop delete pod main-broker-0 --force";
    assert_eq!(broker("{}", pod, 60).problem.as_deref(), Some(problem));
}

#[test]
fn the_rack_is_a_label_of_the_pod() {
    let pod = json!({
        "metadata": { "labels": { "topology.kubernetes.io/zone": "a", "example.com/row": "" } },
        "status": { "conditions": [
            { "type": "Ready", "status": "True", "lastTransitionTime": "1970-01-01T00:00:07Z" },
        ] },
    });
    let zone = broker("rack: {topologyKey: topology.kubernetes.io/zone}", pod.clone(), 0);
    assert_eq!((zone.rack.as_deref(), zone.ready_since), (Some("a"), Timestamp::from_second(7).ok()));
    assert_eq!(broker("rack: {topologyKey: example.com/row}", pod.clone(), 0).rack, None, "empty");
    assert_eq!(broker("{}", pod, 0).rack, None);
}

#[test]
fn a_container_that_exited_has_a_problem() {
    let problem = |exit: Value, resources: Value| {
        let pod = json!({
            "spec": { "containers": [{ "name": "broker", "resources": resources }] },
            "status": { "containerStatuses": [{
                "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": { "running": {} }, "lastState": { "terminated": exit },
            }] },
        });
        broker("{}", pod, 0).problem.unwrap()
    };
    let killed = json!({ "exitCode": 137, "reason": "OOMKilled", "message": "{\"level\":\"INFO\"}" });
    assert_eq!(
        problem(killed.clone(), json!({ "limits": { "memory": "64Mi" } })),
        "OOMKilled: the broker exceeded its memory limit of 64Mi (spec.resources.limits.memory)"
    );
    assert_eq!(problem(killed, json!({})), "OOMKilled: the node ran out of memory");
    let failed = json!({ "exitCode": 1, "reason": "Error", "message": "x\nlast line\n" });
    assert_eq!(problem(failed, json!({})), "exit code 1: last line");
}

#[test]
fn a_pod_is_rejected_until_one_is_created() {
    let event = |reason: &str, second: i64, note: &str| -> Event {
        let last = Timestamp::from_second(second).unwrap().to_string();
        let event = json!({
            "metadata": {}, "eventTime": null, "reason": reason, "note": note, "deprecatedLastTimestamp": last,
        });
        serde_json::from_value(event).unwrap()
    };
    let claimed = event("SuccessfulCreate", 5, "create Claim data-main-broker-0 successful");
    let rejected = event("FailedCreate", 5, "create Pod main-broker-0 failed error: exceeded quota: small");
    let other = event("Other", 9, "failed error: x");
    assert_eq!(
        last_rejection(&[claimed.clone(), rejected.clone()]).as_deref(),
        Some("exceeded quota: small")
    );
    let created = event("SuccessfulCreate", 9, "create Pod main-broker-0 successful");
    assert_eq!((last_rejection(&[rejected, created]), last_rejection(&[claimed, other])), (None, None));
}

#[test]
fn one_pod_is_rejected_although_another_is_created_later() {
    let event = |reason: &str, second: i64, pod: i32, result: &str| -> Event {
        let note = format!("create Pod main-broker-{pod} in StatefulSet main-broker {result}");
        let last = Timestamp::from_second(second).unwrap().to_string();
        let event =
            json!({ "metadata": {}, "reason": reason, "note": note, "deprecatedLastTimestamp": last });
        serde_json::from_value(event).unwrap()
    };
    let events = [
        event("FailedCreate", 5, 2, "failed error: exceeded quota"),
        event("SuccessfulCreate", 6, 1, "successful"),
    ];
    assert_eq!(first_rejection(&events, "main-broker", 3).as_deref(), Some("exceeded quota"));
    assert_eq!(first_rejection(&events, "main-broker", 2), None, "the broker was removed");
}

#[test]
fn a_deleted_claim_names_the_volume_that_it_will_release() {
    let released = |deleted: Option<&str>| {
        let claim = json!({ "metadata": { "deletionTimestamp": deleted }, "spec": { "volumeName": "pv-7" } });
        volume(&serde_json::from_value(claim).unwrap()).released_with_pod
    };
    assert_eq!((released(Some("2027-01-05T09:00:00Z")), released(None)), (Some("pv-7".to_owned()), None));
}

#[test]
fn only_the_conditions_of_an_expansion_describe_it() {
    let message = |types: &[&str]| {
        let conditions = Vec::from_iter(types.iter().map(|type_| json!({ "type": type_, "status": "True" })));
        let claim = json!({ "metadata": {}, "status": { "conditions": conditions } });
        volume(&serde_json::from_value(claim).unwrap()).message
    };
    assert_eq!(message(&["Unused"]), None);
    assert_eq!(message(&["Unused", "Resizing", "NodeResizeError"]).as_deref(), Some("NodeResizeError"));
}
