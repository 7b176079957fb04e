//! Tells a client what more partitions would break in a topic. The broker gathers this, because the client may neither read the
//! records nor see all groups. `Admin::grow_topic` decides.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::net::ConnectionKind;
use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::config::TopicConfig;
use millrace_metadata::image::{ClusterImage, GROUP_METADATA_TOPIC, TopicImage};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_growth::{
    DescribeGrowthRequest, DescribeGrowthResponse, GrowthReader,
};
use millrace_protocol::records::Batch;
use millrace_runtime::blocking;
use tokio::time::timeout;

use crate::node::authorization::Access;
use crate::node::principal::Principal;
use crate::service::Service;

/// For the offsets of a topic, and again for its records.
const TIMEOUT: Duration = Duration::from_secs(3);
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The newest records are those among the last offsets of some partitions.
const SAMPLED_PARTITIONS_MAX: usize = 32;
const SAMPLED_OFFSETS: i64 = 100;
const SAMPLED_BYTES_MAX: usize = 256 << 10;
/// Further topics of the readers count as keyed.
const PAIRED_TOPICS_MAX: usize = 16;

/// What the newest records of a topic show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    /// Also for a topic that has never had a record.
    NoKeys,
    Keys,
    /// Retention has deleted all records, which may have had keys. The markers of transactions may remain.
    Expired,
    /// The topic is compacted and has records.
    Compacted,
}

impl Service {
    /// A client needs ALTER on the topic.
    pub async fn describe_growth(
        &self,
        access: &Access,
        request: &DescribeGrowthRequest,
    ) -> DescribeGrowthResponse {
        let described = if request.is_for_coordinator {
            access
                .check(Operation::CLUSTER_ACTION, Resource::CLUSTER)
                .map(|()| self.own_readers(&request.topic))
        } else {
            self.check_growth(access, request).await
        };
        described.unwrap_or_else(|error_code| DescribeGrowthResponse { error_code, ..Default::default() })
    }

