//! Compares the leader epochs of a log that is being opened with its batches, and rebuilds them.

use millrace_protocol::records::{Batch, BatchHeader};

use super::Loader;
use crate::LogError;
use crate::log::checksums::epochs_checksum;
use crate::log::producers::header_at_offset;
use crate::verify::{Cursor, Verified, Verifier};

impl Loader<'_> {
    /// Rebuilds the epochs if they contradict the batches before `end`, which recovery does not read.
    pub(super) fn verify_epochs_before(&mut self, end: i64) -> Result<(), LogError> {
        let start = self.params.log_start_offset.max(self.segments[0].base_offset());
        if end > start && !self.are_epochs_rebuilt && self.contradicts_epochs(start, end)? {
            self.has_wrong_epochs = true;
            self.rebuild_lost_epochs();
        }
        Ok(())
    }

    fn contradicts_epochs(&self, start: i64, end: i64) -> Result<bool, LogError> {
        let header_at = |offset| header_at_offset(&self.segments, offset);
        let saved = self.checksums.as_ref().and_then(|checksums| checksums.epochs);
        let has_checksum = |end| saved.is_some() && saved == epochs_checksum(&self.epochs, end);
        if self.epochs.is_copied() || has_checksum(end) || has_checksum(i64::MAX) {
            // The epochs can only be outdated. A single batch that contradicts them is damaged.
            if (0..=self.epochs.latest()).contains(&self.last_epoch) {
                return Ok(false);
            }
            let is_newer = |header: &BatchHeader| header.leader_epoch > self.epochs.latest();
            let Some(last) = header_at(end - 1)?.filter(is_newer) else { return Ok(false) };
            return Ok(header_at(last.base_offset - 1)?.as_ref().is_some_and(is_newer));
        }
        let changes = self.epochs.starting_in(start + 1..end).flat_map(|(_, first)| [first - 1, first]);
        for offset in changes.chain([start, end - 1]) {
            let differs = |header: BatchHeader| {
                header.leader_epoch != self.epochs.epoch_at(header.base_offset.max(start))
            };
            if header_at(offset)?.is_some_and(differs) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the leader epochs from the batches if the checkpoint is missing, damaged or wrong. Recovery does not do that
    /// for batches below the recovery point.
    pub(super) fn rebuild_lost_epochs(&mut self) {
        let epoch_max = self.leader_epoch.unwrap_or(i32::MAX);
        if !self.has_wrong_epochs && (0..=epoch_max).contains(&self.epochs.latest())
            || self.segments.iter().all(|segment| segment.size_bytes() == 0)
        {
            return;
        }
        self.epochs.truncate_from_end(0);
        self.are_epochs_rebuilt = true;
        // The metadata log keeps no epochs across a restart, and a log that was never flushed has none yet.
        if self.has_wrong_epochs || self.params.clean || self.params.recovery_point > 0 {
            tracing::info!(partition = %self.params.partition, "rebuilding leader epochs from the log");
        }
        for segment in &self.segments {
            // The checksum does not cover the epoch, and a wrong one could win an election.
            let start = Cursor { position: 0, offset: segment.base_offset(), epoch: self.epochs.latest() };
            let end = Cursor { position: segment.size_bytes(), offset: i64::MAX - 1, epoch: epoch_max };
            // Recovery handles segments that cannot be read.
            if let Ok(mut verifier) = Verifier::new(segment, start, end) {
                while let Ok(Some(verified)) = verifier.next() {
                    if let Verified::Intact(_, Batch { header, .. }) = verified
                        && header.leader_epoch > self.epochs.latest()
                    {
                        self.epochs.assign(header.leader_epoch, header.base_offset);
                    }
                }
            }
            segment.close_files();
        }
    }
}
