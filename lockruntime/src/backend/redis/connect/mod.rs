//! Connections to Redis servers.
//!
//! Each server has a [`Supervisor`], which keeps one [`Connection`] open. A [`Topology`] is one supervisor or a cluster of them, and a
//! [`Route`] takes one call to the server that has its key.

#[cfg(feature = "cluster")]
mod cluster;
mod connection;
#[cfg(feature = "sentinel")]
mod denials;
pub(super) mod endpoint;
mod failure;
mod framing;
#[cfg(any(feature = "cluster", feature = "sentinel"))]
mod group_ids;
pub(super) mod health_check;
mod late;
mod liveness;
mod login;
#[cfg(any(feature = "cluster", feature = "sentinel"))]
mod queries;
mod route;
#[cfg(feature = "sentinel")]
mod sentinel;
mod server_clock;
mod side_connection;
mod silence;
mod slowdown;
mod strict_proxy;
mod subscriber;
mod supervisor;
mod topology;
mod transport;
mod upkeep;
mod watchers;

#[cfg(feature = "cluster")]
pub(super) use cluster::{Cluster, slot_of};
pub(super) use connection::Connection;
pub(super) use endpoint::Endpoint;
pub(super) use failure::Failure;
pub(super) use framing::{BadReply, Framing};
pub(super) use late::Wait;
pub(super) use liveness::Liveness;
pub(super) use login::Session;
pub(super) use route::Route;
#[cfg(feature = "sentinel")]
pub(super) use sentinel::Sentinels;
pub(super) use side_connection::SideConnection;
pub(super) use supervisor::{Source, Supervisor};
pub(super) use topology::Topology;
