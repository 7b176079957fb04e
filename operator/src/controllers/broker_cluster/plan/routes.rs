//! Applies the TLSRoutes of listeners, and reports whether the Gateways accept them.

use kube::ResourceExt;
use kube::api::DynamicObject;
use millrace_crds::Condition;

use super::action::Action;
use super::observed::Observed;
use super::pass::{Pass, Planned};
use crate::controllers::broker_cluster::build;
use crate::model::conditions::{ROUTES_ACCEPTED, is_false, is_true, is_unknown};

/// A cluster that had no routes and has none causes no request.
pub(super) fn apply(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let wanted = build::tls_routes(&pass.cluster);
    if wanted.is_empty() && seen.resource.condition(ROUTES_ACCEPTED).is_none() {
        return Ok(Vec::new());
    }
    Ok(vec![Action::ApplyOptional { group: "gateway.networking.k8s.io", kind: "TLSRoute", wanted }])
}

pub(super) fn check(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let has_routes = !build::tls_routes(&pass.cluster).is_empty();
    pass.routes = has_routes.then(|| accepted(seen.outcome.optional_objects.as_deref()));
    Ok(Vec::new())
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
