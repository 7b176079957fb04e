//! Limits on the number of connections.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::config::LimitsConfig;

/// Counts open connections, in total, by address and by listener.
#[derive(Debug)]
pub(crate) struct ConnectionLimits {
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
}

/// An open connection. Dropping it decreases the counters.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    limits: Arc<ConnectionLimits>,
    address: IpAddr,
    listener: Arc<str>,
}

impl ConnectionLimits {
    pub(crate) fn new(descriptors_max: usize) -> Self {
        Self {
            descriptors_max,
            open: AtomicUsize::new(0),
            by_address: Mutex::default(),
            by_listener: Mutex::default(),
        }
    }

    /// Number of open connections.
    pub(crate) fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Counts a new connection, unless it exceeds a limit. `max.connections` does not keep out those of a protected listener.
    pub(crate) fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        listener: &Arc<str>,
        is_protected: bool,
        limits: &LimitsConfig,
    ) -> Result<ConnectionSlot, TooMany> {
        let mut by_address = self.by_address.lock();
        if !is_protected && self.open.load(Ordering::Relaxed) >= limits.connections_max {
            return Err(TooMany::Connections(limits.connections_max));
        }
        if self.open.load(Ordering::Relaxed) >= self.descriptors_max {
            return Err(TooMany::Descriptors(self.descriptors_max));
        }
        let from_address = by_address.get(&address).copied().unwrap_or(0);
        let max =
            limits.connections_of_ip_max.get(&address).copied().unwrap_or(limits.connections_per_ip_max);
        if from_address >= max {
            return Err(TooMany::FromAddress(max));
        }
        let mut by_listener = self.by_listener.lock();
        let on_listener = by_listener.entry(Arc::clone(listener)).or_default();
        let max = limits.of_listener(listener, "max.connections");
        if *on_listener >= max {
            return Err(TooMany::OnListener(max));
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
    use crate::config::{Inputs, LiveConfig};

    #[test]
    fn closed_connections_do_not_count() {
        let overrides =
            ["max.connections=4", "max.connections.per.ip=2", "max.connections.per.ip.overrides=127.0.0.3:1"];
        let inputs = Inputs { overrides: overrides.map(str::to_owned).to_vec(), ..Inputs::default() };
        let (config, _) = LiveConfig::load_from(inputs).unwrap();
        let config = config.load();
        let limits = Arc::new(ConnectionLimits::new(1_000));
        let admit =
            |last| limits.admit(IpAddr::from([127, 0, 0, last]), &"PLAINTEXT".into(), false, &config.limits);
        let first = admit(1).unwrap();
        let _second = admit(1).unwrap();
        assert_eq!(admit(1).unwrap_err(), TooMany::FromAddress(2));
        let _third = admit(3).unwrap();
        assert_eq!(admit(3).unwrap_err(), TooMany::FromAddress(1));
        let _fourth = admit(2).unwrap();
        assert_eq!(admit(2).unwrap_err(), TooMany::Connections(4));
        assert!(
            limits.admit(IpAddr::from([127, 0, 0, 2]), &"CONTROLLER".into(), true, &config.limits).is_ok()
        );
        drop(first);
        assert!(admit(2).is_ok());
    }
}
