//! Reads the journal's topic, and writes it while this command has the lock. `signed.rs` has the rules.
//!
//! A command publishes its public key as the name of a SCRAM user whose password it discards. That needs Alter on the cluster, as
//! a reassignment does, and works with Kafka's brokers, with or without an authorizer. A setting of the topic would not do,
//! because a client with Create can choose those.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use aws_lc_rs::rand::{SystemRandom, generate};
use aws_lc_rs::signature::Ed25519KeyPair;
use millrace_client::{
    ConfigResource, Consumer, ConsumerConfig, DescribeConfigsOptions, NewTopic, Producer, ProducerConfig,
    Record, ResourceKind, TopicPartition, TopicScope, has_leaders, wait_until,
};
use millrace_protocol::ErrorCode;
use millrace_security::sasl::{ITERATIONS_DEFAULT, SaltedPassword, ScramHash, random_text};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::journal::{Entry, TOPIC};
use super::signed::{Action, Chain, Owner, public_key};
use super::survey::Survey;
use crate::cluster::credentials::wait_for_credentials;
use crate::cluster::reassignments::POLL_INTERVAL;
use crate::session::Session;
use crate::terminal::failure::Failure;
use crate::terminal::io::STOP_TIMEOUT;
use crate::terminal::screen::Screen;

const REPLICAS_MAX: usize = 3;
/// With other values, the brokers would delete a part of the plan.
const RETENTION: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
/// The start of the names of the users that have the public keys.
const USER_PREFIX: &str = "__millrace_migration.";
const USER_HASH: ScramHash = ScramHash::Sha256;
/// How often the owner of the lock shows that it is running, and how long another command waits for that.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const RECORD_ENTRIES_MAX: usize = 200;
/// A record is written again if an earlier one, whose write had failed, has taken its number.
const WRITES_MAX: usize = 5;

pub(super) struct Reader {
    consumer: Consumer,
    chain: Chain,
}

impl Reader {
    /// Reads the journal to its end. `None` if it does not exist.
    pub(super) async fn open(session: &Session) -> Result<Option<Self>, Failure> {
        let topic = match session.admin().describe_topics(vec![TOPIC.to_owned()]).await?.pop() {
            Some((_, Err(error))) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                return Ok(None);
            }
            Some((_, topic)) => topic?,
            None => return Ok(None),
        };
        let mut reader = Self::new(session, topic.id.to_string()).await?;
        reader.catch_up(session).await?;
        Ok(Some(reader))
    }

    async fn new(session: &Session, topic_id: String) -> Result<Self, Failure> {
        let consumer = consumer_from_start(session, TopicPartition::new(TOPIC, 0)).await?;
        Ok(Self { consumer, chain: Chain::new(topic_id, BTreeSet::new()) })
    }

    pub(super) fn chain(&self) -> &Chain {
        &self.chain
    }

    async fn catch_up(&mut self, session: &Session) -> Result<(), Failure> {
        let partition = TopicPartition::new(TOPIC, 0);
        let end = self.consumer.end_offsets(std::slice::from_ref(&partition)).await?.pop();
        let end = end.ok_or_else(|| Failure::new(format!("{partition} has no leader")))?.1?;
        let mut keys = public_keys(session).await?;
        // A key is published before its records, but the broker that lists the users may learn of it later.
        if !keys.is_subset(&self.chain.public_keys) {
            keys.append(&mut self.chain.public_keys);
            self.chain = Chain::new(self.chain.topic_id.clone(), keys);
            self.consumer.seek_to_beginning(&[])?;
        }
        let mut read_at = Instant::now();
        while self.consumer.position(&partition).await? < end {
            for record in self.consumer.poll(POLL_INTERVAL).await? {
                let (key, value) = (record.key.unwrap_or_default(), record.value.unwrap_or_default());
                self.chain.replay(&key, &value).map_err(|reason| {
                    Failure::new(format!("{partition} is invalid at offset {}: {reason}", record.offset))
                })?;
                read_at = Instant::now();
            }
            if read_at.elapsed() > session.admin().limit() {
                return Err(Failure::new(format!("reading {partition} timed out")));
            }
        }
        Ok(())
    }

    /// Fails if the owner of the lock is running. That needs no clock that both machines agree on.
    pub(super) async fn wait_until_unlocked(
        &mut self,
        session: &Session,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let (Some(owner), count) = (self.chain.owner.clone(), self.chain.count) else { return Ok(()) };
        screen.note(format!(
            "waiting up to {} s to see whether {} still runs",
            LOCK_TIMEOUT.as_secs(),
            owner.name
        ));
        let deadline = Instant::now() + LOCK_TIMEOUT;
        while self.chain.count == count && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            self.catch_up(session).await?;
        }
        match &self.chain.owner {
            Some(owner) if self.chain.count != count => Err(locked(Some(owner))),
            _ => Ok(()),
        }
    }
}

