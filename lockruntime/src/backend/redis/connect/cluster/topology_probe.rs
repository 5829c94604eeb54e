//! Reads the map of slots from all servers of a cluster.
//!
//! A remembered address may belong to another cluster by now. So the map from a new connection only
//! counts if the URL names that server, or if the map has a node that the manager knows.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use redis::RedisError;
use redis::aio::MultiplexedConnection;

use super::endpoint_at;
use super::slots::Slots;
use crate::backend::redis::connect::endpoint::Endpoint;
use crate::backend::redis::connect::failure::Failure;
use crate::backend::redis::connect::group_ids::{GroupIds, node_ids};
use crate::backend::redis::connect::login::Session;
use crate::backend::redis::connect::queries::Queries;
use crate::os::mutex::lock;

/// How long the rest may still take once most have replied.
const STRAGGLERS: Duration = Duration::from_millis(30);

/// Keeps one connection to each server for `CLUSTER SLOTS`.
pub(super) struct TopologyProbe {
    seeds: Vec<Arc<str>>,
    pub(super) ids: Arc<GroupIds>,
    queries: Queries,
    connections: Mutex<HashMap<Arc<str>, (MultiplexedConnection, Session)>>,
}

impl TopologyProbe {
    pub(super) fn new(seeds: Vec<Arc<str>>) -> Self {
        Self {
            seeds,
            ids: Arc::new(GroupIds::new("a server outside the cluster")),
            queries: Queries::default(),
            connections: Mutex::default(),
        }
    }

    /// Whether the URL names this address.
    pub(super) fn is_seed(&self, address: &str) -> bool {
        self.seeds.iter().any(|seed| **seed == *address)
    }

    /// The map that most servers report. `known` servers and the seeds are queried.
    pub(super) async fn query(
        &self,
        known: &BTreeSet<Arc<str>>,
        server: &Endpoint,
    ) -> Result<Slots, Failure> {
        let mut servers = known.clone();
        servers.extend(self.seeds.iter().cloned());
        lock(&self.connections).retain(|address, _| servers.contains(address));
        let queries = servers
            .iter()
            .map(|address| self.query_one(address, server))
            .collect();
        let (replies, failure) = self.queries.run(queries, STRAGGLERS, server.min_wait).await;
        let (maps, ids): (Vec<_>, Vec<_>) = replies.into_iter().unzip();
        self.ids.learn(ids.into_iter().flatten());
        Slots::of_most(&maps).ok_or_else(|| {
            let failure = failure.or_else(|| server.awaits_any_lookup());
            failure.unwrap_or_else(|| server.no_reply())
        })
    }

    /// Returns the map of one server, and the ids of its nodes.
    async fn query_one(
        &self,
        address: &Arc<str>,
        server: &Endpoint,
    ) -> Result<((Arc<str>, Slots), Vec<String>), Failure> {
        let known = lock(&self.connections).remove(address);
        let known = known.filter(|(_, session)| session.outdated().now_or_never().is_none());
        // An open connection still leads to the same node, even if that has given all slots to new ones.
        let is_trusted = known.is_some() || self.is_seed(address);
        let (mut connection, session) = match known {
            Some(connection) => connection,
            None => endpoint_at(address, server)?.connect().await?,
        };
        let reply = connection
            .send_packed_command(redis::cmd("CLUSTER").arg("SLOTS"))
            .await?
            .extract_error()?;
        let ids = node_ids(&reply);
        // A node without a map shows no ids, and may be one of ours that is still starting.
        if !is_trusted && !ids.is_empty() && !self.ids.admits(address, &ids) {
            return Err(Failure::OtherCluster);
        }
        let slots = Slots::read(&reply, address);
        // not before the reply, so that a connection without one is dropped; and a node without a
        // map may still join another cluster
        if is_trusted || slots.is_some() {
            lock(&self.connections).insert(Arc::clone(address), (connection, session));
        }
        let slots = slots.ok_or_else(|| {
            Failure::Redis(RedisError::from((
                redis::ErrorKind::UnexpectedReturnType,
                "the server returned no slot map; check that it is part of a cluster",
            )))
        })?;
        Ok(((Arc::clone(address), slots), ids))
    }
}
