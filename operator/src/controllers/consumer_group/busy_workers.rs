//! Keeps the workers of a queue that hold a job when their workload shrinks. Among ready pods, a ReplicaSet removes those with
//! the lowest deletion cost first. A StatefulSet removes those with the highest ordinals.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use millrace_client::Admin;
use millrace_crds::ScaleTargetKind;
use serde_json::json;
use tracing::warn;

use crate::kubernetes::scale::{Size, Workload};
use crate::model::resource::FIELD_MANAGER;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// An unusual number, because any other cost is the application's own, and stays.
const BUSY_COST: &str = "9092";

/// Marks the busy pods, and returns the replicas that keep them. `None` after a temporary error, when no pod should be removed.
pub(super) async fn protect(
    client: &Client,
    admin: &Admin,
    group: &str,
    workload: &Workload,
    size: &Size,
) -> Option<i32> {
    let (is_temporary, reason) = match admin.list_busy_workers(group).await {
        Ok(busy) if busy.is_empty() => return Some(0),
        Ok(busy) => match mark(client, workload, size, &busy).await {
            Ok(count) => return Some(count),
            Err(error) => {
                let is_refused =
                    matches!(&error, kube::Error::Api(status) if matches!(status.code, 400 | 403 | 422));
                (!is_refused, error.to_string())
            }
        },
        Err(error) => (error.is_retriable(), error.to_string()),
    };
    let consequence = if is_temporary { "none is removed yet" } else { "a busy one may be removed" };
    warn!(group, %workload, "cannot mark the busy workers, so {consequence}: {reason}");
    (!is_temporary).then_some(0)
}

async fn mark(
    client: &Client,
    workload: &Workload,
    size: &Size,
    busy: &BTreeSet<IpAddr>,
) -> Result<i32, kube::Error> {
    let Some(selector) = &size.selector else { return Ok(0) };
    let pods = Api::<Pod>::namespaced(client.clone(), &workload.namespace);
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    let mut count = 0;
    for pod in pods.list(&ListParams::default().labels(selector).fields("status.phase=Running")).await? {
        if pod.metadata.deletion_timestamp.is_some() {
            continue;
        }
        let is_busy = has_address_in(&pod, busy);
        if workload.kind == ScaleTargetKind::StatefulSet {
            let ordinal = pod.name_any().rsplit('-').next().and_then(|ordinal| ordinal.parse::<i32>().ok());
            count = count.max(ordinal.filter(|_| is_busy).map_or(0, |ordinal| ordinal.saturating_add(1)));
            continue;
        }
        count += i32::from(is_busy);
        let cost = match (is_busy, pod.annotations().get(DELETION_COST).map(String::as_str)) {
            (true, None) => Some(BUSY_COST),
            (false, Some(BUSY_COST)) => None,
            _ => continue,
        };
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { DELETION_COST: cost } } }));
        pods.patch_metadata(&pod.name_any(), &params, &patch).await?;
    }
    Ok(count)
}

fn has_address_in(pod: &Pod, addresses: &BTreeSet<IpAddr>) -> bool {
    let mut own = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
    own.any(|address| address.ip.parse::<IpAddr>().is_ok_and(|ip| addresses.contains(&ip)))
}
