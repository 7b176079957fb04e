//! Brokers lose nothing while random faults hit them and clients in four languages produce and consume, tellers
//! make transfers in transactions, a share group works through a queue, and delayed jobs wait.
//!
//! The plan of faults comes from a seed, which is printed. Settings: `MILLRACE_FAULTS_SEED`, `MILLRACE_FAULTS_SECONDS` (30), and
//! `MILLRACE_FAULTS_NONE=1` for a run without faults, in which Jepsen once found lost records (Bufstream 0.1.0). `make soak` runs
//! longer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use millrace_client::TopicPartition;
use millrace_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_protocol::messages::metadata::MetadataResponsePartition;
use millrace_tests::bank::{BALANCES, Bank, JOURNAL};
use millrace_tests::commits::Commits;
use millrace_tests::delayed::{DELAYED, DelayedJobs};
use millrace_tests::jobs::{JOBS, Jobs};
use millrace_tests::{metric, until_within};
use rustix::process::Signal;
use tokio::runtime::Runtime;

use super::brokers::{Brokers, HTTP_PORT, Layout};
use super::clients::{Client, Target};
use super::damage::{Damage, copy_directory};
use super::dns::Lookups;
use super::network::{self, Host, address};
use super::plan::{self, Fault, PlannedFault, Round};
use super::replicas::{Copies, Values, compare_bytes, compare_values, latest_values, stored_batches};
use super::secured::Security;
use super::topics::{self, BULK, COMPACTED, KeyWriter, Settled};
use super::{GROUP, PARTITIONS, RECOVERY_MAX, SETTINGS, TOPIC, check_clients, committed_offsets};

const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";
const SHARE_STATES: &str = "__share_group_state";
/// Their records change all the time, and each replica compacts them on its own.
const CHANGING: [&str; 4] = [OFFSETS, TRANSACTIONS, "__scheduled_jobs", BALANCES];
const RACKS: [&str; 3] = ["a", "b", "c"];

/// Background tasks run often enough to meet the faults.
const INTERVALS: &[&str] = &[
    "log.cleaner.backoff.ms=500",
    "log.retention.check.interval.ms=2000",
    "log.segment.delete.delay.ms=2000",
    "log.scan.interval.ms=10000",
];

#[test]
fn three_brokers_lose_nothing() {
    if network::isolate("random::three_brokers_lose_nothing") {
        inject_faults(3, None);
    }
}

#[test]
fn five_secured_brokers_lose_nothing() {
    if network::isolate("random::five_secured_brokers_lose_nothing") {
        inject_faults(5, Some(Security::new(5)));
    }
}

#[test]
fn brokers_without_power_lose_nothing() {
    if network::isolate("random::brokers_without_power_lose_nothing") {
        let seed = setting("SEED").unwrap_or_else(|| fastrand::u64(..));
        println!("MILLRACE_FAULTS_SEED={seed}");
        let Some(mut test) = Test::start(3, true, None) else { return };
        let (client, partition) = (test.target.producer_config().client, TopicPartition::new(DELAYED, 0));
        let commits = test.runtime.block_on(async { Commits::start(client, partition, Rng::new()) });
        let mut rng = Rng::with_seed(seed);
        for _ in 0..2 {
            test.run_round(&plan::power_loss(&mut rng, &[1, 2, 3], true));
        }
        assert_eq!(test.interrupted_journals, 2 * 3, "each broker uses its journal at each power loss");

        test.wait_recovered();
        let audit =
            test.runtime.block_on(async { tokio::time::timeout(RECOVERY_MAX, commits.audit()).await });
        println!("{} commits are stored", audit.expect("the commits cannot be read"));
        test.finish();
    }
}

fn inject_faults(brokers: Host, security: Option<Security>) {
    let seed = setting("SEED").unwrap_or_else(|| fastrand::u64(..));
    let duration = Duration::from_secs(setting("SECONDS").unwrap_or(30));
    let mut rng = Rng::with_seed(seed);
    let is_synced = rng.u8(0..3) != 0;
    println!("{brokers} brokers, MILLRACE_FAULTS_SEED={seed}, each record is synced: {is_synced}");

    let Some(mut test) = Test::start(brokers, is_synced, security) else { return };
    let started = Instant::now();
    while started.elapsed() < duration || test.security.as_ref().is_some_and(|it| !it.has_replaced_a_ca()) {
        assert!(
            started.elapsed() < duration + 4 * RECOVERY_MAX,
            "the brokers do not load their certificates"
        );
        match setting::<u8>("NONE") {
            Some(_) => std::thread::sleep(Duration::from_secs(1)),
            None => test.run_round(&plan::next_round(&mut rng, brokers, is_synced, test.security.is_none())),
        }
    }
    test.finish();
}

