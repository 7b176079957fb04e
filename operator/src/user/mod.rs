//! Users: validate, check what their namespace may grant, plan, apply, and write their Secrets. Only `reconcile` and
//! `polling` need Kubernetes.

pub mod apply;
mod leftovers;
pub mod plan;
mod polling;
pub mod reconcile;
pub mod scope;
pub mod secret;
pub(crate) mod source;
pub mod validate;

pub use validate::ValidatedUser;
