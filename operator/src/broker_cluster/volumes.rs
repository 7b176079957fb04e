//! The brokers' volumes: which of them to expand, and the deletion of claims that were never bound.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{DeleteParams, Preconditions};
use kube::{Api, Client, ResourceExt};

use super::ValidatedCluster;
use super::names::label_query;
use super::observe::Children;
use crate::api::apply::list;
use crate::api::error::ReconcileError;
use crate::resource::ObjectKey;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Volume {
    /// Of the PersistentVolumeClaim.
    pub name: String,
    pub requested: String,
    /// `None` until the claim is bound.
    pub capacity: Option<String>,
    /// The message of the claim's condition, for example that the pod has to be restarted.
    pub message: Option<String>,
    /// The storage cannot provide the requested size.
    pub is_infeasible: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumePlan {
    /// Claims that have to request the wanted size.
    pub resize: Vec<String>,
    /// Claims that requested it and do not have it yet.
    pub resizing: Vec<String>,
}

/// Compares the volumes with the wanted size. A volume that is larger remains.
pub fn plan(size: &str, volumes: &[Volume]) -> VolumePlan {
    let wanted = bytes(size).unwrap_or(0);
    let is_smaller = |size: &str| bytes(size).is_none_or(|bytes| bytes < wanted);
    let mut plan = VolumePlan::default();
    for volume in volumes {
        let (name, requested) = (&volume.name, &volume.requested);
        match &volume.capacity {
            // Kubernetes cannot resize it.
            None if is_smaller(requested) => plan.resizing.push(format!("{name} (not bound yet)")),
            Some(_) if is_smaller(requested) => plan.resize.push(name.clone()),
            Some(capacity) if is_smaller(capacity) => {
                // After a failure, a claim can request less (KEP-1790).
                if volume.is_infeasible && bytes(requested) > Some(wanted) {
                    plan.resize.push(name.clone());
                } else {
                    let message = volume.message.as_ref().map(|message| format!(" ({message})"));
                    plan.resizing.push(format!("{name}{}", message.unwrap_or_default()));
                }
            }
            _ => {}
        }
    }
    plan
}

/// The size to which the spec can be reduced while an expansion has not happened.
pub fn smallest_size(volumes: &[Volume]) -> Option<String> {
    let sizes = volumes.iter().flat_map(|volume| [Some(&volume.requested), volume.capacity.as_ref()]);
    let sizes: Option<Vec<&String>> = sizes.collect();
    sizes?.into_iter().min_by_key(|size| bytes(size)).cloned()
}

/// The value of a Kubernetes quantity such as `10Gi`, `500M` or `1e9`; `None` if it is invalid or negative.
pub fn bytes(quantity: &str) -> Option<u128> {
    let suffixes = ["k", "M", "G", "T", "P", "E"].iter().zip(1..);
    let scaled = suffixes.into_iter().find_map(|(suffix, power)| {
        let decimal = || Some((quantity.strip_suffix(suffix)?, 1000_u128.pow(power)));
        let binary = format!("{}i", suffix.to_uppercase());
        quantity.strip_suffix(&binary).map(|number| (number, 1024_u128.pow(power))).or_else(decimal)
    });
    let (number, factor) = scaled.unwrap_or((quantity, 1));
    if let Ok(whole) = number.parse::<u128>() {
        return whole.checked_mul(factor);
    }
    let number = number.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0)?;
    Some((number * factor as f64).ceil() as u128)
}

/// Deletes claims of a cluster that were never bound. They contain no data, and a new cluster with the same
/// name would use them with their old size and storage class.
pub async fn delete_unbound(client: &Client, cluster: &ObjectKey) -> Result<(), ReconcileError> {
    delete_unbound_if(client, cluster, |_| true).await
}

/// Deletes unbound claims that remain of an earlier cluster, or of brokers that were removed before they were scheduled.
pub async fn delete_unused(
    client: &Client,
    cluster: &ValidatedCluster,
    children: &Children,
) -> Result<(), ReconcileError> {
    if children.stateful_set.is_none() && children.volumes.iter().any(|volume| volume.capacity.is_none()) {
        delete_unbound(client, &cluster.key).await?;
    } else if !children.unused_claims.is_empty() {
        delete_unbound_if(client, &cluster.key, |name| children.unused_claims.contains(name)).await?;
    }
    Ok(())
}

