//! What a principal can do on any transport, and the parts of a node that this needs. `ARCHITECTURE.md` has the map, and the order
//! in which the modules may use each other.

pub mod authorization;
pub mod config;
pub mod controller;
pub mod coordinators;
pub mod logging;
pub mod metadata;
pub mod metrics;
pub mod quotas;
mod service;
pub mod share;

pub use self::service::Service;
