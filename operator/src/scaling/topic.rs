//! The rules that add partitions to a topic. `decide` connects them.

pub(crate) mod autoscale;
pub(crate) mod decide;
pub(crate) mod evidence;
mod for_target;
mod guards;
