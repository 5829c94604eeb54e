//! Waits until a replica that a failover would prefer has a write, such as a call's mark.
//!
//! The supervisor's task sends all requests that have arrived as one batch, in one round trip:
//!
//! ```text
//! ZSCORE for each mark ──► one write ──► WAIT n ──► CLUSTER SLOTS ──► INFO replication
//! ```
//!
//! 1. `ZSCORE` proves that this server has the mark, whichever server has granted the lock.
//! 2. `WAIT` only covers the last write of its own connection. That write follows the marks in the
//!    server's log, so a replica that has it has them too.
//! 3. [`promotion`] gives `n` from what is known after the wait. The wait itself asks for the last
//!    batch's `n`, and a batch that has asked for too few is repeated.
//! 4. No reply counts after its server has stopped being the master.
//! 5. Only this task sends, and callers just await a channel. So a dropped call leaves no further
//!    `WAIT` that would block the next batch.

use std::pin::pin;
use std::time::Duration;

use futures_util::future;
use redis::{Pipeline, RedisError, Value};
use tokio::sync::{mpsc, oneshot};

use super::permissions::{IS_DEAF, WAIT_IS_REFUSED};
use super::promotion;
use super::requests::{Request, Unconfirmed, Written};
#[cfg(feature = "cluster")]
use crate::backend::redis::connect::slot_of;
use crate::backend::redis::connect::{Connection, SideConnection, Source, Supervisor};
use crate::backend::redis::{info, keys, reply, server_error};
use crate::backend::{BackendError, BackendErrorKind};
use crate::os::clock::{self, millis_up};
use crate::os::mutex::lock;

/// How long one batch waits. A replica that lags by more never confirms.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
/// The limit while too few replicas are online. The batch then mostly waits for `n` to change.
const SHORT_WAIT_LIMIT: Duration = Duration::from_millis(250);
const LARGEST_BATCH: usize = 4_096;
/// The pause before a batch is repeated for a reason that only time removes.
const PAUSE: Duration = Duration::from_millis(20);
const TOUCH: &str = include_str!("../scripts/touch.lua");

impl Supervisor {
    /// Waits for one batch. The caller limits the time.
    pub(super) async fn confirm(&self, written: &Written) -> Result<(), Unconfirmed> {
        let (outcome, receiver) = oneshot::channel();
        let written = written.clone();
        // If this fails, it drops the sender.
        drop((self.confirmations.requests).send(Request { written, outcome }));
        receiver.await.unwrap_or(Err(Unconfirmed::OtherMaster))
    }

    /// Waits until the current connection's server has passed the check of durability, and a
    /// failover would keep this mark.
    pub(super) async fn confirm_mark(&self, mark: &Written) -> Result<(), Unconfirmed> {
        let pass = self.durability.pass().ok_or(Unconfirmed::OtherMaster)?;
        if pass.is_alone {
            self.find_mark(mark).await?;
        } else {
            self.confirm(mark).await?;
        }
        if !self.durability.admit(&pass) {
            return Err(Unconfirmed::OtherMaster);
        }
        Ok(())
    }

    /// A server without replicas needs no batch, but invariant 1 still applies.
    async fn find_mark(&self, mark: &Written) -> Result<(), Unconfirmed> {
        let connection = self.current().ok_or(Unconfirmed::OtherMaster)?;
        let command = build_lookup(mark);
        match connection
            .within(WAIT_LIMIT, connection.send(&command))
            .await
        {
            Some(Ok(score)) => check_lookup(mark, &score, connection.address()),
            Some(Err(error)) => Err(explain(connection.address(), error)),
            None => Err(Unconfirmed::OtherMaster),
        }
    }

    /// Sends batches, forever. A new connection fails the current batch.
    pub(crate) async fn send_confirmations(&self) {
        let Some(mut requests) = lock(&self.confirmations.receiver).take() else {
            return future::pending().await;
        };
        let mut state = self.subscribe();
        loop {
            let sending = async {
                match self.current() {
                    Some(connection) => Batches::new(self, &connection).run(&mut requests).await,
                    None => future::pending().await,
                }
            };
            future::select(pin!(state.changed()), pin!(sending)).await;
        }
    }
}

