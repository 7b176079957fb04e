//! Runs Millrace clusters, topics, consumer groups and users on Kubernetes, and applies topics and groups to any
//! Kafka cluster without it. Talks to brokers only through the Kafka protocol.

mod certificates;
pub mod commands;
mod controllers;
mod kafka;
mod kubernetes;
mod manifests;
mod model;
mod runtime;
mod scaling;
#[cfg(test)]
mod tests;
