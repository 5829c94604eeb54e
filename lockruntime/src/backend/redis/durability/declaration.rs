//! Keeps calls that refuse off a server that an operator hasn't *declared* for their `app` and `env`.
//!
//! Nothing tells a new server from one that has lost its data, or from the wrong one. So we don't
//! guess: `lockctl init` writes one key, the declaration, and `lockctl retire` deletes it.
//!
//! 1. Only an operator writes the declaration. It is data itself, and precedes every payment's
//!    mark in the server's log. So a replica that has a mark is declared too, and a server that has
//!    lost everything isn't, which is why a failover needs no special case.
//! 2. A call reads it after its grant, so the answer concerns the server that has its lock.
//! 3. A payment on a server without replicas may rely on another call's read, which saves a busy
//!    service a round trip. That read must be younger than [`DECLARATION_TRUST`], on the current
//!    connection, and the latest one, whoever has sent it.
//!
//! A read changes nothing on the server, so its future can be dropped at any point.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use redis::{Cmd, Value};

use crate::backend::declaration::{DECLARATION_TRUST, DeclarationState};
use crate::backend::redis::connect::{Connection, Liveness};
use crate::backend::redis::{reply, server_error};
use crate::backend::{BackendError, BackendErrorKind};
use crate::os::clock::{self, Moment, millis_up};
use crate::os::mutex::lock;
use crate::stored::FOREVER;

/// What an operator writes. A process of 0.5.0 would take any other new value for a loss.
const DECLARED: &str = "cleared";
/// What 0.5.0 has stored on a server that had lost its data. Every other value counts.
const LOST: &str = "lost";

/// The declaration of one `app` and `env`, and what this process has last read of it.
pub(super) struct Declaration {
    key: String,
    names: String,
    latest: Mutex<Option<Reading>>,
    /// Whether a call of this process has needed it.
    is_needed: AtomicBool,
}

struct Reading {
    connection: Arc<Liveness>,
    asked_at: Moment,
    is_declared: bool,
}

impl Declaration {
    /// `prefix` is what the records of all locks start with. No lock has an empty key, so this key
    /// belongs to none, and the documented ACL covers it.
    pub(super) fn new(prefix: &str) -> Self {
        let mut names = prefix.split(':').skip(1);
        let app = names.next().unwrap_or_default();
        let environment = names.next().unwrap_or_default();
        Self {
            key: format!("lib_mutex_queue:{{{prefix}}}:k"),
            names: format!("app {app} and env {environment}"),
            latest: Mutex::default(),
            is_needed: AtomicBool::new(false),
        }
    }

    pub(super) fn build_read(&self) -> Cmd {
        Cmd::get(&self.key)
    }

    pub(super) fn build_write(&self) -> Cmd {
        let mut command = Cmd::set(&self.key, DECLARED);
        command.arg("PX").arg(millis_up(FOREVER));
        command
    }

    pub(super) fn build_delete(&self) -> Cmd {
        Cmd::del(&self.key)
    }

    pub(super) fn is_needed(&self) -> bool {
        self.is_needed.load(Ordering::Relaxed)
    }

    /// Invariant 3.
    pub(super) fn is_trusted(&self) -> bool {
        lock(&self.latest).as_ref().is_some_and(|reading| {
            reading.is_declared
                && !reading.connection.was_replaced()
                && clock::now().since(reading.asked_at) < DECLARATION_TRUST
        })
    }

    /// Records the reply to a read that was sent at `asked_at`.
    pub(super) fn record(
        &self,
        connection: &Connection,
        asked_at: Moment,
        reply: Result<Value, BackendError>,
    ) -> Result<DeclarationState, BackendError> {
        let value = reply.and_then(|value| {
            let value = value.extract_error();
            value.map_err(|error| server_error::failed(connection.address(), error))
        });
        let text = value.as_ref().ok().and_then(reply::text);
        let is_declared = text.is_some_and(|text| text != LOST);
        let mut latest = lock(&self.latest);
        // Callers take their replies in any order, and an older one must not bring the trust back.
        let is_outdated = latest.as_ref().is_some_and(|it| it.asked_at >= asked_at);
        if !is_declared || !is_outdated {
            *latest = Some(Reading {
                connection: Arc::clone(&connection.liveness),
                asked_at: if is_declared { asked_at } else { clock::now() },
                is_declared,
            });
        }
        drop(latest);
        value.map_err(|error| self.explain_failure(error))?;
        Ok(DeclarationState {
            server: connection.address().to_owned(),
            names: self.names.clone(),
            note: (!is_declared).then(|| self.build_note(connection.address())),
        })
    }

    /// Turns what a call has read into its verdict.
    pub(super) fn require(
        &self,
        read: Result<DeclarationState, BackendError>,
    ) -> Result<(), BackendError> {
        self.is_needed.store(true, Ordering::Relaxed);
        let state = read?;
        if state.is_declared() {
            return Ok(());
        }
        let message = self.explain_missing(&state.server);
        Err(BackendError::new(BackendErrorKind::Undeclared, message))
    }

    /// The runbook quotes "isn't declared" and "has lost its data". `app` and `env` have no
    /// character that needs escaping.
    fn explain_missing(&self, server: &str) -> String {
        let Self { key, names, .. } = self;
        format!(
            "Redis at {server} isn't declared for {names}, so calls with on_interrupted = \
             \"refuse\" or on_mark = \"refuse\" don't start. Either it is new, or it has lost its \
             data. If your service has made real payments in this environment, their retries would \
             pay again, so check the URL, app and env, and then follow the runbook in \
             `lockruntime::guide::recovery`, \"Redis has lost its data\". Only if it has made none, \
             run `lockctl init` once with its URL, or send the Redis command `SET '{key}' \
             {DECLARED} PX {}` to that URL's database",
            millis_up(FOREVER)
        )
    }

    fn build_note(&self, server: &str) -> String {
        format!(
            "Redis at {server} isn't declared for {}. Only calls with on_interrupted = \"refuse\" \
             or on_mark = \"refuse\" need that, and they don't start without it. If you make such \
             calls, this server is either new to them, or has lost its data, so that their marks \
             and results are missing. `lockctl init --help` says what to do in each case",
            self.names
        )
    }

    fn explain_failure(&self, error: BackendError) -> BackendError {
        if error.kind().is_transient() {
            return error;
        }
        let message = format!(
            "calls with \"refuse\" fail, because they can't read the key {}, which declares this \
             server for them: {}",
            self.key,
            error.without_key()
        );
        BackendError::new(BackendErrorKind::Unsupported, message)
    }
}
