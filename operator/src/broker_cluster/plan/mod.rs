//! Decides what to do with the objects and the brokers of a cluster. Has no side effects.

pub mod configs;
pub mod evictions;
pub mod objects;
pub mod quorum;
pub mod replicas;
pub mod roll;
