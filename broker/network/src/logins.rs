//! The settings of a SASL listener, and the limits of connections that have not logged in yet.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_runtime::blocking::CpuPool;
use millrace_security::sasl::{ListenerUsers, Mechanism};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::revocations::Revocations;
use crate::{ByteBudget, TokenVerifier};

/// How long a login can take.
pub(crate) const LOGIN_MAX: Duration = Duration::from_secs(15);
/// How many connections of a listener can wait for their login.
pub(crate) const PENDING_MAX: usize = 1000;
/// The memory for their large frames. It is separate from `queued.max.request.bytes`, which other clients need.
const BUDGET_BYTES: usize = 16 * 1024 * 1024;
/// In this period, a line about a failed login is logged once for each address.
const LOG_PERIOD: Duration = Duration::from_secs(60);
const LOGGED_ADDRESSES_MAX: usize = 100;
const LINES_PER_ADDRESS_MAX: usize = 10;

/// How clients log in on a listener.
#[derive(Debug, Clone)]
pub struct SaslListener {
    /// The enabled mechanisms, each with the lifetime of its sessions (`connections.max.reauth.ms`).
    pub mechanisms: Vec<(Mechanism, Option<Duration>)>,
    /// The users in its configuration.
    pub users: ListenerUsers,
    /// Set if OAUTHBEARER is enabled.
    pub tokens: Option<Arc<TokenVerifier>>,
    /// `sasl.server.max.receive.size`.
    pub frame_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
}

/// What the logins of a node share.
#[derive(Debug)]
pub(crate) struct Logins {
    pub(crate) budget: ByteBudget,
    /// Derives keys for PLAIN, and verifies tokens.
    pub(crate) cpu_pool: CpuPool,
    pub(crate) revocations: Revocations,
    next_number: AtomicU64,
    /// By listener, the oldest first. A cancelled token closes its connection.
    pending: Mutex<HashMap<Arc<str>, BTreeMap<u64, CancellationToken>>>,
    logged: Mutex<Logged>,
}

#[derive(Debug, Default)]
struct Logged {
    since: Option<Instant>,
    lines: HashMap<IpAddr, Vec<String>>,
}

/// A connection that has not logged in yet.
pub(crate) struct PendingLogin<'a> {
    logins: &'a Logins,
    listener: Arc<str>,
    number: u64,
    /// Cancelled if newer connections need its place.
    pub(crate) displaced: CancellationToken,
}

impl Logins {
    pub(crate) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            budget: ByteBudget::new(BUDGET_BYTES),
            cpu_pool: CpuPool::new(cores.div_ceil(2)),
            revocations: Revocations::default(),
            next_number: AtomicU64::new(0),
            pending: Mutex::default(),
            logged: Mutex::default(),
        }
    }

    /// Counts a new connection. At the limit the oldest one is closed, so that silent connections cannot keep others out.
    pub(crate) fn begin(&self, listener: &Arc<str>) -> PendingLogin<'_> {
        let (number, displaced) =
            (self.next_number.fetch_add(1, Ordering::Relaxed), CancellationToken::new());
        let mut pending = self.pending.lock();
        let pending = pending.entry(Arc::clone(listener)).or_default();
        if pending.len() >= PENDING_MAX
            && let Some((_, oldest)) = pending.pop_first()
        {
            oldest.cancel();
        }
        pending.insert(number, displaced.clone());
        PendingLogin { logins: self, listener: Arc::clone(listener), number, displaced }
    }

    /// Whether to log a failure. Clients repeat their attempts several times per second.
    pub(crate) fn is_news(&self, address: IpAddr, line: &str) -> bool {
        let mut logged = self.logged.lock();
        if logged.since.is_none_or(|since| since.elapsed() >= LOG_PERIOD) {
            *logged = Logged { since: Some(Instant::now()), lines: HashMap::new() };
        }
        if logged.lines.len() >= LOGGED_ADDRESSES_MAX && !logged.lines.contains_key(&address) {
            return false;
        }
        let lines = logged.lines.entry(address).or_default();
        let is_news = lines.len() < LINES_PER_ADDRESS_MAX && lines.iter().all(|other| other != line);
        lines.extend(is_news.then(|| line.to_owned()));
        is_news
    }
}

impl Drop for PendingLogin<'_> {
    fn drop(&mut self) {
        if let Some(pending) = self.logins.pending.lock().get_mut(&self.listener) {
            pending.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_connection_of_the_same_listener_is_displaced() {
        let (logins, clients) = (Logins::new(), Arc::from("CLIENTS"));
        let controller = logins.begin(&"CONTROLLER".into());
        let mut pending: Vec<_> = (0..PENDING_MAX).map(|_| logins.begin(&clients)).collect();
        pending.pop();
        pending.extend([logins.begin(&clients), logins.begin(&clients)]);
        let displaced: Vec<_> = pending.iter().filter(|it| it.displaced.is_cancelled()).collect();
        assert_eq!(displaced.iter().map(|it| it.number).collect::<Vec<_>>(), [pending[0].number]);
        assert!(!controller.displaced.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_causes_few_lines() {
        let (logins, address) = (Logins::new(), |last| IpAddr::from([192, 0, 2, last]));
        let logged = (0..100).filter(|number| logins.is_news(address(1), &(number / 2).to_string()));
        assert_eq!(logged.collect::<Vec<_>>(), [0, 2, 4, 6, 8, 10, 12, 14, 16, 18]);
        assert!(logins.is_news(address(2), "0"));
        tokio::time::advance(LOG_PERIOD).await;
        assert!(logins.is_news(address(1), "0"));
    }
}
