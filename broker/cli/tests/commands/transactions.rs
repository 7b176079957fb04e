//! `millrace transactions`, and what the other commands show of transactions.

use std::time::Duration;

use millrace_client::{ProducerConfig, Record, TransactionalProducer};
use millrace_protocol::records::{BatchOptions, ProducerState};
use millrace_tests::{Millrace, records, until};
use serde_json::{Value, json};

use crate::support::{each_broker, kafka_tool, millrace};

#[test]
fn an_open_transaction_is_named_and_aborted_after_confirmation() {
    each_broker(|broker| {
        broker.run("topics create stalled -p 2").ok();
        broker.run_with("produce stalled -p 1", b"before\n").ok();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let mut producer = runtime.block_on(async {
            let (config, timeout) = (ProducerConfig::new(broker.address()), Duration::from_secs(600));
            let mut producer = TransactionalProducer::init(config, "stalled-app", timeout).await.unwrap();
            producer.begin().unwrap();
            let record = Record { partition: Some(1), value: Some(b"lost"), ..Record::to("stalled") };
            producer.send(record).await.unwrap().await.unwrap();
            producer
        });
        broker.run_with("produce stalled -p 1", b"after\n").ok();

        let open = broker.run("transactions open stalled -o json").json();
        let fields =
            ["partition", "transactional_id", "state", "first_offset", "blocked_offsets", "timeout_ms"];
        assert_eq!(
            json!(fields.map(|name| &open[0][name])),
            json!([1, "stalled-app", "open", 1, 2, 600_000])
        );
        let listed = broker.run("transactions list stalled -o json").json();
        assert_eq!((&listed[0]["state"], &listed[0]["since_ms"]), (&json!("Ongoing"), &open[0]["since_ms"]));
        let text = broker.run("transactions").ok();
        assert!(text.starts_with("TOPIC") && text.contains("stalled-app"), "{text}");

        for (arguments, status, message) in [
            ("stalled:1", 2, "fence its producer?"),
            ("--id stalled-app", 2, "--yes"),
            ("stalled --yes", 2, "choose one partition"),
            ("stalled:0 --yes", 1, "no transaction is open in stalled-0"),
            ("stalled-app --yes", 1, "put --id before it"),
            ("--id nothing --yes", 1, "there is no transactional id 'nothing'"),
        ] {
            let error = broker.run(&format!("transactions abort {arguments}")).failed(status);
            assert!(error.contains(message), "{error}");
        }
        assert_eq!(
            broker.run("transactions abort stalled:1 --yes").ok(),
            "aborted the transaction of stalled-app\n"
        );
        assert!(runtime.block_on(producer.commit()).unwrap_err().is_fenced());
        let read =
            broker.run("consume stalled:1 --from-beginning --isolation read-committed -n 2 -f %v,").ok();
        assert_eq!(read, "before,after,");
        assert_eq!(broker.run("transactions open stalled -o json").json(), json!([]));
        assert!(
            broker
                .run("transactions abort --id stalled-app --yes")
                .failed(1)
                .contains("no transaction to abort")
        );

        let directories =
            std::fs::read_dir(broker.data_dir()).unwrap().map(|it| it.unwrap().path().display().to_string());
        let directories =
            Vec::from_iter(directories.filter(|path| path.contains("__transaction_state"))).join(" ");
        let dump = millrace(&format!("logs dump --records {directories}"), b"").out;
        let is_ongoing = |line: &&str| {
            line.contains(r#"TransactionLog {"transactional_id":"stalled-app"}"#) && line.contains("Ongoing")
        };
        let line = dump.lines().find(is_ongoing).unwrap_or_else(|| panic!("{dump}"));
        assert!(
            line.contains(r#""transaction_partitions":[{"partition_ids":[1],"topic":"stalled"}]"#),
            "{line}"
        );
    });
}

#[test]
fn a_group_that_has_read_all_transactions_has_no_lag() {
    each_broker(|broker| {
        broker.run("topics create marked -p 1").ok();
        let load = "--topic marked --num-records 10 --payload-monotonic --throughput 10";
        let sent = broker.tool(
            "kafka-producer-perf-test",
            &format!("{load} --transactional-id marker --transaction-duration-ms 1"),
        );
        assert!(sent.ok().starts_with("10 records sent"));
        let read = broker
            .run("consume marked -g marked-readers --from-beginning --isolation read-committed -n 10 -f %v");
        assert_eq!(read.ok(), "0123456789");
        // As most clients do, commit the offset after the last record.
        broker.run("groups reset marked-readers --to latest --yes").ok();
        broker.run("groups reset marked-readers --shift -1 --yes").ok();
        let group: Value = broker.run("groups describe marked-readers -o json").json()[0].clone();
        let end = group["partitions"][0]["end"].as_i64().unwrap();
        assert!(end > 11, "several transactions: {group}");
        assert_eq!(
            (&group["partitions"][0]["committed"], &group["lag"]),
            (&json!(end - 1), &json!(0)),
            "{group}"
        );
        let table = broker.tool("kafka-consumer-groups", "--describe --group marked-readers").ok();
        assert_eq!(table.lines().last().unwrap().split_whitespace().nth(5), Some("0"), "{table}");
        broker.run("groups reset marked-readers --shift -1 --yes").ok();
        assert_eq!(broker.run("groups describe marked-readers -o json").json()[0]["lag"], 2);
    });
}

#[test]
fn hanging_transactions_are_found_and_aborted() {
    // Without the verification, a broker accepts batches of transactions that no coordinator knows.
    let broker = Millrace::start(&["transaction.partition.verification.enable=false"]);
    broker.create_topic("t", &[]);
    let mut connection = broker.connect();
    for id in [7001, 7002] {
        let producer = Some(ProducerState { id, epoch: 3, base_sequence: 0 });
        let batch =
            records::build(BatchOptions { producer, transactional: true, ..Default::default() }, &[b"lost"]);
        let mut request = records::produce_request("t", 0, -1, Some(batch));
        request.transactional_id = Some("gone".to_owned());
        let response = connection.request(&request, 11);
        assert!(response.responses[0].partition_responses[0].error_code.is_ok(), "{response:?}");
    }
    records::produce(&mut connection, "t", records::batch(&[b"kept"]));
    let run = |line: &str| millrace(&format!("{line} -b {}", broker.address), b"");
    let tool = |line: &str| {
        kafka_tool("kafka-transactions", &format!("--bootstrap-server {} {line}", broker.address))
    };
    let hanging = || -> Vec<String> {
        let table = tool("find-hanging --broker-id 1 --max-transaction-timeout -1").ok();
        let row = |line: &str| Vec::from_iter(line.split('\t').take(6).map(str::trim)).join(" ");
        table.lines().skip(1).map(row).collect()
    };
    assert_eq!(hanging(), ["t 0 7001 3 -1 0", "t 0 7002 3 -1 1"]);
    let shown = run("transactions");
    assert!(shown.err.contains("`millrace transactions abort t:0`"), "{shown:?}");
    assert_eq!(shown.out.matches(" hanging ").count(), 2, "{shown:?}");

    assert!(
        run("transactions abort t:0").failed(2).contains("the hanging transaction of producer 7001 in t-0")
    );
    run("transactions abort t:0 --yes").ok();
    assert_eq!(hanging(), ["t 0 7002 3 -1 1"]);
    assert!(tool("abort --topic t --partition 0 --start-offset 0").failed(1).contains("no open transaction"));
    let stale =
        tool("abort --topic t --partition 0 --producer-id 7002 --producer-epoch 2 --coordinator-epoch -1");
    assert!(stale.failed(1).contains("INVALID_PRODUCER_EPOCH"));
    tool("abort --topic t --partition 0 --start-offset 1").ok();
    until("no transaction is open", || (run("transactions").err == "no transaction is open\n").then_some(()));
    assert_eq!(run("consume t --from-beginning --isolation read-committed -n 1 -f %v").ok(), "kept");
    let properties = "-X isolation.level=read_committed -X auto.offset.reset=earliest";
    assert_eq!(run(&format!("consume t -g new {properties} --until-end -f %v")).ok(), "kept");
}
