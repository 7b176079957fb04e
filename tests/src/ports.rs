//! Free ports below the ephemeral range. A client that reconnects to an ephemeral port of a stopped broker can
//! be assigned that port itself, which blocks the broker's restart. `tests/python/harness/ports.py` uses
//! another range.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;

use rustix::process::{Resource, Rlimit, getrlimit, getuid, setrlimit};

const PORTS: Range<u16> = 12_000..18_000;

/// A file whose lock all test processes of this user respect, also those of other clones.
#[must_use]
pub fn lock_file(name: &str) -> File {
    let directory = std::env::temp_dir().join(format!("millrace-test-locks-{}", getuid().as_raw()));
    std::fs::create_dir_all(&directory).unwrap();
    File::create(directory.join(name)).unwrap()
}

/// A local address with a port that is not in use.
#[must_use]
pub fn local_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()))
}

/// A port that is not in use. It is reserved until this process ends.
#[must_use]
pub fn free_port() -> u16 {
    free_ports(1)
}

/// The first of `count` consecutive ports that are not in use.
#[must_use]
pub fn free_ports(count: u16) -> u16 {
    // With `cargo test`, one process holds the locks of hundreds of tests.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });

    for first in std::iter::repeat_with(|| fastrand::u16(PORTS)).take(PORTS.len()) {
        if let Some(locks) = (first..first + count).map(reserve).collect::<Option<Vec<_>>>() {
            std::mem::forget(locks);
            return first;
        }
    }
    panic!("{PORTS:?} has no {count} free ports");
}

fn reserve(port: u16) -> Option<File> {
    let file = lock_file(&port.to_string());
    (file.try_lock().is_ok() && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()).then_some(file)
}

#[test]
fn a_reserved_port_is_not_given_out_again() {
    let first = free_ports(3);
    assert!((first..first + 3).all(|port| reserve(port).is_none()));
}
