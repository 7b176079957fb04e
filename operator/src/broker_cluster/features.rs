//! Enables transactions, the consumer group protocol and share groups when all brokers support them (KIP-584), and refuses to go back to an
//! image that cannot run with them.

use kube::ResourceExt;
use millrace_client::{Admin, ClientError, Feature, FeatureChange};
use millrace_crds::BrokerClusterStatus;
use millrace_protocol::ErrorCode;

use super::ValidatedCluster;
use super::observe::Children;
use super::rebalance::REQUEST_TIMEOUT;
use super::reconcile::BrokerClusterController;
use crate::api::error::ReconcileError;
use crate::controller::Reconciler;
use crate::kafka::monitor::{ClusterMonitor, Health};
use crate::problem::Problem;

/// With any value but `true`, the operator changes no feature.
pub const ANNOTATION: &str = "millrace.dev/enable-features";
const LEVELS: [(&str, i16); 3] = [("group.version", 1), ("share.version", 2), ("transaction.version", 2)];

/// Whether the broker that returned these features supports all levels that the operator enables.
pub fn are_supported(features: &[Feature]) -> bool {
    LEVELS
        .iter()
        .all(|(name, level)| features.iter().any(|it| it.name == *name && it.supported.contains(level)))
}

/// Raises the levels of the features that are too low, and returns them as `NAME=LEVEL`. Changes nothing while a registered
/// broker does not support them.
pub async fn enable(admin: &Admin, features: &[Feature]) -> Result<Vec<String>, ClientError> {
    let too_low = LEVELS.iter().filter(|(name, level)| level_of(features, name) < *level);
    let levels: Vec<(String, i16)> = too_low.map(|(name, level)| ((*name).to_owned(), *level)).collect();
    if levels.is_empty() || !are_supported(features) {
        return Ok(Vec::new());
    }
    match admin.update_features(&levels, FeatureChange::Upgrade, false).await {
        Ok(()) => Ok(levels.iter().map(|(name, level)| format!("{name}={level}")).collect()),
        Err(error) if error.code() == Some(ErrorCode::INVALID_UPDATE_VERSION) => {
            tracing::info!(%error, "the features remain off");
            Ok(Vec::new())
        }
        Err(error) => Err(error),
    }
}

/// Refuses an image without these features while one of them is on. Its brokers could not register.
pub fn check_downgrade(image: &str, features: &[Feature]) -> Result<(), Problem> {
    let enabled: Vec<&str> =
        LEVELS.iter().map(|(name, _)| *name).filter(|name| level_of(features, name) > 0).collect();
    if enabled.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the brokers keep their image, because {image} does not support {}. Take the change back, or annotate the \
         BrokerCluster with {ANNOTATION}=false and turn the features off with kafka-features disable",
        enabled.join(", ")
    );
    Err(Problem::new("ImageTooOld", message))
}

fn level_of(features: &[Feature], name: &str) -> i16 {
    features.iter().find(|feature| feature.name == name).map_or(0, |feature| feature.level)
}

/// The image that all brokers run, if `next` is about to replace it. Later, a response may be that of either image.
fn replaced_image<'a>(children: &'a Children, next: &str) -> Option<&'a String> {
    let is_uniform =
        children.is_stateful_set_observed() && children.pods.iter().all(|pod| pod.state.is_current);
    let is_running = children.pods.iter().any(|pod| pod.state.is_ready);
    children.image().filter(|image| *image != next && is_uniform && is_running)
}

