//! The state of a [`Delivery`] in ReadShareGroupState and WriteShareGroupState. Ranges of offsets exist only there.

use std::ops::Range;

use millrace_protocol::messages::read_share_group_state::StateBatch as LoadedBatch;
use millrace_protocol::messages::write_share_group_state::StateBatch;

use super::{Delivery, DeliverySettings, Record, State};

const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

/// The state and delivery count of all finished offsets. Kafka keeps the real ones, but never reads them. With one value, the
/// coordinator merges finished ranges, however many records pass a slow one. It prefers the highest count, so a write that
/// arrives late cannot make a record available again.
const FINISHED: (i8, i16) = (ARCHIVED, i16::MAX);

/// Twice the highest lock limit. Kafka exceeds its limit to complete a batch. Further unfinished offsets are loaded as unseen.
const LOADED_MAX: usize = 20_000;

/// The content of one WriteShareGroupState request.
#[derive(Debug, Clone, PartialEq)]
pub struct Changes {
    /// See [`Delivery::start_offset`].
    pub start_offset: i64,
    /// The number of finished offsets after it (KIP-1226).
    pub delivery_complete_count: i32,
    /// Ascending, without overlap.
    pub state_batches: Vec<StateBatch>,
}

impl Delivery {
    /// Continues with stored state. Locks are not stored, so offsets between the batches are delivered again.
    pub fn load(start_offset: i64, mut batches: Vec<LoadedBatch>, settings: &DeliverySettings) -> Self {
        batches.sort_by_key(|batch| batch.first_offset);
        let (mut unfinished, mut unseen) = (Vec::new(), Vec::new());
        let mut position = start_offset;
        for LoadedBatch { first_offset, last_offset, delivery_state, delivery_count } in batches {
            let mut offsets = first_offset.max(position)..last_offset.saturating_add(1);
            let is_finished = matches!(delivery_state, ACKNOWLEDGED | ARCHIVED);
            if !is_finished {
                offsets.end =
                    offsets.end.min(offsets.start.saturating_add((LOADED_MAX - unfinished.len()) as i64));
            }
            if offsets.is_empty() {
                continue;
            }
            if position < offsets.start {
                unseen.push(position..offsets.start);
            }
            position = offsets.end;
            if !is_finished {
                // The cause is not stored.
                let archiving = State::Archiving {
                    write: 0,
                    is_rejected: delivery_count < settings.delivery_count_limit,
                };
                let state = if delivery_state == ARCHIVING { archiving } else { State::Available };
                unfinished.extend(offsets.map(|offset| Record { offset, delivery_count, state }));
            }
        }
        unseen.push(position..i64::MAX);
        let changed = Vec::new();
        Self {
            unfinished,
            unseen,
            changed,
            next_deadline_ms: i64::MAX,
            stored_start_offset: start_offset,
            writes_started: 0,
            writes_committed: 0,
        }
    }

    /// The start offset, and the number of finished offsets after it.
    pub fn progress(&self) -> (i64, i32) {
        let (start_offset, end_offset) = (self.start_offset(), self.end_offset());
        let finished = end_offset - start_offset - self.lag(end_offset);
        (start_offset, i32::try_from(finished).unwrap_or(i32::MAX))
    }

    /// Whether [`Delivery::take_changes`] returns any.
    pub fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Starts a write. Call [`Delivery::committed`] before the next one.
    pub fn take_changes(&mut self) -> Option<Changes> {
        if !self.has_changes() {
            return None;
        }
        assert_eq!(self.writes_started, self.writes_committed, "a write is in flight");
        self.writes_started += 1;
        let mut changed = std::mem::take(&mut self.changed);
        changed.sort_by_key(|offsets| offsets.start);
        let (start_offset, delivery_complete_count) = self.progress();
        let previous = std::mem::replace(&mut self.stored_start_offset, start_offset);
        assert!(previous <= start_offset, "the start offset goes back from {previous} to {start_offset}");
        let (mut state_batches, mut position) = (Vec::new(), start_offset);
        for offsets in changed {
            position = position.max(offsets.start);
            // They would be stored as finished.
            let unseen = self.unseen.get(self.unseen.partition_point(|range| range.end <= offsets.start));
            assert!(
                unseen.is_none_or(|it| offsets.end <= it.start),
                "the changed offsets {offsets:?} are unseen"
            );
            for record in &self.unfinished[self.indexes(&(position..offsets.end))] {
                let stored = match record.state {
                    State::Archiving { .. } => (ARCHIVING, record.delivery_count),
                    State::Acquired { .. } => (AVAILABLE, record.delivery_count - 1),
                    _ => (AVAILABLE, record.delivery_count),
                };
                append(&mut state_batches, position..record.offset, FINISHED);
                position = record.offset + 1;
                append(&mut state_batches, record.offset..position, stored);
            }
            append(&mut state_batches, position..offsets.end, FINISHED);
            position = position.max(offsets.end);
        }
        Some(Changes { start_offset, delivery_complete_count, state_batches })
    }

    /// The coordinator has committed the last changes.
    pub fn committed(&mut self) {
        self.writes_committed = self.writes_started;
    }
}

fn append(batches: &mut Vec<StateBatch>, offsets: Range<i64>, stored: (i8, i16)) {
    if offsets.is_empty() {
        return;
    }
    let (first_offset, last_offset, (delivery_state, delivery_count)) =
        (offsets.start, offsets.end - 1, stored);
    match batches.last_mut() {
        Some(last)
            if last.last_offset + 1 == first_offset
                && (last.delivery_state, last.delivery_count) == stored =>
        {
            last.last_offset = last_offset;
        }
        _ => batches.push(StateBatch { first_offset, last_offset, delivery_state, delivery_count }),
    }
}
