//! Connections to Redis servers.
//!
//! Each server has a [`Supervisor`], which keeps one [`Connection`] open. A [`Topology`] is one supervisor or a cluster of them, and a
//! [`Route`] takes one call to the server that has its key.

#[cfg(feature = "cluster")]
mod cluster;
mod connection;
#[cfg(feature = "sentinel")]
mod denials;
mod endpoint;
mod failure;
mod framing;
mod group;
#[cfg(any(feature = "cluster", feature = "sentinel"))]
mod group_ids;
pub(super) mod health_check;
mod late;
mod liveness;
mod login;
mod plain_connection;
#[cfg(any(feature = "cluster", feature = "sentinel"))]
mod queries;
#[cfg(feature = "sentinel")]
mod replica_views;
mod route;
mod runtime_connections;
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
mod wait_connection;
mod watchers;

#[cfg(feature = "cluster")]
pub(super) use cluster::Cluster;
pub(super) use connection::Connection;
pub(super) use endpoint::Endpoint;
pub(super) use framing::BadReply;
pub(super) use group::{GroupScript, Member, Outcome};
pub(super) use late::Wait;
pub(super) use liveness::Liveness;
pub(super) use route::Route;
pub(super) use runtime_connections::{RuntimeConnections, is_same};
#[cfg(feature = "sentinel")]
pub(super) use sentinel::Sentinels;
pub(super) use side_connection::SideConnection;
pub(super) use supervisor::{Source, Supervisor, Unconfirmed, Written};
pub(super) use topology::Topology;
