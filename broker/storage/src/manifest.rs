//! The manifest of a partition, which lists its data objects. It is the only object of a partition that changes.

use serde::{Deserialize, Serialize};

/// What the backup has of one partition. A partition that never had a record has no manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Rises with each write, from 1, so that neither the bytes nor the ETag ever repeat.
    pub version: u64,
    /// [`Cluster::takeovers`](crate::cluster::Cluster::takeovers) of the last writer. It outranks the leader epoch.
    pub takeovers: u32,
    /// The leader epoch of the last writer.
    pub leader_epoch: i32,
    /// The name of the topic.
    pub topic: String,
    /// Oldest first. Only the last one grows.
    pub generations: Vec<Generation>,
}

impl Manifest {
    /// The generation with this number.
    #[must_use]
    pub fn generation(&self, number: u32) -> Option<&Generation> {
        self.generations.iter().find(|generation| generation.number == number)
    }

    /// The generation that the leader continues.
    #[must_use]
    pub fn current(&self) -> Option<&Generation> {
        self.generations.last()
    }
}

/// A list of data objects that forms one log. Its entries are those of `pages`, followed by `objects`. It may
/// share its first entries with earlier generations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// Rises from 1.
    pub number: u32,
    /// Entries that end at or before this offset have expired, although a page may still have them.
    pub start_offset: i64,
    /// The start of the log at the last upload. A restore of everything that was uploaded begins here.
    pub log_start_offset: i64,
    /// The offset after the last batch.
    pub end_offset: i64,
    /// From this offset on, each entry begins where the previous one ends. Before it, records may be missing that were
    /// deleted before their upload. No restore point includes such a gap.
    pub continuous_from: i64,
    /// Compaction may have removed records in favour of others before this offset, so no restore ends before it.
    pub compacted_to: i64,
    /// How far the leader had compacted its log when it uploaded it whole, or 0. The generation still has the records that
    /// later compactions have removed.
    #[serde(default)]
    pub cleaned_to: i64,
    /// The last batch, by which a leader recognises that its log continues the generation.
    pub last_batch: Option<LastBatch>,
    /// Whether the log has lost records that this generation has. It then expires only by the topic's retention.
    pub has_lost_records: bool,
    /// How far a replica can have compacted the log by the first cleanup after that loss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleaned_at_loss: Option<i64>,
    /// The older entries. Each of these names a [`Page`], and has the sums and limits of its entries.
    pub pages: Vec<Entry>,
    /// The newer entries.
    pub objects: Vec<Entry>,
    /// Only a tiered partition has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<TierIndex>,
}

impl Generation {
    /// Records before this offset were deleted from the partition, by retention or DeleteRecords.
    #[must_use]
    pub fn first_offset(&self) -> i64 {
        self.log_start_offset.max(self.stored_from())
    }

    /// The store still has all records from this offset on, including deleted ones that restore points need.
    pub(crate) fn stored_from(&self) -> i64 {
        let indexed_from = self.index.as_ref().map_or(0, |index| index.start_offset);
        self.start_offset.max(self.continuous_from).max(indexed_from)
    }

    /// The size of all data objects. It includes the expired ones of the first page.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pages.iter().chain(&self.objects).map(|entry| entry.bytes).sum()
    }
}

/// Identifies the last batch of a generation or an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBatch {
    /// The leader epoch in its header.
    pub leader_epoch: i32,
    /// The checksum in its header. `None` if compaction had changed the batch.
    pub crc: Option<u32>,
}

/// A data object, or a page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its name in the directory of the partition.
    pub name: String,
    /// The first offset that it covers. Its first batch may begin earlier, if the log started within that batch, or later
    /// because of compaction.
    pub start_offset: i64,
    /// The offset after the last one that it covers. Its last batch may end earlier because of compaction.
    pub end_offset: i64,
    /// The size of the data object in the store, or that of all data objects of the page.
    pub bytes: u64,
    /// The largest timestamp of its batches.
    pub max_timestamp_ms: i64,
    /// In a tiered partition, a time by which its batches had arrived at the leader. The default retention counts it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrival_ms: Option<i64>,
    /// [`Trailer::checksum`](crate::Trailer::checksum) of a data object, or 0 for a page.
    pub checksum: u32,
    /// Its last batch.
    pub last_batch: LastBatch,
}

/// Old entries of a generation. A page never changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// In the order of their offsets.
    pub objects: Vec<Entry>,
}

/// What a reader needs besides the batches, once no replica has them. It ends at or before the last stable offset, so the outcome
/// of each of its transactions is known. Replicas delete only records that it covers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierIndex {
    /// The first offset that it covers.
    pub start_offset: i64,
    /// The offset after the last one.
    pub end_offset: i64,
    /// The leader epochs with their first offsets, in ascending order.
    pub epochs: Vec<(i32, i64)>,
    /// Each of these names an [`AbortedPage`], and has its offsets and its size. They follow each other without gaps.
    pub pages: Vec<Entry>,
    /// The aborted transactions that may have records after the last page, by their first offsets.
    pub aborted: Vec<Aborted>,
    /// Whether tiering was turned off, so that later objects may have been uploaded before a compaction.
    pub is_closed: bool,
}

/// An aborted transaction: the producer id, the offset of its first record, and that of its marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted(pub i64, pub i64, pub i64);

/// All aborted transactions that may have records in a range of offsets. It never changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedPage {
    /// By their first offsets.
    pub aborted: Vec<Aborted>,
}
