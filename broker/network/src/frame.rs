//! Reads frames: a length of four bytes, and the request. Memory is allocated as bytes arrive, not as the length claims.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::time::Instant;

use super::budget::{BudgetPart, ByteBudget};
use super::stream::{READ_BYTES, Stream};

/// Maximum size of a buffer for bytes that have not arrived yet.
const RESERVE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum ratio of that buffer to the bytes that have arrived.
const RESERVE_FACTOR: usize = 8;
/// A frame must be complete after this time, plus one second for each 64 KiB that has arrived.
const FRAME_SECONDS_MAX: u64 = 30;
const BYTES_PER_SECOND_MIN: usize = 64 * 1024;
/// How long a frame waits for memory, in total. Without a limit, frames that each have a part of the budget could wait for
/// each other forever.
const BUDGET_WAIT_MAX: Duration = Duration::from_secs(10);
const LENGTH_BYTES: usize = 4;

/// A request with its part of the memory budget.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Header and body.
    pub(crate) bytes: Bytes,
    /// Kept until the response is ready.
    pub(crate) budget: Option<BudgetPart>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a frame of {length} bytes, where {setting} allows {max}")]
    InvalidLength { length: i32, max: usize, setting: &'static str },
    #[error("a frame of {length} bytes did not arrive in time: {received} bytes came")]
    TooSlow { length: usize, received: usize },
    #[error("no memory for a frame of {length} bytes within queued.max.request.bytes")]
    NoBudget { length: usize },
}

/// The limits of frames. They are lower until the client has logged in.
#[derive(Debug)]
pub(crate) struct FrameLimits {
    pub(crate) budget: ByteBudget,
    pub(crate) bytes_max: usize,
    /// The key of `bytes_max`.
    pub(crate) setting: &'static str,
}

/// Reads the frames of a connection. [`FrameReader::next`] is cancel safe.
#[derive(Debug)]
pub(crate) struct FrameReader {
    buffer: BytesMut,
    limits: FrameLimits,
    reserved: Option<BudgetPart>,
    /// When the first byte of the current frame arrived.
    started: Option<Instant>,
    /// How long the current frame has waited for memory.
    budget_waited: Duration,
}

impl FrameReader {
    pub(crate) fn new(budget: ByteBudget, frame_bytes_max: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            limits: FrameLimits { budget, bytes_max: frame_bytes_max, setting: "socket.request.max.bytes" },
            reserved: None,
            started: None,
            budget_waited: Duration::ZERO,
        }
    }

    /// Returns the previous limits. Call it only between two frames: a reservation belongs to one budget.
    pub(crate) fn replace_limits(&mut self, limits: FrameLimits) -> FrameLimits {
        std::mem::replace(&mut self.limits, limits)
    }

    /// Call it after a time in which the connection was not read from. That time does not count against the client.
    pub(crate) fn restart_deadline(&mut self) {
        self.started = None;
    }

    /// Returns the next frame if it has already been read from the socket.
    pub(crate) fn take_buffered(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(length) = self.frame_length()? else { return Ok(None) };
        if self.buffer.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        let bytes = self.buffer.split_to(length).freeze();
        self.started = None;
        self.budget_waited = Duration::ZERO;
        Ok(Some(Frame { bytes, budget: self.reserved.take() }))
    }

    /// Waits for the next frame. `None` if the client has closed the connection.
    pub(crate) async fn next(&mut self, stream: &mut Stream) -> Result<Option<Frame>, FrameError> {
        loop {
            if let Some(frame) = self.take_buffered()? {
                return Ok(Some(frame));
            }
            let length = self.frame_length()?;
            self.reserve(length).await?;
            if !self.fill(stream, length).await? {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(FrameError::Io(io::ErrorKind::UnexpectedEof.into()))
                };
            }
        }
    }

    /// The length of the current frame, if it has arrived.
    fn frame_length(&self) -> Result<Option<usize>, FrameError> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = i32::from_be_bytes(*length);
        match usize::try_from(length) {
            Ok(length) if length > 0 && length <= self.limits.bytes_max => Ok(Some(length)),
            _ => Err(FrameError::InvalidLength {
                length,
                max: self.limits.bytes_max,
                setting: self.limits.setting,
            }),
        }
    }

    /// Allocates buffer space for the next bytes, within the memory budget.
    async fn reserve(&mut self, length: Option<usize>) -> Result<(), FrameError> {
        let Some(length) = length else {
            self.buffer.reserve(if self.buffer.is_empty() { 0 } else { READ_BYTES });
            return Ok(());
        };
        let read_ahead =
            self.buffer.len().saturating_mul(RESERVE_FACTOR).clamp(READ_BYTES, RESERVE_BYTES_MAX);
        let capacity = (LENGTH_BYTES + length).min(self.buffer.len() + read_ahead);
        // Small frames bypass the memory budget, so that large requests cannot block heartbeats.
        let needed = capacity.saturating_sub(READ_BYTES);
        let reserved = self.reserved.as_ref().map_or(0, BudgetPart::num_permits);
        if needed > reserved {
            let more = match self.limits.budget.try_take(needed - reserved) {
                Some(more) => more,
                None => {
                    self.wait_for_budget(needed - reserved).await.ok_or(FrameError::NoBudget { length })?
                }
            };
            match &mut self.reserved {
                Some(reserved) => reserved.merge(more),
                None => self.reserved = Some(more),
            }
        }
        self.buffer.reserve(capacity.saturating_sub(self.buffer.len()));
        Ok(())
    }

    async fn wait_for_budget(&mut self, bytes: usize) -> Option<BudgetPart> {
        let waiting_since = Instant::now();
        let wait_max = BUDGET_WAIT_MAX.saturating_sub(self.budget_waited);
        let more = tokio::time::timeout(wait_max, self.limits.budget.take(bytes)).await;
        // This time does not count against the client.
        self.started = self.started.map(|started| started + waiting_since.elapsed());
        self.budget_waited += waiting_since.elapsed();
        more.ok()?.ok()
    }

    fn deadline(&mut self) -> Instant {
        let seconds = FRAME_SECONDS_MAX + (self.buffer.len() / BYTES_PER_SECOND_MIN) as u64;
        *self.started.get_or_insert_with(Instant::now) + Duration::from_secs(seconds)
    }

    /// Reads from the socket once. Returns false at the end of the stream.
    async fn fill(&mut self, stream: &mut Stream, length: Option<usize>) -> Result<bool, FrameError> {
        if self.buffer.is_empty() {
            // An idle connection has no buffer, because there may be tens of thousands.
            self.buffer = BytesMut::new();
            return Ok(stream.read(&mut self.buffer).await? > 0);
        }
        let received = self.buffer.len();
        let read = tokio::time::timeout_at(self.deadline(), stream.read(&mut self.buffer)).await;
        Ok(read.map_err(|_| FrameError::TooSlow { length: length.unwrap_or(0), received })?? > 0)
    }
}
