//! What an operator can do: list locks and interrupted attempts, and check each server.

mod export;
mod failover;
mod replace;
mod scan;
mod server_info;
pub(super) mod trial;

use std::sync::Arc;

use futures_util::future::join_all;

use super::connect::Connection;
use super::{CONNECT_LIMIT, RedisBackend, RedisShared, SNAPSHOT_TIMEOUT, keys};
use crate::backend::declaration::DeclarationRequest;
use crate::backend::{
    BackendError, BackendErrorKind, CheckState, InterruptedList, Inventory, Listing, ServerInfo,
};
use crate::health::{Finding, Health};
use scan::Found;

impl RedisShared {
    /// Lists the locks of all servers.
    pub(super) async fn list(&self, listing: &Listing) -> Result<Inventory, BackendError> {
        let script = &self.scripts.list;
        let scan = |connection: Arc<Connection>| async move {
            scan::locks(&connection, script, listing).await
        };
        let Found { mut entries, gaps } = self.scan_all(scan).await?;
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(Inventory {
            locks: entries,
            gaps,
        })
    }

    /// Lists the interrupted attempts of all servers.
    pub(super) async fn list_interrupted(
        &self,
        listing: &Listing,
    ) -> Result<InterruptedList, BackendError> {
        let script = &self.scripts.interrupted;
        let scan = |connection: Arc<Connection>| async move {
            scan::interrupted(&connection, script, listing).await
        };
        let Found { mut entries, gaps } = self.scan_all(scan).await?;
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        // A key whose slot has moved during the scans can be found on two servers.
        entries.dedup_by(|a, b| a.key == b.key);
        Ok(InterruptedList {
            keys: entries,
            gaps,
        })
    }

    /// Scans each server. One that doesn't reply is a gap, and it is an error if none replies.
    async fn scan_all<T, F>(
        &self,
        scan: impl Fn(Arc<Connection>) -> F,
    ) -> Result<Found<T>, BackendError>
    where
        F: Future<Output = Result<Found<T>, BackendError>>,
    {
        let mut all = Found::new();
        let mut failed = None;
        let mut replied = false;
        for (_, connection) in self.topology.connections(CONNECT_LIMIT).await? {
            let found = match connection {
                Ok(connection) => scan(connection).await,
                Err(error) => Err(error),
            };
            match found {
                Ok(found) => {
                    replied = true;
                    all.entries.extend(found.entries);
                    all.gaps.extend(found.gaps);
                }
                Err(error) => {
                    all.gaps.push(error.to_string());
                    failed = Some(error);
                }
            }
        }
        failed.filter(|_| !replied).map_or(Ok(all), Err)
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
        let missing = self.find_missing_declaration().await;
        health.findings.extend(missing.map(Finding::other));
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
        let tried = trial::run(&RedisBackend { shared }, &record, connection.min_wait).await;
        forget_counter(connection, &record).await;
        tried
    }

    /// Adds what would be wrong with a replica after its promotion to the error that it is one.
    async fn add_replica_problems(&self, error: BackendError) -> BackendError {
        let Some(supervisor) = self.topology.single() else {
            return error;
        };
        let problems = supervisor.find_replica_problems(CONNECT_LIMIT).await;
        if problems.is_empty() {
            return error;
        }
        BackendError::new(error.kind(), format!("{error}. {}", problems.join(". ")))
    }

    async fn check_declaration(&self, info: &mut ServerInfo) {
        match self.request_declaration(DeclarationRequest::Read).await {
            Ok(Some(state)) => match state.note {
                Some(note) => server_info::add_note(info, "data", note),
                None => {
                    let result = format!(
                        "declared for {}. That doesn't show whether it has every result, because a \
                         backup or a snapshot is declared too",
                        state.names
                    );
                    info.add("data", CheckState::Good, result);
                }
            },
            Ok(None) => {}
            Err(error) if error.kind().is_transient() => {
                info.add("data", CheckState::Unknown, error.to_string());
            }
            Err(error) => info.add("data", CheckState::Warning, error.to_string()),
        }
    }

    /// Checks each server that has locks.
    pub(super) async fn server_info(
        self: &Arc<Self>,
        listing: &Listing,
    ) -> Result<Vec<ServerInfo>, BackendError> {
        let mut servers = Vec::new();
        let masters = match self.topology.connections(CONNECT_LIMIT).await {
            Err(error) if error.kind() == BackendErrorKind::ReadOnly => {
                return Err(self.add_replica_problems(error).await);
            }
            masters => masters?,
        };
        for (address, connection) in masters {
            servers.push(match connection {
                Ok(connection) => {
                    let has_once = !self.topology.is_node();
                    let mut info = server_info::collect(&connection, listing, has_once).await;
                    if let Some(record) = self.topology.unused_record(&address, &trial::name()) {
                        server_info::check_default_user(&mut info, &connection, &record).await;
                    }
                    let supervisor = self.topology.single();
                    for problem in supervisor.iter().flat_map(|it| it.list_sentinel_problems()) {
                        info.add("sentinels", CheckState::Warning, problem);
                    }
                    self.check_declaration(&mut info).await;
                    self.check_confirmation(&mut info, &address).await;
                    self.check_failover(&mut info, &connection).await;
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