/// The batches for the server of one connection.
struct Batches<'a> {
    supervisor: &'a Supervisor,
    connection: &'a Connection,
    side: SideConnection,
    /// How many replicas the last batch has needed, and how many have confirmed it.
    needed: usize,
    have: usize,
    online: usize,
    /// Whether a replica has ever confirmed a batch that needed one.
    has_confirmed: bool,
    is_paused: bool,
}

impl<'a> Batches<'a> {
    fn new(supervisor: &'a Supervisor, connection: &'a Connection) -> Self {
        Self {
            supervisor,
            connection,
            side: SideConnection::beside(connection),
            needed: 0,
            have: 0,
            online: 0,
            has_confirmed: false,
            is_paused: false,
        }
    }

    async fn run(mut self, requests: &mut mpsc::UnboundedReceiver<Request>) {
        let mut batch = Vec::new();
        loop {
            if batch.is_empty() {
                requests.recv_many(&mut batch, LARGEST_BATCH).await;
            }
            batch.retain(|request| !request.outcome.is_closed());
            match self.send(&mut batch).await {
                Ok(true) => batch.drain(..).for_each(|request| request.answer(Ok(()))),
                Ok(false) => {}
                Err(error) => {
                    self.supervisor.refresh_cluster();
                    for request in batch.drain(..) {
                        request.answer(Err(Unconfirmed::Failed(error.again())));
                    }
                }
            }
        }
    }

    /// Answers the requests that fail alone. Returns whether the others are confirmed, or else need
    /// another batch.
    async fn send(&mut self, batch: &mut Vec<Request>) -> Result<bool, BackendError> {
        let Some(last) = batch.last().map(|request| request.written.clone()) else {
            return Ok(false);
        };
        let address = self.connection.address();
        let mut commands = Pipeline::with_capacity(batch.len() + 4);
        for request in &*batch {
            commands.add_command(build_lookup(&request.written));
        }
        commands.add_command(build_write(&last));
        let asked = self.needed;
        let limit = if asked > self.online {
            SHORT_WAIT_LIMIT
        } else {
            WAIT_LIMIT
        };
        if asked > 0 {
            commands.cmd("WAIT").arg(asked).arg(millis_up(limit));
        }
        // This reply can be large, and only matters while no replica confirms.
        let asks_for_slots = self.supervisor.is_in_cluster() && self.have == 0;
        if asks_for_slots {
            commands.cmd("CLUSTER").arg("SLOTS");
        }
        commands.cmd("INFO").arg("replication");

        let replies = self.side.send(&commands, limit).await?;
        let mut replies = replies.ok_or_else(|| closed(address))?.into_iter();
        let mut next = || replies.next().unwrap_or(Value::Nil);
        // Invariant 1.
        let mut has_last = false;
        for request in std::mem::take(batch) {
            let found = check_lookup(&request.written, &next(), address);
            has_last = found.is_ok();
            match found {
                Ok(()) => batch.push(request),
                Err(unconfirmed) => {
                    self.supervisor.refresh_cluster();
                    request.answer(Err(unconfirmed));
                }
            }
        }
        // Invariant 2.
        match next().extract_error() {
            Ok(Value::Int(1) | Value::Okay) => {}
            Err(error) if has_last && !server_error::is_elsewhere(&error) => {
                return Err(server_error::failed(address, error));
            }
            // The last request's key has gone, so the others need another write. If that has just
            // happened, the next lookup says why.
            Ok(_) | Err(_) => {
                if has_last && let Some(request) = batch.pop() {
                    request.answer(Err(Unconfirmed::OtherMaster));
                }
                return Ok(false);
            }
        }
        self.have = if asked > 0 {
            read_wait(next(), address)?
        } else {
            0
        };
        let slots = asks_for_slots.then(&mut next);
        let info = next().extract_error();
        let info = info.map_err(|error| server_error::failed(address, error))?;
        let info = redis::from_redis_value::<String>(info).unwrap_or_default();

        // Invariant 4.
        let is_replica = info::field(&info, "role").is_some_and(|role| role != "master");
        if is_replica || self.connection.is_retired() {
            return Err(server_error::replica(address));
        }
        // Invariant 3.
        let Some(needed) = self.count_needed(&info, slots.as_ref(), &last.record) else {
            clock::sleep(PAUSE).await;
            return Ok(false);
        };
        self.needed = needed;
        self.online = promotion::count_online(&info);
        // An old master's remaining replica confirms marks until it follows the new one.
        if needed > 0 && self.supervisor.misses_failovers() {
            let message = format!("Redis at {address}: {IS_DEAF}");
            return Err(BackendError::new(BackendErrorKind::Permission, message));
        }
        self.conclude(asked)
    }

