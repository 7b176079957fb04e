//! Takes the steps of replacing the CAs of a cluster.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use millrace_crds::{Condition, SecurityPhase};

use super::secrets::{Certificates, invalid};
use crate::api::error::ReconcileError;
use crate::broker_cluster::ValidatedCluster;
use crate::broker_cluster::observe::Children;
use crate::broker_cluster::reconcile::BrokerClusterController;
use crate::certificates::authority::{Awaited, Ca};
use crate::certificates::now;
use crate::certificates::reports::Report;
use crate::conditions::{REPLACING_CA, is_true};
use crate::controller::Reconciler;

/// The reason of the condition while the replacement waits for brokers.
pub(super) const WAITING_FOR_BROKERS: &str = "WaitingForBrokers";
/// For the metrics of one broker.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Reconciler<'_, BrokerClusterController> {
    /// Returns the condition ReplacingCA.
    pub(crate) async fn replace_cas(
        &self,
        cluster: &ValidatedCluster,
        children: &Children,
        certificates: &mut Certificates,
    ) -> Result<Option<Condition>, ReconcileError> {
        if certificates.phase != SecurityPhase::Secured {
            return Ok(None);
        }
        let (grace, now, mut conditions) = (cluster.ca_grace(), now(), Vec::new());
        for (name, ca) in [("cluster", &mut certificates.cluster_ca), ("users'", &mut certificates.users_ca)]
        {
            let before = ca.awaited(grace, now);
            let mut late = "the brokers".to_owned();
            if matches!(before, Some(Awaited::BrokersTrust | Awaited::BrokerCertificates)) {
                match self.late_broker(cluster, children, ca).await {
                    Some(broker) => late = format!("broker {broker}"),
                    None => ca.advance(now),
                }
            }
            ca.start_replacement(self.replace_request(), now).map_err(invalid)?;
            let (reason, awaited) = match ca.awaited(grace, now) {
                None if before.is_none() => continue,
                None => {
                    self.event("CaReplaced", format!("the {name} CA is replaced")).await;
                    continue;
                }
                Some(Awaited::ClientsTrust(end)) => {
                    ("WaitingForClients", format!("clients have until {} to load the new ca.crt", time(end)))
                }
                Some(Awaited::ClientCertificates(end)) => (
                    "WaitingForClients",
                    format!("clients have until {} to load their new certificates", time(end)),
                ),
                Some(Awaited::BrokersTrust) => (WAITING_FOR_BROKERS, format!("{late} must load the new CA")),
                Some(Awaited::BrokerCertificates) => {
                    (WAITING_FOR_BROKERS, format!("{late} must load a new certificate"))
                }
            };
            conditions.push(is_true(REPLACING_CA, reason, format!("replacing the {name} CA: {awaited}")));
        }
        self.renew_and_write(certificates).await?;
        Ok(conditions.into_iter().min_by_key(|condition| condition.reason != WAITING_FOR_BROKERS))
    }

    /// The first broker that does not report what the next step needs.
    async fn late_broker(&self, cluster: &ValidatedCluster, children: &Children, ca: &Ca) -> Option<i32> {
        for broker in 0..cluster.replicas {
            let pod = children.pods.iter().find(|pod| pod.state.broker == broker);
            let Some(host) = pod.and_then(|pod| Some(pod.ip?.to_string())) else { return Some(broker) };
            let report = tokio::time::timeout(TIMEOUT, Report::read(&self.controller.metrics, &host)).await;
            if !matches!(report, Ok(Ok(report)) if ca.is_followed_by(&report)) {
                return Some(broker);
            }
        }
        None
    }
}

/// Seconds since 1970, as in RFC 3339.
pub(super) fn time(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}
