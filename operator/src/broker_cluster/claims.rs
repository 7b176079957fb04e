//! What the bound volume claims say about their data. Unlike the status, they outlive the BrokerCluster.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::resource::is_deleted;

const CLUSTER_ID_ANNOTATION: &str = "millrace.dev/cluster-id";
const DRAINED_ANNOTATION: &str = "millrace.dev/drained";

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
}

impl Claim {
    /// `None` for a claim without a volume, or that no StatefulSet has named.
    pub(crate) fn new(claim: &PersistentVolumeClaim) -> Option<Self> {
        claim.spec.as_ref()?.volume_name.as_ref()?;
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
            name,
        })
    }

    /// The merge patch that stores the annotations. It fails if the claim was replaced meanwhile.
    pub(crate) fn patch(&self) -> Value {
        let annotations = json!({ CLUSTER_ID_ANNOTATION: self.cluster_id, DRAINED_ANNOTATION: self.is_drained.then_some("true") });
        json!({ "metadata": { "uid": self.uid, "annotations": annotations } })
    }
}

pub(crate) fn is_cluster_id(text: &str) -> bool {
    text.parse::<millrace_protocol::Uuid>().is_ok()
}
