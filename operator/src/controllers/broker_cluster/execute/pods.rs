//! Stops the pod of a broker, within the disruption budgets that select it.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, EvictParams, Preconditions};
use kube::{Api, Client, ResourceExt};

use crate::controllers::broker_cluster::observe::budgets_of;
use crate::model::resource::ObjectKey;

/// Evicts the pod with this `uid`, or deletes it if `is_repair`. The inner error says why a budget refuses that.
pub(super) async fn stop(
    client: &Client,
    cluster: &ObjectKey,
    name: &str,
    uid: &str,
    is_repair: bool,
) -> kube::Result<Result<(), String>> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.namespace);
    let preconditions = Preconditions { uid: Some(uid.to_owned()), ..Preconditions::default() };
    let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };

    if !is_repair {
        let eviction = EvictParams { delete_options: Some(params.clone()), ..EvictParams::default() };
        match pods.evict(name, &eviction).await {
            Ok(_) => return Ok(Ok(())),
            Err(kube::Error::Api(status)) if status.code == 429 => {
                let cause = status.details.iter().flat_map(|details| &details.causes).next();
                return Ok(Err(cause.map_or(&status.message, |cause| &cause.message).clone()));
            }
            // Kubernetes never evicts a pod with several budgets, and permissions that the chart does not manage may be older.
            Err(kube::Error::Api(status))
                if status.message.contains("more than one PodDisruptionBudget")
                    || status.code == 403 && status.message.contains("cannot create resource") =>
            {
                if let Some(budget) = budgets_of(client, cluster, name).await?.into_iter().find(is_exhausted)
                {
                    return Ok(Err(format!(
                        "the disruption budget {} allows no disruption",
                        budget.name_any()
                    )));
                }
            }
            // An admission webhook or policy.
            Err(kube::Error::Api(status)) if status.message.contains("denied") => {
                return Ok(Err(status.message));
            }
            Err(error) => return Err(error),
        }
    }
    pods.delete(name, &params).await?;
    Ok(Ok(()))
}

/// Whether a budget would refuse the eviction of a ready pod.
fn is_exhausted(budget: &PodDisruptionBudget) -> bool {
    let status = budget.status.as_ref().filter(|it| it.observed_generation == budget.metadata.generation);
    status.is_none_or(|status| status.disruptions_allowed < 1)
}