pub(super) async fn consumer_from_start(
    session: &Session,
    partition: TopicPartition,
) -> Result<Consumer, Failure> {
    let overrides = [
        ("enable.auto.commit", "false"),
        ("allow.auto.create.topics", "false"),
        // Otherwise the open transaction of a client would hide later records.
        ("isolation.level", "read_uncommitted"),
    ];
    let properties = session.properties(&overrides.map(|(key, value)| (key, value.to_owned())));
    let mut consumer = Consumer::new(ConsumerConfig::from_properties(properties)?).await?;
    consumer.assign([partition])?;
    consumer.seek_to_beginning(&[])?;
    Ok(consumer)
}

fn locked(owner: Option<&Owner>) -> Failure {
    let message = match owner {
        Some(owner) => format!("another `millrace migrate` has the lock: {}", owner.name),
        None => format!("another client has changed {TOPIC} meanwhile"),
    };
    Failure::new(message)
        .hint("only one `millrace migrate` can run at a time; try again when the other one has ended")
}

async fn public_keys(session: &Session) -> Result<BTreeSet<String>, Failure> {
    let users = session.admin().list_users().await?.into_iter();
    Ok(users.filter_map(|user| Some(user.user.strip_prefix(USER_PREFIX)?.to_owned())).collect())
}

async fn publish(session: &Session, public_key: &str) -> Result<(), Failure> {
    let (user, password) = (format!("{USER_PREFIX}{public_key}"), random_text().map_err(Failure::new)?);
    let password = SaltedPassword::new(USER_HASH, &password, ITERATIONS_DEFAULT).map_err(Failure::new)?;
    let created = session.admin().set_password(&user, &password).await;
    created.map_err(|error| Failure::with_context("cannot create the user that signs the plan", error))?;
    wait_for_credentials(session, &user, 1).await;
    Ok(())
}

async fn withdraw(session: &Session, public_key: &str) -> Result<(), Failure> {
    match session.admin().delete_password(&format!("{USER_PREFIX}{public_key}"), USER_HASH).await {
        Err(error) if error.code() != Some(ErrorCode::RESOURCE_NOT_FOUND) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Creates the topic on Kafka's brokers, so that the way back does not need those of Millrace. Returns whether it is new.
async fn create_topic(session: &Session, survey: &Survey) -> Result<bool, Failure> {
    let mut replicas = Vec::from_iter(survey.kafka().take(REPLICAS_MAX));
    if replicas.is_empty() {
        replicas.extend(survey.millrace.iter().take(REPLICAS_MAX));
    }
    let in_sync = ("min.insync.replicas", if replicas.len() == REPLICAS_MAX { "2" } else { "1" });
    let configs =
        RETENTION.into_iter().chain([in_sync]).map(|(name, value)| (name.to_owned(), value.to_owned()));
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        assignments: vec![replicas],
        configs: configs.collect(),
        ..NewTopic::default()
    };
    let created = session.admin().create_topics(vec![topic], false).await?.pop();
    let error = created.and_then(|(_, created)| created.err());
    if let Some(error) = error.clone().filter(|error| error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)) {
        return Err(Failure::with_context(format!("cannot create {TOPIC}"), error));
    }
    session.admin().wait_until_visible(&[TOPIC.to_owned()], has_leaders).await;
    Ok(error.is_none())
}

