//! Refuses a cluster whose image or resource definition is too old for its spec. Brokers ignore configs that they do not know, and
//! Kubernetes drops such fields, so the cluster would be ready without a backup or without the HTTP API.

use std::collections::BTreeMap;

use kube::ResourceExt;
use millrace_crds::BrokerCluster;

use super::action::Action;
use super::observed::Observed;
use super::pass::{Pass, Planned};
use crate::controllers::broker_cluster::http;
use crate::kafka::monitor::Health;
use crate::model::problem::Problem;

/// The chart sets it on a BrokerCluster with `spec.objectStorage`.
const REQUIRED_ANNOTATION: &str = "millrace.dev/requires-object-storage";
/// The chart sets it on a BrokerCluster with `spec.inherited`.
const INHERITED_ANNOTATION: &str = "millrace.dev/requires-inherited";

/// Refuses a BrokerCluster that has lost its `spec.inherited` or `spec.objectStorage`.
pub(crate) fn check_required(cluster: &BrokerCluster) -> Result<(), Problem> {
    if cluster.spec.inherited.is_none() && cluster.annotations().contains_key(INHERITED_ANNOTATION) {
        let message = format!(
            "the annotation {INHERITED_ANNOTATION} is set, but spec.inherited is missing; update the resource definitions, and \
             install the BrokerCluster again"
        );
        return Err(Problem::new("InvalidMigration", message));
    }
    if cluster.spec.object_storage.is_some() || !cluster.annotations().contains_key(REQUIRED_ANNOTATION) {
        return Ok(());
    }
    let message = format!(
        "the annotation {REQUIRED_ANNOTATION} is set, but spec.objectStorage is missing, so there is no backup; update the \
         resource definitions, and add objectStorage again with kubectl edit"
    );
    Err(Problem::new("ObjectStorageMissing", message))
}

pub(super) fn check_object_storage(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let is_wanted = pass.cluster.object_storage.is_some();
    if is_wanted { check(pass, seen, "objectStorage", "object.storage.url") } else { Ok(Vec::new()) }
}

pub(super) fn check_http(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if pass.cluster.http.is_some() { check(pass, seen, "http", http::LISTEN) } else { Ok(Vec::new()) }
}

/// Asks the brokers while all of them run the image of the spec: before they restart with the config, or after they got a new image.
fn check(pass: &Pass, seen: &Observed<'_>, field: &str, config: &str) -> Planned {
    let (children, image) = (&pass.children, &pass.cluster.image);
    let runs_image = children.image() == Some(image)
        && children.is_stateful_set_observed()
        && children.pods.iter().all(|pod| pod.state.is_current);
    let can_ask = pass.health == Health::Reachable && children.is_any_ready() && seen.has_controller();
    if seen.resource.is_settled() || !runs_image || !can_ask {
        return Ok(Vec::new());
    }
    let configs = BTreeMap::from([(config.to_owned(), String::new())]);
    let refusal = seen.unknown_config(&configs)?.as_ref().map(|_| {
        let message =
            format!("the image {image} does not support spec.{field}; use a newer one, or remove the field");
        Action::fail(Problem::new("ImageTooOld", message))
    });
    Ok(Vec::from_iter(refusal))
}
