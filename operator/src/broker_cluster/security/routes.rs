//! Applies the TLSRoutes of listeners, and reports whether the Gateways accept them.

use kube::ResourceExt;
use kube::api::DynamicObject;
use millrace_crds::Condition;

use crate::api::error::ReconcileError;
use crate::broker_cluster::reconcile::BrokerClusterController;
use crate::broker_cluster::{ValidatedCluster, build};
use crate::conditions::{ROUTES_ACCEPTED, find, is_false, is_true, is_unknown};
use crate::controller::Reconciler;

impl Reconciler<'_, BrokerClusterController> {
    /// `None` without routes. A cluster that had none causes no request.
    pub(crate) async fn apply_routes(
        &self,
        cluster: &ValidatedCluster,
    ) -> Result<Option<Condition>, ReconcileError> {
        let wanted = build::tls_routes(cluster);
        let has_routes = !wanted.is_empty();
        if !has_routes && find(&self.status.conditions, ROUTES_ACCEPTED).is_none() {
            return Ok(None);
        }
        let routes = self.apply_all("gateway.networking.k8s.io", "TLSRoute", wanted).await?;
        Ok(has_routes.then(|| accepted(routes.as_deref())))
    }
}

fn accepted(routes: Option<&[DynamicObject]>) -> Condition {
    let Some(routes) = routes else {
        let message =
            "Kubernetes has no resource TLSRoute; install the Gateway API, or use another type of listener";
        return is_false(ROUTES_ACCEPTED, "GatewayApiMissing", message);
    };
    for route in routes {
        let parents = route.data["status"]["parents"].as_array().into_iter().flatten();
        let mut conditions = parents.filter_map(|parent| parent["conditions"].as_array()).flatten();
        let name = route.name_any();
        match conditions.find(|condition| condition["type"] == "Accepted") {
            Some(accepted) if accepted["status"] == "True" => {}
            Some(refused) => {
                let [reason, message] =
                    ["reason", "message"].map(|field| refused[field].as_str().unwrap_or_default());
                return is_false(
                    ROUTES_ACCEPTED,
                    "NotAccepted",
                    format!("TLSRoute {name}: {reason}: {message}"),
                );
            }
            None => {
                return is_unknown(
                    ROUTES_ACCEPTED,
                    "Pending",
                    format!("no Gateway has seen TLSRoute {name} yet"),
                );
            }
        }
    }
    is_true(ROUTES_ACCEPTED, "Accepted", "the Gateways have accepted all TLSRoutes")
}
