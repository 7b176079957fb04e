//! Users: validate, check what their namespace may grant, plan, apply, and write their Secrets. Only `reconcile` and
//! `polling` need Kubernetes.

pub(crate) mod apply;
mod leftovers;
pub(crate) mod plan;
mod polling;
pub(crate) mod reconcile;
mod scope;
pub(crate) mod secret;
pub(crate) mod source;
pub(crate) mod validate;

pub(crate) use validate::ValidatedUser;
