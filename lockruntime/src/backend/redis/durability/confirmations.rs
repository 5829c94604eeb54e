//! Waits until the replicas have a write, such as a call's mark.
//!
//! The supervisor's task sends all requests that have arrived as one batch, in one round trip:
//!
//! ```text
//! GET the declaration ──► ZSCORE for each mark ──► one write ──► WAIT n ──► CLUSTER SLOTS ──► INFO replication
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
//! 6. After an idle time, the last `n` may include a replica that has since died. So the first wait
//!    is short, and is repeated in full if its `n` still holds.
//! 7. A replica that drops out may be on the other side of a partition, or just promoted. So while
//!    a sentinel could promote one that hasn't confirmed, only what the sentinels have said since
//!    then counts.

use std::pin::pin;
use std::time::Duration;

use futures_util::future;
use redis::{Pipeline, RedisError, Value};
use tokio::sync::{mpsc, oneshot};

use super::laggard::{EXCUSED_FOR, Laggard};
use super::permissions::{IS_DEAF, WAIT_IS_REFUSED};
use super::promotion;
use super::requests::{Request, Unconfirmed, Written};
#[cfg(feature = "cluster")]
use crate::backend::redis::connect::slot_of;
use crate::backend::redis::connect::{Connection, SideConnection, Source, Supervisor};
use crate::backend::redis::{info, keys, reply, server_error};
use crate::backend::{BackendError, BackendErrorKind};
use crate::os::clock::{self, Moment, millis_up};
use crate::os::mutex::lock;

/// How long one batch waits. A replica that lags by more never confirms.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
/// The limit while `n` is likely to change: after an idle time, or with too few replicas online.
const SHORT_WAIT_LIMIT: Duration = Duration::from_millis(250);
/// After this time without a batch, nothing that the last one has learned is relied on.
const IDLE_AFTER: Duration = Duration::from_secs(1);
const LARGEST_BATCH: usize = 4_096;
/// The pause before a batch is repeated for a reason that only time removes.
const PAUSE: Duration = Duration::from_millis(20);
const TOUCH: &str = include_str!("../scripts/touch.lua");
const BARRIER: &str = include_str!("../scripts/barrier.lua");

const BY_URL: &str = "Check INFO replication on the master and on each replica, and repair or stop \
    one that lags or hangs";
const IN_CLUSTER: &str = "A replica counts until the cluster marks it as failed, so check INFO \
    replication on each, and repair or stop one that lags or has no link. If CLUSTER NODES lists one \
    that has gone for good, run CLUSTER FORGET on each node";

impl Supervisor {
    /// Waits for one batch. The caller limits the time.
    pub(super) async fn confirm(&self, written: &Written) -> Result<(), Unconfirmed> {
        let (outcome, receiver) = oneshot::channel();
        let written = written.clone();
        // If this fails, it drops the sender.
        drop((self.confirmations.requests).send(Request { written, outcome }));
        receiver.await.unwrap_or(Err(Unconfirmed::OtherMaster))
    }

    /// Waits until the current connection's server has passed the check of durability, is declared,
    /// and a failover would keep this mark.
    pub(super) async fn confirm_mark(&self, mark: &Written) -> Result<(), Unconfirmed> {
        let pass = self.durability.pass().ok_or(Unconfirmed::OtherMaster)?;
        if pass.is_alone {
            self.find_mark(mark).await?;
        } else {
            self.confirm(mark).await?;
        }
        if pass.connection.was_replaced() {
            return Err(Unconfirmed::OtherMaster);
        }
        Ok(())
    }

    /// A server without replicas needs no batch, but invariant 1 still applies.
    async fn find_mark(&self, mark: &Written) -> Result<(), Unconfirmed> {
        let connection = self.current().ok_or(Unconfirmed::OtherMaster)?;
        let command = build_lookup(mark);
        let lookup = connection.within(WAIT_LIMIT, connection.send(&command));
        let declared = self.durability.require_declaration(&connection);
        let (score, declared) = future::join(lookup, declared).await;
        declared.map_err(Unconfirmed::Failed)?;
        match score {
            Some(Ok(score)) => check_lookup(mark, &score, connection.address()),
            Some(Err(error)) => Err(explain(connection.address(), error)),
            None => Err(Unconfirmed::OtherMaster),
        }
    }

