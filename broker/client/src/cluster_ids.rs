//! Checks that all bootstrap servers belong to one cluster. Otherwise each command would use another one at random.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::{Client, ClientConfig, ClientError, TopicScope};

/// How long to wait for the first cluster id.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the other servers after that. Only a server that hangs takes this long.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts to ask all bootstrap servers, so that the caller can connect meanwhile. The result fails if they have different
/// cluster ids. Servers that are down do not count.
pub fn check_one_cluster(config: &ClientConfig) -> impl Future<Output = Result<(), ClientError>> + use<> {
    let comparison = tokio::spawn(compare(config.clone()));
    async { comparison.await.unwrap_or(Ok(())) }
}

async fn compare(config: ClientConfig) -> Result<(), ClientError> {
    let servers: BTreeSet<&String> = config.bootstrap_servers.iter().collect();
    if servers.len() < 2 {
        return Ok(());
    }
    let mut requests = JoinSet::new();
    for server in servers.into_iter().cloned() {
        let client = Client::new(ClientConfig { bootstrap_servers: vec![server.clone()], ..config.clone() })?;
        requests.spawn(async move {
            let id = client.metadata(TopicScope::None).await.ok()?.cluster_id.clone()?;
            (!id.is_empty()).then_some((id, server))
        });
    }
    let mut clusters = BTreeMap::<String, Vec<String>>::new();
    let mut deadline = Instant::now() + FIRST_TIMEOUT;
    while let Ok(Some(response)) = timeout_at(deadline, requests.join_next()).await {
        let Ok(Some((id, server))) = response else { continue };
        if clusters.is_empty() {
            deadline = Instant::now() + OTHERS_TIMEOUT;
        }
        clusters.entry(id).or_default().push(server);
    }
    if clusters.len() < 2 {
        return Ok(());
    }
    let clusters = clusters.iter().map(|(id, servers)| format!("{} in cluster {id}", servers.join(", ")));
    let clusters = clusters.collect::<Vec<_>>().join("; ");
    Err(ClientError::Usage(format!(
        "the bootstrap servers belong to different clusters: {clusters}. Name the brokers of one cluster; brokers form a \
         cluster only with the same controller.quorum.bootstrap.servers or controller.quorum.voters"
    )))
}
