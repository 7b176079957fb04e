//! The operations of queues: for the members of share groups, and for workers without a session.

pub mod jobs;
mod receive;
