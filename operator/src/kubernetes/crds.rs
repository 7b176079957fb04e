//! Applies the operator's CustomResourceDefinitions at start: Helm installs them, but never upgrades them.

use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Patch, PatchParams};
use kube::runtime::wait::{await_condition, conditions};
use kube::{Api, Client, ResourceExt};
use millrace_crds::{BrokerCluster, ConsumerGroup, Schema, Topic, User};

use super::error::{has_code, ignore_not_found};
use crate::model::resource::{FIELD_MANAGER, ManagedResource};

const ESTABLISHED_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// How many checks pass between two log lines.
const LOG_EVERY: u32 = 30;

/// Applies all definitions and waits until the API server serves them.
pub(crate) async fn apply(client: &Client) -> anyhow::Result<()> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    let params = PatchParams::apply(FIELD_MANAGER).force();
    for crd in millrace_crds::all()? {
        let name = crd.name_any();
        match api.patch(&name, &params, &Patch::Apply(&crd)).await {
            // Permissions that the chart does not manage may be those of a version without Users or Schemas.
            Err(error)
                if [User::KIND, Schema::KIND].contains(&&*crd.spec.names.kind) && has_code(&error, 403) =>
            {
                tracing::warn!(name, %error, "cannot apply the CustomResourceDefinition");
                continue;
            }
            applied => applied.with_context(|| format!("cannot apply CustomResourceDefinition {name}"))?,
        };
        let established = await_condition(api.clone(), &name, conditions::is_crd_established());
        tokio::time::timeout(ESTABLISHED_TIMEOUT, established)
            .await
            .with_context(|| format!("CustomResourceDefinition {name} is not established"))??;
        tracing::info!(name, "applied the CustomResourceDefinition");
    }
    Ok(())
}

/// Waits until the API server serves the kinds that the operator cannot work without. User and Schema are not among them:
/// Helm does not add their definitions in an upgrade.
pub(crate) async fn wait_until_served(client: &Client) {
    wait_for_kinds(client, &[BrokerCluster::KIND, Topic::KIND, ConsumerGroup::KIND]).await;
}

/// Waits until the API server serves these kinds. Uses the discovery API, which needs no permissions.
pub(crate) async fn wait_for_kinds(client: &Client, kinds: &[&str]) {
    for attempt in 0_u32.. {
        let missing = match client.list_api_group_resources(millrace_crds::API_VERSION).await {
            Ok(served) => {
                let is_served = |kind: &&str| served.resources.iter().any(|resource| resource.kind == **kind);
                kinds.iter().copied().find(|kind| !is_served(kind)).map(str::to_owned)
            }
            Err(error) => Some(error.to_string()),
        };
        let Some(missing) = missing else { return };
        if attempt.is_multiple_of(LOG_EVERY) {
            tracing::warn!(missing, "waiting for the CustomResourceDefinitions; apply the files in crds/");
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

/// Whether the definition of a kind is being deleted, or is gone. The discovery API, which needs no permissions, then no longer
/// lists the verb `create`.
pub(crate) async fn is_being_deleted(client: &Client, kind: &str) -> kube::Result<bool> {
    let served = ignore_not_found(client.list_api_group_resources(millrace_crds::API_VERSION).await)?;
    let mut of_kind =
        served.iter().flat_map(|served| &served.resources).filter(|resource| resource.kind == kind);
    Ok(!of_kind.any(|resource| resource.verbs.iter().any(|verb| verb == "create")))
}
