//! The `millrace` commands against Apache Kafka, if its jars are installed, and against Millrace, if
//! `MILLRACE_BIN` is set or Kafka is missing. Each test is a short session. The tests share the brokers, but
//! no topics or groups.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod support;

mod bootstrap;
mod files;
mod groups;
mod limits;
mod logs;
mod names;
mod offline;
mod perf;
mod queues;
mod records;
mod settings;
mod topics;
mod transactions;
