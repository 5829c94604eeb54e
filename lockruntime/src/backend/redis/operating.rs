//! What an operator can do: list all locks, and check each server.

use std::sync::Arc;

use futures_util::future::join_all;

use super::connect::Connection;
use super::{
    CONNECT_LIMIT, RedisBackend, RedisShared, SNAPSHOT_TIMEOUT, keys, scan, server_info, trial,
};
use crate::backend::{
    BackendError, BackendErrorKind, CheckState, Inventory, Listed, Listing, ServerInfo,
};
use crate::health::{Finding, Health};

impl RedisShared {
    /// Lists the locks of all servers. If some don't reply, the result has gaps; if none replies, it is an error.
    pub(super) async fn list(&self, listing: &Listing) -> Result<Inventory, BackendError> {
        let mut inventory = Inventory::default();
        let mut failed = None;
        let mut replied = false;
        for (_, connection) in self.topology.connections(CONNECT_LIMIT).await? {
            let found = match connection {
                Ok(connection) => scan::list(&connection, &self.scripts.list, listing).await,
                Err(error) => Err(error),
            };
            match found {
                Ok(found) => {
                    replied = true;
                    inventory.locks.extend(found.locks);
                    inventory.gaps.extend(found.gaps);
                }
                Err(error) => {
                    inventory.gaps.push(error.to_string());
                    failed = Some(error);
                }
            }
        }
        inventory.locks.sort_by(|a: &Listed, b| a.key.cmp(&b.key));
        failed.filter(|_| !replied).map_or(Ok(inventory), Err)
    }

    /// The findings of all servers, on each of which a lock is tried.
    pub(super) async fn health(self: &Arc<Self>) -> Result<Health, BackendError> {
        let mut health = self.topology.health().await?;
        if health.findings.iter().any(Finding::is_fatal) {
            return Ok(health);
        }
        let servers = self.topology.connections(CONNECT_LIMIT).await?.into_iter();
        let trials = servers.map(async |(_, connection)| self.try_lock(&*connection?).await);
        for failed in join_all(trials).await.into_iter().filter_map(Result::err) {
            health.findings.push(trial::finding(failed)?);
        }
        Ok(health)
    }

    /// Tries a lock on this server.
    async fn try_lock(self: &Arc<Self>, connection: &Connection) -> Result<(), BackendError> {
        let record = self
            .topology
            .unused_record(connection.address(), &trial::name());
        let left = || {
            BackendError::new(
                BackendErrorKind::Unreachable,
                format!(
                    "Redis at {} was replaced during the health check; run the check again",
                    connection.address()
                ),
            )
        };
        let record = record.ok_or_else(left)?;
        let shared = Arc::clone(self);
        let tried = trial::run(&RedisBackend { shared }, &record).await;
        forget_counter(connection, &record).await;
        tried
    }

    /// Checks each server that has locks.
    pub(super) async fn server_info(
        self: &Arc<Self>,
        listing: &Listing,
    ) -> Result<Vec<ServerInfo>, BackendError> {
        let mut servers = Vec::new();
        for (address, connection) in self.topology.connections(CONNECT_LIMIT).await? {
            servers.push(match connection {
                Ok(connection) => {
                    let mut info = server_info::collect(&connection, listing).await;
                    match self.try_lock(&connection).await {
                        Ok(()) => info.add(
                            "lock",
                            CheckState::Good,
                            "a test lock was acquired, waited for, renewed and released",
                        ),
                        Err(error) => info.add("lock", CheckState::Bad, error.to_string()),
                    }
                    info
                }
                Err(error) => ServerInfo::silent(&address, error.to_string()),
            });
        }
        Ok(servers)
    }
}

/// Deletes the counter that a trial leaves. If that fails, the counter expires.
pub(super) async fn forget_counter(connection: &Connection, record: &str) {
    let [_, _, _, counter, _] = keys::of(record);
    let mut delete = redis::cmd("DEL");
    delete.arg(counter);
    drop(
        connection
            .within(SNAPSHOT_TIMEOUT, connection.send(&delete))
            .await,
    );
}
