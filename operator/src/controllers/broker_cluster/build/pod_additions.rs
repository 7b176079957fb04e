//! The containers, volumes and mounts that `spec.podTemplate` adds to the pods of brokers.

use millrace_crds::{Container, PodTemplateSpec};
use serde_json::{Value, json};

/// Adds them to a pod's `spec`, whose first container is the broker. Without any, `spec` stays as it is, and
/// so does the revision.
pub(super) fn add(spec: &mut Value, pod: &PodTemplateSpec) {
    let mounts = pod.volume_mounts.iter().flatten().map(|mount| json!(mount));
    append(&mut spec["containers"][0], "volumeMounts", mounts);
    append(spec, "containers", pod.sidecars.iter().flatten().map(container));
    append(spec, "initContainers", pod.init_containers.iter().flatten().map(container));
    append(spec, "volumes", pod.volumes.iter().flatten().map(|volume| json!(volume)));
}

pub(super) fn append(object: &mut Value, field: &str, items: impl Iterator<Item = Value>) {
    for item in items {
        match &mut object[field] {
            Value::Array(list) => list.push(item),
            missing => *missing = json!([item]),
        }
    }
}

/// The container has as few privileges as the broker. The pod's security context forbids root.
fn container(given: &Container) -> Value {
    let mut container = json!(given);
    let context = &mut container["securityContext"];
    context["allowPrivilegeEscalation"] = json!(false);
    context["capabilities"] = json!({ "drop": ["ALL"] });
    if context["readOnlyRootFilesystem"].is_null() {
        context["readOnlyRootFilesystem"] = json!(true);
    }
    container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    container
}
