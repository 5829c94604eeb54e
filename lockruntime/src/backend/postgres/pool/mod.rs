//! The connections for requests. Each takes the next batch from the queue when it is free, and reconnects when it breaks.
//!
//! The pool is *up* while it has a connection. While it is down, only the first connection tries to connect, and requests get its error.

mod freeze;
mod pending;
mod session;
mod silence;
mod stuck;

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Notify, watch};

use super::connect::{Connector, Purpose};
use super::connection::Connection;
use super::failure::{self, Failure};
use super::grants::Grants;
use super::queue::{Kind, Queue};
use super::server_clock::ServerClock;
use super::value::{Id, Row, Value, odd};
use crate::backend::Notifier;
use crate::backend::patience::MinWait;
use crate::error::{BackendError, BackendErrorKind};
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::schema::uncached;
use crate::timing::transfer_time;
use crate::token::ProcessId;
use freeze::watch_for_freeze;
use pending::Pending;
pub(super) use pending::Wait;
use session::Session;
use silence::SparePause;
use stuck::Trouble;

/// An idle connection is checked this often. That also keeps firewalls from forgetting it.
pub(super) const IDLE_CHECKS: Duration = Duration::from_secs(20);
/// How long the requests of operators may take.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(5);
/// A request shortens the pause before the next attempt to connect to this. It is longer than on
/// Redis, because each refused login costs the server a process.
const PAUSE_UNDER_DEMAND: Duration = Duration::from_millis(200);
const CLOCK: &str = "SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint AS now";

pub(super) struct Pool {
    connector: Connector,
    /// Without the one that is reserved for renewals and heartbeats.
    size: usize,
    min_wait: MinWait,
    queue: Mutex<Queue>,
    /// Wakes the idle connections.
    work: Notify,
    /// A request has found the pool down.
    demand: Notify,
    /// The server has never rejected the name of a prepared statement.
    names_work: AtomicBool,
    state: watch::Sender<State>,
    clock: Mutex<ServerClock>,
    /// Held while a spare connection is being opened.
    spare: tokio::sync::Mutex<SparePause>,
    pub(super) grants: Grants,
}

#[derive(Default)]
struct State {
    open: usize,
    /// Why the last attempt to connect failed, and since when attempts fail, while the pool is down.
    outage: Option<(BackendError, Moment)>,
    /// Since when the server is reported as unreachable, although connections are open.
    silent_since: Option<Moment>,
    /// How many connections have been silent for long.
    stuck: usize,
    /// Why the latest silent connection couldn't be replaced.
    trouble: Option<Trouble>,
    /// How many connections were lost so far, and how many of those the manager knows of.
    losses: u64,
    reported_losses: Option<u64>,
    last_loss: Moment,
}

impl Pool {
    pub(super) fn new(connector: Connector, size: usize, min_wait: MinWait) -> Self {
        Self {
            connector,
            size,
            min_wait,
            queue: Mutex::default(),
            work: Notify::new(),
            demand: Notify::new(),
            names_work: AtomicBool::new(true),
            state: watch::Sender::default(),
            clock: Mutex::default(),
            spare: tokio::sync::Mutex::default(),
            grants: Grants::default(),
        }
    }

    pub(super) fn connector(&self) -> &Connector {
        &self.connector
    }

    pub(super) fn error(&self, kind: BackendErrorKind, message: &str) -> BackendError {
        failure::at(self.connector.name(), kind, message)
    }

    async fn until(&self, condition: impl FnMut(&State) -> bool) {
        // can't fail while the sender is borrowed
        drop(self.state.subscribe().wait_for(condition).await);
    }

    pub(super) async fn up(&self) {
        self.until(|state| state.open > 0).await;
    }

    /// Completes when the next connection is lost.
    pub(super) fn next_loss(&self) -> impl Future<Output = ()> {
        let before = self.state.borrow().losses;
        self.until(move |state| state.losses > before)
    }

