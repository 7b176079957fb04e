//! A transactional producer whose requests a test sends one by one, with the first version of the protocol.

use std::net::SocketAddr;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use millrace_protocol::messages::end_txn::EndTxnRequest;
use millrace_protocol::messages::find_coordinator::FindCoordinatorRequest;
use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace_protocol::messages::produce::ProduceRequest;
use millrace_protocol::records::{BatchBuilder, BatchOptions, ProducerState};

use crate::records::produce_request;
use crate::{Connection, until};

/// Writes to partition 0. Each request goes to all brokers until one accepts it.
pub struct RawProducer {
    brokers: Vec<Connection>,
    id: String,
    topic: String,
    /// Its id, its epoch and its next sequence number.
    pub state: ProducerState,
}

fn ask(brokers: &mut [Connection], what: &str, mut send: impl FnMut(&mut Connection) -> ErrorCode) {
    until(what, || brokers.iter_mut().any(|broker| send(broker).is_ok()).then_some(()));
}

impl RawProducer {
    /// Gets a producer id for the transactional `id`. Its transactions time out after 15 minutes.
    #[must_use]
    pub fn init(brokers: &[SocketAddr], id: &str, topic: &str) -> Self {
        let mut brokers: Vec<_> = brokers.iter().map(|address| Connection::open(*address)).collect();
        let mut state = ProducerState { id: -1, epoch: -1, base_sequence: 0 };
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 900_000,
            ..Default::default()
        };
        ask(&mut brokers, "the producer has an id", |broker| {
            broker.request(
                &FindCoordinatorRequest { key: id.to_owned(), key_type: 1, ..Default::default() },
                2,
            );
            let response = broker.request(&request, 4);
            (state.id, state.epoch) = (response.producer_id, response.producer_epoch);
            response.error_code
        });
        Self { brokers, id: id.to_owned(), topic: topic.to_owned(), state }
    }

    /// Adds the partition to a transaction, which starts if none is open.
    pub fn begin(&mut self) -> &mut Self {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.state.id,
            v3_and_below_producer_epoch: self.state.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: self.topic.clone(),
                partitions: vec![0],
            }],
            ..Default::default()
        };
        ask(&mut self.brokers, "the transaction has the partition", |broker| {
            broker.request(&request, 3).results_by_topic_v3_and_below[0].results_by_partition[0]
                .partition_error_code
        });
        self
    }

    /// Writes a batch with one record.
    pub fn write(&mut self, value: &str, timestamp_ms: i64) -> &mut Self {
        let options = BatchOptions { producer: Some(self.state), transactional: true, ..Default::default() };
        let mut batch = BatchBuilder::new(options);
        batch.append(timestamp_ms, None, Some(value.as_bytes()), &[]);
        let request = ProduceRequest {
            transactional_id: Some(self.id.clone()),
            ..produce_request(&self.topic, 0, -1, Some(batch.build().unwrap()))
        };
        ask(&mut self.brokers, "the leader stores the record", |broker| {
            broker.request(&request, 11).responses[0].partition_responses[0].error_code
        });
        self.state.base_sequence += 1;
        self
    }

    /// Commits or aborts. The marker is written a moment later.
    pub fn end(&mut self, committed: bool) {
        let (producer_id, producer_epoch) = (self.state.id, self.state.epoch);
        let request =
            EndTxnRequest { transactional_id: self.id.clone(), producer_id, producer_epoch, committed };
        ask(&mut self.brokers, "the transaction ends", |broker| broker.request(&request, 3).error_code);
    }
}
