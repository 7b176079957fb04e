//! Transaction markers that cannot be written, are repeated or go astray, and what compaction leaves of transactions.

use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use expect_test::{Expect, expect};
use millrace_protocol::messages::describe_producers::{
    DescribeProducersRequest, ProducerState, TopicRequest,
};
use millrace_protocol::records::{Batch, BatchBuilder, BatchOptions, Batches};
use millrace_tests::{Connection, Millrace, records, until};

use super::Case;
use super::topics::create_configured;
use super::transactions::{both, markers, run};
use crate::transactions::producer::{Producer, Protocol, Target};

const OFFSETS: &str = "__consumer_offsets";

pub(super) const CASES: &[Case] = &[
    // The partition knows a later coordinator, so the commit stays decided.
    ("markers: requests while they cannot be written", |c| {
        both(c, |p| {
            markers(p, &[(0, 0, 9)]).write().copy(|p| p.end(true)).describe().end_once(true).end_once(false);
            p.copy(|p| p.set(|p| p.epoch += 5).end_once(true))
                .copy(|p| p.set(|p| p.id += 1_000_000).end_once(false))
                .describe()
                .read()
        })
    }),
    ("markers: the next coordinator repeats them", |c| {
        both(c, |p| describe(markers(markers(p.write().commit(), &[(0, 0, 1)]), &[(0, 0, 0)])).read())
    }),
    ("markers: a new epoch without the marker of the old one", |c| {
        both(c, |p| {
            p.write().copy(|p| {
                p.set(|p| (p.epoch, p.sequence) = (p.epoch + 1, 0)).produce().produce_with(|options| {
                    records::build(BatchOptions { transactional: false, ..options }, &[b"x"])
                })
            });
            describe(describe(p).init().write()).commit().read()
        })
    }),
    ("markers: their time counts as activity", |c| {
        both(c, |p| {
            let started_ms = now_ms();
            let note = |p: &mut Producer| {
                let is_recent = state(p).last_timestamp >= started_ms;
                p.note(format!("recent {is_recent}"));
            };
            p.add().produce_with(|options| batch(options, started_ms - 3_600_000, "k", "v"));
            p.set(note).commit().set(note)
        })
    }),
    ("markers: for another coordinator of groups", |c| {
        both(c, |p| {
            let (_, broker) = p.send_offset(5).find(Target::GroupCoordinator).unwrap();
            let own = p.state().topics[0].partitions[0];
            p.abort_at(broker, OFFSETS, i32::from(own == 0)).abort_at(broker, OFFSETS, 99).offset(true);
            p.abort_at(broker, OFFSETS, own).offset(true).abort().offset(true)
        })
    }),
];

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

