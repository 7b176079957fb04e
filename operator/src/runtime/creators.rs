//! Records which namespace has created a topic of a secured cluster, so that the namespace keeps the topic when its Topic is
//! deleted and applied again. The records are in a ConfigMap in the cluster's namespace, which other namespaces cannot change.
//! It has no owner, because the topics outlive the BrokerCluster on its volumes.
//!
//! A backup lacks the ConfigMap, and a topic that is restored alone gets a new id. So the topic also has its creator in a config.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use millrace_client::{Admin, ClientError};
use millrace_metadata::config::CREATOR_NAMESPACE;
use millrace_metadata::controller::SKIPPED_EPOCHS;
use serde_json::json;
use tokio::sync::Mutex;

use crate::kafka::configs::diff;
use crate::kafka::topics::{self, TopicObservation};
use crate::kubernetes::apply::ownership_conflict;
use crate::kubernetes::error::ReconcileError;
use crate::model::resource::{FIELD_MANAGER, MANAGED_BY, ObjectKey};

/// How long a ConfigMap is used before it is read again. Administrators may edit it.
const CACHED_FOR: Duration = Duration::from_secs(30);

/// Namespaces by topic id, so that a record says nothing about a later topic with the same name. `None` without a ConfigMap.
type Records = Option<BTreeMap<String, String>>;
/// By cluster, with the time of the request.
type Cache = HashMap<ObjectKey, (Instant, Records)>;

#[derive(Debug, Default)]
pub(crate) struct TopicCreators(Mutex<Cache>);

fn name(cluster: &ObjectKey) -> String {
    format!("{}-topic-creators", cluster.name)
}

impl TopicCreators {
    /// The namespace that has created the topic with this id.
    pub(crate) async fn get(
        &self,
        client: &Client,
        cluster: &ObjectKey,
        id: &str,
    ) -> Result<Option<String>, ReconcileError> {
        let mut cache = self.0.lock().await;
        Ok(read(&mut cache, client, cluster).await?.as_ref().and_then(|records| records.get(id).cloned()))
    }

    /// Writes a record unless it exists. `None` removes it.
    pub(crate) async fn set(
        &self,
        client: &Client,
        cluster: &ObjectKey,
        id: &str,
        namespace: Option<&str>,
    ) -> Result<(), ReconcileError> {
        let mut cache = self.0.lock().await;
        let records = read(&mut cache, client, cluster).await?;
        if records.as_ref().and_then(|records| records.get(id)).map(String::as_str) == namespace {
            return Ok(());
        }
        let api: Api<ConfigMap> = Api::namespaced(client.clone(), &cluster.namespace);
        let (name, field_manager) = (name(cluster), Some(FIELD_MANAGER.to_owned()));
        // After an error, the ConfigMap is read again.
        let exists = cache.remove(cluster).is_some_and(|(_, records)| records.is_some());
        let written = if exists {
            let params = PatchParams { field_manager, ..PatchParams::default() };
            api.patch(&name, &params, &Patch::Merge(json!({ "data": { id: namespace } }))).await?
        } else {
            let data = namespace.map(|namespace| [(id.to_owned(), namespace.to_owned())].into());
            let mut map = ConfigMap { data, ..ConfigMap::default() };
            map.metadata.name = Some(name);
            map.metadata.labels = Some([(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned())].into());
            api.create(&PostParams { field_manager, dry_run: false }, &map).await?
        };
        cache.insert(cluster.clone(), (Instant::now(), Some(written.data.unwrap_or_default())));
        Ok(())
    }
}

/// Sets the config that names the creator, unless the topic has it.
pub(crate) async fn store_in_topic(
    admin: &Admin,
    name: &str,
    topic: &TopicObservation,
    namespace: &str,
) -> Result<(), ClientError> {
    let wanted = BTreeMap::from([(CREATOR_NAMESPACE.to_owned(), Some(namespace.to_owned()))]);
    let change = diff(&wanted, &topic.configs).into_iter().find(|change| change.name == CREATOR_NAMESPACE);
    let Some(change) = change else { return Ok(()) };
    topics::alter_configs(admin, name, vec![change.operation()], false).await
}

/// The creator in the config of a restored topic. Clients can set configs too, so that of any other topic does not count. Only
/// administrators can cause the leader epochs of a restore.
pub(crate) async fn of_restored(
    admin: &Admin,
    name: &str,
    topic: &TopicObservation,
) -> Result<Option<String>, ClientError> {
    let Some(creator) = topic.configs.get(CREATOR_NAMESPACE) else { return Ok(None) };
    let view = topics::describe(admin, vec![name.to_owned()]).await?.remove(name).transpose()?.flatten();
    let is_restored = view.is_some_and(|view| {
        view.partitions.iter().any(|partition| partition.leader_epoch >= Some(SKIPPED_EPOCHS))
    });
    Ok(creator.value.clone().filter(|_| is_restored))
}

/// The ConfigMap of another application counts as missing, so it is not trusted, and creating the operator's fails.
async fn read<'a>(
    cache: &'a mut Cache,
    client: &Client,
    cluster: &ObjectKey,
) -> Result<&'a Records, ReconcileError> {
    cache.retain(|_, (read_at, _)| read_at.elapsed() < CACHED_FOR);
    let mut records = None;
    if !cache.contains_key(cluster) {
        let api: Api<ConfigMap> = Api::namespaced(client.clone(), &cluster.namespace);
        let map = api.get_opt(&name(cluster)).await?;
        let own = map.filter(|map| ownership_conflict(&map.metadata, "").is_none());
        records = own.map(|map| map.data.unwrap_or_default());
    }
    Ok(&cache.entry(cluster.clone()).or_insert((Instant::now(), records)).1)
}