/// The broker that responds may not know the topic yet, although another one does.
async fn new_topic_id(session: &Session) -> Result<String, Failure> {
    let deadline = Instant::now() + session.admin().limit();
    loop {
        match session.topic(TOPIC).await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            topic => return Ok(topic?.id.to_string()),
        }
    }
}

/// Another client may have created the topic.
async fn check_retention(session: &Session) -> Result<(), Failure> {
    let resource = ConfigResource { kind: ResourceKind::Topic, name: TOPIC.to_owned() };
    let deadline = Instant::now() + session.admin().limit();
    let described = loop {
        let options = DescribeConfigsOptions::default();
        let described = session.admin().describe_configs(vec![resource.clone()], options).await?;
        // The broker that responds may not know a new topic yet.
        let mut errors = described.iter().filter_map(|(_, entries)| entries.as_ref().err());
        let is_unknown = errors.any(|error| error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        if !is_unknown || Instant::now() >= deadline {
            break described;
        }
        sleep(POLL_INTERVAL).await;
    };
    for (_, entries) in described {
        let entries = entries?;
        for (name, value) in RETENTION {
            if !entries.iter().any(|entry| entry.name == name && entry.value.as_deref() == Some(value)) {
                return Err(Failure::new(format!(
                    "{TOPIC} could lose the plan, because its {name} is not {value}"
                ))
                .hint(format!("run `millrace config set topic {TOPIC} {name}={value}`")));
            }
        }
    }
    Ok(())
}

struct Writer {
    reader: Reader,
    /// `None` when this command has lost the lock, or the migration has ended.
    producer: Option<Producer>,
}

/// The right to write the journal, and to change the cluster as it says.
pub(super) struct Lock<'a> {
    session: &'a Session,
    pair: Ed25519KeyPair,
    writer: Mutex<Writer>,
}

impl<'a> Lock<'a> {
    /// Fails if another command has written the journal since `reader` has read it, or since it did not exist.
    pub(super) async fn acquire(
        session: &'a Session,
        survey: &Survey,
        reader: Option<Reader>,
    ) -> Result<Self, Failure> {
        if reader.is_some() || !create_topic(session, survey).await? {
            check_retention(session).await?;
        }
        let reader = match reader {
            Some(reader) => reader,
            None => Reader::new(session, new_topic_id(session).await?).await?,
        };
        let pair = generate::<[u8; 32]>(&SystemRandom::new()).ok();
        let pair = pair.and_then(|seed| Ed25519KeyPair::from_seed_unchecked(&seed.expose()).ok());
        let pair = pair.ok_or_else(|| Failure::new("the system provides no random numbers"))?;
        let config = ProducerConfig::from_properties(session.properties(&[("acks", "all".to_owned())]))?;
        let mut writer = Writer { reader, producer: Some(Producer::new(config).await?) };
        let (key, host) = (public_key(&pair), rustix::system::uname());
        publish(session, &key).await?;
        writer.reader.chain.public_keys.insert(key.clone());
        let owner = format!("process {} on {}", std::process::id(), host.nodename().to_string_lossy());
        let action = writer.reader.chain.lock(owner);
        if let Err(failure) = writer.write(session, &pair, action).await {
            // After another failure, the record may count, and its key must remain.
            if writer.producer.is_none() && !writer.reader.chain.signers.contains(&key) {
                withdraw(session, &key).await?;
            }
            return Err(failure);
        }
        Ok(Self { session, pair, writer: Mutex::new(writer) })
    }

    async fn write(&self, action: Action) -> Result<(), Failure> {
        self.writer.lock().await.write(self.session, &self.pair, action).await
    }

    /// Fails if another command has taken the lock. This precedes each change of the cluster.
    pub(super) async fn confirm(&self) -> Result<(), Failure> {
        self.write(Action::Append(Vec::new())).await
    }

