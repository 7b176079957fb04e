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

use crate::model::resource::ObjectKey;

/// How long a round through all Secrets takes. Between these limits, it takes a second for each Secret. The upper limit is how
/// long a leaked password keeps working after its Secret was deleted.
const ROUND_MIN: Duration = Duration::from_secs(10);
const ROUND_MAX: Duration = Duration::from_secs(60);
/// The shortest pause between two requests.
const PAUSE_MIN: Duration = Duration::from_millis(50);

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
                let next = polled.next(after).or_else(|| polled.next(Bound::Unbounded));
                let Some((user, versions)) = next else {
                    after = Bound::Unbounded;
                    sleep(ROUND_MIN).await;
                    continue;
                };
                after = Bound::Excluded(user.clone());
                let secrets = polled.0.lock().values().map(Versions::len).sum();
                if has_changed(&client, &user, versions, pause(secrets)).await {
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

/// The pause after each request if there are this many Secrets.
fn pause(secrets: usize) -> Duration {
    let secrets = u32::try_from(secrets).unwrap_or(u32::MAX).max(1);
    (Duration::from_secs(secrets.into()).clamp(ROUND_MIN, ROUND_MAX) / secrets).max(PAUSE_MIN)
}

async fn has_changed(client: &Client, user: &ObjectKey, versions: Versions, pause: Duration) -> bool {
    let secrets = Api::<Secret>::namespaced(client.clone(), &user.namespace);
    for (name, known) in versions {
        // The pause includes the request.
        let paused = sleep(pause);
        match secrets.get_metadata_opt(&name).await.map(|found| found?.resource_version()) {
            Ok(version) if version == known => {}
            Ok(_) => return true,
            Err(error) => tracing::warn!(%user, %error, "cannot check Secret {name} for changes"),
        }
        paused.await;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_at_most_one_request_per_second_unless_a_round_would_exceed_a_minute() {
        let pauses_ms = [0, 2, 10, 60, 1000, 5000].map(|secrets| pause(secrets).as_millis());
        assert_eq!(pauses_ms, [10_000, 5000, 1000, 1000, 60, 50]);
    }
}
