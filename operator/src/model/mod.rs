//! What all other modules share: resources, problems, conditions, names and scopes. Has no side effects.

pub(crate) mod conditions;
pub(crate) mod names;
pub(crate) mod printable;
pub(crate) mod problem;
pub(crate) mod quantity;
pub(crate) mod resource;
pub(crate) mod scope;
