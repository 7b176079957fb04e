//! [`Pace`]: whether a log grows too fast for the journal.

use std::num::NonZeroU32;

/// A faster log has enough bytes for syncs of its own. If those exhaust a volume, the log slows down, and so returns to the journal.
const BYTES_PER_MS_MAX: u32 = 8 << 10;
/// Long enough that a few batches of the default size do not make a log fast.
const MEASURED_MS_MIN: u32 = 100;

/// The growth of a log's active segment. Each replica has one, so the time wraps around at 32 bits.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    measured_from_ms: u32,
    measured_from_bytes: Option<NonZeroU32>,
    is_fast: bool,
}

impl Pace {
    /// Takes the size of the active segment, and returns whether the log was fast in the last complete measurement.
    pub(super) fn is_fast(&mut self, size_bytes: u64, now_ms: i64) -> bool {
        let (size_bytes, now_ms) = (size_bytes as u32, now_ms as u32);
        let elapsed_ms = now_ms.wrapping_sub(self.measured_from_ms);
        if elapsed_ms >= MEASURED_MS_MIN {
            // After a roll or a truncation, the growth is unknown.
            if let Some(grown) = self.measured_from_bytes.and_then(|from| size_bytes.checked_sub(from.get()))
            {
                self.is_fast = grown / elapsed_ms > BYTES_PER_MS_MAX;
            }
            (self.measured_from_ms, self.measured_from_bytes) = (now_ms, NonZeroU32::new(size_bytes));
        }
        self.is_fast
    }
}
