//! Frames, responses, and the memory budget. Uses no other module of this crate.

mod budget;
mod frame;
mod outbound;
mod response;
mod send;
mod stream;

pub(crate) use budget::{BudgetPart, ByteBudget};
pub(crate) use frame::{Frame, FrameError, FrameReader};
pub(crate) use outbound::Outbound;
#[cfg(test)]
pub(crate) use response::Chunk;
pub(crate) use response::Response;
#[cfg(test)]
pub(crate) use stream::SimulatedStream;
pub(crate) use stream::Stream;
