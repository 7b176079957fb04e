//! The slow comparisons with Kafka: all of `expected.txt`, and a producer's last epoch, after which it gets a new id. Reaching
//! that epoch takes 32,766 requests.

use std::net::SocketAddr;

use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace_tests::{Connection, DEADLINE, Kafka, Millrace, paths};

use super::transactions::run;
use super::{compare, expected, expected_file, is_selected, run_all};
use crate::transactions::producer::{Producer, Protocol, Target};

const LAST_EPOCH: i16 = i16::MAX - 1;

type Requests = fn(&mut Producer) -> &mut Producer;

const CASES: [(Protocol, Requests); 4] = [
    // The response to the commit is lost (KAFKA-18660). Flink repeats it in the old protocol (FLINK-40689).
    (Protocol::New, |p| {
        exhaust(p)
            .write()
            .copy(Producer::commit)
            .copy(|p| p.version(3).commit())
            .commit()
            .write()
            .commit()
            .read()
    }),
    // A successor, or the timeout, ends the transaction (KAFKA-19367, KAFKA-20090).
    (Protocol::New, |p| exhaust(p).write().copy(Producer::init).produce().abort().describe().read()),
    (Protocol::Old, |p| exhaust(p).write().copy(Producer::init).produce().abort().describe().read()),
    (Protocol::New, |p| {
        exhaust(p.set(|p| p.timeout_ms = 1)).add().wait_for(|state| state == "CompleteAbort").describe();
        p.copy(Producer::commit).copy(Producer::abort).bump().read()
    }),
];

fn exhaust(producer: &mut Producer) -> &mut Producer {
    let (_, address) = producer.find(Target::TransactionCoordinator).unwrap();
    let mut connection = Connection::open(address);
    let request = InitProducerIdRequest {
        transactional_id: Some(producer.name.clone()),
        transaction_timeout_ms: producer.timeout_ms,
        producer_id: -1,
        producer_epoch: -1,
    };
    while producer.epoch < LAST_EPOCH {
        let response = connection.request(&request, 4);
        assert!(response.error_code.is_ok(), "{response:?}");
        producer.epoch = response.producer_epoch;
    }
    producer
}

fn responses(address: SocketAddr) -> [String; CASES.len()] {
    let start = |(protocol, requests)| {
        std::thread::spawn(move || run(&mut Connection::open(address), protocol, requests))
    };
    CASES.map(start).map(|thread| thread.join().unwrap())
}

#[test]
fn the_last_epoch_ends_as_in_kafka() {
    let Some(kafka) = Kafka::start() else {
        return paths::missing_tool("Kafka");
    };
    let broker = Millrace::start(&[]);
    let (ours, mut kafkas) = (responses(broker.address), responses(kafka.address));
    // The intended difference: Kafka does not recognize Flink's repeated commit.
    let (refused, accepted) = ("commit INVALID_PRODUCER_ID_MAPPING", "commit NONE");
    assert!(kafkas[0].contains(refused), "{kafkas:#?}");
    kafkas[0] = kafkas[0].replace(refused, accepted);
    assert!(ours == kafkas, "Millrace: {ours:#?}\nKafka: {kafkas:#?}");
}

/// Checks `expected.txt` against Kafka, or updates it.
#[test]
fn kafka_gives_the_expected_responses() {
    let Some(kafka) = Kafka::start() else {
        paths::missing_tool("Kafka");
        return;
    };
    // Kafka needs 25 to 37 s for the share offset of a missing partition: it retries after 1, 2, 4, 8 and 16 s, each ±20 %.
    let responses = run_all(kafka.address, 2 * DEADLINE);
    if std::env::var_os("MILLRACE_BLESS").is_some() {
        let mut all = expected();
        all.retain(|name, _| !is_selected(name));
        all.extend(responses.iter().map(|(name, response)| ((*name).to_owned(), response.clone())));
        let lines: String = all.iter().map(|(name, response)| format!("{name} => {response}\n")).collect();
        std::fs::write(expected_file(), lines).unwrap();
    }
    compare(&responses);
}