    /// `None` until the sentinels have named this master.
    #[cfg_attr(
        not(all(feature = "cluster", feature = "sentinel")),
        expect(unused_variables, reason = "only some topologies need them")
    )]
    fn count_needed(&self, info: &str, slots: Option<&Value>, record: &str) -> Option<usize> {
        let has_confirmed = self.has_confirmed;
        match &self.supervisor.source {
            #[cfg(feature = "cluster")]
            Source::Server(_) if self.supervisor.is_in_cluster() => Some(
                promotion::count_needed_in_cluster(info, slots, slot_of(record)),
            ),
            Source::Server(_) => Some(promotion::count_needed_by_url(info)),
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => {
                (sentinels.replicas).count_needed(self.connection.address(), info, has_confirmed)
            }
        }
    }

    fn conclude(&mut self, asked: usize) -> Result<bool, BackendError> {
        let Self { have, needed, .. } = *self;
        if have >= needed {
            self.has_confirmed |= needed > 0;
            self.is_paused = false;
            return Ok(true);
        }
        if asked < needed {
            return Ok(false);
        }
        let mut problem = format!(
            "has its latest writes on only {have} of the {needed} replicas that a failover needs; \
             check INFO replication on each, and keep two replicas, so that one may fail"
        );
        for advice in self.supervisor.list_sentinel_problems() {
            problem = format!("{problem}. Also, {advice}");
        }
        // Queued calls wait without an error, so nothing else would explain the pause.
        if !std::mem::replace(&mut self.is_paused, true) {
            self.supervisor.emit_problem(format!(
                "calls with on_interrupted = \"refuse\" are paused, because the master {problem}"
            ));
        }
        let message = format!("Redis at {} {problem}", self.connection.address());
        Err(BackendError::new(BackendErrorKind::NotReplicated, message))
    }
}

fn build_lookup(written: &Written) -> redis::Cmd {
    let ticket = written.ticket.map(|ticket| ticket.to_string());
    let mut command = redis::cmd("ZSCORE");
    command.arg(keys::marks(&written.record));
    command.arg(ticket.unwrap_or_default());
    command
}

fn check_lookup(written: &Written, score: &Value, address: &str) -> Result<(), Unconfirmed> {
    if let Some(error) = server_error::in_reply(score) {
        return Err(explain(address, error));
    }
    if *score == Value::Nil && written.ticket.is_some() {
        return Err(Unconfirmed::NoMark);
    }
    Ok(())
}

/// Builds a write that no lock notices.
fn build_write(written: &Written) -> redis::Cmd {
    let mut command = redis::Cmd::new();
    if written.ticket.is_some() {
        command.arg("EVAL").arg(TOUCH).arg(1);
        command.arg(keys::marks(&written.record));
    } else {
        let [_, _, _, counter, _] = keys::of(&written.record);
        command.arg("SET").arg(counter).arg(1).arg("PX").arg(1);
    }
    command
}

fn read_wait(reply: Value, address: &str) -> Result<usize, BackendError> {
    match reply.extract_error() {
        Ok(count) => Ok(reply::number(&count).map_or(0, |it| usize::try_from(it).unwrap_or(0))),
        Err(error) if server_error::is_withheld(&error) => {
            let message = format!(
                "Redis at {address}: {WAIT_IS_REFUSED}. Or, if your provider is durable in another \
                 way, set check_durability(false) on the manager's builder"
            );
            Err(BackendError::new(server_error::kind_of(&error), message).with_source(error))
        }
        Err(error) => Err(server_error::failed(address, error)),
    }
}

fn explain(address: &str, error: RedisError) -> Unconfirmed {
    #[cfg(feature = "cluster")]
    if server_error::is_elsewhere(&error) {
        return Unconfirmed::Failed(server_error::slot_is_moving(address, error));
    }
    Unconfirmed::Failed(server_error::failed(address, error))
}

fn closed(address: &str) -> BackendError {
    let message = format!(
        "Redis at {address} closed the connection that waited for its replicas; check that it is \
         running, and that any proxy passes WAIT on"
    );
    BackendError::new(BackendErrorKind::Unreachable, message)
}
