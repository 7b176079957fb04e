//! Adds partitions to a topic, or refuses and says why. No broker can keep the order of a key that moves to another partition,
//! because producers choose a partition before they queue a record, and learn of a growth at different times.

use millrace_protocol::messages::describe_growth::{
    DescribeGrowthRequest, DescribeGrowthResponse, GrowthReader,
};
use millrace_protocol::records::Batch;
use millrace_protocol::{ApiKey, ErrorCode};
use thiserror::Error;

use super::types::{ConfigResource, DescribeConfigsOptions, NewPartitions, OffsetSpec, ResourceKind};
use super::{Admin, missing_result};
use crate::client::Target;
use crate::error::ClientError;
use crate::topic_partition::{IsolationLevel, TopicPartition};

/// Without DescribeGrowth, the newest records are those among the last offsets of some partitions.
const SAMPLED_PARTITIONS_MAX: usize = 32;
const SAMPLED_OFFSETS: i64 = 100;

/// A request for more partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Growth {
    /// The name of the topic.
    pub topic: String,
    /// The new total.
    pub partitions: i32,
    /// The risks that the caller accepts.
    pub waiver: Waiver,
    /// Whether the topic counts as keyed even if its newest records have no key.
    pub assume_keys: bool,
    /// Whether a refusal names no other topic, because its reader has fewer rights than the caller.
    pub hides_other_topics: bool,
}

/// The risks of a growth that the caller accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Waiver {
    /// A topic with keys does not grow.
    #[default]
    None,
    /// The records of a key may be read out of order. This is for a growth that no person has looked at.
    Order,
    /// A group may also join the topic by partition, or keep state for each partition.
    OrderAndJoins,
}

/// Why a topic has not grown.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum GrowthError {
    /// The waiver does not cover the risk.
    #[error(transparent)]
    Refused(Refusal),
    /// As for [`Admin::create_partitions`].
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// What a growth would break.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{message}")]
pub struct Refusal {
    /// The kind.
    pub reason: RefusalReason,
    /// A sentence in lower case. It quotes the id of a group, so escape it for a terminal.
    pub message: String,
    /// Whether it only assumes keys, because all records of the topic are deleted.
    pub is_guess: bool,
}

/// The kinds of [`Refusal`], from the worst one on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalReason {
    /// The old value of a moved key would stay in its old partition.
    Compacted,
    /// A group keeps state for each partition, and stops when their number changes.
    KafkaStreams,
    /// A group may join the topic with another one by partition, or keep state for each partition.
    CoPartitioned,
    /// The records of a moved key could be read out of order.
    HasKeys,
    /// All records are deleted, so only the next one tells whether the topic has keys.
    KeysUnknown,
}

impl RefusalReason {
    /// The name in conditions and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Compacted => "Compacted",
            Self::KafkaStreams => "KafkaStreams",
            Self::CoPartitioned => "CoPartitioned",
            Self::HasKeys => "HasKeys",
            Self::KeysUnknown => "KeysUnknown",
        }
    }

    /// What a person can do. `waive` says how to give the waiver, as in "pass --allow-reordering".
    #[must_use]
    pub fn advice(self, waive: &str) -> String {
        match self {
            Self::Compacted | Self::KafkaStreams => "copy the records to a wider topic with `millrace topics copy --repartition`, and let \
                                                     an application with state build it again from the copy's first record; \
                                                     `millrace kafka-topics --alter` adds partitions without any check"
                .to_owned(),
            Self::CoPartitioned => format!(
                "if the group does not rely on that, {waive}; otherwise move it to wider topics, which `millrace topics copy \
                 --repartition` can fill, and let it build its state again from their first records"
            ),
            Self::HasKeys => format!(
                "if the order matters, first stop the producers and wait until each group has caught up (`millrace groups wait \
                 GROUP`); then {waive}, and start the producers again"
            ),
            Self::KeysUnknown => format!(
                "try again after its next record; or stop the producers if they send keys, and {waive}"
            ),
        }
    }
}

impl Waiver {
    const fn covers(self, reason: RefusalReason) -> bool {
        matches!(
            (self, reason),
            (Self::Order | Self::OrderAndJoins, RefusalReason::HasKeys | RefusalReason::KeysUnknown)
                | (Self::OrderAndJoins, RefusalReason::CoPartitioned)
        )
    }
}

