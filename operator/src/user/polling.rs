//! Reads the Secrets of Users by name, and polls them for changes. A watch would need the permission to list all Secrets
//! with their content, because Kubernetes cannot restrict that to a label.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::resource::ObjectKey;

/// The pause after all Secrets were polled.
const POLL_PERIOD: Duration = Duration::from_secs(10);
/// The pause between two requests.
const REQUEST_PERIOD: Duration = Duration::from_millis(50);

/// The resource versions of Secrets by name; `None` for a missing Secret.
type Versions = BTreeMap<String, Option<String>>;

/// The Secrets that each User has last read or written. Clones share the content.
#[derive(Debug, Clone, Default)]
pub(super) struct PolledSecrets(Arc<Mutex<BTreeMap<ObjectKey, Versions>>>);

impl PolledSecrets {
    /// Reads a Secret in the namespace of `user`, and polls it from now on.
    pub(super) async fn read(
        &self,
        client: &Client,
        user: &ObjectKey,
        name: &str,
    ) -> kube::Result<Option<Secret>> {
        let secret = Api::<Secret>::namespaced(client.clone(), &user.namespace).get_opt(name).await?;
        self.remember(user, name, secret.as_ref());
        Ok(secret)
    }

    pub(super) fn remember(&self, user: &ObjectKey, name: &str, secret: Option<&Secret>) {
        let version = secret.and_then(ResourceExt::resource_version);
        self.0.lock().entry(user.clone()).or_default().insert(name.to_owned(), version);
    }

    pub(super) fn forget(&self, user: &ObjectKey) {
        self.0.lock().remove(user);
    }

    /// An endless stream of the Users whose Secrets have changed since they read them. Each change is reported once.
    pub(super) fn changes(self, client: Client) -> impl Stream<Item = ObjectKey> + Send + 'static {
        stream::unfold((self, client, Bound::Unbounded), |(polled, client, mut after)| async move {
            loop {
                let Some((user, versions)) = polled.next(after) else {
                    after = Bound::Unbounded;
                    sleep(POLL_PERIOD).await;
                    continue;
                };
                after = Bound::Excluded(user.clone());
                if has_changed(&client, &user, versions).await {
                    polled.forget(&user);
                    return Some((user, (polled, client, after)));
                }
            }
        })
    }

    fn next(&self, after: Bound<ObjectKey>) -> Option<(ObjectKey, Versions)> {
        let polled = self.0.lock();
        polled
            .range((after, Bound::Unbounded))
            .next()
            .map(|(user, versions)| (user.clone(), versions.clone()))
    }
}

async fn has_changed(client: &Client, user: &ObjectKey, versions: Versions) -> bool {
    let secrets = Api::<Secret>::namespaced(client.clone(), &user.namespace);
    for (name, known) in versions {
        sleep(REQUEST_PERIOD).await;
        match secrets.get_metadata_opt(&name).await.map(|found| found?.resource_version()) {
            Ok(version) if version == known => {}
            Ok(_) => return true,
            Err(error) => tracing::warn!(%user, %error, "cannot check Secret {name} for changes"),
        }
    }
    false
}
