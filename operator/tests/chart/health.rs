//! The health checks in `charts/gitops`: Argo CD's in Lua 5.1, and Flux's in CEL.

use std::process::Command;

use kube::core::cel::{Validator, compile_schema};
use millrace_tests::paths;
use serde_json::{Value, json};

/// Resources in generation 2, each with its health in the words of Argo CD.
fn resources() -> Vec<(Value, &'static str)> {
    let condition = |type_: &str, status: &str, reason: &str| json!({ "type": type_, "status": status, "reason": reason, "message": "text" });
    let ready = |status: &str, reason: &str| json!({ "observedGeneration": 2, "conditions": [condition("Progressing", "False", "Settled"), condition("Ready", status, reason)] });
    let paused = [condition("Ready", "False", "Paused"), condition("Paused", "True", "Annotated")];
    let statuses = [
        (json!({ "observedGeneration": -1 }), "Progressing"),
        (json!({ "observedGeneration": 2 }), "Progressing"),
        (
            json!({ "observedGeneration": 1, "conditions": [condition("Ready", "True", "Ready")] }),
            "Progressing",
        ),
        (json!({ "observedGeneration": 2, "conditions": paused }), "Suspended"),
        (ready("True", "Ready"), "Healthy"),
        (ready("True", "NotJoined"), "Healthy"),
        (ready("Unknown", "PartitionsUnknown"), "Progressing"),
        (ready("False", "Rolling"), "Progressing"),
        (ready("False", "ClusterNotFound"), "Progressing"),
        (ready("False", "InvalidConfig"), "Degraded"),
        (ready("False", "NotEnoughReplicas"), "Degraded"),
    ];
    statuses
        .map(|(status, health)| (json!({ "metadata": { "generation": 2 }, "status": status }), health))
        .into()
}

fn read(file: &str) -> Value {
    serde_yaml::from_str(
        &std::fs::read_to_string(paths::repository().join("charts/gitops").join(file)).unwrap(),
    )
    .unwrap()
}

fn kinds() -> impl Iterator<Item = String> {
    millrace_crds::all().unwrap().into_iter().map(|crd| crd.spec.names.kind)
}

fn lua(value: &Value) -> String {
    let fields: String = match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| format!("{name} = {},", lua(value))).collect()
        }
        Value::Array(items) => items.iter().map(|item| lua(item) + ",").collect(),
        scalar => return scalar.to_string(),
    };
    format!("{{{fields}}}")
}

#[test]
fn argo_cd_knows_the_health_of_each_kind() {
    if Command::new("lua5.1").arg("-v").output().is_err() {
        return paths::missing_tool("lua5.1");
    }
    let map = read("argocd-cm.yaml");
    for kind in kinds() {
        let script =
            map["data"][format!("resource.customizations.health.millrace.dev_{kind}")].as_str().unwrap();
        for (resource, health) in resources() {
            // By default, Argo CD does not open libraries such as string.
            let program = format!(
                "local function check() {script} end print(setfenv(check, {{ipairs = ipairs, obj = {}}})().status)",
                lua(&resource)
            );
            let output = Command::new("lua5.1").args(["-e", &program]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), health, "{resource}: {output:?}");
        }
    }
}

#[test]
fn flux_knows_the_health_of_each_kind() {
    let holds = |expression: &Value, resource: &Value| {
        let passes = |rule: String| {
            let schema =
                compile_schema(&json!({ "type": "object", "x-kubernetes-validations": [{ "rule": rule }] }));
            Validator::new().validate_compiled(&schema, resource, None).is_ok()
        };
        let rule = expression.as_str().unwrap().replace("status.conditions", "self.status.conditions");
        let (is_true, is_false) = (passes(rule.clone()), passes(format!("!({rule})")));
        assert_ne!(is_true, is_false, "{rule} cannot be evaluated for {resource}");
        is_true
    };
    let checks = read("flux.yaml")["healthCheckExprs"].take();
    for kind in kinds() {
        let check = checks.as_array().unwrap().iter().find(|check| check["kind"] == kind).unwrap();
        for (resource, health) in
            resources().into_iter().filter(|it| it.0["status"]["observedGeneration"] == 2)
        {
            let found = (holds(&check["current"], &resource), holds(&check["failed"], &resource));
            assert_eq!(
                found,
                (["Healthy", "Suspended"].contains(&health), health == "Degraded"),
                "{resource}"
            );
        }
    }
}
