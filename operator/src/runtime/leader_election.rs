//! Leader election with a Lease, after the algorithm of client-go's `leaderelection` package: of several
//! operators, only the holder of the Lease works. A new leader starts when the Lease has not changed for
//! [`LEASE_DURATION`] by its own clock. Before that, the old leader has stopped, because it could not renew
//! the Lease for [`RENEW_DEADLINE`].

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::kubernetes::lease;

const LEASE_DURATION: Duration = Duration::from_secs(15);
const RENEW_DEADLINE: Duration = Duration::from_secs(12);
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// After an error.
const ERROR_RETRY_PERIOD: Duration = Duration::from_millis(500);
/// How long reconciles may continue after the Lease was lost.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// For one request, as in client-go.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) struct LeaderElector {
    leases: Api<Lease>,
    name: String,
    identity: String,
    /// The Lease as last observed, and when it was first observed like this.
    observed: (LeaseSpec, Instant),
    /// When the last successful renewal started.
    renewed: Instant,
    /// The result of that renewal, unless an attempt has failed since. With it, the next renewal needs only one request.
    written: Option<Lease>,
}

impl LeaderElector {
    /// The identity gets a random suffix: after a restart, a process does not take the Lease of the one
    /// before for its own.
    pub(crate) fn new(client: Client, namespace: &str, name: &str, identity: &str) -> Self {
        Self {
            leases: Api::namespaced(client, namespace),
            name: name.to_owned(),
            identity: format!("{identity}_{:08x}", fastrand::u32(..)),
            observed: (LeaseSpec::default(), Instant::now()),
            renewed: Instant::now(),
            written: None,
        }
    }

    /// Waits until this operator is the leader.
    pub(crate) async fn acquire(&mut self) {
        while self.try_acquire_or_renew().await != Some(true) {
            sleep(RETRY_PERIOD).await;
        }
    }

    /// Renews the Lease until that is not possible any more. Returns the reason.
    pub(crate) async fn renew_until_lost(&mut self) -> &'static str {
        loop {
            match timeout_at(self.renewed + RENEW_DEADLINE, self.renew()).await {
                Ok(true) => {}
                Ok(false) => return "another operator has acquired it",
                Err(_) => return "it could not be renewed in time",
            }
        }
    }

    /// Returns `false` if another operator holds the Lease.
    async fn renew(&mut self) -> bool {
        sleep_until(self.renewed + RETRY_PERIOD).await;
        loop {
            if let Some(is_leader) = self.try_acquire_or_renew().await {
                return is_leader;
            }
            sleep(ERROR_RETRY_PERIOD).await;
        }
    }

    /// Releases the Lease, so that another operator can acquire it at once.
    pub(crate) async fn release(&self) {
        let release = async {
            let lease = self.leases.get(&self.name).await?;
            let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_ref());
            if holder == Some(&self.identity) {
                let spec = json!({ "holderIdentity": null });
                lease::write(&self.leases, &self.name, Some(&lease), &spec).await?;
            }
            Ok::<(), kube::Error>(())
        };
        if !matches!(timeout(RELEASE_TIMEOUT, release).await, Ok(Ok(()))) {
            tracing::warn!("cannot release the Lease; another operator starts when it expires");
        }
    }

    /// Returns whether this operator holds the Lease; `None` after an error.
    async fn try_acquire_or_renew(&mut self) -> Option<bool> {
        let lease = match self.written.take() {
            Some(lease) => Some(lease),
            None => request(self.leases.get_opt(&self.name)).await?,
        };
        // A Lease that was deleted still belongs to its holder, who creates it again.
        if let Some(spec) = lease.as_ref().and_then(|lease| lease.spec.as_ref())
            && *spec != self.observed.0
        {
            self.observed = (spec.clone(), Instant::now());
        }

        let ((observed, since), started) = (&self.observed, Instant::now());
        let Some(spec) = renewed(observed, since.elapsed(), &self.identity, Timestamp::now()) else {
            return Some(false);
        };
        self.written = Some(request(lease::write(&self.leases, &self.name, lease.as_ref(), &spec)).await?);
        (self.observed, self.renewed) = ((spec, Instant::now()), started);
        Some(true)
    }
}