    /// Waits until there is a connection, or an attempt to connect has failed.
    pub(super) async fn ready(&self) -> Result<(), BackendError> {
        if self.state.borrow().open == 0 {
            self.demand.notify_one();
            self.until(|state| state.open > 0 || state.outage.is_some())
                .await;
        }
        let state = self.state.borrow();
        (state.outage.as_ref()).map_or(Ok(()), |(error, _)| Err(error.again()))
    }

    /// Like [`ready`](Self::ready), but blames a slow lookup just before `limit` ends. The call would
    /// otherwise give up before the first attempt to connect does, and never learn the cause.
    pub(super) async fn ready_within(&self, limit: Duration) -> Result<(), BackendError> {
        if self.state.borrow().open == 0
            && clock::within(limit * 9 / 10, self.ready()).await.is_none()
            && let Some(error) = self.connector.find_slow_lookup()
        {
            return Err(error);
        }
        self.ready().await
    }

    /// What the server's clock shows at least after this time, in microseconds. Known once the pool was [`ready`](Self::ready).
    pub(super) fn server_time_after(&self, time: Duration) -> u64 {
        lock(&self.clock).at(clock::now() + time)
    }

    /// Queues a request for a batch. `values` are its function's arguments after the id.
    pub(super) async fn start(
        &self,
        kind: Kind,
        id: Id,
        mut values: Vec<Value>,
        wait: Wait,
    ) -> Result<Pending<'_>, Failure> {
        self.ready().await.map_err(Failure::unexecuted)?;
        // The caller should learn why, instead of timing out in the queue.
        if let Some(error) = self.why_all_are_stuck().filter(|_| !kind.is_upkeep()) {
            return Err(Failure::unexecuted(error));
        }
        values.insert(0, Value::bytes(id));
        Ok(Pending::new(self, kind, id, values, wait))
    }

    /// Sends a request as part of a batch, and returns its row.
    pub(super) async fn request(
        &self,
        kind: Kind,
        id: Id,
        values: Vec<Value>,
        wait: Wait,
    ) -> Result<Row, Failure> {
        self.start(kind, id, values, wait).await?.row().await
    }

    pub(super) fn key_is_busy(&self) -> BackendError {
        let message = "timed out waiting for another request for this key to commit";
        self.error(BackendErrorKind::Timeout, message)
    }

    /// Runs a statement of its own, whose reply has about this many bytes.
    pub(super) async fn fetch(
        &self,
        sql: &'static str,
        values: Vec<Value>,
        bytes: u64,
    ) -> Result<Vec<Row>, BackendError> {
        uncached::check(sql);
        self.ready().await?;
        let wait = Wait::new(OPERATOR_TIMEOUT + transfer_time(bytes));
        let mut pending = Pending::new(self, Kind::Single(sql), Id::default(), values, wait);
        Ok(pending.rows().await?)
    }

    /// Runs a statement that looks at the standbys.
    pub(super) async fn look(&self, sql: &'static str) -> Result<Vec<Row>, BackendError> {
        self.ready().await?;
        let wait = Wait::new(OPERATOR_TIMEOUT);
        let mut pending = Pending::new(self, Kind::Look(sql), Id::default(), Vec::new(), wait);
        Ok(pending.rows().await?)
    }

    /// Runs a statement of its own that returns one row.
    pub(super) async fn row(
        &self,
        sql: &'static str,
        values: Vec<Value>,
    ) -> Result<Row, BackendError> {
        let row = self.fetch(sql, values, 0).await?.pop();
        row.ok_or_else(|| odd("row"))
    }

    /// Keeps all connections, forever. The first free one takes a request, so the last is only used when the others are busy.
    pub(super) async fn run(&self, notifier: &Notifier) {
        join_all((0..=self.size).map(|place| self.keep(place, notifier))).await;
    }

    async fn keep(&self, place: usize, notifier: &Notifier) {
        // the server shows this comment while it works on a statement (invariant 7)
        let tag = format!("/* lockruntime {} */", ProcessId::random());
        let longest = Duration::from_secs(if place == 0 { 1 } else { 10 });
        let (mut pauses, mut replaces) = (Backoff::new(Duration::from_millis(10), longest), None);
        let mut has_forgiven = false;
        loop {
            if place > 0 && self.state.borrow().open == 0 {
                self.up().await;
                pauses.reset();
            }
            let began = clock::now();
            let attempt = Box::pin(self.connect(Purpose::Requests { replaces }, notifier));
            let (connected, was_frozen) = watch_for_freeze(attempt).await;
            match connected {
                Ok(connection) => {
                    has_forgiven = false;
                    self.opened(notifier);
                    let mut session = Session::new(self, connection, &tag, notifier);
                    session.serve(place).await;
                    replaces = Some(&*tag);
                    self.lost();
                    if clock::now().since(began) > longest {
                        pauses.reset();
                    }
                }
                // A timeout that ran out during a freeze says nothing about the server. The next
                // failure counts, or a process that is often frozen would never report an outage.
                Err(_) if was_frozen && !has_forgiven => has_forgiven = true,
                Err(error) if place == 0 => self.failed(error, notifier),
                // This attempt began while the pool was up, and so did others. One of them may yet read a reply from before the outage,
                // which would look like its end.
                Err(_) => {}
            }
            let pause = pauses.advance();
            if place == 0 && pause > PAUSE_UNDER_DEMAND {
                clock::sleep(PAUSE_UNDER_DEMAND).await;
                clock::within(pause - PAUSE_UNDER_DEMAND, self.demand.notified()).await;
            } else {
                clock::sleep(pause).await;
            }
        }
    }

    async fn connect(
        &self,
        purpose: Purpose<'_>,
        notifier: &Notifier,
    ) -> Result<Connection, BackendError> {
        let mut connection = self.connector.connect(purpose).await?;
        let sent = clock::now();
        let row = connection.row(CLOCK, &[], OPERATOR_TIMEOUT).await?;
        self.replied(row.number("now")?, sent, Some(notifier));
        Ok(connection)
    }

    /// With a notifier, the time counts as a round trip.
    fn replied(&self, server: u64, sent: Moment, notifier: Option<&Notifier>) {
        let (mut clock, now) = (lock(&self.clock), clock::now());
        clock.saw(server, sent, now);
        if let Some(notifier) = notifier
            && clock.starts_sample(sent, now)
            && let Some(time) = clock.took(now.since(sent))
        {
            notifier.round_trip(time);
        }
    }

    fn opened(&self, notifier: &Notifier) {
        let (mut outage, mut known, mut losses) = (None, None, 0);
        self.state.send_modify(|state| {
            state.open += 1;
            let since = state.outage.take().map(|(_, since)| since);
            let since = since.or(state.silent_since.take());
            outage = since.map(|since| clock::now().since(since));
            (known, losses) = (state.reported_losses.replace(state.losses), state.losses);
        });
        if outage.is_some() || known.is_none() {
            notifier.reachable(self.connector.name(), outage);
        }
        if known.is_some_and(|known| known < losses) {
            notifier.reconnected();
        }
        self.work.notify_waiters();
    }

    fn lost(&self) {
        self.state.send_modify(|state| {
            state.open -= 1;
            state.losses += 1;
            state.last_loss = clock::now();
        });
        self.work.notify_waiters();
    }

    fn failed(&self, error: BackendError, notifier: &Notifier) {
        if self.state.borrow().open > 0 {
            return;
        }
        let since = self.state.borrow().outage.as_ref().map(|(_, since)| *since);
        let since = since.or(self.state.borrow().silent_since);
        if since.is_none() {
            notifier.unreachable(self.connector.name(), &error);
        }
        let outage = (error, since.unwrap_or_else(clock::now));
        self.state.send_modify(|state| state.outage = Some(outage));
    }
}
