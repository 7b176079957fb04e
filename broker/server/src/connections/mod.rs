//! Listeners and connections of clients.

mod client_sockets;
mod connection;
mod limits;
mod listener;
mod without_cluster;

pub(crate) use client_sockets::ClientSockets;
pub(crate) use limits::ConnectionLimits;
pub(crate) use listener::{Acceptor, BoundListener, bind};
pub(crate) use without_cluster::answer_without_cluster;