/// The response to a request for the Lease; `None` after an error.
async fn request<T>(response: impl Future<Output = kube::Result<T>>) -> Option<T> {
    match timeout(REQUEST_TIMEOUT, response).await {
        Ok(Ok(response)) => return Some(response),
        Ok(Err(error)) => tracing::warn!(%error, "cannot renew the Lease"),
        Err(_) => tracing::warn!("cannot renew the Lease: the API server does not respond"),
    }
    None
}

/// The spec with which `identity` acquires or renews a Lease that has not changed for `age`; `None` if
/// another operator holds it.
fn renewed(lease: &LeaseSpec, age: Duration, identity: &str, now: Timestamp) -> Option<LeaseSpec> {
    let holder = lease.holder_identity.as_deref().filter(|holder| !holder.is_empty());
    let is_holder = holder == Some(identity);
    if holder.is_some() && !is_holder && age < LEASE_DURATION {
        return None;
    }
    let now = MicroTime(now);
    Some(LeaseSpec {
        holder_identity: Some(identity.to_owned()),
        lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
        acquire_time: lease.acquire_time.clone().filter(|_| is_holder).or(Some(now.clone())),
        renew_time: Some(now),
        lease_transitions: Some(lease.lease_transitions.unwrap_or(0) + i32::from(!is_holder)),
        ..LeaseSpec::default()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn a_lease_can_be_acquired_when_it_is_released_or_has_not_changed_for_its_duration() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let renewed =
            |lease: &LeaseSpec, age, identity| renewed(lease, Duration::from_secs(age), identity, at(1000));
        let first = renewed(&LeaseSpec::default(), 0, "a").unwrap();
        assert_eq!(
            (first.lease_transitions, first.acquire_time.clone()),
            (Some(1), Some(MicroTime(at(1000))))
        );
        assert_eq!(renewed(&first, 14, "b"), None);
        let second = renewed(&first, 15, "b").unwrap();
        assert_eq!((second.holder_identity.as_deref(), second.lease_transitions), (Some("b"), Some(2)));
        assert_eq!(renewed(&second, 0, "b").unwrap().lease_transitions, Some(2));
        let released = LeaseSpec { holder_identity: None, ..second };
        assert!(renewed(&released, 0, "a").is_some());
    }

    /// Why a leader loses its Lease within ten minutes, if each request takes `latency_ms` after it has become the leader.
    async fn lost_with(latency_ms: u64) -> Option<&'static str> {
        let latency = Arc::new(AtomicU64::new(0));
        let delay = Arc::clone(&latency);
        // It answers a read with a free Lease, and a patch with that patch.
        let server = axum::Router::new().fallback(move |body: String| {
            let delay = Duration::from_millis(delay.load(Ordering::Relaxed));
            async move {
                sleep(delay).await;
                if body.is_empty() { r#"{"metadata": {}}"#.to_owned() } else { body }
            }
        });
        let mut elector = LeaderElector::new(Client::new(server, "ops"), "ops", "lease", "a");
        elector.acquire().await;
        latency.store(latency_ms, Ordering::Relaxed);
        timeout(Duration::from_secs(600), elector.renew_until_lost()).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_keeps_its_lease_with_a_slow_api_server() {
        assert_eq!((lost_with(1600).await, lost_with(4900).await), (None, None));
        assert_eq!(lost_with(5100).await, Some("it could not be renewed in time"));
    }

    #[test]
    fn a_leader_stops_before_the_lease_expires() {
        assert!(RENEW_DEADLINE + SHUTDOWN_TIMEOUT < LEASE_DURATION);
    }
}
