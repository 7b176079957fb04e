//! Makes producers ask other brokers if this one cannot commit their records and does not know who can. An error would not do:
//! clients would ask this broker for the leader again. All of them try other brokers if their connections are closed.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::context::RequestContext;

/// How long a producer cannot connect again. Clients have found another broker by then.
const DURATION: Duration = Duration::from_secs(5);
/// With more producers, the earlier ones are forgotten.
const CLIENTS_MAX: usize = 20_000;

/// The producers whose connections were closed, by a hash of their address and client id.
#[derive(Debug, Default)]
pub(crate) struct TurnedAway {
    since: Mutex<HashMap<u64, Instant>>,
}

impl TurnedAway {
    pub(super) fn insert(&self, context: &RequestContext) {
        let mut since = self.since.lock();
        if since.len() >= CLIENTS_MAX {
            since.clear();
        }
        since.insert(client(context), Instant::now());
    }

    pub(super) fn contains(&self, context: &RequestContext) -> bool {
        self.since.lock().get(&client(context)).is_some_and(|since| since.elapsed() < DURATION)
    }
}

fn client(context: &RequestContext) -> u64 {
    millrace_service::hash((context.client().address, &context.client_id))
}