fn has_journal(data: &Path) -> bool {
    let mut names = std::fs::read_dir(data).unwrap().map(|entry| entry.unwrap().file_name());
    names.any(|name| name.to_string_lossy().starts_with("millrace-journal-"))
}

fn setting<T: FromStr>(name: &str) -> Option<T> {
    let value = std::env::var(format!("MILLRACE_FAULTS_{name}")).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("MILLRACE_FAULTS_{name}={value} is not a number")))
}

struct Test {
    clients: Vec<Client>,
    keys: KeyWriter,
    bank: Bank,
    jobs: Jobs,
    delayed: DelayedJobs,
    /// Runs the bank and the jobs.
    runtime: Runtime,
    brokers: Brokers,
    target: Target,
    security: Option<Security>,
    /// Pairs of hosts between which packets are lost. A pair is listed once for each fault.
    cuts: Vec<(Host, Host)>,
    /// The number of acknowledged records in each partition of [`BULK`].
    bulk_records: i64,
    /// How often a broker had a journal at a power loss.
    interrupted_journals: usize,
}

impl Test {
    fn start(count: Host, is_synced: bool, security: Option<Security>) -> Option<Self> {
        let settings = |id: Host| {
            let mut settings: Vec<_> =
                SETTINGS.iter().chain(INTERVALS).map(|each| (*each).to_owned()).collect();
            // Some consumers read from the nearest replica.
            settings.push(format!("broker.rack={}", RACKS[id as usize % RACKS.len()]));
            settings.push(
                "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector".to_owned(),
            );
            settings.push("transaction.state.log.num.partitions=5".to_owned());
            settings.push("share.coordinator.state.topic.num.partitions=1".to_owned());
            settings.extend((!is_synced).then(|| format!("log.flush.interval.messages={}", i64::MAX)));
            settings.extend(security.iter().flat_map(|security| security.settings(id)));
            settings
        };
        // The certificates are for addresses.
        let lookups = security.is_none().then_some(Lookups::Working);
        let layout = Layout { brokers: count, lookups, settings: &settings, ..Layout::default() };
        let kind = if security.is_some() { "secured-brokers" } else { "brokers" };
        let brokers = Brokers::start(&format!("{count}-{kind}"), &layout)?;
        // A broker that knows the topics also knows these ACLs.
        let login = security.as_ref().map(|security| security.admit_clients(&brokers));
        for (topic, partitions, configs) in [
            (TOPIC, PARTITIONS, &[("segment.ms", "3000")][..]),
            (COMPACTED, 1, topics::COMPACTED_CONFIGS),
            (BULK, topics::BULK_PARTITIONS, topics::BULK_CONFIGS),
            (JOURNAL, 2, &[("segment.ms", "3000")]),
            (BALANCES, 1, topics::COMPACTED_CONFIGS),
            (JOBS, 1, &[("segment.ms", "3000")]),
            (DELAYED, 1, &[]),
        ] {
            let replicas = (0..partitions).map(|first| [0, 1, 2].map(|next| (first + next) % count + 1));
            brokers.create_topic(topic, &replicas.collect::<Vec<_>>(), configs);
        }
        let target = Target { group: GROUP.to_owned(), login, ..brokers.target() };
        let clients = Client::start_all(&target, &brokers.directory);
        let keys = KeyWriter::start(target.producer_config());
        let runtime = Runtime::new().unwrap();
        let bank = runtime.block_on(async { Bank::open(|| target.producer_config().client, Rng::new()) });
        let jobs = runtime.block_on(Jobs::start(|| target.producer_config().client, Rng::new()));
        let delayed =
            runtime.block_on(async { DelayedJobs::start(target.producer_config().client, Rng::new()) });
        let mut test = Self {
            clients,
            keys,
            bank,
            jobs,
            delayed,
            runtime,
            brokers,
            target,
            security,
            cuts: Vec::new(),
            bulk_records: 0,
            interrupted_journals: 0,
        };
        test.wait_recovered();
        for id in test.brokers.ids() {
            // As a snapshot of the volume.
            test.brokers.disk(id).freeze();
            copy_directory(&test.brokers.cluster.broker(id).data, &backup(id));
            test.brokers.disk(id).restore();
        }
        test.security.iter_mut().for_each(Security::start_rotation);
        Some(test)
    }

