//! `millrace-operator delete` and `clean-up`, the chart's hooks before and after the operator is uninstalled.
//! Without an operator, its finalizers would keep Topics, ConsumerGroups, Users and Schemas, and their namespaces, forever.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, DeleteParams, ListParams};
use kube::{Client, ResourceExt};
use millrace_crds::{BrokerCluster, ConsumerGroup, Schema, Topic, User};
use tokio::time::{Instant, sleep};

use crate::kubernetes::error::{has_code, ignore_not_found};
use crate::kubernetes::{finalizer, namespaced};
use crate::model::resource::{ManagedResource, ObjectKey};
use crate::runtime::namespace_owner::{LEASE_NAME, release_name};

const POLL_PERIOD: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    /// Namespace of the resources
    #[arg(short, long)]
    namespace: String,
    /// Label selector, as for kubectl
    #[arg(short = 'l', long)]
    selector: String,
    /// Seconds to wait until the resources are deleted
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout: u64,
    /// Remove the finalizers of resources that still exist after the timeout
    #[arg(long)]
    remove_finalizers: bool,
    /// Keep the Secrets of Users, so that new Users with the same names have the same credentials
    #[arg(long)]
    keep_secrets: bool,
}

#[derive(Debug, Args)]
pub(super) struct CleanUpArgs {
    /// Namespaces that the operator watched, comma-separated (default: all)
    #[arg(long, env = "WATCH_NAMESPACES", value_delimiter = ',')]
    watch_namespaces: Vec<String>,
    /// Keep the Lease of the leader election: the operator still runs, but no longer watches these namespaces
    #[arg(long, requires = "watch_namespaces")]
    keep_lease: bool,
    /// Name of the Lease for the leader election
    #[arg(long, env = "LEASE_NAME", default_value = "millrace-operator")]
    lease_name: String,
    /// Namespace of the operator and its Lease
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    namespace: String,
}

/// Deletes Users first, so that the volumes of their cluster do not keep their credentials. BrokerClusters are next: then the
/// operator does not delete their topics and groups, so that no data is lost.
pub(super) async fn delete(args: DeleteArgs) -> anyhow::Result<ExitCode> {
    let client = Client::try_default().await.context("cannot connect to the Kubernetes API")?;
    let timeout = Duration::from_secs(args.timeout);
    if can_list::<User>(&Api::namespaced(client.clone(), &args.namespace)).await? {
        let params = if args.keep_secrets { DeleteParams::orphan() } else { DeleteParams::default() };
        delete_all::<User>(&client, &args, &params).await?;
        wait_until_deleted::<User>(&client, &args, Instant::now() + timeout).await?;
    }
    let deadline = Instant::now() + timeout;
    delete_all::<BrokerCluster>(&client, &args, &DeleteParams::default()).await?;
    delete_all::<Topic>(&client, &args, &DeleteParams::default()).await?;
    delete_all::<ConsumerGroup>(&client, &args, &DeleteParams::default()).await?;
    wait_until_deleted::<Topic>(&client, &args, deadline).await?;
    wait_until_deleted::<ConsumerGroup>(&client, &args, deadline).await?;
    Ok(ExitCode::SUCCESS)
}

/// After an upgrade from a version without this kind, its definition or the permission may be missing.
async fn can_list<K: ManagedResource>(api: &Api<K>) -> anyhow::Result<bool> {
    match ignore_not_found(api.list_metadata(&ListParams::default().limit(1)).await) {
        Err(error) if has_code(&error, 403) => {
            tracing::warn!(%error, "skipping {}s", K::KIND);
            Ok(false)
        }
        listed => Ok(listed.with_context(|| format!("cannot list the {}s", K::KIND))?.is_some()),
    }
}

async fn delete_all<K: ManagedResource>(
    client: &Client,
    args: &DeleteArgs,
    params: &DeleteParams,
) -> anyhow::Result<()> {
    let api: Api<K> = Api::namespaced(client.clone(), &args.namespace);
    let selected = ListParams::default().labels(&args.selector);
    let deleted = api.delete_collection(params, &selected).await;
    deleted.with_context(|| format!("cannot delete the {}s with {}", K::KIND, args.selector))?;
    Ok(())
}

