//! Scales the workload of a group's members through its scale subresource.

use std::fmt;

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::{Api, Client};
use millrace_crds::{ScaleTarget, ScaleTargetKind};
use serde_json::json;

use crate::kubernetes::error::ReconcileError;
use crate::model::names::COMPONENT_LABEL;
use crate::model::problem::Problem;
use crate::model::resource::FIELD_MANAGER;

pub(crate) const SCALE_FORBIDDEN: &str = "ScaleForbidden";
pub(crate) const TARGET_NOT_FOUND: &str = "ScaleTargetNotFound";
const SCALE_REJECTED: &str = "ScaleRejected";

/// The object that runs a group's members.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Workload {
    pub(crate) kind: ScaleTargetKind,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Workload {
    pub(crate) fn new(namespace: &str, target: &ScaleTarget) -> Self {
        Self {
            kind: target.kind.unwrap_or_default(),
            namespace: namespace.to_owned(),
            name: target.name.clone(),
        }
    }

    fn api(&self, client: &Client) -> Api<DynamicObject> {
        Api::namespaced_with(client.clone(), &self.namespace, &resource(self.kind))
    }
}

pub(crate) fn resource(kind: ScaleTargetKind) -> ApiResource {
    ApiResource::from_gvk(&match kind {
        ScaleTargetKind::Deployment => GroupVersionKind::gvk("apps", "v1", "Deployment"),
        ScaleTargetKind::StatefulSet => GroupVersionKind::gvk("apps", "v1", "StatefulSet"),
        ScaleTargetKind::Rollout => GroupVersionKind::gvk("argoproj.io", "v1alpha1", "Rollout"),
    })
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}", self.kind, self.name)
    }
}

/// The replicas of a workload.
#[derive(Debug, Clone, Default)]
pub(crate) struct Size {
    /// Tells the workload from an earlier one with its name.
    pub(crate) uid: Option<String>,
    /// The resource version of the workload.
    pub(crate) version: Option<String>,
    pub(crate) replicas: i32,
    /// The label selector of its pods.
    pub(crate) selector: Option<String>,
}

pub(crate) async fn size(client: &Client, workload: &Workload) -> Result<Size, ReconcileError> {
    let scale =
        workload.api(client).get_scale(&workload.name).await.map_err(|error| scale_error(error, workload))?;
    let selector = scale.status.and_then(|status| status.selector);
    if workload.kind == ScaleTargetKind::StatefulSet && selector.as_deref().is_some_and(selects_nodes) {
        let message =
            format!("{workload} belongs to a BrokerCluster; name the workload of the group's members");
        return Err(Problem::new(SCALE_REJECTED, message).into());
    }

    Ok(Size {
        uid: scale.metadata.uid,
        version: scale.metadata.resource_version,
        replicas: scale.spec.and_then(|spec| spec.replicas).unwrap_or(0),
        selector,
    })
}

/// Whether a label selector is that of brokers or controllers.
fn selects_nodes(selector: &str) -> bool {
    let has = |label: &str, value: &str| {
        selector.split(',').any(|term| term.split_once('=') == Some((label, value)))
    };
    has("app.kubernetes.io/name", "millrace")
        && (has(COMPONENT_LABEL, "broker") || has(COMPONENT_LABEL, "controller"))
}

pub(crate) async fn set_replicas(
    client: &Client,
    workload: &Workload,
    replicas: i32,
) -> Result<(), ReconcileError> {
    let patch = Patch::Merge(json!({ "spec": { "replicas": replicas } }));
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    let patched = workload.api(client).patch_scale(&workload.name, &params, &patch).await;
    patched.map(|_| ()).map_err(|error| scale_error(error, workload))
}

/// Errors that do not pass by themselves become a [`Problem`].
fn scale_error(error: kube::Error, workload: &Workload) -> ReconcileError {
    let kube::Error::Api(status) = &error else { return error.into() };
    let problem = match status.code {
        404 => Problem::new(TARGET_NOT_FOUND, format!("there is no {workload}")),
        403 => Problem::new(
            SCALE_FORBIDDEN,
            format!(
                "the operator cannot scale {workload}: {}; the chart grants the permission if \
                 operator.autoscaling.enabled is true",
                status.message
            ),
        ),
        400 | 422 => Problem::new(SCALE_REJECTED, format!("{workload} cannot be scaled: {}", status.message)),
        _ => return error.into(),
    };
    problem.into()
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;
    use crate::model::names;

    #[test]
    fn the_stateful_set_of_brokers_is_no_target() {
        let terms = names::selector("main").into_iter().map(|(label, value)| format!("{label}={value}"));
        let brokers = Vec::from_iter(terms).join(",");
        assert!(selects_nodes(&brokers) && selects_nodes(&brokers.replace("=broker", "=controller")));
        assert!(!selects_nodes(&brokers.replace("=millrace", "=shop")) && !selects_nodes("app=readers"));
    }

    #[test]
    fn errors_that_last_are_problems_with_the_message_of_the_api_server() {
        let problem = |code: u16, message: &str| {
            let status = Status::failure(message, "Reason").with_code(code);
            match scale_error(
                kube::Error::Api(Box::new(status)),
                &Workload::new("shop", &ScaleTarget::default()),
            ) {
                ReconcileError::Rejected(problem) => Some(problem),
                _ => None,
            }
        };
        assert_eq!(problem(404, "").unwrap().reason, "ScaleTargetNotFound");
        let webhook = problem(403, "admission webhook denied the request: not on Fridays").unwrap();
        assert_eq!(webhook.reason, "ScaleForbidden");
        assert!(webhook.message.contains("not on Fridays"), "{}", webhook.message);
        assert_eq!(problem(422, "replicas: Invalid value").unwrap().reason, "ScaleRejected");
        assert_eq!((problem(429, "slow down"), problem(500, "etcd")), (None, None));
    }
}