impl Reconciler<'_, BrokerClusterController> {
    /// Records an image without the features before it is replaced. An operator that is upgraded together with the brokers
    /// never sees them settled with that image.
    pub(super) async fn record_replaced_image(
        &mut self,
        cluster: &ValidatedCluster,
        children: &Children,
        monitor: &ClusterMonitor,
    ) -> Result<(), ReconcileError> {
        let image = replaced_image(children, &cluster.image);
        if image.is_none() || image == self.status.image_without_features.as_ref() {
            return Ok(());
        }
        let features = match monitor.health() {
            Health::Unknown => return Err(ReconcileError::busy()),
            // The new image may be the repair.
            Health::Unreachable(_) => return Ok(()),
            Health::Reachable => monitor.admin().within(REQUEST_TIMEOUT).describe_features().await?.0,
        };
        if are_supported(&features) {
            return Ok(());
        }
        let status = BrokerClusterStatus { image_without_features: image.cloned(), ..self.status.clone() };
        self.update_status(status).await
    }

    /// Refuses a change to the image that the status knows to be too old.
    pub(super) async fn check_image(
        &self,
        cluster: &ValidatedCluster,
        children: &Children,
        monitor: &ClusterMonitor,
    ) -> Result<(), ReconcileError> {
        let is_changed = children.image().is_some_and(|image| *image != cluster.image);
        if !is_changed || self.status.image_without_features.as_ref() != Some(&cluster.image) {
            return Ok(());
        }
        match monitor.health() {
            Health::Unknown => Err(ReconcileError::busy()),
            // The upgrade may have failed, and going back must then be possible.
            Health::Unreachable(_) => Ok(()),
            Health::Reachable => {
                let (features, _) = monitor.admin().within(REQUEST_TIMEOUT).describe_features().await?;
                Ok(check_downgrade(&cluster.image, &features)?)
            }
        }
    }

    /// Enables the features, and returns the last image without them. `is_settled` is true if all brokers run with the current
    /// spec, and none is added or removed. After an error, the status is written nevertheless.
    pub(super) async fn enable_features(
        &self,
        cluster: &ValidatedCluster,
        monitor: &ClusterMonitor,
        is_settled: bool,
    ) -> Option<String> {
        let mut too_old = self.status.image_without_features.clone();
        if !is_settled {
            return too_old;
        }
        let admin = monitor.admin().within(REQUEST_TIMEOUT);
        let enabled = async {
            let (features, _) = admin.describe_features().await?;
            if are_supported(&features) {
                // A tag can name a newer image than before.
                too_old.take_if(|image| *image == cluster.image);
            } else {
                too_old = Some(cluster.image.clone());
            }
            let is_allowed = self.object.annotations().get(ANNOTATION).is_none_or(|value| value == "true");
            if is_allowed { enable(&admin, &features).await } else { Ok(Vec::new()) }
        };
        match enabled.await {
            Ok(levels) if levels.is_empty() => {}
            Ok(levels) => {
                let note = format!(
                    "enabled {}; images without these features cannot join any more",
                    levels.join(", ")
                );
                self.event("FeaturesEnabled", note).await;
            }
            Err(error) => tracing::warn!(cluster = %self.key, %error, "cannot enable the features"),
        }
        too_old
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::broker_cluster::observe::BrokerPod;
    use crate::broker_cluster::plan::roll::PodState;

    /// A StatefulSet in generation 2 with the image `old`. Its pods are given as (current, ready).
    fn children(observed_generation: i64, pods: &[(bool, bool)]) -> Children {
        let template = json!({"spec": {"containers": [{"name": "broker", "image": "old"}]}});
        let set = json!({
            "metadata": {"generation": 2},
            "spec": {"selector": {}, "template": template},
            "status": {"replicas": pods.len(), "observedGeneration": observed_generation},
        });
        let pods = pods.iter().map(|&(is_current, is_ready)| BrokerPod {
            state: PodState { is_current, is_ready, ..PodState::default() },
            name: String::new(),
            uid: String::new(),
            node: None,
            ip: None,
            rack: None,
            ready_since: None,
            problem: None,
        });
        let stateful_set = serde_json::from_value(set).unwrap();
        Children { stateful_set, pods: pods.collect(), ..Children::default() }
    }

    #[test]
    fn an_image_is_examined_before_it_is_replaced_if_every_broker_runs_it() {
        let replaced = |children: Children, next| replaced_image(&children, next).cloned();
        assert_eq!(replaced(children(2, &[(true, true), (true, false)]), "new").as_deref(), Some("old"));
        assert_eq!(replaced(children(2, &[(true, true)]), "old"), None, "the image stays");
        assert_eq!(replaced(children(2, &[(true, true), (false, true)]), "new"), None, "a pod is older");
        assert_eq!(replaced(children(1, &[(true, true)]), "new"), None, "all pods may be older");
        assert_eq!(replaced(children(2, &[(true, false)]), "new"), None, "no broker can respond");
        assert_eq!(replaced(Children::default(), "new"), None);
    }
}