/// The worst risk of a growth. This is the only place that judges it.
fn risk(topic: &DescribeGrowthResponse, growth: &Growth) -> Option<Refusal> {
    let group = |reader: &GrowthReader| match reader.group_id.as_str() {
        "" => "a group that you may not describe".to_owned(),
        id => format!("group '{id}'"),
    };
    let paired = topic.readers.iter().filter_map(|reader| Some((reader, reader.other_topics.first()?)));

    let (reason, message) = if topic.is_compacted {
        let message = "the topic is compacted, so a key that moves would keep its old value in its old partition, even after \
                       it is deleted";
        (RefusalReason::Compacted, message.to_owned())
    } else if let Some(reader) = topic.readers.iter().find(|reader| reader.is_streams) {
        let message =
            "uses Kafka Streams, which keeps state for each partition and stops when their number changes";
        (RefusalReason::KafkaStreams, format!("{} {message}", group(reader)))
    } else if !topic.has_keys {
        return None;
    } else if let Some((reader, other)) = paired.min_by_key(|(reader, _)| !reader.reads_compacted) {
        let is_hidden = other.is_empty() || growth.hides_other_topics;
        let other = if is_hidden { "another topic".to_owned() } else { format!("'{other}'") };
        let message = if reader.reads_compacted {
            "which is compacted, so the application probably keeps state for each partition; a key that moves leaves its state \
             behind, and its counts and joins stay wrong, even if the producers stop first"
        } else {
            "which has keys and the same number of partitions, so it may join both topics by partition"
        };
        (RefusalReason::CoPartitioned, format!("{} also reads {other}, {message}", group(reader)))
    } else if !topic.has_all_readers && growth.waiver == Waiver::Order {
        let message = "a group may join the topic with another one by partition; some brokers run Apache Kafka or an earlier \
                       version, and cannot tell";
        (RefusalReason::CoPartitioned, message.to_owned())
    } else {
        let (reason, keys) = if topic.is_emptied {
            (RefusalReason::KeysUnknown, "all records of the topic are deleted, and they may have had keys")
        } else {
            (RefusalReason::HasKeys, "the topic has keys")
        };
        let unchecked = if topic.has_all_readers {
            ""
        } else {
            "; these brokers cannot tell whether a group joins the topic or uses Kafka Streams"
        };
        (
            reason,
            format!(
                "{keys}; keys move to other partitions, so their records can be read out of order{unchecked}"
            ),
        )
    };
    Some(Refusal { reason, message, is_guess: topic.is_emptied && reason != RefusalReason::KafkaStreams })
}

impl Admin {
    /// Adds partitions to a topic, or only checks that. Returns the risk that the waiver has covered.
    ///
    /// # Errors
    /// The growth is refused, or the cluster rejects it.
    pub async fn grow_topic(
        &self,
        growth: &Growth,
        validate_only: bool,
    ) -> Result<Option<Refusal>, GrowthError> {
        let call = &self.with_deadline();
        let add = |change, validate_only| async move {
            only_result(call.create_partitions(vec![change], validate_only).await?)
        };
        call.grow_topic_with(growth, validate_only, add).await
    }

    /// As [`Admin::grow_topic`]. `add` takes the place of [`Admin::create_partitions`], so that topics can share its requests.
    ///
    /// # Errors
    /// The growth is refused, or the cluster rejects it.
    pub async fn grow_topic_with<F: Future<Output = Result<(), ClientError>>>(
        &self,
        growth: &Growth,
        validate_only: bool,
        add: impl Fn(NewPartitions, bool) -> F,
    ) -> Result<Option<Refusal>, GrowthError> {
        let change =
            NewPartitions { topic: growth.topic.clone(), total_count: growth.partitions, assignments: None };
        // Kafka's errors come first.
        add(change.clone(), true).await?;
        let waived = self.with_deadline().check_growth(growth).await?;

        if !validate_only && let Err(error) = add(change, false).await {
            // A request whose response is lost is repeated. Only the message, which is also Kafka's, tells that it had succeeded.
            if !error.to_string().contains(&format!("already has {} partition", growth.partitions)) {
                return Err(error.into());
            }
        }
        Ok(waived)
    }

    /// Checks whether a topic may grow at all; `partitions` does not matter. Returns the risk that the waiver covers.
    ///
    /// # Errors
    /// A growth would be refused, or the topic cannot be examined.
    pub async fn check_growth(&self, growth: &Growth) -> Result<Option<Refusal>, GrowthError> {
        match risk(&self.describe_growth(growth).await?, growth) {
            Some(refusal) if !growth.waiver.covers(refusal.reason) => Err(GrowthError::Refused(refusal)),
            waived => Ok(waived),
        }
    }

    async fn describe_growth(&self, growth: &Growth) -> Result<DescribeGrowthResponse, ClientError> {
        let request = DescribeGrowthRequest {
            topic: growth.topic.clone(),
            assume_keys: growth.assume_keys,
            is_for_coordinator: false,
        };
        let read = |response: DescribeGrowthResponse| {
            ClientError::check(ApiKey::DescribeGrowth, response.error_code, &*growth.topic).map(|()| response)
        };
        // The controller knows the topic, so a broker that does not will soon.
        let retry = self.retry(ApiKey::DescribeGrowth.name());
        match retry.run(|| self.send(Target::Any, |_| request.clone(), read)).await {
            Err(error) if error.is_unsupported() => self.examine_records(growth).await,
            described => described,
        }
    }

