//! DescribeClients: asks a broker how much each client has written and read. Apache Kafka does not have this API.

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct DescribeClientsRequest {}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct DescribeClientsResponse {
    pub throttle_time_ms: i32,
    /// The sender lacks DESCRIBE on the cluster, and gets only the entries of its own user.
    pub is_restricted: bool,
    pub entries: Vec<ClientEntry>,
    /// The time that [`ClientEntry::recent`] covers: 30 to 60 seconds, or less after a start. Earlier versions leave it 0.
    #[field(tag = 0)]
    pub recent_ms: i32,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct ClientEntry {
    /// An entry that starts again at zero has another id, also after a restart.
    pub id: i64,
    pub key: ClientKey,
    /// The values in the order of `millrace_monitoring::traffic::Counter`.
    pub counters: Vec<i64>,
    /// In milliseconds since 1970. It can be half a minute late.
    pub last_used_ms: i64,
    /// The recent increase of `counters`.
    #[field(tag = 0)]
    pub recent: Vec<i64>,
    /// The hashes of the client ids that were folded into the key, up to `FOLDED_IDS_MAX`.
    #[field(tag = 1)]
    pub folded_ids: Vec<i32>,
    /// The one of these ids with the most recent traffic; empty if there is none.
    #[field(tag = 2)]
    pub largest_id: String,
    /// Its bytes, of which the older ones count less.
    #[field(tag = 3)]
    pub largest_weight: i64,
}

/// Keys that differ only in `client` sort next to each other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct ClientKey {
    pub user: String,
    pub address: String,
    /// The library's name and version, separated by a space. Empty if the client has not sent them.
    pub library: String,
    /// Empty in the entry that counts connections and throttle time.
    pub topic: String,
    /// The client id, with `*` for its generated parts.
    pub client: String,
}
