//! Looks up the host names of other nodes. While DNS is slow or fails, a node is reached at its last address.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_client::ClientError;
use millrace_client::net::{ConnectionOptions, Dialer, Dialing, ExclusiveConnection, NodeAddress, Route};
use millrace_runtime::rate_limit::RateLimited;
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

/// After this time without an address from DNS, the last one is tried too. It is well below the timeout of a vote.
const HEAD_START: Duration = Duration::from_millis(50);
/// A lookup that takes longer is logged.
const SLOW: Duration = Duration::from_secs(2);
/// How long a connection waits for a lookup. Its own timeout begins afterwards.
const LOOKUP_MAX: Duration = Duration::from_secs(30);
/// A pod has no name while it restarts, so failures are normal for some time.
const FAILURES_NORMAL_FOR: Duration = Duration::from_secs(60);
/// The pause after a failed lookup, while the last address is being tried. The node may return with another one.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// After this time without an answer, another lookup starts, because a packet may be lost.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// For each host. A lookup blocks a thread, and cannot be cancelled.
const RUNNING_MAX: usize = 2;
const HOSTS_MAX: usize = 4096;

static SLOW_LOOKUPS: RateLimited = RateLimited::new(Duration::from_secs(30));
static FAILED_LOOKUPS: RateLimited = RateLimited::new(Duration::from_secs(30));
static LAST_ADDRESSES: RateLimited = RateLimited::new(Duration::from_secs(30));

/// The addresses of a host, or the reason for the log.
type Answer = Result<Vec<SocketAddr>, String>;

#[derive(Debug, Default)]
pub(crate) struct Resolver {
    /// Until the node knows its cluster, it uses no remembered address.
    pub(crate) cluster_id: OnceLock<Arc<str>>,
    hosts: Mutex<HashMap<Arc<str>, Arc<Mutex<Host>>>>,
}

#[derive(Debug, Default)]
struct Host {
    /// From the last lookup that has succeeded.
    addresses: Option<Vec<SocketAddr>>,
    failing_since: Option<Instant>,
    /// The number of lookups in progress.
    running: usize,
    /// When the newest one began, unless an answer has arrived since.
    asked_at: Option<Instant>,
    /// All callers take the next answer.
    answers: watch::Sender<Option<Answer>>,
}

impl Resolver {
    /// The current addresses of a node.
    pub(crate) async fn look_up(&self, node: &NodeAddress) -> Answer {
        if let Ok(ip) = node.host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, node.port)]);
        }

        let host = self.host(&node.host);
        let mut answers = host.lock().answers.subscribe();
        let answered = async {
            loop {
                if host.lock().begin_lookup() {
                    tokio::spawn(run_lookup(Arc::clone(&node.host), Arc::clone(&host)));
                }
                if timeout(REPEAT_AFTER, answers.changed()).await.is_ok() {
                    return answers.borrow().clone();
                }
            }
        };

        let answer = timeout(LOOKUP_MAX, answered).await.ok().flatten();
        let addresses = answer.unwrap_or_else(|| Err(format!("no answer in {LOOKUP_MAX:?}")))?;
        Ok(with_port(addresses, node.port))
    }

    fn host(&self, name: &Arc<str>) -> Arc<Mutex<Host>> {
        let mut hosts = self.hosts.lock();
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(name) {
            hosts.clear();
        }
        Arc::clone(hosts.entry(Arc::clone(name)).or_default())
    }

    /// Connects to the last address of a node, if the node is still there.
    async fn reconnect(
        &self,
        node: &NodeAddress,
        options: &ConnectionOptions,
        handshake_timeout: Duration,
    ) -> Option<ExclusiveConnection> {
        let cluster_id = self.cluster_id.get().filter(|_| node.id >= Some(0))?;
        let host = self.host(&node.host);
        let addresses = host.lock().addresses.clone()?;
        let route = Route::Remembered(with_port(addresses, node.port), Arc::clone(cluster_id));
        sleep(HEAD_START).await;

        // A silent process at that address must not hold up the caller for long.
        let connecting = ExclusiveConnection::connect_via(node.clone(), &route, options, handshake_timeout);
        let connected = timeout(options.connect_timeout + handshake_timeout, connecting).await.ok()?;
        let connection =
            connected.inspect_err(|error| debug!("the last address from DNS does not work: {error}")).ok()?;

        if host.lock().failing_since.is_some()
            && let Some(suppressed) = LAST_ADDRESSES.admit()
        {
            warn!(host = ?node.host, suppressed, "DNS has no address for a running node, so its last address is used");
        }
        Some(connection)
    }
}

