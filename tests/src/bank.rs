//! Transfers between accounts in transactions, for the simulation and for the test with real faults.
//!
//! A transfer writes to both partitions of [`JOURNAL`], writes two new balances to the compacted topic [`BALANCES`], and commits
//! its number as the offset of a group. Tellers also abort transfers, or abandon them like a program that crashes. An auditor
//! reads both topics with `read_committed` all the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use millrace_client::config::OffsetReset;
use millrace_client::{
    Admin, Client, ClientConfig, ClientError, CommittedOffset, Consumer, ConsumerConfig, ConsumerRecord,
    IsolationLevel, OffsetSpec, ProducerConfig, Record, TopicPartition, TransactionalProducer,
};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The start of the names of all topics, groups and transactional ids.
pub const PREFIX: &str = "bank-";
/// A topic with two partitions.
pub const JOURNAL: &str = "bank-journal";
/// A compacted topic with one partition.
pub const BALANCES: &str = "bank-balances";

/// The accounts of each teller.
const ACCOUNTS: usize = 5;
/// Short, so that faults make transactions time out.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE_MAX_MS: u64 = 400;
const RETRY: Duration = Duration::from_millis(100);

/// Tellers and an auditor at work.
pub struct Bank {
    client: ClientConfig,
    tellers: Vec<JoinHandle<Teller>>,
    auditor: JoinHandle<Auditor>,
    closing: CancellationToken,
    settled: CancellationToken,
}

impl Bank {
    /// Starts two tellers and the auditor, each with a configuration from `client`. The topics must exist.
    pub fn open(mut client: impl FnMut() -> ClientConfig, mut random: Rng) -> Self {
        let (closing, settled) = (CancellationToken::new(), CancellationToken::new());
        let tellers = [1, 2].map(|number| {
            let teller = Teller {
                client: client(),
                name: format!("{PREFIX}{number}"),
                committed: Vec::new(),
                balances: [None; ACCOUNTS],
            };
            tokio::spawn(teller.work(random.fork(), closing.clone()))
        });
        let auditor = tokio::spawn(Auditor::follow(client(), settled.clone()));
        Self { client: client(), tellers: tellers.into(), auditor, closing, settled }
    }

    /// Each teller commits one more transfer, and then leaves a transaction open.
    pub fn close(&self) {
        self.closing.cancel();
    }

    /// Waits until all transactions have ended. Then checks that the auditor, and a new reader, see all of each committed transfer
    /// and nothing of the others. Returns the number of committed transfers.
    pub async fn audit(self) -> usize {
        self.close();
        let mut tellers = Vec::new();
        for teller in self.tellers {
            tellers.push(teller.await.unwrap());
        }
        let admin = Admin::new(Client::new(self.client.clone()).unwrap());
        let ends = loop {
            let stable = ends(&admin, IsolationLevel::ReadCommitted).await;
            match (stable, ends(&admin, IsolationLevel::ReadUncommitted).await) {
                (Some(stable), Some(high)) if stable == high => break high,
                _ => sleep(RETRY).await,
            }
        };
        self.settled.cancel();
        for mut auditor in [self.auditor.await.unwrap(), Auditor::new(self.client).await] {
            auditor.read_until(&ends).await;
            tellers.iter().for_each(|teller| auditor.check(teller));
        }
        for teller in &tellers {
            assert_eq!(teller.stored_number().await, teller.committed.last().copied(), "{}", teller.name);
        }
        tellers.iter().map(|teller| teller.committed.len()).sum()
    }
}

fn partitions() -> [TopicPartition; 3] {
    [(JOURNAL, 0), (JOURNAL, 1), (BALANCES, 0)].map(|(topic, index)| TopicPartition::new(topic, index))
}

async fn ends(admin: &Admin, isolation: IsolationLevel) -> Option<BTreeMap<TopicPartition, i64>> {
    let asked = partitions().map(|partition| (partition, OffsetSpec::Latest));
    let found = admin.list_offsets(asked.into(), isolation).await.ok()?;
    found.into_iter().map(|(partition, end)| Some((partition, end.ok()?.offset))).collect()
}

struct Teller {
    client: ClientConfig,
    /// The transactional id and the group.
    name: String,
    /// The numbers of the committed transfers.
    committed: Vec<i64>,
    /// `None` until a transfer with the account is committed.
    balances: [Option<i64>; ACCOUNTS],
}

impl Teller {
    async fn work(mut self, mut random: Rng, closing: CancellationToken) -> Self {
        let (mut producer, mut is_done) = (self.producer().await, false);
        for number in 0.. {
            let is_closing = closing.is_cancelled();
            let from = random.usize(..ACCOUNTS);
            let (to, amount) = ((from + random.usize(1..ACCOUNTS)) % ACCOUNTS, random.i64(1..100));
            let changes = [(from, -amount), (to, amount)]
                .map(|(account, change)| (account, self.balances[account].unwrap_or(0) + change));
            let is_written = self.write(&mut producer, number, changes).await.is_ok();
            if is_done && is_written {
                break;
            }
            let choice = random.u8(..10);
            let commits = is_written && choice > 1;
            let has_ended = match choice {
                _ if commits => producer.commit().await.is_ok(),
                0 => false,
                _ => producer.abort().await.is_ok(),
            };
            let mut is_committed = commits && has_ended;
            if !has_ended {
                producer = self.producer().await;
                // The new producer has ended the transaction, and the group's offset tells how.
                is_committed = commits && self.stored_number().await == Some(number);
            }
            if is_committed {
                self.committed.push(number);
                changes.into_iter().for_each(|(account, balance)| self.balances[account] = Some(balance));
                is_done = is_closing;
            }
            sleep(Duration::from_millis(random.u64(..PAUSE_MAX_MS))).await;
        }
        self
    }

