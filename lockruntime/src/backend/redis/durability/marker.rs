//! Notices that a server has lost its data, by one key for each `app` and `env`: the *marker*.
//!
//! ```text
//! missing ──a look──► an id ──a process remembers another──► lost ──an operator──► cleared
//!    │                  ▲                                     ▲                       │
//!    │                  └─────────────────────────────────────┼──────a look───────────┘
//!    └──────────────────a process remembers an id─────────────┘
//! ```
//!
//! 1. Each look of the [`Monitor`](super::Monitor) runs one script, so no connection passes before
//!    its server's marker is compared, and processes that find none at once get the same id. The id
//!    is random, so a new process can't hide a loss from an old one by writing it again.
//! 2. A process only remembers an id once a payment may start under it. That payment's mark was
//!    confirmed after the look, so the id is on each disk and replica that has the mark. Until then,
//!    a failover or a power failure may take the id, but no payment is lost with it.
//! 3. A process that finds its id missing or replaced writes `lost`, which stops every process from
//!    its next look on, also one that remembers nothing.
//! 4. `lost` belongs to a server, and never changes what a process remembers. So the process pays
//!    again on a server that has its id, as after a failover whose old master came back empty.
//! 5. Only an operator ends `lost`, by writing `cleared`. The next look makes that a new id with the
//!    server's time. A process accepts such an id in place of its own if it is younger than the
//!    process's last good look, because an older decision knew nothing of the payments since.
//! 6. The marker has the longest TTL that we give, and a look restores that once half of it is gone.
//!
//! A look can be dropped or repeated at any point, because the script is atomic and idempotent, and
//! only its reply changes the memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::{Cmd, FromRedisValue};

use super::ask;
use crate::backend::redis::connect::Connection;
use crate::backend::redis::script::Script;
use crate::backend::redis::server_error;
use crate::backend::{BackendError, BackendErrorKind};
use crate::os::clock::{self, Moment, millis_up};
use crate::os::mutex::lock;
use crate::stored::FOREVER;
use crate::token::ProcessId;

pub(super) const LOST: &str = "lost";
pub(super) const CLEARED: &str = "cleared";
const SCRIPT: &str = include_str!("../scripts/marker.lua");
/// The script runs later than it is sent, which makes a decision look older than it is.
const DELAY_ALLOWANCE: Duration = Duration::from_secs(1);

/// The marker of one `app` and `env`, and what this process remembers of it.
pub(super) struct Marker {
    pub(super) key: String,
    /// `None` until a payment has started.
    memory: Mutex<Option<Memory>>,
}

struct Memory {
    /// The id of the latest payment.
    paid_under: Arc<str>,
    /// The latest good look. Its id differs while no payment has followed an operator's decision.
    latest: Sighting,
}

/// An id that a look has accepted.
#[derive(Clone)]
pub(super) struct Sighting {
    id: Arc<str>,
    asked_at: Moment,
}

impl Marker {
    /// `prefix` is that of the locks' records. No lock has an empty key, so this name is free, and
    /// the permission for the locks' keys covers it.
    pub(super) fn new(prefix: &str) -> Self {
        Self {
            key: format!("lib_mutex_queue:{{{prefix}}}:k"),
            memory: Mutex::default(),
        }
    }

    /// Returns the server's id, or the error for calls. `None` if there is no answer.
    pub(super) async fn compare(
        &self,
        connection: &Connection,
    ) -> Option<Result<Sighting, BackendError>> {
        let asked_at = clock::now();
        let address = connection.address();
        let problem = match ask(connection, &self.build_comparison(asked_at)).await? {
            Ok(reply) => match &*String::from_redis_value(reply).ok()? {
                LOST => format!(
                    "{}. Until then, calls with on_interrupted = \"refuse\" fail before their \
                     function starts",
                    self.describe_loss(address)
                ),
                id => return Some(Ok(self.accept(id, asked_at))),
            },
            Err(error) if server_error::kind_of(&error).is_transient() => return None,
            Err(error) => self.describe_refusal(&server_error::failed(address, error)),
        };
        let error = BackendError::new(BackendErrorKind::Unsupported, problem);
        Some(Err(error))
    }

    /// A command whose reply is `lost` after a loss. A process that has paid compares the marker,
    /// because its next look may be a minute away, while any other can only read it.
    pub(super) fn build_question(&self) -> Cmd {
        if lock(&self.memory).is_none() {
            return Cmd::get(&self.key);
        }
        self.build_comparison(clock::now())
    }

    fn build_comparison(&self, now: Moment) -> Cmd {
        Script::new(SCRIPT).whole(1, |command| {
            command.arg(&self.key).arg(ProcessId::random().to_string());
            command.arg(millis_up(FOREVER));
            if let Some(Memory { paid_under, latest }) = &*lock(&self.memory) {
                let age = now.since(latest.asked_at) + DELAY_ALLOWANCE;
                command.arg(&**paid_under).arg(&*latest.id);
                command.arg(millis_up(age));
            }
        })
    }

    fn accept(&self, id: &str, asked_at: Moment) -> Sighting {
        let id = id.into();
        let sighting = Sighting { id, asked_at };
        if let Some(memory) = &mut *lock(&self.memory) {
            memory.latest = sighting.clone();
        }
        sighting
    }

    /// Invariant 2.
    pub(super) fn remember(&self, sighting: &Sighting) {
        let mut memory = lock(&self.memory);
        let latest = memory
            .take()
            .map_or_else(|| sighting.clone(), |it| it.latest);
        let paid_under = Arc::clone(&sighting.id);
        *memory = Some(Memory { paid_under, latest });
    }

    pub(super) fn remembers(&self, sighting: &Sighting) -> bool {
        (lock(&self.memory).as_ref()).is_some_and(|memory| memory.paid_under == sighting.id)
    }

    /// The runbook quotes the first words. `app` and `env` have no character that needs escaping.
    pub(super) fn describe_loss(&self, address: &str) -> String {
        format!(
            "Redis at {address} has lost its data, or has replaced a server that had it, so a \
             retry could pay again. Bring the results back by the steps in \
             `lockruntime::guide::recovery`, \"Redis has lost its data\", and then run `lockctl \
             resume` with your service's URL, app and env. If no payment was real, as on a laptop, \
             run that now, or the Redis command `SET '{}' {CLEARED} KEEPTTL`",
            self.key
        )
    }

    pub(super) fn describe_refusal(&self, error: &BackendError) -> String {
        format!(
            "calls with on_interrupted = \"refuse\" fail, because they can't use the key {}, which \
             shows whether Redis has lost its data: {}",
            self.key,
            error.without_key()
        )
    }
}
