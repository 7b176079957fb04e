//! Enables transactions and the consumer group protocol when all brokers support them (KIP-584), and refuses to go back to an
//! image that cannot run with them.

use kube::ResourceExt;
use millrace_client::{Admin, ClientError, Feature, FeatureChange};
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
const LEVELS: [(&str, i16); 2] = [("group.version", 1), ("transaction.version", 2)];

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
        enabled.join(" and ")
    );
    Err(Problem::new("ImageTooOld", message))
}

fn level_of(features: &[Feature], name: &str) -> i16 {
    features.iter().find(|feature| feature.name == name).map_or(0, |feature| feature.level)
}

impl Reconciler<'_, BrokerClusterController> {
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
