//! Topics: observe, validate, plan, apply, report. `reconcile` needs Kubernetes; the command `apply` uses the rest.

pub(crate) mod apply;
pub(crate) mod growth;
pub(crate) mod mirror;
pub(crate) mod ownership;
pub(crate) mod plan;
pub(crate) mod reconcile;
mod report;
pub(crate) mod status;
pub(crate) mod validate;

pub(crate) use validate::ValidatedTopic;
