//! The broker and controller: their requests, background tasks and wiring. `ARCHITECTURE.md` has the map, and the order in
//! which the modules may use each other.

mod allocator;
mod cgroup;
mod commands;
mod descriptors;
mod lifecycle;
mod replication;
mod requests;
// It replaces the clock and the random numbers of the C library, which works only on Linux.
#[cfg(target_os = "linux")]
#[cfg(test)]
mod simulation;
mod startup;
mod watchdog;

pub use commands::run;