async fn delete_unbound_if(
    client: &Client,
    cluster: &ObjectKey,
    is_unused: impl Fn(&String) -> bool,
) -> Result<(), ReconcileError> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &cluster.namespace);
    let mut claims: Vec<PersistentVolumeClaim> =
        list(client, &cluster.namespace, &label_query(&cluster.name)).await?;
    claims.retain(|claim| is_unbound(claim) && is_unused(&claim.name_any()));
    for claim in claims {
        let unchanged = Preconditions { uid: claim.uid(), resource_version: claim.resource_version() };
        let params = DeleteParams { preconditions: Some(unchanged), ..DeleteParams::default() };
        match api.delete(&claim.name_any(), &params).await {
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            deleted => drop(deleted?),
        }
    }
    Ok(())
}

pub(super) fn is_unbound(claim: &PersistentVolumeClaim) -> bool {
    let has_volume = claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some());
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    !has_volume && phase == Some("Pending")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn volume(name: &str, requested: &str, capacity: Option<&str>) -> Volume {
        let capacity = capacity.map(str::to_owned);
        Volume { name: name.into(), requested: requested.into(), capacity, ..Volume::default() }
    }

    #[test]
    fn smaller_volumes_are_expanded_and_larger_ones_remain() {
        let volumes = [
            volume("data-0", "1Gi", Some("1Gi")),
            volume("data-1", "2Gi", Some("2Gi")),
            volume("data-2", "1024Gi", Some("1Ti")),
            volume("data-3", "2Gi", Some("1Gi")),
            volume("data-4", "2048Mi", None),
            volume("data-5", "1Gi", None),
        ];
        let resizing = vec!["data-3".into(), "data-5 (not bound yet)".into()];
        assert_eq!(plan("2Gi", &volumes), VolumePlan { resize: vec!["data-0".into()], resizing });
    }

    #[test]
    fn a_failed_expansion_can_be_reverted() {
        let failed = [Volume { is_infeasible: true, ..volume("data-0", "4Gi", Some("1Gi")) }];
        assert_eq!(plan("2Gi", &failed).resize, ["data-0"]);
        assert_eq!(plan("4Gi", &failed).resize, [""; 0]);
        assert_eq!(plan("1Gi", &failed), VolumePlan::default());
        assert_eq!(plan("2Gi", &[volume("data-0", "4Gi", Some("1Gi"))]).resize, [""; 0], "in progress");
        assert_eq!(smallest_size(&failed).as_deref(), Some("1Gi"));
        assert_eq!(smallest_size(&[volume("data-0", "2Gi", Some("20Gi"))]).as_deref(), Some("2Gi"));
        assert_eq!((smallest_size(&[volume("data-0", "2Gi", None)]), smallest_size(&[])), (None, None));
    }

    #[test]
    fn quantities_have_binary_and_decimal_suffixes() {
        for (quantity, expected) in [
            ("1Gi", Some(1 << 30)),
            ("1024Mi", Some(1 << 30)),
            ("2Ki", Some(2048)),
            ("1.5Gi", Some(3 << 29)),
            ("1G", Some(1_000_000_000)),
            ("1e9", Some(1_000_000_000)),
            ("3k", Some(3000)),
            ("12", Some(12)),
            ("", None),
            ("Gi", None),
            ("-1Gi", None),
            ("ten", None),
        ] {
            assert_eq!(bytes(quantity), expected, "{quantity:?}");
        }
    }

    #[test]
    fn only_a_pending_claim_without_a_volume_is_unbound() {
        let is_unbound = |volume: Option<&str>, phase: Option<&str>| {
            let claim = json!({ "spec": { "volumeName": volume }, "status": { "phase": phase } });
            super::is_unbound(&serde_json::from_value(claim).unwrap())
        };
        assert!(is_unbound(None, Some("Pending")));
        assert!(!is_unbound(Some("pv-1"), Some("Bound")) && !is_unbound(Some("pv-1"), Some("Pending")));
        assert!(!is_unbound(None, None));
    }
}
