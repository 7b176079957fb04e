//! The journal of a migration is a topic, so that any machine can continue it. The metadata does not suffice: a partition with
//! old and new replicas does not show its replication factor, and a throttle does not show who has set it.

use std::collections::BTreeMap;
use std::time::Instant;

use millrace_client::{
    Consumer, ConsumerConfig, NewTopic, Producer, ProducerConfig, Record, TopicPartition, TopicView,
};
use millrace_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::survey::Survey;
use crate::commands::drain::POLL_INTERVAL;
use crate::commands::failure::Failure;
use crate::commands::screen::Screen;
use crate::commands::session::{Session, has_leaders};

pub(super) const TOPIC: &str = "__millrace_migration";
const REPLICAS_MAX: usize = 3;

/// The planned replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Planned {
    pub(super) from: Vec<i32>,
    pub(super) to: Vec<i32>,
    pub(super) is_back: bool,
}

/// A topic or broker that the migration throttles.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Throttled {
    Topic(String),
    Broker(i32),
}

/// The value of a record, as JSON. It is written before the change that it describes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Entry {
    /// The topic id, the partition, and its plan.
    Move(String, i32, Planned),
    /// A topic id, and the number of its partitions before partition 0 moves. The first entry of a topic counts.
    Partitions(String, i32),
    /// The latest `--throttle`.
    Rate(u64),
    /// The user's own settings for leaders and followers.
    Throttle(Throttled, [Option<String>; 2]),
    /// They apply again. Written afterwards.
    Restored(Throttled),
    /// The migration has ended, and the topic could not be deleted.
    End,
}

#[derive(Debug, Default)]
pub(super) struct State {
    moves: BTreeMap<(String, i32), Planned>,
    partition_counts: BTreeMap<String, i32>,
    pub(super) rate: Option<u64>,
    pub(super) throttled: BTreeMap<Throttled, [Option<String>; 2]>,
}

impl State {
    pub(super) fn planned(&self, topic: &TopicView, partition: i32) -> Option<&Planned> {
        self.moves.get(&(topic.id.to_string(), partition))
    }

    /// Whether the partition is known to be older than the move of partition 0.
    pub(super) fn has_existed(&self, topic: &TopicView, partition: i32) -> bool {
        self.partition_counts.get(&topic.id.to_string()).is_some_and(|count| partition < *count)
    }

    pub(super) fn replay(&mut self, entry: Entry) {
        match entry {
            Entry::Move(topic_id, partition, planned) => {
                drop(self.moves.insert((topic_id, partition), planned))
            }
            Entry::Partitions(topic_id, count) => {
                self.partition_counts.entry(topic_id).or_insert(count);
            }
            Entry::Rate(rate) => self.rate = Some(rate),
            Entry::Throttle(resource, own) => drop(self.throttled.insert(resource, own)),
            Entry::Restored(resource) => drop(self.throttled.remove(&resource)),
            Entry::End => *self = Self::default(),
        }
    }
}

#[derive(Default)]
pub(super) struct Journal {
    pub(super) state: State,
    exists: bool,
    producer: Option<Producer>,
}

