//! Reads records from other brokers for the page and the metrics.

use std::collections::HashMap;
use std::time::Duration;

use millrace_client::net::{Connection, RequestOptions};
use millrace_metadata::image::ClusterImage;
use millrace_protocol::messages::fetch::{
    AbortedTransaction, FetchPartition, FetchRequest, FetchTopic, PartitionData,
};
use millrace_protocol::records::{Batch, Batches};
use tokio::time::{Instant, timeout_at};

use millrace_service::Service;

/// The last version of Fetch with topic names.
const FETCH_VERSION_MAX: i16 = 12;

/// What a `read_committed` consumer does with a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    /// The batch is below the last stable offset, and not aborted.
    Stable,
    Aborted,
    /// The consumer waits for an open transaction: that of this batch, or an earlier one.
    Unstable,
}

/// The batches of a read. Only a read below the last stable offset returns `aborted`.
pub(super) fn with_visibility(
    batches: Vec<Batch>,
    aborted: Option<Vec<AbortedTransaction>>,
) -> Vec<(Batch, Visibility)> {
    let Some(mut aborted) = aborted else {
        return batches.into_iter().map(|batch| (batch, Visibility::Unstable)).collect();
    };
    let classify = |batch: Batch| {
        let header = batch.header;
        let has_begun = |it: &AbortedTransaction| {
            it.producer_id == header.producer_id && it.first_offset <= header.last_offset()
        };
        if header.attributes.is_control() {
            aborted.retain(|it| !has_begun(it));
        }
        let is_aborted = header.attributes.is_transactional() && aborted.iter().any(has_begun);
        (batch, if is_aborted { Visibility::Aborted } else { Visibility::Stable })
    };
    batches.into_iter().map(classify).collect()
}

/// Reads records from the leaders of partitions, as a consumer does. All reads share one deadline.
pub(super) struct Fetcher<'a> {
    service: &'a Service,
    image: &'a ClusterImage,
    deadline: Instant,
    /// `None` after the connection was refused.
    connections: HashMap<i32, Option<Connection>>,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(service: &'a Service, image: &'a ClusterImage, timeout: Duration) -> Self {
        Self { service, image, deadline: Instant::now() + timeout, connections: HashMap::new() }
    }

    /// The batches from `offset` on: up to `bytes_max`, but at least one if there is any. `None` after an error.
    pub(super) async fn fetch(
        &mut self,
        leader: i32,
        (topic, index): (&str, i32),
        offset: i64,
        bytes_max: i32,
    ) -> Option<Vec<(Batch, Visibility)>> {
        let partition = FetchPartition {
            partition: index,
            fetch_offset: offset,
            partition_max_bytes: bytes_max,
            ..Default::default()
        };
        let topic = FetchTopic { topic: topic.to_owned(), partitions: vec![partition], ..Default::default() };
        let request = FetchRequest { topics: vec![topic], ..Default::default() };
        let (stable, data) =
            self.send(leader, FetchRequest { isolation_level: 1, ..request.clone() }).await?;
        // Records that arrive after this response need not be unstable.
        if !stable.is_empty() || data.high_watermark <= offset {
            return Some(with_visibility(stable, Some(data.aborted_transactions.unwrap_or_default())));
        }
        Some(with_visibility(self.send(leader, request).await?.0, None))
    }

    async fn send(&mut self, leader: i32, request: FetchRequest) -> Option<(Vec<Batch>, PartitionData)> {
        let deadline = self.deadline;
        let timeout = deadline.checked_duration_since(Instant::now())?;
        if !self.connections.contains_key(&leader) {
            let connection = timeout_at(deadline, self.service.peers.connect(self.image, leader)).await;
            self.connections.insert(leader, connection.ok().and_then(Result::ok));
        }
        let options =
            RequestOptions { version_max: FETCH_VERSION_MAX, ..RequestOptions::with_timeout(timeout) };
        let response = self.connections.get(&leader)?.as_ref()?.send_with(options, |_| request);
        let mut response = timeout_at(deadline, response).await.ok()?.ok()?;
        let mut data = response.responses.pop()?.partitions.pop().filter(|data| data.error_code.is_ok())?;
        let bytes = data.records.take().unwrap_or_default().in_memory()?.clone();
        let batches = Batches::new(bytes).complete().collect::<Result<_, _>>().ok()?;
        Some((batches, data))
    }
}
