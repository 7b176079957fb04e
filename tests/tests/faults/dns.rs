//! A name server for the brokers' network. It exists only in the namespaces of a test, and ends with its process.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::network::{self, CLIENTS, Host, address};

const HEADER_BYTES: usize = 12;
const TYPE_A: [u8; 2] = [0, 1];

/// What happens to the queries of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookups {
    Working,
    /// Each answer takes longer than a broker may take to connect.
    Slow,
    /// SERVFAIL.
    Failing,
    /// NXDOMAIN.
    Unknown,
    Unanswered,
}

impl Lookups {
    pub(super) const FAULTS: [Self; 4] = [Self::Failing, Self::Unknown, Self::Slow, Self::Unanswered];
}

/// The host name of a broker.
pub(super) fn name(broker: Host) -> String {
    format!("broker-{broker}.test")
}

pub(super) struct NameServer {
    by_sender: Arc<Mutex<BTreeMap<IpAddr, Lookups>>>,
}

impl NameServer {
    /// Starts the server on the clients' host, and makes it the resolver of all hosts.
    pub(super) fn start(initial: Lookups) -> Self {
        let own = address(CLIENTS, 53);
        network::replace_file("/etc/resolv.conf", &format!("nameserver {}\n", own.ip()));
        network::replace_file("/etc/nsswitch.conf", "hosts: files dns\n");
        let socket = Arc::new(UdpSocket::bind(own).unwrap());

        let server = Self { by_sender: Arc::default() };
        let by_sender = Arc::clone(&server.by_sender);
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, sender)) = socket.recv_from(&mut query) {
                let lookups = by_sender.lock().unwrap().get(&sender.ip()).copied().unwrap_or(initial);
                let Some(response) = respond(&query[..length], lookups) else { continue };
                let socket = Arc::clone(&socket);
                std::thread::spawn(move || {
                    if lookups == Lookups::Slow {
                        std::thread::sleep(Duration::from_millis(2500));
                    }
                    socket.send_to(&response, sender).ok();
                });
            }
        });
        server
    }

    pub(super) fn set(&self, broker: Host, lookups: Lookups) {
        self.by_sender.lock().unwrap().insert(address(broker, 0).ip(), lookups);
    }
}

/// The response to a query with one question (RFC 1035).
fn respond(query: &[u8], lookups: Lookups) -> Option<Vec<u8>> {
    let name_bytes = query[HEADER_BYTES..].iter().position(|byte| *byte == 0)? + 1;
    let question = &query[HEADER_BYTES..][..name_bytes + 4];
    let first_label = str::from_utf8(&question[1..][..usize::from(question[0])]).ok()?;
    let broker = first_label.strip_prefix("broker-").and_then(|id| id.parse::<Host>().ok());
    let code = match (lookups, broker) {
        (Lookups::Unanswered, _) => return None,
        (Lookups::Failing, _) => 2,
        (Lookups::Unknown, _) | (_, None) => 3,
        _ => 0,
    };

    let found = broker.filter(|_| code == 0 && question[name_bytes..].starts_with(&TYPE_A));
    let mut response =
        vec![query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, u8::from(found.is_some()), 0, 0, 0, 0];
    response.extend(question);
    if let Some(IpAddr::V4(ip)) = found.map(|broker| address(broker, 0).ip()) {
        // The name of the question, type A, class IN, no time to live, and four bytes.
        response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        response.extend(ip.octets());
    }
    Some(response)
}
