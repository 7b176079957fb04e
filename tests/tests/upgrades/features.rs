//! What the archives have from 6758108 on: transactions, a queue, users, ACLs and quotas. `features.txt` is what the released
//! version reported about them.

use std::net::SocketAddr;
use std::process::{Command, Output};
use std::time::Duration;

use millrace_client::AcknowledgeType::{Accept, Reject, Release};
use millrace_client::{
    Admin, Client, ClientConfig, ProducerConfig, Record, ShareConsumer, ShareConsumerConfig,
    TransactionDescription, TransactionalProducer,
};
use millrace_protocol::messages::end_txn::EndTxnRequest;
use millrace_protocol::records::Compression;
use millrace_tests::records::{FETCH_VERSION, fetch_request, read_all};
use millrace_tests::{Cluster, DEADLINE, RawProducer, paths, until};

use crate::contents::leader;
use crate::recording::{TIME_MS, batch, create, send};

pub(crate) const SETTINGS: [&str; 4] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
];
const HOUR_MS: i64 = 3_600_000;

/// The listener with logins of the broker at `address`.
pub(crate) fn login_address(address: SocketAddr) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 2], address.port()))
}

fn output(server: SocketAddr, line: &str) -> Output {
    let mut command = Command::new(paths::millrace());
    command.args(line.split(' ')).args(["--bootstrap-server", &server.to_string()]).output().unwrap()
}

