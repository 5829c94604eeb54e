//! Reads the map of slots from all servers of a cluster.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use redis::RedisError;
use redis::aio::MultiplexedConnection;

use super::endpoint_at;
use super::slots::Slots;
use crate::backend::redis::connect::endpoint::{Endpoint, without_timeouts};
use crate::backend::redis::connect::failure::Failure;
use crate::backend::redis::connect::login::Session;
use crate::backend::redis::connect::queries::Queries;
use crate::mutex::lock;

/// How long the rest may still take once most have replied.
const STRAGGLERS: Duration = Duration::from_millis(30);

/// Keeps one connection to each server for `CLUSTER SLOTS`.
pub(super) struct TopologyProbe {
    seeds: Vec<Arc<str>>,
    queries: Queries,
    connections: Mutex<HashMap<Arc<str>, (MultiplexedConnection, Session)>>,
}

impl TopologyProbe {
    pub(super) fn new(seeds: Vec<Arc<str>>) -> Self {
        Self {
            seeds,
            queries: Queries::default(),
            connections: Mutex::default(),
        }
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
        let (maps, failure) = self.queries.run(queries, STRAGGLERS, server.min_wait).await;
        Slots::of_most(&maps).ok_or_else(|| failure.unwrap_or_else(|| server.no_reply()))
    }

    async fn query_one(
        &self,
        address: &Arc<str>,
        server: &Endpoint,
    ) -> Result<(Arc<str>, Slots), Failure> {
        let known = lock(&self.connections).remove(address);
        let known = known.filter(|(_, session)| session.outdated().now_or_never().is_none());
        let (mut connection, session) = match known {
            Some(connection) => connection,
            None => {
                let endpoint = endpoint_at(address, server)?;
                endpoint.connect(without_timeouts(), None).await?
            }
        };
        let reply = connection
            .send_packed_command(redis::cmd("CLUSTER").arg("SLOTS"))
            .await?
            .extract_error()?;
        // not before the reply, so that a connection without one is dropped
        lock(&self.connections).insert(Arc::clone(address), (connection, session));
        let slots = Slots::read(&reply, address).ok_or_else(|| {
            Failure::Redis(RedisError::from((
                redis::ErrorKind::UnexpectedReturnType,
                "the server returned no slot map; check that it is part of a cluster",
            )))
        })?;
        Ok((Arc::clone(address), slots))
    }
}
