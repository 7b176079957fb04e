//! The broker and controller: their requests, background tasks and wiring. `ARCHITECTURE.md` has the map, and the order in
//! which the modules may use each other.

mod allocator;
mod authorization;
mod cgroup;
mod commands;
mod config;
mod controller;
mod coordinators;
mod descriptors;
mod http;
mod lifecycle;
mod logging;
mod metadata;
mod metrics;
mod quotas;
mod replication;
mod requests;
mod share;
#[cfg(test)]
mod simulation;
mod startup;
mod watchdog;

pub use commands::run;
