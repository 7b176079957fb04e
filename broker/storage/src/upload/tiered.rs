//! What the upload of a tiered partition does in addition: it indexes the uploaded records, and keeps those that no replica has in
//! every new generation.

use std::sync::Arc;

use millrace_log::RemoteRange;
use millrace_runtime::blocking;

use super::{Draft, Upload, UploadError};
use crate::backup::missing;
use crate::manifest::{Aborted, AbortedPage, Entry, Generation, LastBatch, Manifest, Page, TierIndex};
use crate::{Store, envelope, layout};

/// The segments that one step indexes.
const SEGMENTS_PER_STEP_MAX: usize = 64;

impl TierIndex {
    /// The offset at which `aborted` begins to count.
    fn unpaged_offset(&self) -> i64 {
        self.pages.last().map_or(self.start_offset, |page| page.end_offset)
    }

    /// The part before `end`, unless it starts later.
    pub(super) fn cut_at(&self, end: i64) -> Option<Self> {
        let mut index = Self { end_offset: self.end_offset.min(end), ..self.clone() };
        if end <= self.unpaged_offset() {
            index.aborted.clear();
        }
        index.aborted.retain(|&Aborted(_, first, _)| first < end);
        index.epochs.retain(|&(_, start)| start < end);
        index.pages.retain(|page| page.start_offset < end);
        index.pages.iter_mut().for_each(|page| page.end_offset = page.end_offset.min(end));
        (self.start_offset <= end).then_some(index)
    }

    fn forget_before(&mut self, start: i64) {
        self.start_offset = start;
        let started = self.epochs.partition_point(|&(_, first)| first <= start);
        self.epochs.drain(..started.saturating_sub(1));
        self.pages.retain(|page| page.end_offset > start);
        self.aborted.retain(|&Aborted(.., last)| last >= start);
    }
}

impl Upload<'_> {
    pub(super) fn directory(&self) -> Store {
        self.store.child(&layout::partition(self.topic_id, self.log.partition().partition))
    }

    /// Whether the log must be uploaded again, because a generation has objects from a time without tiering. Compaction may since
    /// have removed aborted transactions from the log, and the index would not list those that the objects still have.
    pub(super) fn predates_tiering(&self, generation: &Generation) -> bool {
        generation.index.as_ref().is_none_or(|index| index.is_closed) && self.log.remote_range().is_none()
    }

    /// Extends the index of the current generation to the last stable offset, or to the end of the generation.
    pub(super) async fn extend_index(&self, draft: &mut Draft) -> Result<(), UploadError> {
        let version = draft.next_version();
        let Some(generation) = draft.manifest.generations.last_mut().filter(|_| draft.is_tiered) else {
            return Ok(());
        };
        let start = generation.first_offset().max(self.log.tiered_start_offset()).min(generation.end_offset);
        let end = generation.end_offset.min(self.log.last_stable_offset());
        generation.index.take_if(|index| index.end_offset < start);
        let stored_from = generation.stored_from().min(start);
        let empty = || TierIndex { start_offset: start, end_offset: start, ..TierIndex::default() };
        let index = generation.index.get_or_insert_with(empty);
        // Deleted records stay indexed as long as their objects, because another copy of the cluster may still serve them.
        index.forget_before(stored_from.max(index.start_offset));
        for _ in 0..SEGMENTS_PER_STEP_MAX {
            let (log, from) = (Arc::clone(self.log), index.end_offset);
            if from >= end {
                break;
            }
            let (aborted, to) = blocking::run(move || log.aborted_in_first_segment(from..end)).await?;
            let epochs = self.log.epochs_in(from..to);
            if self.log.start_offset() > from {
                // The log has deleted a part of what was read.
                break;
            }
            index.epochs.extend(epochs);
            index.epochs.dedup_by_key(|&mut (epoch, _)| epoch);
            index
                .aborted
                .extend(aborted.iter().map(|it| Aborted(it.producer_id, it.first_offset, it.last_offset)));
            index.aborted.sort_unstable_by_key(|&Aborted(producer, first, last)| (first, producer, last));
            index.aborted.dedup();
            index.end_offset = to;
            self.write_aborted(index, version).await?;
        }
        Ok(())
    }

    /// Moves old transactions to pages. One that spans the end of a page is on both sides.
    async fn write_aborted(&self, index: &mut TierIndex, version: u64) -> Result<(), UploadError> {
        loop {
            let start_offset = index.unpaged_offset();
            let count =
                index.aborted.partition_point(|it| it.1 <= start_offset) + 4 * self.limits.page_entries;
            let Some(&Aborted(_, end_offset, _)) = index.aborted.get(count) else { return Ok(()) };
            let bytes = envelope::encode(&AbortedPage { aborted: index.aborted[..count].to_vec() });
            let name = layout::page_name(version, fastrand::u64(..));
            let page =
                Entry { name, start_offset, end_offset, bytes: bytes.len() as u64, ..Entry::default() };
            self.check_allowed()?;
            self.store.create(&self.key(&page.name), bytes).await?;
            index.pages.push(page);
            index.aborted.retain(|&Aborted(.., last)| last >= end_offset);
        }
    }

    /// Fails unless the current generation has the records that the log has only in the store.
    pub(super) fn check_remote(&self, manifest: &Manifest) -> Result<(), UploadError> {
        let is_lacking = |remote: &Arc<RemoteRange>| !manifest.current().is_some_and(|it| it.has_all(remote));
        self.log
            .remote_range()
            .filter(is_lacking)
            .map_or(Ok(()), |it| Err(UploadError::LacksRemote(it.end_offset)))
    }

    /// Begins a generation with the remote records unless the current one has them. The local log then continues it.
    pub(super) async fn keep_remote(&self, draft: &mut Draft) -> Result<(), UploadError> {
        let (Err(lacks), Some(remote)) = (self.check_remote(&draft.manifest), self.log.remote_range()) else {
            return Ok(());
        };
        let has_remote =
            |old: &&Generation| old.ends_like(&remote) && old.stored_from() <= remote.start_offset;
        let old = draft.stored.generations.iter().rfind(has_remote).ok_or(lacks)?;
        let end = remote.end_offset;
        let before =
            |entries: &[Entry]| Vec::from_iter(entries.iter().filter(|it| it.start_offset < end).cloned());
        let (mut pages, mut objects) = (before(&old.pages), before(&old.objects));
        if let Some(page) = pages.pop_if(|_| objects.is_empty()) {
            let directory = self.directory();
            let (page, _) =
                directory.read::<Page>(&page.name).await?.ok_or_else(|| missing(&directory, &page.name))?;
            objects = before(&page.objects);
        }
        let last = objects.last_mut().ok_or(UploadError::LacksRemote(end))?;
        if last.end_offset > end {
            // The rest of the object may have records that the log has replaced. Readers stop at the end of the entry.
            (last.end_offset, last.last_batch) =
                (end, LastBatch { leader_epoch: remote.last_epoch(), crc: None });
        }
        let next = Generation {
            log_start_offset: remote.start_offset,
            end_offset: end,
            compacted_to: old.compacted_to.min(end),
            last_batch: Some(last.last_batch),
            index: old.index.as_ref().and_then(|index| index.cut_at(end)),
            pages,
            objects,
            ..*old
        };
        draft.begin(next, self.generation_min);
        Ok(())
    }
}
