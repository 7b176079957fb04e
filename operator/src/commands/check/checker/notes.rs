//! Names the parts of manifests that are valid but have no effect.

use millrace_crds::API_VERSION;
use serde_json::Value;

use super::Finding;
use crate::manifests::Manifest;

/// Documents that are skipped, and fields without a value.
pub(crate) fn notes(manifests: &[Manifest]) -> Vec<Finding> {
    let mut notes = Vec::new();
    for manifest in manifests {
        if !manifest.is_ours() {
            notes.push(Finding::new(manifest, "", format!("skipped: {}", why_skipped(manifest))));
            continue;
        }
        let mut fields = Vec::new();
        for name in ["metadata", "spec"] {
            find_empty(&manifest.value[name], name, &mut fields);
        }
        // kubectl writes `creationTimestamp: null`.
        for field in fields.into_iter().filter(|field| field != "metadata.creationTimestamp") {
            let is_config = field.starts_with("spec.config.");
            let effect = match manifest.kind() {
                _ if !is_config => "it is ignored",
                "ConsumerGroup" => "the group keeps its value",
                _ => "the topic keeps its value",
            };
            notes.push(Finding::new(manifest, field, format!("the field is empty, so {effect}")));
        }
    }
    notes
}

fn why_skipped(manifest: &Manifest) -> String {
    let found = match manifest.api_version() {
        "" => "it has no apiVersion".to_owned(),
        version => format!("its apiVersion is {version}"),
    };
    match manifest.kind() {
        _ if manifest.value.is_array() => {
            "it is a list; separate resources with --- or use kind: List".to_owned()
        }
        "BrokerCluster" | "Topic" | "ConsumerGroup" | "User" | "Schema" => {
            format!("{found}; did you mean {API_VERSION}?")
        }
        "List" => "it has no items".to_owned(),
        _ => found,
    }
}

/// Adds the paths of all fields that are null.
fn find_empty(value: &Value, path: &str, found: &mut Vec<String>) {
    if value.is_null() {
        found.push(path.to_owned());
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        find_empty(field, &format!("{path}.{name}"), found);
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        find_empty(item, &format!("{path}[{index}]"), found);
    }
}
