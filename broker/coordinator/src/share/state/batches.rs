//! Combines ranges of offsets with their delivery state and count (Kafka's `PersisterStateBatchCombiner`).

use std::collections::BinaryHeap;

use millrace_protocol::messages::share_records::StateBatch;

pub(super) const AVAILABLE: i8 = 0;
/// The delivery states of finished records.
pub(super) const ACKNOWLEDGED: i8 = 2;
pub(super) const ARCHIVED: i8 = 4;

/// Returns sorted batches that do not overlap, from `start_offset` on. Each offset gets the highest delivery count that a batch has
/// for it, and with that count the highest state. The order of the batches has no effect, so a write can be repeated.
pub(super) fn combine(mut batches: Vec<StateBatch>, start_offset: i64) -> Vec<StateBatch> {
    batches.sort_by_key(|batch| batch.first_offset);
    let mut combined: Vec<StateBatch> = Vec::with_capacity(batches.len());
    let mut remaining = batches.into_iter().peekable();
    // The batches that start at or before `offset`, with the one that applies on top.
    let mut started = BinaryHeap::new();
    let mut offset = start_offset.max(0);
    loop {
        while let Some(batch) = remaining.next_if(|batch| batch.first_offset <= offset) {
            started.push((batch.delivery_count, batch.delivery_state, batch.last_offset));
        }
        while started.peek().is_some_and(|(_, _, last)| *last < offset) {
            started.pop();
        }
        let next_start = remaining.peek().map(|batch| batch.first_offset);
        let Some(&(delivery_count, delivery_state, last)) = started.peek() else {
            let Some(next_start) = next_start else { return combined };
            offset = next_start;
            continue;
        };
        let last_offset = next_start.map_or(last, |next_start| last.min(next_start - 1));
        match combined.last_mut() {
            Some(previous)
                if previous.last_offset == offset - 1
                    && (previous.delivery_count, previous.delivery_state)
                        == (delivery_count, delivery_state) =>
            {
                previous.last_offset = last_offset;
            }
            _ => combined.push(StateBatch {
                first_offset: offset,
                last_offset,
                delivery_state,
                delivery_count,
            }),
        }
        let Some(next) = last_offset.checked_add(1) else { return combined };
        offset = next;
    }
}

/// Joins adjacent batches of finished records. Otherwise, one record that does not finish would let the state grow without a
/// limit. The highest count and state remain, so that no earlier write can outrank the result.
pub(super) fn join_finished(batches: &mut Vec<StateBatch>) {
    let is_finished = |batch: &StateBatch| matches!(batch.delivery_state, ACKNOWLEDGED | ARCHIVED);
    batches.dedup_by(|next, previous| {
        let joins =
            is_finished(previous) && is_finished(next) && previous.last_offset == next.first_offset - 1;
        if joins {
            previous.last_offset = next.last_offset;
            previous.delivery_state = previous.delivery_state.max(next.delivery_state);
            previous.delivery_count = previous.delivery_count.max(next.delivery_count);
        }
        joins
    });
}
