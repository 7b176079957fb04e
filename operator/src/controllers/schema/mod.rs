//! Schemas: each manages a subject of the brokers' schema registry.

pub(crate) mod apply;
mod reconcile;
pub(crate) mod registry;
pub(crate) mod validate;
