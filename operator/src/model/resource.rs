//! What the kinds BrokerCluster, Topic, ConsumerGroup, User and Schema have in common.

use std::fmt;

use k8s_openapi::NamespaceResourceScope;
use kube::core::object::HasStatus;
use kube::{Resource, ResourceExt};
use millrace_crds::{
    BrokerCluster, BrokerClusterStatus, ClusterRef, Condition, ConsumerGroup, ConsumerGroupStatus,
    PAUSE_ANNOTATION, Schema, SchemaStatus, Topic, TopicStatus, User, UserStatus,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The field manager of server-side apply.
pub(crate) const FIELD_MANAGER: &str = "millrace-operator";
/// The label of objects that the operator creates, and its value.
pub(crate) const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "millrace-operator");
/// Keeps a deleted resource until its topic, group or user is deleted.
pub(crate) const FINALIZER: &str = "millrace.dev/cleanup";

pub(crate) trait ManagedResource:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + HasStatus<Status: ManagedStatus>
    + Clone
    + fmt::Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    const KIND: &'static str;
    /// What the resource describes, for messages.
    const NOUN: &'static str;
}

pub(crate) trait ManagedStatus:
    Clone + Default + PartialEq + fmt::Debug + Serialize + DeserializeOwned + Send + Sync
{
    fn conditions(&self) -> &[Condition];
    fn with_conditions(self, conditions: Vec<Condition>, generation: Option<i64>) -> Self;
}

macro_rules! managed {
    ($($kind:ident, $status:ident, $noun:literal;)*) => {$(
        impl ManagedResource for $kind {
            const KIND: &'static str = stringify!($kind);
            const NOUN: &'static str = $noun;
        }

        impl ManagedStatus for $status {
            fn conditions(&self) -> &[Condition] {
                &self.conditions
            }

            fn with_conditions(self, conditions: Vec<Condition>, generation: Option<i64>) -> Self {
                Self { observed_generation: generation, conditions, ..self }
            }
        }
    )*};
}

managed! {
    BrokerCluster, BrokerClusterStatus, "cluster";
    Topic, TopicStatus, "topic";
    ConsumerGroup, ConsumerGroupStatus, "group";
    User, UserStatus, "user";
    Schema, SchemaStatus, "subject";
}

/// Namespace and name of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ObjectKey {
    /// Empty for a local manifest without a namespace.
    pub namespace: String,
    pub name: String,
}

impl ObjectKey {
    pub(crate) fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    pub(crate) fn of<K: ResourceExt>(object: &K) -> Self {
        Self::new(object.namespace().unwrap_or_default(), object.name_any())
    }

    /// The cluster that a resource in `namespace` refers to.
    pub(crate) fn of_cluster(reference: &ClusterRef, namespace: &str) -> Self {
        Self::new(reference.namespace.as_deref().unwrap_or(namespace), &reference.name)
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            f.write_str(&self.name)
        } else {
            write!(f, "{}/{}", self.namespace, self.name)
        }
    }
}

pub(crate) fn is_deleted<K: Resource>(object: &K) -> bool {
    object.meta().deletion_timestamp.is_some()
}

pub(crate) fn is_paused<K: ResourceExt>(object: &K) -> bool {
    object.annotations().get(PAUSE_ANNOTATION).is_some_and(|value| value == "true")
}
