//! Finds out which backend a URL leads to, before anything is written.

use std::error::Error as _;

use serde_json::{Value, json};

use super::refuse;
use crate::backend::BackendErrorKind;
use crate::backend::export::Server;
use crate::cli::{NO_REPLY, Stop};
use crate::error::{BackendError, LockError};
use crate::health::Finding;
use crate::manager::LockManager;
use crate::report::explain;

/// Which servers, database and names a backend's URL leads to.
pub(in crate::cli) struct Identity {
    name: String,
    database: Option<String>,
    app: String,
    environment: String,
    servers: Vec<Server>,
}

impl Identity {
    /// Refuses a backend that keeps no results. `role` says which one it is.
    pub(in crate::cli) fn check_kind(locks: &LockManager, role: &str) -> Result<(), Stop> {
        let can = locks.capabilities();
        if can.across_processes && can.once && can.marks {
            return Ok(());
        }
        Err(refuse(format!(
            "{role} keeps no results for other processes. One Redis, Sentinel, Cluster and \
             PostgreSQL do, while `within` and `transaction` keep theirs in your database"
        )))
    }

    /// Only reads. `role` says which backend it is.
    pub(in crate::cli) async fn read(locks: &LockManager, role: &str) -> Result<Self, Stop> {
        let read = Self::try_read(locks).await;
        let is_replica = match &read {
            Ok(identity) => identity.servers.iter().any(|server| server.is_replica),
            Err(error) => error.kind() == BackendErrorKind::ReadOnly,
        };
        if is_replica {
            return Err(refuse(format!(
                "{role} is a replica, which only has what its master has sent it; give the \
                 master's address. A former master has lost its own results to that sync, so \
                 store those with `lockctl record`"
            )));
        }
        read.map_err(|error| {
            let message = format!(
                "nothing was changed, because {role} has failed: {}. Fix that, and repeat this \
                 command",
                explain_failure(&error)
            );
            Stop::Failed(message, NO_REPLY)
        })
    }

    async fn try_read(locks: &LockManager) -> Result<Self, BackendError> {
        let servers = locks.describe_servers().await?;
        let (app, environment) = locks.system();
        Ok(Self {
            name: locks.backend_name().await?,
            database: locks.database_name().map(str::to_owned),
            app: app.to_owned(),
            environment: environment.to_owned(),
            servers,
        })
    }

    /// Refuses a source whose scan would succeed with only a part of the results.
    pub(in crate::cli) fn check_is_whole(&self) -> Result<(), Stop> {
        match self.servers.iter().find(|server| server.is_lone_node) {
            Some(node) => Err(refuse(format!(
                "the source at {} is one node of a cluster, so it may lack results; start --from \
                 with redis+cluster://, or with rediss+cluster:// for TLS",
                node.address
            ))),
            None => Ok(()),
        }
    }

    /// Whether both lead to the same keys. `None` if their servers don't tell.
    pub(in crate::cli) fn is_same_as(&self, other: &Self) -> Option<bool> {
        if (&self.database, &self.app, &self.environment)
            != (&other.database, &other.app, &other.environment)
        {
            return Some(false);
        }
        let mut answer = Some(false);
        for ours in &self.servers {
            for theirs in &other.servers {
                match (&ours.run_id, &theirs.run_id) {
                    (Some(ours), Some(theirs)) if ours == theirs => return Some(true),
                    (Some(_), Some(_)) => {}
                    _ if ours.address == theirs.address => return Some(true),
                    _ => answer = None,
                }
            }
        }
        answer
    }

    /// Says why the backend may no longer have the data that it had when it was described.
    pub(in crate::cli) async fn find_change(
        &self,
        locks: &LockManager,
        role: &str,
    ) -> Option<String> {
        let now = match Self::try_read(locks).await {
            Ok(now) => now.servers,
            Err(error) => {
                let cause = explain_failure(&error);
                return Some(format!("{role} has failed during the run: {cause}"));
            }
        };
        let is_gone = |server: &&Server| {
            let is_unchanged = |it: &Server| it.run_id == server.run_id && !it.is_replica;
            server.run_id.is_some() && !now.iter().any(is_unchanged)
        };
        let gone = self.servers.iter().find(is_gone)?;
        Some(format!(
            "{role} at {} has failed, restarted or become a replica during the run, so it may \
             have lost keys",
            gone.address
        ))
    }

    /// Names each server of a source that may have lost results.
    pub(in crate::cli) fn loss_warnings(&self) -> impl Iterator<Item = String> {
        let servers = self.servers.iter().filter(|server| server.has_evicted);
        servers.map(|server| {
            format!(
                "the source at {} has evicted keys, so it may lack results; store those with \
                 `lockctl record`",
                server.address
            )
        })
    }

    /// Names each server of a target that evicts keys, or may.
    pub(super) fn eviction_warnings(&self) -> impl Iterator<Item = String> {
        self.servers.iter().filter_map(|server| {
            let address = &server.address;
            let finding = server.eviction.as_ref()?;
            let risk = if let Finding::Evicts { policy } = finding {
                format!(
                    "the target at {address} evicts keys when its memory is full \
                     (maxmemory-policy {policy}), so what is written there can vanish at once"
                )
            } else {
                format!("the target at {address} may evict keys, as {finding}")
            };
            Some(format!(
                "{risk}. It needs the policy noeviction. To see whether it has kept everything, \
                 repeat this command without --write"
            ))
        })
    }

    pub(in crate::cli) fn to_line(&self) -> String {
        let database = self.database.as_ref();
        let database = database.map_or(String::new(), |name| format!(", database {name}"));
        format!(
            "{}{database}, app {}, env {}",
            self.name, self.app, self.environment
        )
    }

    pub(in crate::cli) fn to_json(&self) -> Value {
        json!({
            "backend": self.name,
            "database": self.database,
            "app": self.app,
            "env": self.environment,
        })
    }
}

/// The backend's own error, without the key that the request named.
pub(super) fn cause_of(error: &LockError) -> String {
    explain(error.source().unwrap_or(error))
}

/// A pause of writes holds every script, so from here it looks like a server that doesn't answer.
pub(in crate::cli) fn explain_failure(error: &BackendError) -> String {
    let is_silent = matches!(
        error.kind(),
        BackendErrorKind::Timeout | BackendErrorKind::Unreachable
    );
    // An error with a source has a known cause, such as a refused connection.
    if !is_silent || error.source().is_some() {
        return explain(error);
    }
    format!(
        "it didn't reply. If it is a Redis that answers PING, then CLIENT PAUSE WRITE or a FAILOVER \
         has paused its writes, which holds the scripts that read it too: stop your service, and \
         then run CLIENT UNPAUSE or FAILOVER ABORT. Otherwise: {error}"
    )
}
