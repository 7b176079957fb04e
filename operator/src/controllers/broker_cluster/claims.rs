//! What the volume claims say about their data. Unlike the status, they outlive the BrokerCluster.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::model::resource::is_deleted;

const CLUSTER_ID_ANNOTATION: &str = "millrace.dev/cluster-id";
const DRAINED_ANNOTATION: &str = "millrace.dev/drained";
/// Argo CD takes an object without an owner for its own if `app.kubernetes.io/instance` is the name of one of its applications.
const ARGO_OPTIONS_ANNOTATION: &str = "argocd.argoproj.io/sync-options";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) name: String,
    pub(crate) uid: String,
    /// The pod that mounts it, or did so.
    pub(crate) pod: String,
    pub(crate) node: i32,
    /// `None` until the operator has seen its node in a cluster.
    pub(crate) cluster_id: Option<String>,
    /// Its node has left the cluster, after its replicas and its vote had moved.
    pub(crate) is_drained: bool,
    pub(crate) is_deleted: bool,
    /// Argo CD has not been told to keep it.
    pub(crate) may_be_pruned: bool,
}

impl Claim {
    /// `None` for a claim without data, or that no StatefulSet has named.
    pub(crate) fn new(claim: &PersistentVolumeClaim) -> Option<Self> {
        may_have_data(claim).then_some(())?;
        let (name, annotations) = (claim.name_any(), claim.annotations());
        // The id becomes a line of the nodes' properties.
        let cluster_id = annotations.get(CLUSTER_ID_ANNOTATION).filter(|id| is_cluster_id(id));
        Some(Self {
            uid: claim.uid()?,
            pod: name.split_once('-')?.1.to_owned(),
            node: name.rsplit_once('-')?.1.parse().ok()?,
            cluster_id: cluster_id.cloned(),
            is_drained: annotations.contains_key(DRAINED_ANNOTATION),
            is_deleted: is_deleted(claim),
            may_be_pruned: !annotations.contains_key(ARGO_OPTIONS_ANNOTATION),
            name,
        })
    }

    /// Whether it lacks the annotations of a member of this cluster.
    pub(crate) fn needs_annotations(&self, cluster_id: &String) -> bool {
        self.is_drained || self.may_be_pruned || self.cluster_id.as_ref() != Some(cluster_id)
    }

    /// The merge patch that stores the annotations. It fails if the claim was replaced meanwhile.
    pub(crate) fn patch(&self) -> Value {
        let mut annotations = json!({ CLUSTER_ID_ANNOTATION: self.cluster_id, DRAINED_ANNOTATION: self.is_drained.then_some("true") });
        if self.may_be_pruned {
            annotations[ARGO_OPTIONS_ANNOTATION] = json!("Prune=false,Delete=false");
        }
        json!({ "metadata": { "uid": self.uid, "annotations": annotations } })
    }
}

/// Whether a claim has a volume, or waits for one with data. A restored claim is Pending until its pod is scheduled.
pub(super) fn may_have_data(claim: &PersistentVolumeClaim) -> bool {
    let has_volume = claim.spec.as_ref().is_some_and(|spec| {
        spec.volume_name.is_some()
            || spec.data_source.is_some()
            || spec.data_source_ref.is_some()
            || spec.selector.is_some()
    });
    has_volume || claim.annotations().contains_key(CLUSTER_ID_ANNOTATION)
}

/// Whether a claim waits for a new, empty volume. Only such a claim is deleted without an order.
pub(super) fn is_unbound(claim: &PersistentVolumeClaim) -> bool {
    !may_have_data(claim)
        && claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending")
}

pub(crate) fn is_cluster_id(text: &str) -> bool {
    text.parse::<millrace_protocol::Uuid>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pending_claim_that_waits_for_an_empty_volume_is_unbound() {
        let claim = |spec: Value, annotations: Value| -> PersistentVolumeClaim {
            let metadata = json!({ "name": "data-main-broker-0", "uid": "u", "annotations": annotations });
            serde_json::from_value(
                json!({ "metadata": metadata, "spec": spec, "status": { "phase": "Pending" } }),
            )
            .unwrap()
        };
        let (empty, source) =
            (claim(json!({}), json!({})), json!({ "kind": "VolumeSnapshot", "name": "night" }));
        assert!(is_unbound(&empty) && Claim::new(&empty).is_none());
        assert!(!is_unbound(&PersistentVolumeClaim { status: None, ..empty }));
        for restored in [
            claim(json!({ "volumeName": "pv-1" }), json!({})),
            claim(json!({ "dataSource": source }), json!({})),
            claim(json!({ "dataSourceRef": source }), json!({})),
            claim(json!({ "selector": { "matchLabels": { "broker": "0" } } }), json!({})),
            claim(json!({}), json!({ CLUSTER_ID_ANNOTATION: "an id" })),
        ] {
            assert!(!is_unbound(&restored) && Claim::new(&restored).is_some(), "{restored:?}");
        }
    }
}
