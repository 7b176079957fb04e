//! What `spec.objectStorage` adds to the brokers' files and pods.

use crc_fast::CrcAlgorithm;
use millrace_crds::ObjectStorageSpec;
use serde_json::{Value, json};

use super::pod_additions::append;
use crate::model::names::{CA_VARIABLE, CA_VOLUME};

const CA_MOUNT: &str = "/var/run/secrets/millrace.dev/object-storage";
const DAY_MS: u64 = 86_400_000;

/// The configs whose change restarts the brokers.
pub(super) fn properties(spec: &ObjectStorageSpec) -> Vec<(&'static str, String)> {
    let restore = spec.restore.as_ref();
    let in_ms = |count: Option<u32>, unit_ms: u64| count.map(|it| (u64::from(it) * unit_ms).to_string());
    let all = [
        ("object.storage.url", Some(spec.url.clone())),
        ("object.storage.endpoint", spec.endpoint.clone()),
        ("object.storage.region", spec.region.clone()),
        ("object.storage.backup.enable", spec.backup.map(|is_on| is_on.to_string())),
        ("object.storage.upload.interval.ms", in_ms(spec.interval_seconds, 1000)),
        ("object.storage.restore.window.ms", in_ms(spec.restore_window_days, DAY_MS)),
        ("object.storage.restore.from", restore.map(|restore| restore.from.clone())),
        ("object.storage.restore.url", restore.and_then(|restore| restore.url.clone())),
        ("object.storage.restore.endpoint", restore.and_then(|restore| restore.endpoint.clone())),
        ("object.storage.restore.region", restore.and_then(|restore| restore.region.clone())),
        ("object.storage.restore.time", restore.and_then(|restore| restore.time.clone())),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Adds the credentials and the CA to a pod template. Only the broker, its first container, gets them.
pub(super) fn add_to_pod(template: &mut Value, spec: &ObjectStorageSpec) {
    if let Some(annotations) = &spec.service_account_annotations {
        // Webhooks give a pod its workload identity when it is created, so a change has to restart the brokers.
        let hash = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, json!(annotations).to_string().as_bytes());
        template["metadata"]["annotations"]["millrace.dev/identity-hash"] = json!(format!("{hash:016x}"));
        if annotations.contains_key("azure.workload.identity/client-id") {
            // The webhook of AKS changes only pods with this label.
            template["metadata"]["labels"]["azure.workload.identity/use"] = json!("true");
        }
    }
    let pod = &mut template["spec"];
    let credentials = spec.credentials_secret.iter().map(|name| json!({ "secretRef": { "name": name } }));
    let of_restore = spec.restore.iter().flat_map(|restore| &restore.credentials_secret);
    let of_restore = of_restore.map(|name| json!({ "prefix": "RESTORE_", "secretRef": { "name": name } }));
    append(&mut pod["containers"][0], "envFrom", credentials.chain(of_restore));
    if let Some(name) = &spec.ca_secret {
        // Only this key, because the Secret may also have the store's private key.
        let secret = json!({ "secretName": name, "items": [{ "key": "ca.crt", "path": "ca.crt" }] });
        let mount = json!({ "name": CA_VOLUME, "mountPath": CA_MOUNT, "readOnly": true });
        let variable = json!({ "name": CA_VARIABLE, "value": format!("{CA_MOUNT}/ca.crt") });
        append(pod, "volumes", std::iter::once(json!({ "name": CA_VOLUME, "secret": secret })));
        append(&mut pod["containers"][0], "volumeMounts", std::iter::once(mount));
        append(&mut pod["containers"][0], "env", std::iter::once(variable));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_identity_of_aks_labels_the_pods() {
        for (name, label) in
            [("azure.workload.identity/client-id", Some("true")), ("eks.amazonaws.com/role-arn", None)]
        {
            let service_account_annotations = Some([(name.to_owned(), "backup".to_owned())].into());
            let mut template = json!({ "spec": { "containers": [{}] } });
            add_to_pod(
                &mut template,
                &ObjectStorageSpec { service_account_annotations, ..Default::default() },
            );
            assert_eq!(template["metadata"]["labels"]["azure.workload.identity/use"].as_str(), label);
        }
    }
}
