//! Users: validate, check what their namespace may grant, plan, apply, and write their Secrets. Only `reconcile` needs
//! Kubernetes.

pub mod apply;
pub mod plan;
pub mod reconcile;
pub mod scope;
pub mod secret;
pub mod validate;

pub use validate::ValidatedUser;
