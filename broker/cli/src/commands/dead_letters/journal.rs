//! The topic `NAME.retried` says which dead letters of the topic `NAME` were sent back, so that every machine knows it.
//!
//! An [`Attempt`] is noted before its batch is sent, and its result afterwards. If the result is missing, the next command looks for
//! the batch, or sends it with the same producer id, so that the broker keeps one of both. An attempt counts only at the offset that
//! its command expected, which is the case for only one of two commands that run at once.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{Admin, IsolationLevel, NewTopic, TopicPartition, TopicView};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{BatchBuilder, BatchOptions, ProducerState};
use serde::{Deserialize, Serialize};

use super::Id;
use crate::commands::failure::Failure;
use crate::commands::position::Position;
use crate::commands::scan::Scan;
use crate::commands::screen::Screen;
use crate::commands::search::ranges;
use crate::commands::session::Session;
use crate::commands::target::find_or_create;
use crate::commands::units;

/// One batch of jobs for one partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) queue: String,
    /// The id of the dead-letter topic. One that is created again has the same offsets.
    pub(super) topic_id: String,
    /// The dead letters whose jobs the batch has.
    pub(super) letters: Vec<Id>,
    /// Further dead letters of the same jobs.
    pub(super) duplicates: Vec<Id>,
    pub(super) target: (String, i32),
    /// The end of the target before the batch.
    pub(super) target_offset: i64,
    /// The id and epoch of a producer that writes only this batch.
    pub(super) producer: (i64, i16),
}

impl Attempt {
    pub(super) fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.target.0.as_str(), self.target.1)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = Id> + '_ {
        self.letters.iter().chain(&self.duplicates).copied()
    }
}

/// The status page reads these entries too.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Entry {
    Sending {
        expected_offset: i64,
        attempt: Attempt,
    },
    /// The result of the attempt at this offset.
    Sent(i64),
    Failed(i64),
}

#[derive(Debug)]
pub(super) struct Journal {
    partition: TopicPartition,
    topic_id: String,
    replicas: usize,
    exists: bool,
    /// The offset of the next entry, unless another command writes.
    end: i64,
    retried: BTreeSet<Id>,
    /// The attempts without a result, by their offsets.
    pub(super) open: BTreeMap<i64, Attempt>,
    /// Attempts whose batches were found, but whose results are not noted yet.
    found: Vec<i64>,
    producer: Option<ProducerState>,
}

impl Journal {
    pub(super) async fn read(
        session: &Session,
        topic: &TopicView,
        screen: &Screen<'_>,
    ) -> Result<Self, Failure> {
        let name = format!("{}.retried", topic.name);
        let mut journal = Self {
            partition: TopicPartition::new(name.as_str(), 0),
            topic_id: topic.id.to_string(),
            replicas: topic.partitions.first().map_or(1, |partition| partition.replicas.len()),
            exists: false,
            end: 0,
            retried: BTreeSet::new(),
            open: BTreeMap::new(),
            found: Vec::new(),
            producer: None,
        };
        match session.admin().describe_topics(vec![name.clone()]).await?.pop() {
            Some((_, Ok(_))) => journal.exists = true,
            Some((_, Err(error))) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                let context = format!("cannot read '{name}', which says which dead letters were sent back");
                return Err(Failure::with_context(context, error));
            }
            _ => return Ok(journal),
        }
        let (all, isolation) = ((Position::Earliest, Position::Latest), IsolationLevel::ReadUncommitted);
        let ranges = ranges(session, std::slice::from_ref(&journal.partition), all, isolation).await?;
        journal.end = ranges.values().next().map_or(0, |range| range.end);
        let mut scan = Scan::start(session, ranges, isolation, screen).await?;
        while let Some(records) = scan.next().await? {
            for record in records {
                let entry = serde_json::from_slice(record.value.as_deref().unwrap_or_default()).map_err(|_| {
                    Failure::new(format!("offset {} of '{name}' is not a record of this command", record.offset))
                        .hint("that topic says which dead letters were sent back, and nothing else may write to it")
                })?;
                journal.replay(record.offset, entry);
            }
        }
        scan.finish().map(|()| journal)
    }

    fn replay(&mut self, offset: i64, entry: Entry) {
        match entry {
            Entry::Sending { expected_offset, attempt } => {
                if expected_offset == offset && attempt.topic_id == self.topic_id {
                    self.open.insert(offset, attempt);
                }
            }
            Entry::Sent(offset) => {
                self.retried.extend(self.open.remove(&offset).iter().flat_map(Attempt::ids))
            }
            Entry::Failed(offset) => drop(self.open.remove(&offset)),
        }
    }

    pub(super) fn is_retried(&self, id: Id) -> bool {
        self.retried.contains(&id)
    }

    /// Closes the open attempts whose batches are in their targets.
    pub(super) async fn find_interrupted(&mut self, session: &Session) -> Result<(), Failure> {
        for (offset, attempt) in self.open.clone() {
            let partition = attempt.partition();
            match session.admin().find_batch(&partition, attempt.target_offset, (attempt.producer.0, 0)).await
            {
                Ok(Some(_)) => {
                    self.replay(offset, Entry::Sent(offset));
                    self.found.push(offset);
                }
                Err(error) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                    let context =
                        format!("cannot check whether an interrupted command has written to {partition}");
                    return Err(Failure::with_context(context, error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Creates the topic if it is missing, and notes the results of [`Journal::find_interrupted`].
    pub(super) async fn prepare(&mut self, session: &Session) -> Result<(), Failure> {
        if !self.exists {
            let settings = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
            let new = NewTopic {
                name: self.partition.topic.to_string(),
                num_partitions: Some(1),
                replication_factor: i16::try_from(self.replicas).ok(),
                configs: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                ..NewTopic::default()
            };
            find_or_create(session, new).await?;
        }
        for offset in std::mem::take(&mut self.found) {
            self.close(session.admin(), offset, true).await?;
        }
        Ok(())
    }

    /// Notes an attempt, and returns its offset.
    pub(super) async fn begin(&mut self, admin: &Admin, attempt: Attempt) -> Result<i64, Failure> {
        let expected_offset = self.end;
        if self.append(admin, Entry::Sending { expected_offset, attempt }).await? != expected_offset {
            return Err(Failure::new("another command is sending dead letters of the same topic")
                .hint("run this command again afterwards; no job is sent twice"));
        }
        Ok(expected_offset)
    }

    pub(super) async fn close(&mut self, admin: &Admin, offset: i64, is_sent: bool) -> Result<(), Failure> {
        self.append(admin, if is_sent { Entry::Sent(offset) } else { Entry::Failed(offset) }).await.map(drop)
    }

    async fn append(&mut self, admin: &Admin, entry: Entry) -> Result<i64, Failure> {
        let failed =
            |error| Failure::with_context(format!("cannot write to '{}'", self.partition.topic), error);
        let producer = match self.producer {
            Some(producer) => producer,
            None => admin.new_producer().await.map_err(failed)?,
        };
        let mut builder =
            BatchBuilder::new(BatchOptions { producer: Some(producer), ..BatchOptions::default() });
        builder.append(units::now_ms(), None, Some(serde_json::json!(entry).to_string().as_bytes()), &[]);
        let batch = builder.build_batch().map_err(|error| Failure::new(error.to_string()))?;
        let offset = admin.append_batch(&self.partition, &batch, self.end).await.map_err(failed)?;
        self.producer = Some(ProducerState { base_sequence: producer.base_sequence + 1, ..producer });
        // After the entry of another command, this stays behind, and no further attempt counts.
        self.end += 1;
        self.replay(offset, entry);
        Ok(offset)
    }
}
