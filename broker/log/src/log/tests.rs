//! Tests of whole logs on a simulated disk.

mod arrival;
mod basics;
mod compaction;
mod crashes;
mod damage;
mod duplicates;
mod epochs;
mod flushes;
mod maintenance;
mod malformed;
mod padding;
mod rolls;
mod timestamps;
mod transactions;
mod unreadable;
mod verification;
