//! Verifies `.index` and `.timeindex` before a reader relies on them, and rebuilds them if they are wrong. A lookup of an offset
//! needs none of this, because it reads the batch of its entry.

use std::sync::Arc;

use super::Log;
use crate::LogError;
use crate::segment::Segment;

impl Log {
    /// The last indexed position up to `limit` at which a batch starts. Another batch starts at `position`.
    pub(super) fn batch_start_between(
        &self,
        segment: &Arc<Segment>,
        position: u64,
        limit: u64,
    ) -> Result<u64, LogError> {
        if !segment.are_indexes_verified() && !segment.has_index_checksum() {
            // After an upgrade, the first consumer would otherwise wait until the whole segment is read.
            let start = self.pool.run_blocking(|| segment.indexed_position_before(limit))?;
            // An index that was continued after a restart has a gap of up to two intervals.
            if position <= start + 2 * u64::from(self.config().segment.index_interval_bytes) {
                return Ok(start);
            }
        }
        self.verify_indexes(segment)?;
        segment.indexed_position_before(limit)
    }

    /// Rebuilds both indexes from the batches, unless they match their checksums. Appends wait if the segment is active.
    pub(super) fn verify_indexes(&self, segment: &Arc<Segment>) -> Result<(), LogError> {
        if segment.are_indexes_verified() {
            return Ok(());
        }
        self.pool.run_blocking(|| {
            if segment.indexes_match()? {
                return Ok(());
            }
            let _maintenance = self.lock_maintenance();
            let writer = self.writer.lock();
            // The names of a segment that was removed or replaced may belong to other files.
            let is_live = self.view.read().segments.iter().any(|live| Arc::ptr_eq(live, segment));
            if !is_live || segment.are_indexes_verified() {
                return Ok(());
            }
            writer.check_running()?;
            let _writer = Arc::ptr_eq(&writer.active, segment).then_some(writer);
            tracing::info!(partition = %self.partition, segment = segment.base_offset(), "rebuilding indexes that do not match a checksum");
            segment.rebuild_indexes(self.config().segment.index_interval_bytes.into())
        })
    }
}
