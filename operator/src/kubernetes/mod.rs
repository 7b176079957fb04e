//! Requests to the Kubernetes API.

pub(crate) mod apply;
pub(crate) mod crds;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod finalizer;
pub(crate) mod lease;
pub(crate) mod pods;
pub(crate) mod scale;
pub(crate) mod stored;
pub(crate) mod watches;

use std::collections::BTreeSet;

use k8s_openapi::NamespaceResourceScope;
use kube::{Api, Client, Resource};

/// One API for each of these namespaces, or one for all namespaces if none is named.
pub(crate) fn namespaced<K>(client: &Client, namespaces: &[String]) -> Vec<Api<K>>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    let names = namespaces.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
    let names: BTreeSet<&str> = names.collect();
    if names.is_empty() {
        return vec![Api::all(client.clone())];
    }
    names.into_iter().map(|name| Api::namespaced(client.clone(), name)).collect()
}
