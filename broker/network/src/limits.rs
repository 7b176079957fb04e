//! The limits of connections, and what all connections of a node share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use millrace_metadata::image::UsersImage;
use parking_lot::Mutex;

use crate::client_sockets::ClientSockets;
use crate::logins::Logins;
use crate::{ByteBudget, Refusals};

/// The limits for one connection.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// It is refused if the node has this many connections (`max.connections`).
    pub connections_max: usize,
    /// Or if its listener has this many.
    pub on_listener_max: usize,
    /// Or if its address has this many (`max.connections.per.ip`).
    pub from_address_max: usize,
    /// Or if this is set: its address opens connections too quickly (`connection_creation_rate`).
    pub exceeds_quota: bool,
    /// `socket.request.max.bytes`.
    pub request_bytes_max: usize,
    /// The number of requests in progress (`queued.max.requests`).
    pub requests_max: usize,
    /// `connections.max.idle.ms`.
    pub idle_max: Duration,
}

/// The open connections of a node: their number in total, by address and by listener, and their memory.
#[derive(Debug)]
pub struct Connections {
    /// The memory for their requests and responses.
    pub budget: ByteBudget,
    /// The connections that were refused.
    pub refusals: Refusals,
    pub(crate) client_sockets: Arc<ClientSockets>,
    pub(crate) logins: Arc<Logins>,
    /// Limit that follows from the process's limit on open files.
    descriptors_max: usize,
    open: AtomicUsize,
    by_address: Mutex<HashMap<IpAddr, usize>>,
    by_listener: Mutex<HashMap<Arc<str>, usize>>,
}

/// The limit that a new connection exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooMany {
    #[error("max.connections ({0}) is reached")]
    Connections(usize),
    #[error("the system's limit on open files allows {0} connections")]
    Descriptors(usize),
    #[error("max.connections.per.ip ({0}) is reached")]
    FromAddress(usize),
    #[error("max.connections of the listener ({0}) is reached")]
    OnListener(usize),
    #[error("the address exceeds its quota connection_creation_rate")]
    Quota,
}

/// An open connection. Dropping it decreases the counters.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    limits: Arc<Connections>,
    address: IpAddr,
    listener: Arc<str>,
}

impl Connections {
    /// `descriptors_max` connections can be open, and their requests can use `budget_bytes` of memory.
    pub fn new(descriptors_max: usize, budget_bytes: usize) -> Self {
        Self {
            budget: ByteBudget::new(budget_bytes),
            refusals: Refusals::default(),
            client_sockets: Arc::default(),
            logins: Arc::new(Logins::new()),
            descriptors_max,
            open: AtomicUsize::new(0),
            by_address: Mutex::default(),
            by_listener: Mutex::default(),
        }
    }

    /// Number of open connections.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Ends the connections of all clients, also those that are not accepted yet. Works while their tasks are blocked.
    pub fn close_clients(&self) {
        self.client_sockets.close_all();
    }

    /// Ends the connections and HTTP requests whose passwords `users` has revoked. Call it after each change of the metadata.
    pub fn follow_users(&self, users: &UsersImage) {
        self.logins.revocations.follow(users);
    }

    /// Counts a new connection, unless it exceeds a limit.
    pub(crate) fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        listener: &Arc<str>,
        limits: &Limits,
    ) -> Result<ConnectionSlot, TooMany> {
        if limits.exceeds_quota {
            return Err(TooMany::Quota);
        }
        let mut by_address = self.by_address.lock();
        if self.open.load(Ordering::Relaxed) >= limits.connections_max {
            return Err(TooMany::Connections(limits.connections_max));
        }
        if self.open.load(Ordering::Relaxed) >= self.descriptors_max {
            return Err(TooMany::Descriptors(self.descriptors_max));
        }
        let from_address = by_address.get(&address).copied().unwrap_or(0);
        if from_address >= limits.from_address_max {
            return Err(TooMany::FromAddress(limits.from_address_max));
        }
        let mut by_listener = self.by_listener.lock();
        let on_listener = by_listener.entry(Arc::clone(listener)).or_default();
        if *on_listener >= limits.on_listener_max {
            return Err(TooMany::OnListener(limits.on_listener_max));
        }
        *on_listener += 1;
        by_address.insert(address, from_address + 1);
        self.open.fetch_add(1, Ordering::Relaxed);
        Ok(ConnectionSlot { limits: Arc::clone(self), address, listener: Arc::clone(listener) })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut by_address = self.limits.by_address.lock();
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
        if let Some(count) = self.limits.by_listener.lock().get_mut(&self.listener) {
            *count -= 1;
        }
        self.limits.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connections_do_not_count() {
        let limits = Limits {
            connections_max: 4,
            on_listener_max: 3,
            from_address_max: 2,
            exceeds_quota: false,
            request_bytes_max: 0,
            requests_max: 0,
            idle_max: Duration::ZERO,
        };
        let connections = Arc::new(Connections::new(1_000, 0));
        let admit = |last, listener: &str| {
            connections.admit(IpAddr::from([127, 0, 0, last]), &listener.into(), &limits)
        };
        let first = admit(1, "A").unwrap();
        let _second = admit(1, "A").unwrap();
        assert_eq!(admit(1, "B").unwrap_err(), TooMany::FromAddress(2));
        let _third = admit(2, "A").unwrap();
        assert_eq!(admit(3, "A").unwrap_err(), TooMany::OnListener(3));
        let _fourth = admit(2, "B").unwrap();
        assert_eq!(admit(3, "B").unwrap_err(), TooMany::Connections(4));
        drop(first);
        assert!(admit(1, "A").is_ok());
    }
}