    fn run_round(&mut self, round: &Round) {
        if round.begins_recovered {
            self.wait_recovered();
        }
        if round.faults.iter().any(|planned| planned.fault.loses_data()) {
            wait_repaired(&mut self.brokers, self.keys.settled(), self.bulk_records);
        }
        if round.is_power_loss {
            println!("power loss");
            // No broker may notice that another one has ended.
            self.brokers.ids().for_each(|id| self.brokers.signal(id, Signal::STOP));
            let directories = self.brokers.ids().map(|id| &self.brokers.cluster.broker(id).data);
            self.interrupted_journals += directories.filter(|data| has_journal(data)).count();
        }
        round.faults.iter().for_each(|fault| println!("{fault}"));
        let begins = round.faults.iter().map(|fault| (fault.start_ms, true, fault));
        let ends = round.faults.iter().map(|fault| (fault.end_ms, false, fault));
        let mut steps: Vec<_> = begins.chain(ends).collect();
        steps.sort_by_key(|(at_ms, ..)| *at_ms);
        let mut now_ms = 0;
        for (at_ms, begins, fault) in steps {
            std::thread::sleep(Duration::from_millis(at_ms - std::mem::replace(&mut now_ms, at_ms)));
            self.brokers.assert_running();
            if begins { self.begin(fault) } else { self.end(fault) }
        }
    }

    fn begin(&mut self, planned: &PlannedFault) {
        let id = planned.broker;
        match planned.fault {
            Fault::Kill => self.brokers.kill(id),
            Fault::Stop => self.brokers.signal(id, Signal::TERM),
            Fault::LoseUnsynced => {
                self.brokers.kill(id);
                self.brokers.disk(id).lose_unsynced();
            }
            Fault::Damage { damage, is_clean, seed } => {
                if is_clean {
                    self.brokers.stop(id)
                } else {
                    self.brokers.kill(id)
                }
                if damage == Damage::FlipBit {
                    // A consumer that receives the batch before the broker has found it reports an error, as with Kafka.
                    self.wait_consumed(id);
                }
                let data = &self.brokers.cluster.broker(id).data;
                damage.apply(
                    &mut Rng::with_seed(seed),
                    data,
                    &backup(id),
                    &[TOPIC, COMPACTED, BULK, OFFSETS, TRANSACTIONS, SHARE_STATES],
                );
                // The broker takes the files that it finds for durable, also in a later power loss.
                self.brokers.disk(id).sync();
            }
            Fault::Backlog => {
                self.brokers.kill(id);
                self.bulk_records += topics::write_backlog(self.target.producer_config());
            }
            Fault::Pause => self.brokers.signal(id, Signal::STOP),
            Fault::FillDisk => self.brokers.disk(id).fill(0),
            Fault::HangDisk => self.brokers.disk(id).freeze(),
            Fault::SlowDisk { delay_ms } => self.brokers.disk(id).slow_down(Duration::from_millis(delay_ms)),
            Fault::Lookups(lookups) => self.brokers.set_lookups(id, lookups),
            Fault::SlowLink { bytes_per_second } => network::limit(id, bytes_per_second),
            Fault::Cut { .. } => {
                for (from, to) in links(id, &planned.fault) {
                    network::cut(from, to);
                    self.cuts.push((from, to));
                }
            }
        }
    }