impl Journal {
    pub(super) async fn read(session: &Session) -> Result<Self, Failure> {
        match session.admin().describe_topics(vec![TOPIC.to_owned()]).await?.pop() {
            Some((_, Err(error))) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                return Ok(Self::default());
            }
            Some((_, Err(error))) => return Err(error.into()),
            _ => {}
        }
        let overrides =
            [("enable.auto.commit", "false".to_owned()), ("allow.auto.create.topics", "false".to_owned())];
        let mut consumer =
            Consumer::new(ConsumerConfig::from_properties(session.properties(&overrides))?).await?;
        let partitions = [TopicPartition::new(TOPIC, 0)];
        let [partition] = &partitions;
        let range = session.offset_ranges(&partitions).await?.remove(partition);
        let range = range.ok_or_else(|| Failure::new(format!("{partition} has no leader")))?;
        consumer.assign(partitions.clone())?;
        consumer.seek(partition, range.start)?;
        let (mut state, mut read_at) = (State::default(), Instant::now());
        while consumer.position(partition).await? < range.end {
            for record in consumer.poll(POLL_INTERVAL).await? {
                let entry = serde_json::from_slice(&record.value.unwrap_or_default());
                let invalid = |error| {
                    Failure::new(format!("{partition} is invalid at offset {}: {error}", record.offset))
                };
                state.replay(entry.map_err(invalid)?);
                read_at = Instant::now();
            }
            if read_at.elapsed() > session.admin().limit() {
                return Err(Failure::new(format!("reading {partition} timed out")));
            }
        }
        Ok(Self { state, exists: true, producer: None })
    }

    /// Creates the topic on Kafka's brokers, so that the way back does not need those of Millrace.
    pub(super) async fn create(&mut self, session: &Session, survey: &Survey) -> Result<(), Failure> {
        if self.exists {
            return Ok(());
        }
        let mut replicas = Vec::from_iter(survey.kafka().take(REPLICAS_MAX));
        if replicas.is_empty() {
            replicas.extend(survey.millrace.iter().take(REPLICAS_MAX));
        }
        let configs = [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
            ("min.insync.replicas", if replicas.len() == REPLICAS_MAX { "2" } else { "1" }),
        ];
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            assignments: vec![replicas],
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec(),
            ..NewTopic::default()
        };
        for (_, created) in session.admin().create_topics(vec![topic], false).await? {
            created.map_err(|error| Failure::with_context(format!("cannot create {TOPIC}"), error))?;
        }
        session.wait_until_visible(&[TOPIC.to_owned()], has_leaders).await;
        self.exists = true;
        Ok(())
    }

    /// Returns when all entries are replicated.
    pub(super) async fn append(&mut self, session: &Session, entries: Vec<Entry>) -> Result<(), Failure> {
        if entries.is_empty() {
            return Ok(());
        }
        let producer = match self.producer.take() {
            Some(producer) => producer,
            None => {
                Producer::new(ProducerConfig::from_properties(
                    session.properties(&[("acks", "all".to_owned())]),
                )?)
                .await?
            }
        };
        let mut deliveries = Vec::with_capacity(entries.len());
        for entry in &entries {
            let value = serde_json::to_vec(entry).map_err(|error| Failure::new(error.to_string()))?;
            deliveries.push(
                producer
                    .send(Record { partition: Some(0), value: Some(&value), ..Record::to(TOPIC) })
                    .await?,
            );
        }
        for delivery in deliveries {
            delivery.await?;
        }
        self.producer = Some(producer);
        entries.into_iter().for_each(|entry| self.state.replay(entry));
        Ok(())
    }

    /// Deletes the topic. If that is not allowed, it moves like all others.
    pub(super) async fn end(
        &mut self,
        session: &Session,
        survey: &Survey,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        if !self.exists {
            return Ok(());
        }
        // A producer could create the topic again.
        if let Some(producer) = self.producer.take() {
            producer.close(session.admin().limit()).await?;
        }
        let deleted = session.admin().delete_topics(vec![TOPIC.to_owned()]).await?.pop();
        if let Some((_, Err(error))) = deleted
            && error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        {
            screen.warn(format!(
                "{TOPIC} is no longer needed, but cannot be deleted: {}",
                error.message_text()
            ));
            self.append(session, vec![Entry::End]).await?;
            let change = (
                TopicPartition::new(TOPIC, 0),
                Some(survey.targets().into_iter().take(REPLICAS_MAX).collect()),
            );
            let results = session.admin().alter_partition_reassignments(vec![change], true).await?;
            return results.into_iter().try_for_each(|(_, result)| Ok(result?));
        }
        session.wait_until_visible(&[TOPIC.to_owned()], |topic| topic.is_none()).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A later version must be able to continue a migration.
    #[test]
    fn entries_keep_their_format() {
        let mut state = State::default();
        for text in [
            r#"{"move":["AAAAAAAAAAAAAAAAAAAAAQ",0,{"from":[1],"to":[11],"is_back":false}]}"#,
            r#"{"partitions":["AAAAAAAAAAAAAAAAAAAAAQ",3]}"#,
            r#"{"rate":1024}"#,
            r#"{"throttle":[{"broker":1},["5000",null]]}"#,
            r#"{"throttle":[{"topic":"orders"},[null,"*"]]}"#,
            r#"{"restored":{"broker":1}}"#,
        ] {
            let entry: Entry = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&entry).unwrap(), text);
            state.replay(entry);
        }
        assert_eq!((state.moves.len(), state.rate), (1, Some(1024)));
        assert_eq!(Vec::from_iter(state.throttled.keys()), [&Throttled::Topic("orders".to_owned())]);
        state.replay(Entry::End);
        assert!(state.moves.is_empty() && state.throttled.is_empty());
    }
}
