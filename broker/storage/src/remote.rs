//! Reads the records that a replica of a tiered partition has only in the object store. No read waits for the store: it is
//! [pending](RemoteError::Pending) until the [`RemoteCache`] has what it needs, and the caller repeats it.

mod batches;
mod cache;

pub use cache::RemoteCache;

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_log::{AbortedTransaction, OffsetAndTimestamp, ReadRequest, RemoteRange, epoch_span};
use millrace_protocol::Uuid;
use millrace_protocol::records::RecordsError;

use self::batches::IndexedBatches;
use self::cache::{Content, Kind};
use crate::manifest::{Aborted, Entry, Generation, Manifest, Page, TierIndex};
use crate::{ErrorKind, StoreError, layout};

/// The data objects that are downloaded before a consumer gets to them.
const READ_AHEAD: usize = 3;

/// Why a read has no result.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// The read needs an object that is on its way, or the store is down.
    #[error("the records have not arrived from the object store yet")]
    Pending,
    /// An object is missing or damaged, or the store refuses the request.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A search has met a batch that cannot be decoded.
    #[error(transparent)]
    Records(#[from] RecordsError),
}

/// The result of [`RemoteLog::read`].
#[derive(Debug)]
pub enum RemoteRead {
    /// Whole batches, and the aborted transactions that may have records in them.
    Batches(Bytes, Vec<AbortedTransaction>),
    /// The first batch exceeds the limit.
    TooLarge,
    /// There is no batch before this offset, because the topic was once compacted or has lost records.
    Gap(i64),
}

/// The remote records of one replica.
pub struct RemoteLog<'a> {
    /// Of this broker.
    pub cache: &'a RemoteCache,
    /// The id of the topic.
    pub topic_id: Uuid,
    /// The number of the partition.
    pub index: i32,
    /// Its offsets and leader epochs according to the replica.
    pub range: Arc<RemoteRange>,
}

