//! The segments and offsets that readers see, and a cache of positions in them.

use std::sync::Arc;

use crate::segment::Segment;
use crate::transactions::UnstableOffsets;

/// A consistent view of the log.
#[derive(Debug)]
pub(super) struct View {
    /// Sorted by base offset, never empty. The last one is active.
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) start_offset: i64,
    pub(super) end_offset: i64,
    pub(super) unstable: UnstableOffsets,
    /// Where recent appends start, to find the position of a high watermark below the end.
    pub(super) recent_appends: PositionCache,
    /// Incremented when existing records move or disappear. Positions from an older generation are invalid.
    pub(super) generation: u64,
}

impl View {
    /// Index of the segment that contains `offset`.
    pub(super) fn segment_at(&self, offset: i64) -> usize {
        self.segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1)
    }

    /// Asserts the order of the offsets. The last stable offset is between the first two by its definition.
    pub(super) fn assert_offsets(&self, high_watermark: i64) {
        let (start, end) = (self.start_offset, self.end_offset);
        assert!(
            start <= high_watermark && high_watermark <= end,
            "high watermark {high_watermark} is outside the log from {start} to {end}"
        );
    }

    /// Invalidates all cached positions.
    pub(super) fn invalidate(&mut self) {
        self.generation += 1;
        self.recent_appends = PositionCache::default();
    }
}

/// The first batch at or after `offset` starts at `position`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CachedPosition {
    pub(super) offset: i64,
    pub(super) segment_base: i64,
    pub(super) position: u64,
}

const CACHED_POSITIONS: usize = 8;

/// The latest positions. A consumer of recent records continues where its last read ended, and needs no index lookup.
#[derive(Debug, Default)]
pub(super) struct PositionCache {
    /// Grows with its use, because followers never read and many partitions are rarely written.
    slots: Vec<CachedPosition>,
    /// The oldest slot, once all are used.
    next: usize,
    generation: u64,
}

impl PositionCache {
    pub(super) fn find(&self, offset: i64, generation: u64) -> Option<CachedPosition> {
        if self.generation != generation {
            return None;
        }
        self.slots.iter().find(|cached| cached.offset == offset).copied()
    }

    /// Allocates all slots, so that later calls of `put` allocate nothing.
    pub(super) fn reserve_all(&mut self) {
        self.slots.reserve_exact(CACHED_POSITIONS - self.slots.len());
    }

    /// Replaces the oldest position. Ignores a position from an older generation.
    pub(super) fn put(&mut self, cached: CachedPosition, generation: u64) {
        if generation < self.generation {
            return;
        }
        if generation > self.generation {
            *self = Self { generation, ..Self::default() };
        }
        if self.find(cached.offset, generation).is_some() {
            return;
        }
        if self.slots.len() < CACHED_POSITIONS {
            self.slots.reserve_exact(1);
            self.slots.push(cached);
        } else {
            self.slots[self.next] = cached;
            self.next = (self.next + 1) % CACHED_POSITIONS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_of_an_older_generation_are_invalid() {
        let cached = |offset| CachedPosition { offset, segment_base: 0, position: offset as u64 };
        let mut position_cache = PositionCache::default();
        (0..10).for_each(|offset| position_cache.put(cached(offset), 3));
        assert_eq!(position_cache.find(9, 3), Some(cached(9)));
        assert_eq!(position_cache.find(1, 3), None, "only the latest eight are kept");
        assert_eq!(position_cache.find(9, 4), None);
        position_cache.put(cached(50), 2);
        assert_eq!(position_cache.find(50, 3), None);
        position_cache.put(cached(60), 4);
        assert_eq!((position_cache.find(60, 4), position_cache.find(9, 3)), (Some(cached(60)), None));
    }
}