    async fn producer(&self) -> TransactionalProducer {
        let defaults = ProducerConfig::new("");
        let client = ClientConfig { in_flight_max: defaults.client.in_flight_max, ..self.client.clone() };
        let config = ProducerConfig { client, ..defaults };
        loop {
            match TransactionalProducer::init(config.clone(), &self.name, TRANSACTION_TIMEOUT).await {
                Ok(producer) => return producer,
                Err(error) => eprintln!("{} has no producer yet: {error}", self.name),
            }
            sleep(RETRY).await;
        }
    }

    /// Returns when everything is stored, so that an abort has something to hide.
    async fn write(
        &self,
        producer: &mut TransactionalProducer,
        number: i64,
        changes: [(usize, i64); 2],
    ) -> Result<(), ClientError> {
        producer.begin().unwrap();
        let mut deliveries = Vec::new();
        for (side, (account, balance)) in (0..).zip(changes) {
            let (key, value) = (format!("{} {account}", self.name), format!("{number} {balance}"));
            for (topic, partition) in [(JOURNAL, side), (BALANCES, 0)] {
                let (key, value) = (Some(key.as_bytes()), Some(value.as_bytes()));
                let record = Record { partition: Some(partition), key, value, ..Record::to(topic) };
                deliveries.push(producer.send(record).await?);
            }
        }
        let offset = (TopicPartition::new(JOURNAL, 0), CommittedOffset::at(number));
        producer.send_offsets(&self.name, &[offset]).await?;
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }

    /// The group's committed offset.
    async fn stored_number(&self) -> Option<i64> {
        let admin = Admin::new(Client::new(self.client.clone()).unwrap());
        loop {
            let found =
                admin.list_group_offsets(&self.name, Some(vec![TopicPartition::new(JOURNAL, 0)])).await;
            match found.ok().and_then(|found| found.into_iter().next()?.1.ok()) {
                Some(found) => return found.map(|committed| committed.offset),
                None => sleep(RETRY).await,
            }
        }
    }
}

/// A record of either topic.
struct Entry {
    offset: i64,
    teller: String,
    account: usize,
    number: i64,
    balance: i64,
}

impl Entry {
    fn parse(record: &ConsumerRecord) -> Option<Self> {
        let (teller, account) = str::from_utf8(record.key.as_ref()?).ok()?.split_once(' ')?;
        let (number, balance) = str::from_utf8(record.value.as_ref()?).ok()?.split_once(' ')?;
        Some(Self {
            offset: record.offset,
            teller: teller.to_owned(),
            account: account.parse().ok()?,
            number: number.parse().ok()?,
            balance: balance.parse().ok()?,
        })
    }
}

struct Auditor {
    consumer: Consumer,
    read: BTreeMap<TopicPartition, Vec<Entry>>,
}

impl Auditor {
    async fn new(client: ClientConfig) -> Self {
        let mut config = ConsumerConfig { client, ..ConsumerConfig::new("") };
        (config.fetch.isolation, config.offsets.reset) = (IsolationLevel::ReadCommitted, OffsetReset::None);
        let mut consumer = Consumer::new(config).await.unwrap();
        consumer.assign(partitions()).unwrap();
        let mut auditor = Self { consumer, read: partitions().map(|each| (each, Vec::new())).into() };
        auditor.seek();
        auditor
    }

    async fn follow(client: ClientConfig, settled: CancellationToken) -> Self {
        let mut auditor = Self::new(client).await;
        while !settled.is_cancelled() {
            auditor.poll().await;
        }
        auditor
    }

    async fn read_until(&mut self, ends: &BTreeMap<TopicPartition, i64>) {
        for (partition, end) in ends {
            while self.consumer.position(partition).await.unwrap() < *end {
                self.poll().await;
            }
        }
    }

    async fn poll(&mut self) {
        match self.consumer.poll(Duration::from_millis(500)).await {
            // A broker will repair the damaged batch.
            Err(ClientError::Records { .. }) => {
                sleep(RETRY).await;
                self.seek();
            }
            polled => {
                for record in polled.unwrap() {
                    self.read.get_mut(&record.partition).unwrap().push(Entry::parse(&record).unwrap());
                }
            }
        }
    }

    /// Continues after the last record that was read.
    fn seek(&mut self) {
        for (partition, entries) in &self.read {
            self.consumer.seek(partition, entries.last().map_or(0, |last| last.offset + 1)).unwrap();
        }
    }

    fn check(&self, teller: &Teller) {
        let committed: BTreeSet<_> = teller.committed.iter().collect();
        for (partition, entries) in &self.read {
            let place = format!("{} in {partition}", teller.name);
            let (mut numbers, mut balances) = (Vec::new(), [None; ACCOUNTS]);
            for Entry { offset, account, number, balance, .. } in
                entries.iter().filter(|it| it.teller == teller.name)
            {
                assert!(
                    committed.contains(number),
                    "{place}: the aborted transfer {number} was read at {offset}"
                );
                numbers.push(*number);
                balances[*account] = Some(*balance);
            }
            if &*partition.topic == JOURNAL {
                assert_eq!(numbers, teller.committed, "{place}: transfers are lost or repeated");
            } else {
                assert_eq!(balances, teller.balances, "{place}");
            }
        }
    }
}