impl RemoteLog<'_> {
    /// Reads from an offset of the range on. All its records are below the last stable offset. Only a read that `is_committed`
    /// gets aborted transactions. One that `is_sequential` is followed by a read at its end.
    ///
    /// # Errors
    /// See [`RemoteError`].
    pub fn read(
        &self,
        request: &ReadRequest,
        is_committed: bool,
        is_sequential: bool,
    ) -> Result<RemoteRead, RemoteError> {
        let offset = request.offset;
        self.with_manifest(|manifest| {
            // The epoch decides between the generations before and after an unclean election, as it does in Kafka.
            let (epoch, epoch_end) = epoch_span(&self.range.epochs, offset);
            let generation = manifest.generations.iter().rfind(|it| it.has_record(offset, epoch));
            let (generation, index) =
                generation.and_then(|it| Some((it, it.index.as_ref()?))).ok_or_else(|| self.lacks(offset))?;
            let page = from(&generation.pages, offset).first().map(|page| self.page(page)).transpose()?;
            let entries = from(page.as_ref().map_or(&generation.objects, |page| &page.objects), offset);
            let entry =
                entries.first().filter(|it| it.start_offset <= offset).ok_or_else(|| self.lacks(offset))?;
            let key = self.key(&entry.name);
            let batches = self.batches(entry);
            if is_sequential {
                let ahead =
                    entries[1..].iter().take(READ_AHEAD).filter(|it| it.start_offset < self.range.end_offset);
                ahead.for_each(|next| self.cache.read_ahead(&self.key(&next.name), next));
            }
            let aborted_page = from(&index.pages, offset).first().filter(|_| is_committed);
            let ends =
                [epoch_end, epoch_span(&index.epochs, offset).1, index.end_offset, self.range.end_offset];
            let end =
                ends.into_iter().chain(aborted_page.map(|it| it.end_offset)).fold(entry.end_offset, i64::min);
            let Some((bytes, end)) = batches?.slice(offset..end, request.max_bytes) else {
                return Ok(RemoteRead::Gap(end));
            };
            if bytes.len() > request.max_bytes && !request.min_one_batch {
                return Ok(RemoteRead::TooLarge);
            }
            let aborted =
                if is_committed { self.aborted(index, aborted_page, offset..end)? } else { Vec::new() };
            if is_sequential && end >= entry.end_offset {
                self.cache.release(&key);
            }
            Ok(RemoteRead::Batches(bytes, aborted))
        })
    }

    fn aborted(
        &self,
        index: &TierIndex,
        page: Option<&Entry>,
        offsets: Range<i64>,
    ) -> Result<Vec<AbortedTransaction>, RemoteError> {
        let page = match page.map(|page| self.cache.get(&self.key(&page.name), Kind::Aborted)).transpose()? {
            Some(Content::Aborted(page)) => Some(page),
            Some(_) => return Err(self.lacks(offsets.start)),
            None => None,
        };
        let all = page.as_ref().map_or(&index.aborted, |page| &page.aborted).iter();
        let found = all.filter(|&&Aborted(_, first, last)| first < offsets.end && last >= offsets.start);
        let convert = |&Aborted(producer_id, first_offset, last_offset)| AbortedTransaction {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset: -1,
        };
        Ok(found.map(convert).collect())
    }

    /// The first record whose timestamp is `timestamp_ms` or later. It usually needs one data object. `limit_bytes` limits the
    /// size of a decompressed batch.
    ///
    /// # Errors
    /// See [`RemoteError`].
    pub fn offset_for_timestamp(
        &self,
        timestamp_ms: i64,
        limit_bytes: usize,
    ) -> Result<Option<OffsetAndTimestamp>, RemoteError> {
        let search = |objects: &[Entry]| -> Result<Option<OffsetAndTimestamp>, RemoteError> {
            for entry in self.candidates(objects, timestamp_ms) {
                if let Some(found) = self.find(entry, timestamp_ms, false, limit_bytes)? {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        };
        self.with_generation(|generation| {
            for page in self.candidates(&generation.pages, timestamp_ms) {
                if let Some(found) = search(&self.page(page)?.objects)? {
                    return Ok(Some(found));
                }
            }
            search(&generation.objects)
        })
    }

    /// The first record with the largest timestamp, among these and the `local` one (KIP-734).
    ///
    /// # Errors
    /// See [`RemoteError`].
    pub fn max_timestamp(
        &self,
        local: Option<OffsetAndTimestamp>,
        limit_bytes: usize,
    ) -> Result<Option<OffsetAndTimestamp>, RemoteError> {
        let rank = |timestamp_ms: i64, offset: i64| (timestamp_ms, Reverse(offset));
        self.with_generation(|generation| {
            let pages = self.candidates(&generation.pages, 0).map(|page| (page.clone(), true));
            let objects = self.candidates(&generation.objects, 0).map(|object| (object.clone(), false));
            let (mut entries, mut best): (Vec<_>, _) = (pages.chain(objects).collect(), local);
            // Only the first and the last object can promise more than the range has, so few are read.
            loop {
                entries.sort_unstable_by_key(|(it, _)| rank(it.max_timestamp_ms, it.start_offset));
                let best_rank = best.map(|it| rank(it.timestamp_ms, it.offset));
                match entries
                    .pop()
                    .filter(|(it, _)| Some(rank(it.max_timestamp_ms, it.start_offset)) > best_rank)
                {
                    None => return Ok(best),
                    Some((page, true)) => {
                        entries.extend(
                            self.candidates(&self.page(&page)?.objects, 0).map(|it| (it.clone(), false)),
                        );
                    }
                    Some((entry, false)) => {
                        let found =
                            self.find(&entry, best.map_or(0, |it| it.timestamp_ms), true, limit_bytes)?;
                        best = found.filter(|it| Some(rank(it.timestamp_ms, it.offset)) > best_rank).or(best);
                    }
                }
            }
        })
    }

    /// The entries that may have a record of the range with this timestamp or a later one.
    fn candidates<'e>(
        &self,
        entries: &'e [Entry],
        timestamp_ms: i64,
    ) -> impl Iterator<Item = &'e Entry> + use<'e> {
        let end_offset = self.range.end_offset;
        let entries = from(entries, self.range.start_offset).iter();
        entries.filter(move |it| it.start_offset < end_offset && it.max_timestamp_ms >= timestamp_ms)
    }

    fn find(
        &self,
        entry: &Entry,
        timestamp_ms: i64,
        is_latest: bool,
        limit_bytes: usize,
    ) -> Result<Option<OffsetAndTimestamp>, RemoteError> {
        let offsets =
            entry.start_offset.max(self.range.start_offset)..entry.end_offset.min(self.range.end_offset);
        let found = self.batches(entry)?.find(offsets, timestamp_ms, is_latest, limit_bytes)?;
        // A search that continues with another object begins again with this one.
        if found.is_some() && !is_latest {
            self.cache.release(&self.key(&entry.name));
        }
        Ok(found)
    }

    fn with_generation<T>(
        &self,
        read: impl FnOnce(&Generation) -> Result<T, RemoteError>,
    ) -> Result<T, RemoteError> {
        self.with_manifest(|manifest| {
            let generation = manifest.generations.iter().rfind(|it| it.ends_like(&self.range));
            read(generation.ok_or_else(|| self.lacks(self.range.end_offset - 1))?)
        })
    }

    fn with_manifest<T>(
        &self,
        read: impl FnOnce(&Manifest) -> Result<T, RemoteError>,
    ) -> Result<T, RemoteError> {
        let key = self.key(layout::MANIFEST);
        let Content::Manifest(manifest) =
            self.cache.get(&key, Kind::Manifest { remote_end: self.range.end_offset })?
        else {
            return Err(self.lacks(self.range.start_offset));
        };
        if self.range.is_unconfirmed() {
            return Err(RemoteError::Pending);
        }
        match read(&manifest) {
            Err(RemoteError::Store(error)) => Err(self.cache.doubt_manifest(&key, error)),
            result => result,
        }
    }

    fn page(&self, entry: &Entry) -> Result<Arc<Page>, RemoteError> {
        match self.cache.get(&self.key(&entry.name), Kind::Page)? {
            Content::Page(page) => Ok(page),
            _ => Err(self.lacks(entry.start_offset)),
        }
    }

    fn batches(&self, entry: &Entry) -> Result<Arc<IndexedBatches>, RemoteError> {
        match self.cache.get(&self.key(&entry.name), Kind::records(entry, false))? {
            Content::Records(batches) => Ok(batches),
            _ => Err(self.lacks(entry.start_offset)),
        }
    }

    fn key(&self, name: &str) -> String {
        layout::object(self.topic_id, self.index, name)
    }

    fn lacks(&self, offset: i64) -> RemoteError {
        let reason = format!("it lacks the record at offset {offset}");
        StoreError::new(ErrorKind::Damaged, self.key(layout::MANIFEST), reason).into()
    }
}

/// The entries from the one with `offset` on.
fn from(entries: &[Entry], offset: i64) -> &[Entry] {
    &entries[entries.partition_point(|entry| entry.end_offset <= offset)..]
}
