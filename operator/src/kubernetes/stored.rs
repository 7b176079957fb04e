//! The form in which a watch keeps a resource: its JSON text. Parsed, it takes two or three times the memory, because each map of
//! labels, annotations or configs allocates a node for eleven entries.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::marker::PhantomData;
use std::sync::Arc;

use kube::Resource;
use kube::api::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::core::error_boundary::InvalidObject;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A resource, or the error if it does not match its type. One invalid resource does not stop the watch.
pub(crate) type Guarded<K> = DeserializeGuard<K>;

/// A resource of kind `K`. Clones share the text.
#[derive(Debug, Clone)]
pub(crate) struct Stored<K> {
    /// Only the name, the namespace and the resource version.
    metadata: ObjectMeta,
    pub(crate) json: Arc<str>,
    /// Changes with the spec, labels, annotations and finalizers, but not with the status, which the operator itself writes.
    pub(super) digest: u64,
    kind: PhantomData<K>,
}

impl<K: Resource + DeserializeOwned> Stored<K> {
    pub(crate) fn parse(&self) -> Guarded<K> {
        let mut object: Guarded<K> = serde_json::from_str(&self.json).unwrap_or_else(|error| {
            DeserializeGuard(Err(InvalidObject { error: error.to_string(), metadata: self.metadata.clone() }))
        });
        object.meta_mut().resource_version.clone_from(&self.metadata.resource_version);
        object
    }

    /// The resource after a deletion whose final state is unknown. It has no resource version.
    pub(crate) fn last_seen(&self) -> Self {
        let metadata = ObjectMeta { resource_version: None, ..self.metadata.clone() };
        Self { metadata, json: Arc::clone(&self.json), digest: self.digest, kind: PhantomData }
    }
}

impl<'de, K> Deserialize<'de> for Stored<K> {
    /// Leaves out the two fields that take the most memory.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut object = Value::deserialize(deserializer)?;
        for (parent, field) in [("/metadata", "managedFields"), ("/metadata/annotations", LAST_APPLIED)] {
            if let Some(Value::Object(fields)) = object.pointer_mut(parent) {
                fields.remove(field);
            }
        }
        let meta = ObjectMeta::deserialize(&object["metadata"]).map_err(D::Error::custom)?;

        let mut hasher = DefaultHasher::new();
        (&meta.uid, meta.generation, meta.deletion_timestamp.is_some(), &meta.finalizers).hash(&mut hasher);
        (&meta.labels, meta.annotations.unwrap_or_default()).hash(&mut hasher);

        let ObjectMeta { name, namespace, resource_version, .. } = meta;
        let metadata = ObjectMeta { name, namespace, resource_version, ..ObjectMeta::default() };
        Ok(Self { metadata, json: object.to_string().into(), digest: hasher.finish(), kind: PhantomData })
    }
}

impl<K: Resource> Resource for Stored<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::kind(dynamic)
    }

    fn group(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::group(dynamic)
    }

    fn version(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::version(dynamic)
    }

    fn plural(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::plural(dynamic)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use millrace_crds::Topic;
    use serde_json::json;

    use super::*;

    fn orders() -> Value {
        json!({
            "metadata": {
                "name": "orders", "uid": "a", "generation": 1, "resourceVersion": "7", "labels": { "team": "shop" },
                "annotations": {}, "finalizers": [],
            },
            "spec": { "clusterRef": { "name": "main" }, "config": { "retention.ms": 1000, "segment.ms": null } },
            "status": { "partitions": 1 },
        })
    }

    fn stored(change: impl FnOnce(&mut Value)) -> Stored<Topic> {
        let mut object = orders();
        change(&mut object);
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn a_resource_loses_only_its_large_fields() {
        let topic = stored(|topic| {
            topic["metadata"]["managedFields"] = json!([{ "manager": "kubectl" }]);
            topic["metadata"]["annotations"][LAST_APPLIED] = json!("{}");
        });
        assert_eq!(topic.parse().0.unwrap(), serde_json::from_value::<Topic>(orders()).unwrap());
        assert_eq!(topic.last_seen().parse().meta().resource_version, None);
    }

    #[test]
    fn an_invalid_resource_keeps_its_metadata() {
        let invalid = stored(|topic| topic["spec"]["partitions"] = json!("four")).parse().0.unwrap_err();
        assert!(invalid.error.contains("four"), "{invalid}");
        assert_eq!(invalid.metadata.uid.as_deref(), Some("a"));
    }

    #[test]
    fn the_digest_ignores_the_status_and_the_resource_version() {
        let changes = |path: &str, value: Value| {
            stored(|topic| *topic.pointer_mut(path).unwrap() = value).digest != stored(|_| {}).digest
        };
        assert!(
            !changes("/status/partitions", json!(2)) && !changes("/metadata/resourceVersion", json!("8"))
        );
        assert!(changes("/metadata/generation", json!(2)) && changes("/metadata/uid", json!("b")));
        assert!(changes("/metadata/labels/team", json!("bank")));
        assert!(changes("/metadata/annotations", json!({ "millrace.dev/pause": "true" })));
        assert!(changes("/metadata/finalizers", json!(["millrace.dev/cleanup"])));
    }
}
