//! Consumer groups and share groups: observe, validate, set configs and offsets, plan, scale, report. `reconcile` and
//! `restart` need Kubernetes; the command `apply` uses the rest.

mod busy_workers;
pub(crate) mod config;
pub(crate) mod initialize;
mod mirror;
mod plan;
pub(crate) mod prepare;
pub(crate) mod queue;
pub(crate) mod reconcile;
pub(crate) mod reset;
mod restart;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod validate;
mod verdict;
pub(crate) mod warnings;

pub(crate) use validate::ValidatedGroup;