    fn end(&mut self, planned: &PlannedFault) {
        let id = planned.broker;
        match planned.fault {
            Fault::Kill | Fault::LoseUnsynced | Fault::Damage { .. } | Fault::Backlog => {
                self.brokers.respawn(id)
            }
            Fault::Stop => {
                // As Kubernetes does when the grace period ends.
                self.brokers.kill(id);
                copy_directory(&self.brokers.cluster.broker(id).data, &backup(id));
                self.brokers.respawn(id);
            }
            Fault::Pause => self.brokers.signal(id, Signal::CONT),
            Fault::FillDisk | Fault::HangDisk | Fault::SlowDisk { .. } => self.brokers.disk(id).restore(),
            Fault::Lookups(_) => self.brokers.set_lookups(id, Lookups::Working),
            Fault::SlowLink { .. } => network::remove_limit(id),
            Fault::Cut { .. } => {
                for link in links(id, &planned.fault) {
                    let at = self.cuts.iter().position(|cut| *cut == link).unwrap();
                    self.cuts.swap_remove(at);
                    if !self.cuts.contains(&link) {
                        network::restore(link.0, link.1);
                    }
                }
            }
        }
    }

    /// Waits until all replicas are in sync, and all producers have continued.
    fn wait_recovered(&mut self) {
        let started = Instant::now();
        self.brokers.wait_in_sync();
        let in_sync = started.elapsed();
        self.clients.iter_mut().for_each(Client::wait_progress);
        self.brokers.wait_in_sync();
        println!(
            "replicas were in sync after {in_sync:.1?}, producers continued after {:.1?}",
            started.elapsed()
        );
    }

    /// Waits until the group has consumed as many records as a stopped broker has.
    fn wait_consumed(&mut self, id: Host) {
        let data = &self.brokers.cluster.broker(id).data;
        let end = |partition| {
            let batches = stored_batches(&data.join(format!("{TOPIC}-{partition}"))).unwrap();
            Some((partition, batches.last()?.header.next_offset()))
        };
        let ends: Vec<_> = (0..PARTITIONS).filter_map(end).collect();
        until_within(RECOVERY_MAX, "the group has consumed the broker's records", || {
            self.clients.iter_mut().for_each(Client::assert_running);
            let committed = committed_offsets(&self.target);
            ends.iter().all(|(partition, end)| committed.get(partition) >= Some(end)).then_some(())
        });
    }

    /// Ends the clients, and compares the logs with what they have observed, and with each other.
    fn finish(mut self) {
        self.wait_recovered();
        wait_repaired(&mut self.brokers, self.keys.settled(), self.bulk_records);
        let Self {
            clients,
            keys,
            bank,
            jobs,
            delayed,
            runtime,
            mut brokers,
            target,
            security,
            bulk_records,
            ..
        } = self;
        let settled = keys.settled();
        keys.stop();
        bank.close();
        jobs.close();
        check_clients(clients, &target);
        let audit = runtime.block_on(async { tokio::time::timeout(RECOVERY_MAX, bank.audit()).await });
        println!("{} transfers, each whole and once", audit.expect("a transaction does not end"));
        let audit = runtime.block_on(async { tokio::time::timeout(RECOVERY_MAX, jobs.audit()).await });
        let (jobs, dead_letters) = audit.expect("the share group does not finish its jobs");
        println!("{jobs} jobs finished, {dead_letters} of them with a dead letter");
        let audit = runtime.block_on(async { tokio::time::timeout(RECOVERY_MAX, delayed.audit()).await });
        println!("{} delayed jobs arrived", audit.expect("no delayed job is stored"));
        wait_repaired(&mut brokers, settled, bulk_records);
        // Without clients, they come to rest.
        wait_for(&mut brokers, "the replicas agree on groups, transactions and balances", |brokers| {
            for_each_partition(brokers, |topic, _, copies| {
                let mut values =
                    copies.values().filter(|_| CHANGING.contains(&topic)).map(|copy| latest_values(copy));
                let first = values.next().unwrap_or_default();
                values.try_for_each(|values| compare_values(&values, &first))
            })
        });
        if let Some(security) = security {
            security.finish(&brokers);
        }
        brokers.finish();
    }
}

