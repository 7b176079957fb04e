//! The rules of autoscaling: how many members a group needs, and how many partitions a topic. Has no side effects.

pub(crate) mod group;
#[cfg(test)]
pub(crate) mod simulation;
pub(crate) mod topic;
