//! Logs why a batch is refused, because clients such as librdkafka do not show that.

use std::net::IpAddr;
use std::time::Duration;

use millrace_partitions::{Failure, FailureDetail};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_runtime::rate_limit::RateLimited;
use tracing::warn;

use crate::node::metadata::MetadataView;
use crate::node::traffic::Client;

/// Warns of the refused batches of one request.
pub(super) struct Refusals<'a> {
    pub(super) metadata: &'a MetadataView,
    pub(super) client: &'a Client,
    pub(super) address: IpAddr,
}

impl Refusals<'_> {
    /// A request has either the name of a topic or its id.
    pub(super) fn warn(&self, name: &str, id: Uuid, partition: i32, failure: &Failure) {
        if let Some((warnings, reason, advice)) = warning(failure)
            && let Some(suppressed) = warnings.admit()
        {
            let image = self.metadata.load();
            let topic = image.topics.by_id(id).map_or(name, |found| &*found.name);
            let (client_id, address) = (self.client.id(), self.address);
            warn!(client_id, %address, topic, partition, suppressed, "batch refused: {reason}{advice}");
        }
    }
}

/// The rate limit, the reason and the advice of a warning. There is no warning for errors that healthy producers get, such
/// as `MESSAGE_TOO_LARGE`, after which they split the batch.
fn warning(failure: &Failure) -> Option<(&'static RateLimited, &str, &'static str)> {
    static SEQUENCES: RateLimited = RateLimited::new(Duration::from_secs(10));
    static RECORDS: RateLimited = RateLimited::new(Duration::from_secs(10));

    let reason = failure.message.as_deref()?;
    match (failure.detail, failure.code) {
        // The reason can quote the record, which does not belong in the log.
        (Some(FailureDetail::Schema), _) => {
            Some((&RECORDS, "a record does not match the topic's schema", ""))
        }
        (Some(FailureDetail::ReusedSequence), _) => Some((
            &SEQUENCES,
            reason,
            ". If its sends keep failing, restart the producer. With KafkaJS, give each message a key or a partition, and \
             wait for each send before the next",
        )),
        (None, ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP | ErrorCode::CORRUPT_MESSAGE) => {
            Some((&RECORDS, reason, ""))
        }
        (None, _) => None,
    }
}
