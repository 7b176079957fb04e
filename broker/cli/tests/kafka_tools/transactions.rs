//! `kafka-transactions`. Both tools describe the same transaction.

use std::time::Duration;

use millrace_client::{ProducerConfig, Record, TransactionalProducer};

use crate::support::{admin, create, with_brokers};

const SCRIPT: &str = "
kafka-transactions list
kafka-transactions list --duration-filter 3600000
kafka-transactions list --transactional-id-pattern a.*
kafka-transactions list --transactional-id-pattern p
kafka-transactions list --transactional-id-pattern (
kafka-transactions describe --transactional-id app
kafka-transactions describe --transactional-id nothing
kafka-transactions describe-producers --topic t --partition 0
kafka-transactions describe-producers --topic t --partition 1 --broker-id 1
kafka-transactions find-hanging --topic t --max-transaction-timeout 0
kafka-transactions find-hanging --broker-id 1
kafka-transactions find-hanging
kafka-transactions find-hanging --broker-id 1 --partition 0
kafka-transactions abort --topic t --partition 0
kafka-transactions abort --topic t --partition 0 --producer-id 1
kafka-transactions abort --topic t --partition 0 --start-offset 99
kafka-console-consumer --topic __transaction_state --from-beginning --max-messages 3 --formatter org.apache.kafka.tools.consumer.TransactionLogMessageFormatter
kafka-transactions forceTerminateTransaction --transactionalId app
kafka-transactions describe --transactional-id app
alone kafka-producer-perf-test --topic t --num-records 20 --record-size 10 --throughput -1 --transactional-id app --producer-props bootstrap.servers={bootstrap}
";

#[test]
fn describes_and_terminates_transactions() {
    with_brokers(|brokers| {
        brokers.compare_in_place(
            async |address| {
                create(&admin(address), "t", 2).await;
                let (config, timeout) = (ProducerConfig::new(address), Duration::from_secs(600));
                let mut producer = TransactionalProducer::init(config, "app", timeout).await.unwrap();
                let record = Record { partition: Some(0), value: Some(b"one"), ..Record::to("t") };
                producer.begin().unwrap();
                producer.send(record).await.unwrap();
                producer.commit().await.unwrap();
                producer.begin().unwrap();
                producer.send(record).await.unwrap().await.unwrap();
                producer
            },
            |_| SCRIPT.to_owned(),
            async |mut producer| assert!(producer.commit().await.unwrap_err().is_fenced()),
        );
    });
}

mod long {
    use millrace_cli::{Io, Tool, run_tool};
    use millrace_protocol::records::{BatchOptions, ProducerState};
    use millrace_tests::{Cluster, paths, records, until};

    use crate::java_tools::JavaTools;

    #[test]
    fn kafkas_tool_finds_a_hanging_transaction_on_each_replica_and_aborts_it() {
        let mut java = JavaTools::start(&paths::kafka_4_1_libs().unwrap());
        // Without the verification, a broker accepts batches of transactions that no coordinator knows.
        let cluster = Cluster::start(3, &["transaction.partition.verification.enable=false"]);
        cluster.create_topic(1, "t", 1, 3);
        let producer = Some(ProducerState { id: 7001, epoch: 3, base_sequence: 0 });
        let batch =
            records::build(BatchOptions { producer, transactional: true, ..Default::default() }, &[b"lost"]);
        let mut request = records::produce_request("t", 0, -1, Some(batch));
        request.transactional_id = Some("gone".to_owned());
        until("the leader accepts the batch", || {
            let leader = cluster.partition(1, "t").map(|it| it.leader_id).filter(|id| *id > 0)?;
            let response = cluster.broker(leader).connect().request(&request, 11);
            response.responses[0].partition_responses[0].error_code.is_ok().then_some(())
        });

        let arguments = |line: &str| -> Vec<String> {
            format!("--bootstrap-server {} {line}", cluster.broker(1).address)
                .split(' ')
                .map(str::to_owned)
                .collect()
        };
        let find =
            |broker| arguments(&format!("find-hanging --broker-id {broker} --max-transaction-timeout 0"));
        let mut kafkas = |arguments: &[String]| {
            let output = java.run(Tool::Transactions, arguments, b"");
            assert_eq!(output.status, 0, "{output}");
            output.out
        };
        // The last column is the age.
        let without_age = |table: &str| {
            Vec::from_iter(table.lines().map(|line| line.trim_end().rsplit_once('\t').unwrap().0.to_owned()))
        };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        for broker in 1..=3 {
            let expected = until("the replica has the batch", || {
                Some(kafkas(&find(broker))).filter(|it| it.contains("7001"))
            });
            let (mut io, captured) = Io::captured(b"");
            assert_eq!(
                runtime.block_on(run_tool(Tool::Transactions, &find(broker), &mut io)),
                0,
                "{}",
                captured.err()
            );
            assert_eq!(without_age(&captured.out()), without_age(&expected));
        }
        kafkas(&arguments("abort --topic t --partition 0 --start-offset 0"));
        for broker in 1..=3 {
            until("the replica has the marker", || {
                (kafkas(&find(broker)).lines().count() == 1).then_some(())
            });
        }
    }
}