    /// Returns when all entries are replicated. Without entries, it is like [`Lock::confirm`].
    pub(super) async fn append(&self, entries: &[Entry]) -> Result<(), Failure> {
        if entries.is_empty() {
            return self.confirm().await;
        }
        for entries in entries.chunks(RECORD_ENTRIES_MAX) {
            self.write(Action::Append(entries.to_vec())).await?;
        }
        Ok(())
    }

    /// Shows other commands that this one is running. Returns when one of them has taken the lock nevertheless.
    pub(super) async fn keep(&self) -> Failure {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            // A copy continues while the journal is unavailable.
            if let Err(failure) = self.confirm().await
                && self.writer.lock().await.producer.is_none()
            {
                return failure;
            }
        }
    }

    /// Lets the next command start at once. If this fails, it waits for [`LOCK_TIMEOUT`].
    pub(super) async fn release(&self) {
        let _released = timeout(STOP_TIMEOUT, self.write(Action::Unlock)).await;
    }

    /// Deletes the users and the topic. If the topic may not be deleted, it moves like all others.
    pub(super) async fn end(&self, survey: &Survey, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let (session, mut writer) = (self.session, self.writer.lock().await);
        writer.write(session, &self.pair, Action::Append(vec![Entry::End])).await?;
        // A producer could create the topic again.
        if let Some(producer) = writer.producer.take() {
            producer.close(session.admin().limit()).await?;
        }
        // The last keys first, so that the records of the remaining ones have no gap if this is interrupted.
        let chain = &writer.reader.chain;
        let unused = chain.public_keys.iter().filter(|key| !chain.signers.contains(key));
        for key in unused.chain(chain.signers.iter().rev()) {
            withdraw(session, key).await?;
        }
        let deleted = session.admin().delete_topics(vec![TOPIC.to_owned()]).await?.pop();
        if let Some((_, Err(error))) = deleted
            && error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        {
            screen.warn(format!(
                "{TOPIC} is no longer needed, but cannot be deleted: {}",
                error.message_text()
            ));
            let change = (
                TopicPartition::new(TOPIC, 0),
                Some(survey.targets().into_iter().take(REPLICAS_MAX).collect()),
            );
            let results = session.admin().alter_partition_reassignments(vec![change], true).await?;
            return results.into_iter().try_for_each(|(_, result)| Ok(result?));
        }
        session.admin().wait_until_visible(&[TOPIC.to_owned()], |topic| topic.is_none()).await;
        Ok(())
    }
}

impl Writer {
    /// Writes a record, and reads the journal to see whether the record counts.
    async fn write(
        &mut self,
        session: &Session,
        pair: &Ed25519KeyPair,
        action: Action,
    ) -> Result<(), Failure> {
        for _ in 0..WRITES_MAX {
            let Some(producer) = &self.producer else { return Err(locked(self.reader.chain.owner.as_ref())) };
            if is_deleted(&self.reader).await {
                self.producer = None;
                return Err(locked(None));
            }
            let [key, value] =
                self.reader.chain.sign(pair, action.clone()).map_err(|it| Failure::new(it.to_string()))?;
            let record =
                Record { partition: Some(0), key: Some(&key), value: Some(&value), ..Record::to(TOPIC) };
            producer.send(record).await?.await?;
            self.reader.catch_up(session).await?;
            let chain = &self.reader.chain;
            if chain.last_key == key {
                return Ok(());
            }
            if chain.owner.as_ref().is_none_or(|owner| owner.public_key != public_key(pair)) {
                self.producer = None;
                return Err(locked(chain.owner.as_ref()));
            }
        }
        Err(Failure::new(format!("{TOPIC} does not have the records that were written to it")))
    }
}

/// Whether the topic of the reader is gone. A producer would create it again.
async fn is_deleted(reader: &Reader) -> bool {
    let client = reader.consumer.client();
    let exists =
        || client.cluster().topic(TOPIC).is_some_and(|it| it.id.to_string() == reader.chain.topic_id);
    // The metadata of one broker may lag.
    wait_until(async || client.metadata(TopicScope::Named(vec![TOPIC.to_owned()])).await.is_ok() && exists())
        .await;
    !exists()
}
