//! Checks that a server at the address of a cluster's node still belongs to that cluster.
//!
//! The check has its own connection, and only an answer fails it. Otherwise a map of slots that
//! can't be read would keep the manager from a new master, and so cost it its locks.

use std::pin::pin;

use futures_util::future::{self, BoxFuture, Either};
use redis::Value;

use super::Supervisor;
use super::handshake::Connected;
use crate::backend::redis::connect::endpoint::{Endpoint, SHORTEST_ATTEMPT};
use crate::backend::redis::connect::failure::Failure;
use crate::backend::redis::connect::group_ids::node_ids;
use crate::backend::redis::server_error;
use crate::os::clock;

impl Supervisor {
    /// The outcome of `connecting`, unless the server at `endpoint` is a stranger.
    pub(super) async fn connect_to_member(
        &self,
        endpoint: &Endpoint,
        connecting: BoxFuture<'_, Result<Connected, Failure>>,
    ) -> Result<Connected, Failure> {
        match future::select(pin!(self.check_membership(endpoint)), connecting).await {
            Either::Left((checked, connecting)) => {
                checked?;
                connecting.await
            }
            Either::Right((connected, check)) => {
                let connected = connected?;
                let checked = clock::within(SHORTEST_ATTEMPT, check).await;
                checked.unwrap_or(Ok(())).map(|()| connected)
            }
        }
    }

    async fn check_membership(&self, endpoint: &Endpoint) -> Result<(), Failure> {
        match (&self.cluster_ids, read_node_ids(endpoint).await) {
            (Some(cluster), Some(ids)) if !cluster.admits(&endpoint.address, &ids) => {
                Err(Failure::OtherCluster)
            }
            _ => Ok(()),
        }
    }
}

/// The ids in the server's map. `None` if it doesn't tell them.
async fn read_node_ids(endpoint: &Endpoint) -> Option<Vec<String>> {
    endpoint.prepare().await.ok()?;
    let mut connection = endpoint.connect_quietly().await.ok()?;
    let mut request = redis::cmd("CLUSTER");
    let reply = connection.send_packed_command(request.arg("SLOTS")).await;
    match reply.and_then(Value::extract_error) {
        Ok(map) => Some(node_ids(&map)).filter(|ids| !ids.is_empty()),
        // A server without cluster mode would grant the locks of all slots.
        Err(error) => server_error::is_no_cluster(&error).then(Vec::new),
    }
}