fn batch(options: BatchOptions, timestamp_ms: i64, key: &str, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    builder.append(timestamp_ms, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    builder.build().unwrap()
}

/// What the partition knows about the producer.
fn state(producer: &mut Producer) -> ProducerState {
    let topics = vec![TopicRequest { name: producer.topic.clone(), partition_indexes: vec![0] }];
    let request = DescribeProducersRequest { topics };
    let (_, mut response) =
        producer.send(Target::Leader, &request, [0, 0], |it| it.topics[0].partitions[0].error_code);
    let all = response.topics.remove(0).partitions.remove(0).active_producers;
    all.into_iter().find(|it| it.producer_id == producer.id).unwrap()
}

fn describe(producer: &mut Producer) -> &mut Producer {
    let ProducerState { producer_epoch, last_sequence, coordinator_epoch, current_txn_start_offset, .. } =
        state(producer);
    producer.note(format!(
        "producer epoch {producer_epoch}, sequence {last_sequence}, coordinator {coordinator_epoch}, open at {current_txn_start_offset}"
    ))
}

/// The cases of [`with_settings`] cannot share a broker with the others.
const SETTINGS: [&str; 2] = ["log.cleaner.backoff.ms=50", "transaction.partition.verification.enable=false"];

/// The responses of Apache Kafka 4.4.
fn expected() -> Expect {
    expect![[r#"
        old: add NONE; produce at 0; commit NONE; add NONE; produce at 2; abort NONE; left [committed at 0 in epoch 0, marker 1 at 1 in epoch 0, empty at 2 in epoch 0, marker 0 at 3 in epoch 0]
        new: add NONE; produce at 0; commit epoch 1; add NONE; produce at 2; abort epoch 2; left [committed at 0 in epoch 0, marker 1 at 1 in epoch 1, empty marker at 3 in epoch 2]
        old: add NONE; produce at 0; init epoch 2; left [empty marker at 1 in epoch 1]; producer epoch 1, sequence -1, coordinator 0, open at -1; produce INVALID_PRODUCER_EPOCH
        new: add NONE; produce at 0; init epoch 2; left [empty marker at 1 in epoch 1]; producer epoch 1, sequence -1, coordinator 0, open at -1; produce INVALID_PRODUCER_EPOCH
        produce at 0; init epoch 1; add NONE; produce at 1; producer epoch 1, sequence 0, coordinator -1, open at 0; read NONE stable 0 of 2, aborted []; commit NONE; read NONE stable 3 of 3, aborted []
    "#]]
}

fn with_settings(address: SocketAddr) -> String {
    let c = &mut Connection::open(address);
    let responses = [
        // The newest record of a key is aborted.
        both(c, |p| {
            put(put(use_compacted_topic(p), "committed").commit(), "aborted").abort();
            // The header of a producer's last batch stays, and with it the marker. A marker with a new epoch replaces that batch.
            let is_old = p.protocol == Protocol::Old;
            compact_until(p, |left| !left.contains("aborted") && (is_old || left.contains("empty marker")))
        }),
        // Only the marker remains of a fenced producer.
        both(c, |p| {
            put(use_compacted_topic(p), "aborted").copy(Producer::init);
            describe(compact_until(p, |left| left.starts_with("empty marker")))
                .produce_with(|options| batch(options, now_ms(), "key", "late"))
        }),
        // No coordinator knows the transaction of the old epoch. The next marker ends it too.
        run(c, Protocol::Old, |p| describe(p.produce().init().write()).read().commit().read()),
    ];
    responses.join("\n").replace(" | ", "\n") + "\n"
}

fn use_compacted_topic(producer: &mut Producer) -> &mut Producer {
    let (topic, (_, leader)) =
        (format!("{}-compacted", producer.name), producer.find(Target::Leader).unwrap());
    let configs = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "0"),
        ("segment.ms", "1"),
    ];
    create_configured(&mut Connection::open(leader), &topic, &configs);
    producer.switch_to(&topic)
}

fn put<'a>(producer: &'a mut Producer, value: &str) -> &'a mut Producer {
    producer.add().produce_with(|options| batch(options, now_ms(), "key", value))
}

/// Appends other records, which start new segments, until what is left of the producer's batches fulfils `condition`. Notes that.
fn compact_until(producer: &mut Producer, condition: impl Fn(&str) -> bool) -> &mut Producer {
    let mut leader = Connection::open(producer.find(Target::Leader).unwrap().1);
    let left = until("the topic is compacted", || {
        let other = batch(BatchOptions::default(), now_ms(), "other", "other");
        let end = records::produce(&mut leader, &producer.topic, other).base_offset;
        let (mut left, mut offset) = (Vec::new(), 0);
        while offset < end {
            let fetched = records::fetch(&mut leader, &producer.topic, offset, 1 << 20).records?;
            let batches = Vec::from_iter(Batches::new(fetched.in_memory()?.clone()).map(Result::unwrap));
            offset = batches.last()?.header.next_offset();
            left.extend(batches.iter().filter(|it| it.header.producer_id == producer.id).map(format_batch));
        }
        Some(left.join(", ")).filter(|left| condition(left))
    });
    producer.note(format!("left [{left}]"))
}

fn format_batch(batch: &Batch) -> String {
    let is_marker = batch.header.attributes.is_control();
    let content = match batch.records(1 << 10).unwrap().next().map(Result::unwrap) {
        None => (if is_marker { "empty marker" } else { "empty" }).to_owned(),
        // The key ends with 0 for an abort, and with 1 for a commit.
        Some(record) if is_marker => format!("marker {}", record.key.unwrap()[3]),
        Some(record) => String::from_utf8(record.value.unwrap().to_vec()).unwrap(),
    };
    format!("{content} at {} in epoch {}", batch.header.base_offset, batch.header.producer_epoch)
}

#[test]
fn millrace_compacts_and_joins_transactions_like_kafka() {
    let broker = Millrace::start(&SETTINGS);
    expected().assert_eq(&with_settings(broker.address));
}

mod long {
    use millrace_tests::{Kafka, local_address, paths};

    use super::*;

    #[test]
    fn kafka_compacts_and_joins_transactions_as_expected() {
        let Some(kafka) = Kafka::start_at(local_address(), |_| SETTINGS.map(str::to_owned).into()) else {
            return paths::missing_tool("Kafka");
        };
        expected().assert_eq(&with_settings(kafka.address));
    }
}