    /// Says what to check while this master's writes stay unconfirmed.
    pub(super) fn explain_pause(&self) -> String {
        let mut advice = match &self.source {
            Source::Server(_) if self.is_in_cluster() => IN_CLUSTER.to_owned(),
            Source::Server(_) => BY_URL.to_owned(),
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => match self.current() {
                Some(connection) => sentinels.replicas.explain(connection.address()),
                None => "There is no connection to the master".to_owned(),
            },
        };
        for problem in self.list_sentinel_problems() {
            advice = format!("{advice}. Also, {problem}");
        }
        advice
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
    /// How many replicas the last reply to `CLUSTER SLOTS` has listed.
    listed: usize,
    laggard: Laggard,
    /// When the last batch got its reply.
    replied_at: Option<Moment>,
    /// When a replica may last have dropped out (invariant 7).
    dropped_at: Moment,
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
            listed: 0,
            laggard: Laggard::default(),
            replied_at: None,
            dropped_at: Moment::ZERO,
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
        let mut commands = Pipeline::with_capacity(batch.len() + 5);
        // Only payments need the declaration, because `lockctl` also writes to an undeclared server.
        let has_payment = batch.iter().any(Request::is_payment);
        let declaration = match self.supervisor.durability.declaration.get() {
            Some(declaration) if has_payment => Some(declaration),
            Some(_) | None => None,
        };
        if let Some(declaration) = declaration {
            commands.add_command(declaration.build_read());
        }
        for request in &*batch {
            commands.add_command(build_lookup(&request.written));
        }
        commands.add_command(build_write(&last));
        let asked = self.needed;
        // Invariant 6.
        let was_idle = self
            .replied_at
            .is_none_or(|at| clock::now().since(at) > IDLE_AFTER);
        let limit = if was_idle || asked > self.online {
            SHORT_WAIT_LIMIT
        } else {
            WAIT_LIMIT
        };
        if asked > 0 {
            commands.cmd("WAIT").arg(asked).arg(millis_up(limit));
        }
        // This reply can be large, so a busy master is spared while just its listed replicas confirm.
        let is_steady = !was_idle && self.have > 0 && self.have == self.listed;
        let asks_for_slots = self.supervisor.is_in_cluster() && !is_steady;
        if asks_for_slots {
            commands.cmd("CLUSTER").arg("SLOTS");
        }
        commands.cmd("INFO").arg("replication");

        let asked_at = clock::now();
        let replies = self.side.send(&commands, limit).await?;
        let mut replies = replies.ok_or_else(|| closed(address))?.into_iter();
        let mut next = || replies.next().unwrap_or(Value::Nil);
        let declared = declaration.map_or(Ok(()), |declaration| {
            declaration.require(declaration.record(self.connection, asked_at, Ok(next())))
        });
        // Invariant 1.
        let mut has_last = false;
        for request in std::mem::take(batch) {
            let score = next();
            let found = match &declared {
                Err(error) if request.is_payment() => Err(Unconfirmed::Failed(error.again())),
                Ok(()) | Err(_) => check_lookup(&request.written, &score, address),
            };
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
            Ok(Value::Int(1)) => {}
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
        #[cfg(feature = "cluster")]
        if asks_for_slots {
            self.listed = promotion::count_listed(&next(), slot_of(&last.record));
        }
        let info = next().extract_error();
        let info = info.map_err(|error| server_error::failed(address, error))?;
        let info = redis::from_redis_value::<String>(info).unwrap_or_default();

        // Invariant 4.
        let is_replica = info::field(&info, "role").is_some_and(|role| role != "master");
        if is_replica || self.connection.is_retired() {
            return Err(server_error::replica(address));
        }
        let now = clock::now();
        self.replied_at = Some(now);
        if was_idle {
            self.dropped_at = now;
        }
        // Invariant 3.
        let Some(minimum) = self.count_minimum(&info) else {
            // Each failover comes here for a moment, which is no reason for a warning.
            if !self.refresh_sentinels() && now.since(self.dropped_at) > WAIT_LIMIT {
                return Err(self.report_pause("can't be relied on at the moment"));
            }
            clock::sleep(PAUSE).await;
            return Ok(false);
        };
        self.update_needed(&info, minimum, limit == WAIT_LIMIT, now);
        // An old master's remaining replica confirms marks until it follows the new one.
        if self.needed > 0 && self.supervisor.misses_failovers() {
            let message = format!("Redis at {address}: {IS_DEAF}");
            return Err(BackendError::new(BackendErrorKind::Permission, message));
        }
        let Self { have, needed, .. } = *self;
        // Invariant 7.
        if needed < self.count_candidates() && self.refresh_sentinels() {
            clock::sleep(PAUSE).await;
            return Ok(false);
        }
        if have >= needed {
            self.is_paused = false;
            return Ok(true);
        }
        if asked < needed || was_idle {
            return Ok(false);
        }
        Err(self.report_pause(&format!(
            "has its latest writes on only {have} of the {needed} replicas that a failover needs"
        )))
    }

    /// `None` unless the sentinels name this master.
    fn count_minimum(&self, info: &str) -> Option<usize> {
        match &self.supervisor.source {
            #[cfg(feature = "cluster")]
            Source::Server(_) if self.supervisor.is_in_cluster() => {
                Some(promotion::count_minimum_in_cluster(info, self.listed))
            }
            Source::Server(_) => Some(promotion::count_minimum_by_url(info)),
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => sentinels
                .replicas
                .count_minimum(self.connection.address(), info),
        }
    }

    /// Applies rule 1 of [`promotion`], after a wait that has asked for `self.needed`.
    fn update_needed(&mut self, info: &str, minimum: usize, was_whole_wait: bool, now: Moment) {
        let have = self.have;
        let in_sync = promotion::count_in_sync(info);
        self.laggard.record_confirmations(have);
        let has_missed = was_whole_wait && self.needed >= in_sync && have < in_sync;
        if has_missed && have >= minimum && self.laggard.record_miss(in_sync, now) {
            self.supervisor.emit_problem(format!(
                "only {have} of the master's {in_sync} replicas confirm a write within \
                 {WAIT_LIMIT:?}, so calls with on_interrupted = \"refuse\" leave the slow ones behind, \
                 and pause every {EXCUSED_FOR:?} to try them again. A retry can pay again if a slow \
                 one is promoted; compare the offsets in INFO replication"
            ));
        }
        let needed = if self.laggard.is_excused(now) {
            minimum
        } else {
            minimum.max(in_sync)
        };
        if needed < self.needed {
            self.dropped_at = now;
        }
        self.needed = needed;
        self.online = promotion::count_online(info);
    }

    /// How many replicas the sentinels could promote.
    fn count_candidates(&self) -> usize {
        match &self.supervisor.source {
            Source::Server(_) => 0,
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => sentinels.replicas.count_candidates(),
        }
    }

    /// Asks the sentinels again if their answers predate `dropped_at`. Returns whether they do.
    fn refresh_sentinels(&self) -> bool {
        match &self.supervisor.source {
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) if sentinels.replicas.asked_at() < self.dropped_at => {
                sentinels.check_soon();
                true
            }
            _ => false,
        }
    }

    fn report_pause(&mut self, problem: &str) -> BackendError {
        let problem = format!("{problem}. {}", self.supervisor.explain_pause());
        // Queued calls wait without an error, so nothing else would explain the pause.
        if !std::mem::replace(&mut self.is_paused, true) {
            self.supervisor.emit_problem(format!(
                "calls with on_interrupted = \"refuse\" are paused, because the master {problem}"
            ));
        }
        let message = format!("Redis at {} {problem}", self.connection.address());
        BackendError::new(BackendErrorKind::NotReplicated, message)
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
        command.arg("EVAL").arg(BARRIER).arg(1).arg(counter);
    }
    command
}

fn read_wait(reply: Value, address: &str) -> Result<usize, BackendError> {
    match reply.extract_error() {
        Ok(count) => Ok(reply::number(&count).map_or(0, |it| usize::try_from(it).unwrap_or(0))),
        Err(error) if server_error::is_withheld(&error) => {
            let message = format!(
                "Redis at {address}: {WAIT_IS_REFUSED}. Or, if your provider is durable in another \
                 way, set durability(Durability::Provider) on the manager's builder"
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
