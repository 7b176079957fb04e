//! Idempotent producers with unexpected sequence numbers and epochs.

use millrace_protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace_tests::records::{idempotent_batch, produce};
use millrace_tests::{Connection, until};

use super::Case;
use super::topics::create;

pub(super) const CASES: &[Case] = &[
    ("idempotence: duplicate batch", |c| {
        produce_sequences(c, "again", &[(0, 0, 3), (0, 3, 2), (0, 3, 2), (0, 5, 1)])
    }),
    ("idempotence: duplicate of the oldest cached batch", |c| {
        produce_sequences(c, "fifth", &[(0, 0, 1), (0, 1, 1), (0, 2, 1), (0, 3, 1), (0, 4, 1), (0, 0, 1)])
    }),
    ("idempotence: other records with sequence numbers older than the cached batches", |c| {
        let batches: Vec<_> = (0..7).map(|sequence| (0, sequence, 1)).chain([(0, 0, 2)]).collect();
        produce_sequences(c, "restarted", &batches)
    }),
    ("idempotence: a gap", |c| produce_sequences(c, "gap-in-sequence", &[(0, 0, 3), (0, 5, 1), (0, 3, 1)])),
    ("idempotence: an overlap", |c| produce_sequences(c, "overlap", &[(0, 0, 3), (0, 1, 3)])),
    ("idempotence: a first sequence that is not 0", |c| {
        produce_sequences(c, "late", &[(0, 7, 1), (0, 8, 1)])
    }),
    ("idempotence: a newer epoch from 0", |c| produce_sequences(c, "newer", &[(0, 0, 3), (1, 0, 1)])),
    ("idempotence: a newer epoch with the next sequence", |c| {
        produce_sequences(c, "newer-on", &[(0, 0, 3), (1, 3, 1)])
    }),
    ("idempotence: an older epoch", |c| produce_sequences(c, "older", &[(1, 0, 3), (0, 3, 1)])),
    ("idempotence: an older epoch, old request version", |c| {
        let id = producer_id(c);
        assert_eq!(create(c, "older-old", 1, 1), "NONE");
        let _ = produce(c, "older-old", idempotent_batch(id, 1, 0, 1));
        let request =
            millrace_tests::records::produce_request("older-old", 0, -1, Some(idempotent_batch(id, 0, 1, 1)));
        format!("{:?}", c.request(&request, 7).responses[0].partition_responses[0].error_code)
    }),
    ("idempotence: sequence wraps around", |c| {
        produce_sequences(c, "wrap", &[(0, i32::MAX - 1, 2), (0, 0, 1), (0, 1, 1)])
    }),
    ("idempotence: an empty transactional id", |c| {
        let request = InitProducerIdRequest {
            transactional_id: Some(String::new()),
            transaction_timeout_ms: 1000,
            ..Default::default()
        };
        format!("{:?}", c.request(&request, 4).error_code)
    }),
    ("idempotence: producer epoch without a producer id", |c| {
        let request = InitProducerIdRequest { producer_epoch: 3, ..Default::default() };
        format!("{:?}", c.request(&request, 4).error_code)
    }),
    ("idempotence: ids differ", |c| format!("{}", producer_id(c) != producer_id(c))),
    ("describe producers: active producer", |c| {
        let id = producer_id(c);
        assert_eq!(create(c, "producers", 1, 1), "NONE");
        let _ = produce(c, "producers", idempotent_batch(id, 0, 0, 3));
        describe_producers(c, "producers", 0, id)
    }),
    ("describe producers: missing topic", |c| describe_producers(c, "absent", 0, 0)),
    ("describe producers: missing partition", |c| describe_producers(c, "producers", 5, 0)),
    ("describe producers: a bad name", |c| describe_producers(c, "a b", 0, 0)),
];

/// Requests a new producer id. Kafka has none for a moment after its start.
fn producer_id(connection: &mut Connection) -> i64 {
    until("a producer id is available", || {
        let response = connection.request(&InitProducerIdRequest::default(), 4);
        response.error_code.is_ok().then_some(response.producer_id)
    })
}

/// Appends batches, given as (epoch, base sequence, record count), and shows the responses.
fn produce_sequences(connection: &mut Connection, topic: &str, batches: &[(i16, i32, i32)]) -> String {
    let id = producer_id(connection);
    assert_eq!(create(connection, topic, 1, 1), "NONE");
    let responses = batches.iter().map(|(epoch, sequence, count)| {
        let response = produce(connection, topic, idempotent_batch(id, *epoch, *sequence, *count));
        if response.error_code.is_ok() {
            format!("at {}", response.base_offset)
        } else {
            format!("{:?}", response.error_code)
        }
    });
    responses.collect::<Vec<_>>().join(", ")
}

fn describe_producers(connection: &mut Connection, topic: &str, partition: i32, id: i64) -> String {
    let topic = TopicRequest { name: topic.to_owned(), partition_indexes: vec![partition] };
    let response = connection.request(&DescribeProducersRequest { topics: vec![topic] }, 0);
    let partition = &response.topics[0].partitions[0];
    let producers: Vec<_> = partition
        .active_producers
        .iter()
        .map(|each| {
            let mine = each.producer_id == id;
            let (epoch, last) = (each.producer_epoch, each.last_sequence);
            let (coordinator, open) = (each.coordinator_epoch, each.current_txn_start_offset);
            format!("mine {mine}, epoch {epoch}, last {last}, coordinator {coordinator}, open {open}")
        })
        .collect();
    format!("{:?} {producers:?}", partition.error_code)
}
