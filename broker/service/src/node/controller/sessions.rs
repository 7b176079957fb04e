//! The sessions of the brokers that send heartbeats to this controller (Kafka's `BrokerHeartbeatManager`).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a change of topics waits until all brokers have applied it.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(500);
/// After a pause of this process, all sessions seem to have expired. This is the time to read the heartbeats that have
/// arrived meanwhile.
const LATE_HEARTBEAT_MAX: Duration = Duration::from_millis(100);
/// Longer than Kafka's default interval of heartbeats.
const RESPONSIVE_WITHIN: Duration = Duration::from_millis(2_500);

#[derive(Debug)]
pub(super) struct Sessions {
    by_broker: Mutex<BTreeMap<i32, Session>>,
    /// Notified when a session begins, and when a broker has applied more metadata.
    changed: watch::Sender<()>,
    /// `broker.session.timeout.ms`.
    timeout: Duration,
}

#[derive(Debug)]
struct Session {
    last_heartbeat: Instant,
    /// The connection of the last heartbeat; cancelled when it is closed.
    connection: Option<CancellationToken>,
    /// The broker has applied all metadata records before this offset.
    applied_to: i64,
}

impl Sessions {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { by_broker: Mutex::default(), changed: watch::Sender::default(), timeout }
    }

    /// Begins the session of a broker that sent its heartbeats to another controller. The session is shorter, because that
    /// controller may have died together with the broker, and the others send a heartbeat as soon as they know this one.
    pub(super) fn begin(&self, id: i32) {
        let now = Instant::now();
        let last_heartbeat = now.checked_sub(self.timeout / 3).unwrap_or(now);
        let session = Session { last_heartbeat, connection: None, applied_to: 0 };
        self.by_broker.lock().entry(id).or_insert(session);
        self.changed.send_replace(());
    }

    /// Begins or extends the session of a broker. Returns whether the broker uses a new connection.
    pub(super) fn extend(&self, id: i32, connection: &CancellationToken) -> bool {
        let mut sessions = self.by_broker.lock();
        let is_first = !sessions.contains_key(&id);
        let last_heartbeat = Instant::now();
        let session =
            sessions.entry(id).or_insert(Session { last_heartbeat, connection: None, applied_to: 0 });
        session.last_heartbeat = last_heartbeat;
        let previous = session.connection.replace(connection.clone());
        drop(sessions);
        if is_first {
            self.changed.send_replace(());
        }
        previous.as_ref() != Some(connection)
    }

    /// Whether a broker process is connected and has sent a heartbeat recently.
    pub(super) fn is_alive(&self, id: i32) -> bool {
        self.has_sent_within(id, self.timeout)
    }

    /// Whether a broker is alive, and its session is not about to expire.
    pub(super) fn is_responsive(&self, id: i32) -> bool {
        self.has_sent_within(id, RESPONSIVE_WITHIN.min(self.timeout))
    }

    fn has_sent_within(&self, id: i32, duration: Duration) -> bool {
        self.by_broker.lock().get(&id).is_some_and(|session| {
            let connection = session.connection.as_ref();
            connection.is_some_and(|connection| !connection.is_cancelled())
                && session.last_heartbeat.elapsed() < duration
        })
    }

    pub(super) fn end(&self, id: i32) {
        self.by_broker.lock().remove(&id);
        self.changed.send_replace(());
    }

    /// Ends all sessions, because another controller has replaced this one.
    pub(super) fn clear(&self) {
        self.by_broker.lock().clear();
        self.changed.send_replace(());
    }

    /// Waits for the next session that expires, and ends it. Returns the broker.
    pub(super) async fn expired(&self) -> i32 {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let oldest = {
                let sessions = self.by_broker.lock();
                sessions.iter().map(|(id, session)| (session.last_heartbeat, *id)).min()
            };
            match oldest {
                Some((last_heartbeat, id)) if last_heartbeat.elapsed() >= self.timeout => {
                    tokio::time::sleep(LATE_HEARTBEAT_MAX).await;
                    let latest = self.by_broker.lock().get(&id).map(|session| session.last_heartbeat);
                    if latest == Some(last_heartbeat) {
                        self.end(id);
                        return id;
                    }
                }
                Some((last_heartbeat, _)) => tokio::time::sleep_until(last_heartbeat + self.timeout).await,
                // Without other brokers, this waits forever.
                None => drop(changed.changed().await),
            }
        }
    }

    /// Records that a broker has applied all metadata records before `offset`.
    pub(super) fn applied(&self, id: i32, offset: i64) {
        let mut sessions = self.by_broker.lock();
        let Some(session) = sessions.get_mut(&id).filter(|session| session.applied_to < offset) else {
            return;
        };
        session.applied_to = offset;
        drop(sessions);
        self.changed.send_replace(());
    }

    /// Waits until all brokers have applied the metadata records before `offset`, so that clients find a new topic on each
    /// of them. A slow broker delays this only for a short time.
    pub(super) async fn wait_until_applied(&self, offset: i64) {
        let mut changed = self.changed.subscribe();
        let all_applied = async {
            while self.by_broker.lock().values().any(|session| session.applied_to < offset) {
                if changed.changed().await.is_err() {
                    return;
                }
            }
        };
        let _timed_out = tokio::time::timeout(APPLY_WAIT_MAX, all_applied).await.is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_heartbeat_extends_a_session() {
        let sessions = Sessions::new(Duration::from_secs(3));
        let connection = CancellationToken::new();
        sessions.extend(1, &connection);
        sessions.extend(2, &connection);
        let late_heartbeat = async {
            tokio::time::sleep(Duration::from_millis(3_010)).await;
            sessions.extend(1, &connection);
            std::future::pending().await
        };
        let expired = tokio::select! {
            id = sessions.expired() => id,
            () = late_heartbeat => unreachable!("it is pending"),
        };
        assert_eq!(expired, 2);
    }
}