async fn wait_until_deleted<K: ManagedResource>(
    client: &Client,
    args: &DeleteArgs,
    deadline: Instant,
) -> anyhow::Result<()> {
    let api: Api<K> = Api::namespaced(client.clone(), &args.namespace);
    let selected = ListParams::default().labels(&args.selector);
    loop {
        let remaining = api.list_metadata(&selected).await?.items;
        if remaining.is_empty() {
            return Ok(());
        }
        if Instant::now() < deadline {
            sleep(POLL_PERIOD).await;
            continue;
        }
        let names = Vec::from_iter(remaining.iter().map(ResourceExt::name_any)).join(", ");
        let message = format!("the operator has not finalized {} {names} after {} s", K::KIND, args.timeout);
        anyhow::ensure!(args.remove_finalizers, "{message}; check that it is running");
        tracing::warn!("{message}; removing the finalizers");
        for object in &remaining {
            finalizer::set::<K>(client, object, false).await?;
        }
        return Ok(());
    }
}

/// Topics, groups and users remain in Kafka.
pub(super) async fn clean_up(args: CleanUpArgs) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(
        !args.keep_lease || args.watch_namespaces.iter().any(|name| !name.trim().is_empty()),
        "--keep-lease needs --watch-namespaces with the namespaces that the operator no longer watches"
    );
    let client = Client::try_default().await.context("cannot connect to the Kubernetes API")?;
    if !args.keep_lease {
        delete_lease(&client, &ObjectKey::new(&args.namespace, &args.lease_name)).await?;
    }
    // With these Leases, the release owns namespaces.
    let release = release_name(&args.namespace, &args.lease_name);
    let by_name = ListParams::default().fields(&format!("metadata.name={LEASE_NAME}"));
    for api in namespaced::<Lease>(&client, &args.watch_namespaces) {
        for lease in api.list(&by_name).await.context("cannot list the Leases")?.items {
            let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_ref());
            if holder == Some(&release) {
                delete_lease(&client, &ObjectKey::of(&lease)).await?;
            }
        }
    }
    remove_finalizers::<Topic>(&client, &args.watch_namespaces).await?;
    remove_finalizers::<ConsumerGroup>(&client, &args.watch_namespaces).await?;
    remove_finalizers_if_listed::<User>(&client, &args.watch_namespaces).await?;
    remove_finalizers_if_listed::<Schema>(&client, &args.watch_namespaces).await?;
    Ok(ExitCode::SUCCESS)
}

async fn remove_finalizers_if_listed<K: ManagedResource>(
    client: &Client,
    namespaces: &[String],
) -> anyhow::Result<()> {
    for api in namespaced::<K>(client, namespaces) {
        if can_list(&api).await? {
            remove_finalizers::<K>(client, &Vec::from_iter(api.namespace().map(str::to_owned))).await?;
        }
    }
    Ok(())
}

async fn delete_lease(client: &Client, key: &ObjectKey) -> anyhow::Result<()> {
    let leases: Api<Lease> = Api::namespaced(client.clone(), &key.namespace);
    ignore_not_found(leases.delete(&key.name, &DeleteParams::default()).await)
        .with_context(|| format!("cannot delete Lease {key}"))?;
    Ok(())
}

async fn remove_finalizers<K: ManagedResource>(client: &Client, namespaces: &[String]) -> anyhow::Result<()> {
    for api in namespaced::<K>(client, namespaces) {
        let listed = ignore_not_found(api.list_metadata(&ListParams::default()).await);
        let listed = listed.with_context(|| format!("cannot list the {}s", K::KIND))?;
        for object in listed.into_iter().flat_map(|list| list.items).filter(finalizer::is_set) {
            let removed = finalizer::set::<K>(client, &object, false).await;
            removed.with_context(|| {
                format!("cannot remove the finalizer of {} {}", K::KIND, ObjectKey::of(&object))
            })?;
        }
    }
    Ok(())
}
