//! Free ports below the ephemeral range. A client that reconnects to an ephemeral port of a stopped broker can
//! be assigned that port itself, which blocks the broker's restart. `tests/python/harness/ports.py` uses
//! another range.

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::{LazyLock, Mutex};

const PORTS: Range<u16> = 13_000..20_000;
/// `make test` runs the operator's test programs beside the others.
const OPERATOR_PORTS: Range<u16> = 12_000..12_900;
static GIVEN: LazyLock<Mutex<HashSet<u16>>> = LazyLock::new(Mutex::default);

/// A local address with a port that is not in use.
#[must_use]
pub fn local_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()))
}

/// A port that is not in use. This process never returns the same port twice.
#[must_use]
pub fn free_port() -> u16 {
    free_ports(1)
}

/// The first of `count` consecutive ports that are not in use.
#[must_use]
pub fn free_ports(count: u16) -> u16 {
    let mut given = GIVEN.lock().unwrap();
    let is_free = |port| !given.contains(&port) && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let is_operator = std::env::var("CARGO_PKG_NAME").is_ok_and(|name| name == "millrace-operator");
    let ports = if is_operator { OPERATOR_PORTS } else { PORTS };
    let mut candidates = std::iter::repeat_with(|| fastrand::u16(ports.clone())).take(ports.len());
    let first = candidates.find(|first| (*first..first + count).all(is_free)).expect("free ports");
    given.extend(first..first + count);
    first
}
