//! The handles that all controllers share.

use std::sync::Arc;

use kube::Client;

use crate::api::events::EventPublisher;
use crate::certificates::ClusterCertificates;
use crate::consumer_group::workloads::Workloads;
use crate::index::ResourceIndex;
use crate::metrics::Metrics;
use crate::monitors::ClusterMonitors;
use crate::namespace_owner::NamespaceOwners;
use crate::objects::ObjectStates;
use crate::topic::creators::TopicCreators;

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