/// Waits until no broker reports damage, and each replica has all committed records.
fn wait_repaired(brokers: &mut Brokers, settled: Settled, bulk_records: i64) {
    let started = Instant::now();
    wait_for(brokers, "all replicas are complete", |brokers| {
        for id in brokers.ids() {
            let damaged = metric(address(id, HTTP_PORT), "millrace_damaged_partitions");
            if damaged != Some(0.0) {
                return Err(format!("millrace_damaged_partitions of broker {id} is {damaged:?}"));
            }
        }
        for_each_partition(brokers, |topic, committed, copies| match topic {
            _ if CHANGING.contains(&topic) => Ok(()),
            COMPACTED => copies.iter().try_for_each(|(id, copy)| {
                let values: Values =
                    latest_values(copy).into_iter().filter(|(key, _)| settled.contains(key)).collect();
                compare_values(&values, &settled.values()).map_err(|error| format!("broker {id}: {error}"))
            }),
            BULK if committed.end != bulk_records => Err(format!("{committed:?} of {bulk_records} records")),
            BULK => {
                // Each replica deletes old segments on its own, but keeps `retention.bytes`.
                let starts = copies.values().filter_map(|copy| Some(copy.first()?.header.base_offset));
                let start = starts.fold(committed.start, i64::max);
                if start > (committed.end - topics::BULK_RECORDS_KEPT).max(0) {
                    return Err(format!("a replica starts at {start} of {committed:?}"));
                }
                compare_bytes(copies, &(start..committed.end))
            }
            // A long run prunes it.
            SHARE_STATES => compare_bytes(copies, &committed),
            _ => compare_bytes(copies, &(0..committed.end)),
        })
    });
    println!("replicas were complete after {:.1?}", started.elapsed());
}

/// Repeats a check while all replicas are in sync, until it succeeds. It reads many files, so it runs once a second.
fn wait_for(brokers: &mut Brokers, what: &str, check: impl Fn(&Brokers) -> Result<(), String>) {
    let started = Instant::now();
    loop {
        brokers.wait_in_sync();
        let Err(error) = check(brokers) else { return brokers.wait_in_sync() };
        assert!(started.elapsed() < RECOVERY_MAX, "not within {RECOVERY_MAX:?}: {what}: {error}");
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Calls `check` with the topic, the committed offsets and the stored batches of each partition. All batches have a valid CRC.
fn for_each_partition(
    brokers: &Brokers,
    check: impl Fn(&str, Range<i64>, &Copies) -> Result<(), String>,
) -> Result<(), String> {
    for topic in brokers.metadata(1).topics {
        let name = topic.name.unwrap();
        for partition in topic.partitions {
            let directory = format!("{name}-{}", partition.partition_index);
            let committed =
                committed_range(brokers, &name, &partition).ok_or(format!("{directory} has no leader"))?;
            let mut copies = BTreeMap::new();
            for id in partition.replica_nodes {
                copies.insert(id, stored_batches(&brokers.cluster.broker(id).data.join(&directory))?);
            }
            check(&name, committed, &copies).map_err(|error| format!("{directory}: {error}"))?;
        }
    }
    Ok(())
}

/// From the leader's log start offset to its high watermark.
fn committed_range(
    brokers: &Brokers,
    topic: &str,
    partition: &MetadataResponsePartition,
) -> Option<Range<i64>> {
    let mut leader = brokers.connect(Some(partition.leader_id).filter(|id| *id > 0)?);
    let mut offset = |timestamp| {
        let partition_index = partition.partition_index;
        let partitions = vec![ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let found = leader.request(&request, 6).topics.remove(0).partitions.remove(0);
        found.error_code.is_ok().then_some(found.offset)
    };
    let (earliest, latest) = (-2, -1);
    Some(offset(earliest)?..offset(latest)?)
}

/// An earlier copy of a broker's data directory.
fn backup(id: Host) -> PathBuf {
    format!("/run/backup-{id}").into()
}

/// The pairs of hosts between which a fault of `broker` loses packets.
fn links(broker: Host, fault: &Fault) -> Vec<(Host, Host)> {
    let Fault::Cut { hosts, sent, received } = fault else { return Vec::new() };
    let sent = hosts.iter().filter(|_| *sent).map(|host| (broker, *host));
    sent.chain(hosts.iter().filter(|_| *received).map(|host| (*host, broker))).collect()
}

mod long {
    use super::*;

    #[test]
    fn five_brokers_lose_nothing() {
        if network::isolate("random::long::five_brokers_lose_nothing") {
            inject_faults(5, None);
        }
    }
}
