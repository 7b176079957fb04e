//! Consumer groups by example. The expected results follow Kafka 4.1's tests (`GroupMetadataManagerTest`,
//! `OffsetMetadataManagerTest`).

#![allow(clippy::panic, clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod admin;
mod consumer;
mod limits;
mod membership;
mod offsets;
mod properties;
mod rebalance;
mod restart;
mod share_members;
mod static_members;
mod streams;
mod support;
mod transaction_coordinator;
mod transactions;
mod wall_clock;