impl Dialer for Resolver {
    fn dial<'a>(
        &'a self,
        node: NodeAddress,
        options: &'a ConnectionOptions,
        handshake_timeout: Duration,
    ) -> Dialing<'a> {
        if options.connector.is_some() {
            return Box::pin(ExclusiveConnection::connect(node, options, handshake_timeout));
        }
        Box::pin(async move {
            let mut failure = String::new();
            let has_tried_last = CancellationToken::new();
            let last = async {
                let connection = self.reconnect(&node, options, handshake_timeout).await;
                has_tried_last.cancel();
                connection
            };
            let lookup = async {
                loop {
                    match self.look_up(&node).await {
                        Ok(addresses) => return Some(addresses),
                        Err(reason) => failure = reason,
                    }
                    has_tried_last.run_until_cancelled(sleep(RETRY_PAUSE)).await?;
                }
            };

            let addresses = tokio::select! {
                biased;
                Some(addresses) = lookup => addresses,
                Some(connection) = last => return Ok(connection),
                else => {
                    let address = format!("{}:{}", node.host, node.port);
                    let reason = format!("the DNS lookup has failed: {failure}");
                    return Err(ClientError::Unreachable { address, reason, refused: false });
                }
            };
            ExclusiveConnection::connect_via(node, &Route::Current(addresses), options, handshake_timeout)
                .await
        })
    }
}

/// Asks the system's resolver, and keeps the result even if no caller waits any more.
async fn run_lookup(name: Arc<str>, host: Arc<Mutex<Host>>) {
    let mut lookup = std::pin::pin!(lookup_host((&*name, 0)));
    let found = match timeout(SLOW, &mut lookup).await {
        Ok(found) => found,
        Err(_) => {
            if let Some(suppressed) = SLOW_LOOKUPS.admit() {
                warn!(host = ?name, suppressed, "DNS takes more than {SLOW:?} to look up another node");
            }
            lookup.await
        }
    };

    let answer = found.map(Vec::from_iter).map_err(|error| error.to_string());
    host.lock().finish_lookup(&name, answer);
}

impl Host {
    /// Whether the caller has to start a lookup.
    fn begin_lookup(&mut self) -> bool {
        let is_due =
            self.running < RUNNING_MAX && self.asked_at.is_none_or(|at| at.elapsed() >= REPEAT_AFTER);
        if is_due {
            self.running += 1;
            self.asked_at = Some(Instant::now());
        }
        is_due
    }

    fn finish_lookup(&mut self, name: &str, answer: Answer) {
        self.running -= 1;
        self.asked_at = None;

        match (&answer, self.failing_since) {
            (Ok(addresses), _) => {
                self.addresses = Some(addresses.clone());
                self.failing_since = None;
            }
            (Err(reason), None) => {
                self.failing_since = Some(Instant::now());
                info!(host = ?name, "DNS has no address for another node: {reason}");
            }
            (Err(reason), Some(since)) => {
                if since.elapsed() >= FAILURES_NORMAL_FOR
                    && let Some(suppressed) = FAILED_LOOKUPS.admit()
                {
                    warn!(host = ?name, suppressed, "DNS still has no address for another node: {reason}");
                }
            }
        }
        self.answers.send_replace(Some(answer));
    }
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lookups_that_hang_take_few_threads_and_one_blocks_no_other() {
        let mut host = Host::default();
        assert!(host.begin_lookup() && !host.begin_lookup());
        sleep(REPEAT_AFTER).await;
        assert!(host.begin_lookup());
        sleep(LOOKUP_MAX).await;
        assert!(!host.begin_lookup());

        host.finish_lookup("node", Ok(Vec::new()));
        assert!(host.begin_lookup());
    }
}
