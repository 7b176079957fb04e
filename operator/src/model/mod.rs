//! What all other modules share: resources, problems, conditions and names. Has no side effects.

pub(crate) mod conditions;
pub(crate) mod names;
pub(crate) mod printable;
pub(crate) mod problem;
pub(crate) mod resource;
