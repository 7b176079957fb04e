//! Scenarios in which all machines lose power at once, while clients work.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::config::Acks;
use millrace_client::{
    Admin, Client, CommittedOffset, NewTopic, Producer, ProducerConfig, Record, TopicPartition,
};
use millrace_log::disk::Disk as _;
use millrace_tests::bank::{BALANCES, Bank, JOURNAL};
use millrace_tests::commits::Commits;
use millrace_tests::delayed::{DELAYED, DelayedJobs};
use millrace_tests::jobs::{JOBS, Jobs};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::checks::{Cleanup, compare_partitions, records, valid_batches};
use super::cluster::{Cluster, Crash, DATA_DIRS};
use super::network::HostId;
use super::seeds::simulate;
use super::topic::{create_with, seconds, within};
use super::workload::{
    Consumed, PAUSE_MAX, check_logs, committed_offset, consume, consume_into, produce, until,
};
use super::{RECOVERY_MAX, WITHOUT_SYNCS};

const CUTS: u64 = 3;
/// Long enough for all clients to continue between two cuts.
const BETWEEN_CUTS_S: u64 = 12;

/// Only the numbers of partitions differ from the defaults, which saves time.
fn start(seed: u64, brokers: HostId, settings: &[&str]) -> (Cluster, Admin) {
    let small = [
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let mut cluster = Cluster::start(seed, brokers, brokers, &[&small[..], settings].concat());
    let admin = Admin::new(Client::new(cluster.client()).unwrap());
    (cluster, admin)
}

/// Creates a topic with a replica on each broker.
async fn create(cluster: &Cluster, admin: &Admin, name: &str, partitions: usize, settings: &[&str]) {
    let assignments = vec![cluster.brokers().into_iter().map(i32::from).collect(); partitions];
    create_with(admin, NewTopic { name: name.to_owned(), assignments, ..NewTopic::default() }, settings)
        .await;
}

async fn open_bank(cluster: &mut Cluster, admin: &Admin, settings: &[&str]) -> Bank {
    create(cluster, admin, JOURNAL, 2, settings).await;
    create(cluster, admin, BALANCES, 1, settings).await;
    let random = cluster.random.fork();
    Bank::open(|| cluster.client(), random)
}

/// Cuts the power of all machines in the middle of one broker's writes, and starts them again. Returns whether that
/// broker had a journal.
async fn cut_power(cluster: &mut Cluster) -> bool {
    let (first, writes) = (cluster.random.choice(cluster.brokers()).unwrap(), cluster.random.usize(1..40));
    cluster.crash_after_writes(first, writes, seconds(1), Crash::PowerFailure).await;
    cluster.lose_power_everywhere();
    let files = cluster.disk(first).list(Path::new(DATA_DIRS[0])).unwrap();
    for id in cluster.brokers() {
        sleep(Duration::from_millis(cluster.random.u64(..500))).await;
        cluster.start_broker(id);
    }
    files.iter().any(|file| file.name.starts_with("millrace-journal-"))
}

/// Returns whether a cut has interrupted a journal.
async fn cut_power_repeatedly(cluster: &mut Cluster) -> bool {
    let mut had_journal = false;
    for _ in 0..CUTS {
        sleep(seconds(BETWEEN_CUTS_S)).await;
        had_journal |= cut_power(cluster).await;
    }
    had_journal
}

#[test]
fn three_brokers_lose_no_record_commit_transaction_or_job() {
    simulate("power::three_brokers_lose_no_record_commit_transaction_or_job", 1, |seed| {
        loses_nothing(seed, 3)
    });
}

#[test]
fn one_broker_loses_no_record_commit_transaction_or_job() {
    simulate("power::one_broker_loses_no_record_commit_transaction_or_job", 1, |seed| loses_nothing(seed, 1));
}

async fn loses_nothing(seed: u64, brokers: HostId) {
    let (mut cluster, admin) = start(seed, brokers, &[]);
    for name in ["t", JOBS, DELAYED] {
        create(&cluster, &admin, name, 1, &[]).await;
    }
    let mut random = cluster.random.fork();
    let (partition, end) =
        (TopicPartition::new("t", 0), Instant::now() + seconds((CUTS + 1) * BETWEEN_CUTS_S));
    let jobs = Jobs::start(|| cluster.client(), random.fork()).await;
    let delayed = DelayedJobs::start(cluster.client(), random.fork());
    let bank = open_bank(&mut cluster, &admin, &[]).await;
    let producer =
        tokio::spawn(produce(cluster.client(), partition.clone(), end, 4 * PAUSE_MAX, random.fork()));
    let commits = Commits::start(cluster.client(), partition.clone(), random.fork());
    let (count, receiver) = watch::channel(None);
    let consumer = tokio::spawn(consume(cluster.client(), vec![partition], receiver));

    assert!(cut_power_repeatedly(&mut cluster).await, "the load is too low for a journal");

    let audits = async {
        let produced = producer.await.unwrap();
        count.send_replace(Some(produced.offsets.len()));
        assert!(commits.audit().await > 10);
        let (transfers, (finished, _), delivered) = tokio::join!(bank.audit(), jobs.audit(), delayed.audit());
        assert!(transfers > 10 && finished > 10 && delivered > 10, "{transfers}, {finished}, {delivered}");
        (produced, consumer.await.unwrap())
    };
    let (produced, consumed) = timeout(2 * RECOVERY_MAX, audits).await.expect("the clients do not finish");
    within(RECOVERY_MAX, async || compare_partitions(&cluster, &[("t-0", Cleanup::Nothing)])).await;
    check_logs(&cluster, &[produced], &consumed);
    cluster.check_processes().await;
}

/// The coordinators' topics do not follow the brokers' setting.
#[test]
fn synced_topics_keep_their_transactions_among_brokers_without_syncs() {
    simulate(
        "power::synced_topics_keep_their_transactions_among_brokers_without_syncs",
        1,
        |seed| async move {
            let (mut cluster, admin) = start(seed, 3, &[WITHOUT_SYNCS]);
            let bank = open_bank(&mut cluster, &admin, &["flush.messages=1"]).await;
            cut_power_repeatedly(&mut cluster).await;
            let transfers = timeout(RECOVERY_MAX, bank.audit()).await.expect("a transaction does not end");
            assert!(transfers > 10, "{transfers}");
        },
    );
}

/// If a group could commit past records that a cut then takes, it would skip the records that get their offsets.
#[test]
fn a_group_skips_nothing_after_it_has_committed_records_without_acknowledgements() {
    let name = "power::a_group_skips_nothing_after_it_has_committed_records_without_acknowledgements";
    simulate(name, 1, |seed| async move {
        let (mut cluster, admin) = start(seed, 1, &[]);
        create(&cluster, &admin, "t", 1, &[]).await;
        let (partition, consumed) = (TopicPartition::new("t", 0), Arc::new(Mutex::new(Consumed::new())));
        let config = ProducerConfig {
            client: cluster.client(),
            acks: Acks::None,
            idempotence: false,
            ..ProducerConfig::new("")
        };
        tokio::spawn(async move {
            let producer = Producer::new(config).await.unwrap();
            for number in 0..=u64::MAX {
                let value = number.to_string();
                producer.send(Record { value: Some(value.as_bytes()), ..Record::to("t") }).await.ok();
                sleep(PAUSE_MAX).await;
            }
        });
        let endless = watch::channel(None).1;
        tokio::spawn(consume_into(
            cluster.client(),
            vec![partition.clone()],
            endless,
            Arc::clone(&consumed),
            false,
        ));

        let read = || consumed.lock().get(&partition).cloned().unwrap_or_default();
        for _ in 0..10 {
            let before = read().len();
            until(async || (read().len() >= before + 20).then_some(())).await;
            let position = read().len() as i64;
            let offsets = || vec![(partition.clone(), CommittedOffset::at(position))];
            until(async || admin.alter_group_offsets("g", offsets()).await.ok()?.pop()?.1.ok()).await;
            cut_power(&mut cluster).await;

            assert_eq!(until(async || committed_offset(&admin, "g", &partition).await).await, position);
            let stored = within(RECOVERY_MAX, async || valid_batches(&cluster, 1, "t-0")).await;
            let stored: Vec<_> = records(&stored).into_values().filter_map(|record| record.value).collect();
            assert!(
                stored.starts_with(&read()),
                "the group has read {} records, of which some are lost",
                read().len()
            );
        }
    });
}