/// The lines that a successful command prints. Its arguments are separated by spaces.
pub(crate) fn millrace(cluster: &Cluster, line: &str) -> Vec<String> {
    let output = output(cluster.broker(1).address, line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn admin(cluster: &Cluster) -> Admin {
    Admin::new(Client::new(ClientConfig::new(&cluster.broker(1).address.to_string())).unwrap())
}

pub(crate) fn fill(cluster: &Cluster) {
    fill_transactions(cluster);
    fill_queue(cluster);
    for line in [
        "kafka-configs --alter --user reader --add-config SCRAM-SHA-256=[password=old]",
        "kafka-configs --alter --user reader --add-config SCRAM-SHA-256=[password=new]",
        "kafka-configs --alter --user reader --add-config SCRAM-SHA-512=[iterations=5000,password=new]",
        "kafka-configs --alter --user removed --add-config SCRAM-SHA-256=[password=new]",
        "users delete removed --yes",
        "users grant reader --consume co* --consume segments --group members",
        "kafka-acls --add --deny-principal User:reader --operation All --topic compacted",
        "kafka-acls --add --allow-principal User:reader --allow-host 192.0.2.7 --operation Read --topic jobs",
        "kafka-acls --remove --force --topic segments",
        "kafka-configs --alter --user reader --add-config consumer_byte_rate=5000000,producer_byte_rate=7",
        "kafka-configs --alter --user reader --delete-config producer_byte_rate",
        "kafka-configs --alter --client slow --add-config request_percentage=12.5",
        "kafka-configs --alter --client-defaults --add-config producer_byte_rate=900000000",
        "kafka-configs --alter --ip 192.0.2.7 --add-config connection_creation_rate=10",
    ] {
        millrace(cluster, line);
    }
}

/// The transactions overlap, and span several segments. The last committed one is behind the open one.
fn fill_transactions(cluster: &Cluster) {
    create(cluster, &format!("transactions --config segment.ms={HOUR_MS}"));
    let addresses = Vec::from_iter(cluster.brokers.iter().map(|broker| broker.address));
    let [mut first, mut open] = ["first", "open"].map(|id| RawProducer::init(&addresses, id, "transactions"));
    let with_second_protocol = |value: &str, is_committed: bool| {
        block_on(async {
            let config = ProducerConfig::new(&addresses[0].to_string());
            let mut producer = TransactionalProducer::init(config, "second", DEADLINE).await.unwrap();
            producer.begin().unwrap();
            let (value, timestamp_ms) = (Some(value.as_bytes()), Some(TIME_MS));
            let record = Record { value, timestamp_ms, ..Record::to("transactions") };
            producer.send(record).await.unwrap().await.unwrap();
            if is_committed { producer.commit().await } else { producer.abort().await }.unwrap();
        });
    };
    first.begin().write("committed 1", TIME_MS).end(true);
    first.begin().write("aborted 1", TIME_MS);
    with_second_protocol("committed 2", true);
    first.write("aborted 2", TIME_MS + 2 * HOUR_MS).end(false);
    with_second_protocol("aborted 3", false);
    open.begin().write("open 1", TIME_MS + 4 * HOUR_MS).write("open 2", TIME_MS + 6 * HOUR_MS);
    first.begin().write("aborted 4", TIME_MS).end(false);
    with_second_protocol("committed 3", true);
    until("the markers are written", || {
        (read_all(&mut leader(cluster, "transactions", 0), "transactions").len() == 15).then_some(())
    });
    assert_eq!(committed(cluster), ["committed 1", "committed 2"]);
}

/// Finished and released jobs alternate, and the last two were never delivered.
fn fill_queue(cluster: &Cluster) {
    create(cluster, "jobs");
    create(cluster, "dlq.jobs --config errors.deadletterqueue.group.enable=true");
    let dead_letters =
        "errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true";
    millrace(cluster, &format!("config set group workers share.auto.offset.reset=earliest {dead_letters}"));
    send(cluster, "jobs", 0, batch(Compression::None, "job", 0..6, 1));
    block_on(async {
        let config = ShareConsumerConfig::new(&cluster.broker(1).address.to_string(), "workers");
        let mut consumer = ShareConsumer::new(config, ["jobs"]).unwrap();
        let jobs = consumer.poll(Duration::from_secs(60)).await.unwrap();
        let kinds = [Accept, Reject, Release, Accept, Reject, Release];
        assert_eq!(consumer.acknowledge(jobs.iter().zip(kinds)).await, vec![Ok(()); 6]);
        consumer.close(DEADLINE).await.unwrap();
    });
    send(cluster, "jobs", 0, batch(Compression::None, "job", 6..8, 1));
    until("the rejected jobs are finished", || {
        (queue(cluster) == ["jobs-0 starts at Some(2) with lag Some(4)"]).then_some(())
    });
}

fn committed(cluster: &Cluster) -> Vec<String> {
    millrace(cluster, "consume transactions --from-beginning --until-end --isolation read-committed")
}

fn transaction(cluster: &Cluster, id: &str) -> TransactionDescription {
    block_on(async { admin(cluster).describe_transactions(vec![id.to_owned()]).await }).remove(0).1.unwrap()
}

fn queue(cluster: &Cluster) -> Vec<String> {
    let groups = vec!["workers".to_owned()];
    let offsets = block_on(async { admin(cluster).describe_share_group_offsets(groups).await }).remove(0).1;
    let lines = offsets.unwrap().into_iter().map(|(partition, offset)| {
        let offset = offset.unwrap();
        format!("{partition} starts at {:?} with lag {:?}", offset.start_offset, offset.lag)
    });
    lines.collect()
}

/// The lines of `features.txt`.
pub(crate) fn contents(cluster: &Cluster) -> Vec<String> {
    let mut request = fetch_request("transactions", 0, 1 << 20);
    request.isolation_level = 1;
    let mut fetched = leader(cluster, "transactions", 0).request(&request, FETCH_VERSION);
    let stable = fetched.responses.remove(0).partitions.remove(0).last_stable_offset;
    let mut lines = vec![format!("last stable offset {stable}")];
    lines.extend(committed(cluster));
    for id in ["first", "second", "open"] {
        let TransactionDescription { state, producer_id, producer_epoch, timeout_ms, start_ms, .. } =
            transaction(cluster, id);
        lines.push(format!("{id}: {state} {producer_id} {producer_epoch} {timeout_ms} {start_ms:?}"));
    }
    lines.extend(queue(cluster));
    for kind in ["users", "clients", "ips", "groups --entity-name workers"] {
        lines.extend(millrace(cluster, &format!("kafka-configs --describe --entity-type {kind}")));
    }
    lines.extend(millrace(cluster, "kafka-acls --list"));
    lines
}

/// The open transaction commits, the queue continues, and the passwords and ACLs apply.
pub(crate) fn continue_to_work(cluster: &Cluster) {
    let TransactionDescription { transactional_id, coordinator, producer_id, producer_epoch, .. } =
        transaction(cluster, "open");
    let commit = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed: true };
    let response = cluster.broker(coordinator).connect().request(&commit, 3);
    assert!(response.error_code.is_ok(), "{response:?}");
    until("the open transaction has ended", || (committed(cluster).len() > 2).then_some(()));
    assert_eq!(committed(cluster), ["committed 1", "committed 2", "open 1", "open 2", "committed 3"]);

    let jobs = millrace(cluster, "consume jobs --queue workers --until-end --reject --output json");
    let jobs = jobs.iter().map(|line| {
        let job: serde_json::Value = serde_json::from_str(line).unwrap();
        ["offset", "delivery_count"].map(|name| job[name].as_i64().unwrap())
    });
    assert_eq!(Vec::from_iter(jobs), [[2, 2], [5, 2], [6, 1], [7, 1]]);
    let mut dead_letters = millrace(cluster, "consume dlq.jobs --from-beginning --until-end");
    dead_letters.sort();
    assert_eq!(dead_letters, ["1 ", "2 ", "4 ", "5 ", "6 ", "7 "]);

    let topics = |hash: u16, user: &str, password: &str| {
        let login = format!(
            "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-{hash} -X sasl.username={user} -X sasl.password={password}"
        );
        let output =
            output(login_address(cluster.broker(1).address), &format!("topics list -o json {login}"));
        let listed: Option<Vec<serde_json::Value>> = serde_json::from_slice(&output.stdout).ok();
        listed.map(|topics| Vec::from_iter(topics.iter().map(|topic| topic["topic"].to_string())))
    };
    for hash in [256, 512] {
        assert_eq!(topics(hash, "reader", "new").unwrap(), ["\"codecs\""]);
    }
    assert_eq!((topics(256, "reader", "old"), topics(256, "removed", "new")), (None, None));
}