    /// For brokers without DescribeGrowth. The groups stay unknown.
    async fn examine_records(&self, growth: &Growth) -> Result<DescribeGrowthResponse, ClientError> {
        let mut ends = self.offsets_of(&growth.topic, OffsetSpec::Latest).await?;
        let was_written = ends.iter().any(|(_, end)| *end > 0);
        let starts = self.offsets_of(&growth.topic, OffsetSpec::Earliest).await?;
        ends.retain(|end| starts.binary_search(end).is_err());
        if ends.is_empty() {
            // The records that retention has deleted may have had keys.
            return Ok(DescribeGrowthResponse {
                has_keys: was_written || growth.assume_keys,
                is_emptied: was_written && !growth.assume_keys,
                ..Default::default()
            });
        }

        let resource = ConfigResource { kind: ResourceKind::Topic, name: growth.topic.clone() };
        let configs =
            only_result(self.describe_configs(vec![resource], DescribeConfigsOptions::default()).await?)?;
        let policy = configs
            .into_iter()
            .find(|config| config.name == "cleanup.policy")
            .and_then(|config| config.value);
        let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
        let has_keys =
            if is_compacted || growth.assume_keys { Some(true) } else { self.has_keys(ends).await? };
        let (has_keys, is_emptied) = (has_keys.unwrap_or(true), has_keys.is_none());
        Ok(DescribeGrowthResponse { has_keys, is_emptied, is_compacted, ..Default::default() })
    }

    /// Sorted by partition.
    async fn offsets_of(
        &self,
        topic: &str,
        spec: OffsetSpec,
    ) -> Result<Vec<(TopicPartition, i64)>, ClientError> {
        let describe = || async { only_result(self.describe_topics(vec![topic.to_owned()]).await?) };
        let described = self.retry(ApiKey::Metadata.name()).run(describe).await?;
        let wanted =
            (0..).take(described.partitions.len()).map(|index| (TopicPartition::new(topic, index), spec));
        let listed = self.list_offsets(wanted.collect(), IsolationLevel::ReadUncommitted).await?;
        listed.into_iter().map(|(partition, found)| Ok((partition, found?.offset))).collect()
    }

    /// `None` if only the markers of transactions remain.
    async fn has_keys(&self, ends: Vec<(TopicPartition, i64)>) -> Result<Option<bool>, ClientError> {
        let mut has_records = false;
        for (partition, end) in ends.into_iter().take(SAMPLED_PARTITIONS_MAX) {
            let batches = match self.read_batches(&partition, (end - SAMPLED_OFFSETS).max(0)).await {
                // Records that cannot be read may have keys.
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    return Ok(Some(true));
                }
                batches => batches?,
            };
            if batches.iter().any(Batch::has_keys) {
                return Ok(Some(true));
            }
            has_records |= batches.iter().any(|batch| !batch.header.attributes.is_control());
        }
        Ok(has_records.then_some(false))
    }
}

fn only_result<K, T>(mut results: Vec<(K, Result<T, ClientError>)>) -> Result<T, ClientError> {
    results.pop().map_or_else(missing_result, |(_, result)| result)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut DescribeGrowthResponse, &mut GrowthReader);

    /// The reason for a topic with keys without a waiver, with that of autoscaling, and with that of a person.
    fn refusals(change: Change) -> [&'static str; 3] {
        let mut topic =
            DescribeGrowthResponse { has_keys: true, has_all_readers: true, ..Default::default() };
        let mut reader = GrowthReader::default();
        change(&mut topic, &mut reader);
        topic.readers.push(reader);
        [Waiver::None, Waiver::Order, Waiver::OrderAndJoins].map(|waiver| {
            let risk = risk(&topic, &Growth { waiver, ..Growth::default() });
            risk.filter(|risk| !waiver.covers(risk.reason)).map_or("", |risk| risk.reason.name())
        })
    }

    #[test]
    fn each_waiver_covers_only_its_risks() {
        assert_eq!(refusals(|topic, _| topic.has_keys = false), [""; 3]);
        assert_eq!(refusals(|_, _| {}), ["HasKeys", "", ""]);
        assert_eq!(refusals(|topic, _| topic.is_emptied = true), ["KeysUnknown", "", ""]);
        assert_eq!(refusals(|topic, _| topic.has_all_readers = false), ["HasKeys", "CoPartitioned", ""]);
        assert_eq!(
            refusals(|_, reader| reader.other_topics.push("payments".into())),
            ["CoPartitioned", "CoPartitioned", ""]
        );
        assert_eq!(refusals(|_, reader| reader.is_streams = true), ["KafkaStreams"; 3]);
        assert_eq!(
            refusals(|topic, reader| (topic.has_keys, reader.is_streams) = (false, true)),
            ["KafkaStreams"; 3]
        );
        assert_eq!(refusals(|topic, _| topic.is_compacted = true), ["Compacted"; 3]);
    }
}
