//! The handles that all controllers share.

use std::sync::Arc;

use kube::Client;

use crate::certificates::ClusterCertificates;
use crate::kubernetes::events::EventPublisher;
use crate::runtime::creators::TopicCreators;
use crate::runtime::index::ResourceIndex;
use crate::runtime::metrics::Metrics;
use crate::runtime::monitors::ClusterMonitors;
use crate::runtime::namespace_owner::NamespaceOwners;
use crate::runtime::objects::ObjectStates;
use crate::runtime::workloads::Workloads;

pub(crate) struct Context {
    pub client: Client,
    pub index: Arc<ResourceIndex>,
    pub monitors: ClusterMonitors,
    pub certificates: ClusterCertificates,
    pub objects: ObjectStates,
    pub events: EventPublisher,
    pub metrics: Metrics,
    pub namespace_owners: NamespaceOwners,
    pub topic_creators: TopicCreators,
    pub workloads: Workloads,
    /// The namespaces to watch; empty for all.
    pub namespaces: Vec<String>,
}
