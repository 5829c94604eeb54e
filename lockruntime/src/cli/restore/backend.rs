//! Finds out which backend a URL leads to, before anything is written.

use serde_json::{Value, json};

use super::refuse;
use crate::backend::BackendErrorKind;
use crate::backend::export::Server;
use crate::cli::{NO_REPLY, Stop};
use crate::error::LockError;
use crate::health::Finding;
use crate::key::LockKey;
use crate::manager::LockManager;

/// A backend that has replied, with the names under which it is used.
pub(in crate::cli) struct Described {
    name: String,
    database: Option<String>,
    app: String,
    environment: String,
    /// Empty on PostgreSQL.
    servers: Vec<Server>,
}

impl Described {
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
        Self::try_read(locks).await.map_err(|error| {
            let message = format!(
                "nothing was changed, because {role} has failed: {error}. Fix that, and repeat \
                 this command"
            );
            Stop::Failed(message, NO_REPLY)
        })
    }

    async fn try_read(locks: &LockManager) -> Result<Self, String> {
        let servers = match locks.export_results(None).await {
            Ok(exported) => exported.servers,
            Err(error) if error.kind() == BackendErrorKind::Unsupported => {
                // This read fails as soon as a connection is refused or the schema is missing.
                let any = LockKey::as_listed("lockctl").expect("a plain word is a key");
                locks.mark(any).await.map_err(|error| cause_of(&error))?;
                Vec::new()
            }
            Err(error) => return Err(error.to_string()),
        };
        let (app, environment) = locks.system();
        Ok(Self {
            name: locks.backend_name().await.map_err(|it| it.to_string())?,
            database: locks.database_name().map(str::to_owned),
            app: app.to_owned(),
            environment: environment.to_owned(),
            servers,
        })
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
            Err(error) => return Some(format!("{role} has failed during the run: {error}")),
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
    std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string)
}