    async fn check_growth(
        &self,
        access: &Access,
        request: &DescribeGrowthRequest,
    ) -> Result<DescribeGrowthResponse, ErrorCode> {
        access.check_topic(Operation::ALTER, request.topic.as_str())?;
        let image = self.metadata.load();
        let topic = image.topics.by_name(&request.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let content = self.content(&image, topic).await?;
        if content == Content::NoKeys && !request.assume_keys {
            // Kafka Streams stops after a growth also without keys. A coordinator that is down must not prevent the usual case.
            let all = timeout(TIMEOUT, self.all_readers(&image, &request.topic)).await;
            let readers = all.ok().and_then(Result::ok).unwrap_or_default().readers.into_iter();
            let streams = readers.filter(|reader| reader.is_streams);
            let streams = streams.map(|reader| GrowthReader { other_topics: Vec::new(), ..reader }).collect();
            let readers = self.endangered(access, &image, topic, streams).await?;
            return Ok(DescribeGrowthResponse { readers, ..Default::default() });
        }

        let all = self.all_readers(&image, &request.topic).await?;
        let readers = self.endangered(access, &image, topic, all.readers).await?;
        Ok(DescribeGrowthResponse {
            has_keys: true,
            is_emptied: content == Content::Expired && !request.assume_keys,
            is_compacted: content == Content::Compacted,
            readers,
            ..all
        })
    }

    fn is_compacted(&self, image: &ClusterImage, topic: &TopicImage) -> bool {
        let (config, node_id) = (self.config.load(), self.node_id().to_string());
        let layers = image.configs.topic_layers(&topic.name, &node_id, &config.properties);
        TopicConfig::resolve(&layers).cleanup.compact
    }

    /// Fails if a partition cannot be read and the others have no record.
    async fn content(&self, image: &ClusterImage, topic: &TopicImage) -> Result<Content, ErrorCode> {
        let ids: Vec<_> = (0..topic.partition_count()).map(|index| (topic.id, index)).collect();
        let leaders = self.leaders();
        let (starts, ends) =
            tokio::join!(leaders.starts(image, &ids, TIMEOUT), leaders.ends(image, &ids, TIMEOUT));
        let logs = ids.iter().filter_map(|id| Some((id.1, starts.get(id)?.ok()?..ends.get(id)?.ok()?)));
        let mut logs: Vec<_> = logs.collect();
        let mut is_complete = logs.len() == ids.len();
        let was_written = logs.iter().any(|(_, offsets)| offsets.end > 0);
        logs.retain(|(_, offsets)| !offsets.is_empty());
        if !logs.is_empty() && self.is_compacted(image, topic) {
            return Ok(Content::Compacted);
        }

        let (broker, mut has_records) = (Principal::broker(), false);
        let mut reader = self.reader(&broker, image, TIMEOUT);
        for (index, offsets) in logs.into_iter().take(SAMPLED_PARTITIONS_MAX) {
            let offset = offsets.start.max(offsets.end - SAMPLED_OFFSETS);
            let batches = match reader.read((&topic.name, index), offset, SAMPLED_BYTES_MAX).await {
                Ok(found) => found.into_batches().await.unwrap_or_default(),
                Err(_) => Vec::new(),
            };
            is_complete &= !batches.is_empty();
            has_records |= batches.iter().any(|(batch, _)| !batch.header.attributes.is_control());
            if blocking::run(move || batches.iter().map(|(batch, _)| batch).any(Batch::has_keys)).await {
                return Ok(Content::Keys);
            }
        }
        if !has_records && !is_complete {
            return Err(ErrorCode::LEADER_NOT_AVAILABLE);
        }
        Ok(if was_written && !has_records { Content::Expired } else { Content::NoKeys })
    }

    fn own_readers(&self, topic: &str) -> DescribeGrowthResponse {
        let (coordinated, readers) = blocking::in_place(|| self.groups.readers_of(topic));
        DescribeGrowthResponse { coordinated, readers, ..Default::default() }
    }

    /// Asks all coordinators. Fails unless each one answers, or lacks the API.
    async fn all_readers(
        &self,
        image: &ClusterImage,
        topic: &str,
    ) -> Result<DescribeGrowthResponse, ErrorCode> {
        let mut coordinators = BTreeMap::<i32, BTreeSet<i32>>::new();
        for (index, shard) in
            image.topics.by_name(GROUP_METADATA_TOPIC).iter().flat_map(|offsets| &offsets.partitions)
        {
            coordinators.entry(shard.leader).or_default().insert(*index);
        }
        let ask = |broker: i32| async move {
            if broker == self.node_id() {
                return Some(Ok(self.own_readers(topic)));
            }
            let request = DescribeGrowthRequest {
                topic: topic.to_owned(),
                assume_keys: false,
                is_for_coordinator: true,
            };
            let link = self.leaders().link(image, broker, ConnectionKind::Shared).ok()?;
            Some(link.send(request, COORDINATOR_TIMEOUT).await)
        };
        let requests: Vec<_> = coordinators.keys().map(|broker| ask(*broker)).collect();
        let responses = join_all(requests).await;

        let mut all = DescribeGrowthResponse { has_all_readers: true, ..Default::default() };
        for (shards, response) in coordinators.values().zip(responses) {
            match response {
                Some(Ok(own)) if shards.iter().all(|index| own.coordinated.contains(index)) => {
                    all.readers.extend(own.readers)
                }
                Some(Err(error)) if error.is_unsupported() => all.has_all_readers = false,
                _ => return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            }
        }
        all.readers.sort_by(|one, other| one.group_id.cmp(&other.group_id));
        Ok(all)
    }

    /// The readers that may keep state for each partition, or join by partition, with the names that the client may see.
    async fn endangered(
        &self,
        access: &Access,
        image: &ClusterImage,
        topic: &TopicImage,
        readers: Vec<GrowthReader>,
    ) -> Result<Vec<GrowthReader>, ErrorCode> {
        let visible = |name: &str, resource| {
            if access.allows(Operation::DESCRIBE, resource) { name.to_owned() } else { String::new() }
        };
        let (mut contents, mut found) = (BTreeMap::new(), Vec::new());
        for reader in &readers {
            let others: Vec<_> =
                reader.other_topics.iter().filter_map(|name| image.topics.by_name(name)).collect();
            let compacted = others.iter().copied().find(|other| self.is_compacted(image, other));
            let mut paired = compacted;
            for other in others {
                if paired.is_some() || other.partition_count() != topic.partition_count() {
                    continue;
                }
                if contents.len() < PAIRED_TOPICS_MAX && !contents.contains_key(&other.id) {
                    contents.insert(other.id, self.content(image, other).await?);
                }
                paired = (contents.get(&other.id) != Some(&Content::NoKeys)).then_some(other);
            }

            if reader.is_streams || paired.is_some() {
                found.push(GrowthReader {
                    group_id: visible(&reader.group_id, Resource::group(&reader.group_id)),
                    is_streams: reader.is_streams,
                    other_topics: Vec::from_iter(
                        paired.map(|other| visible(&other.name, Resource::topic(&other.name))),
                    ),
                    reads_compacted: compacted.is_some(),
                });
            }
        }
        Ok(found)
    }
}
