//! One live connection, and what is known about the server at its other end. Its states are those of its [`Liveness`].

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

#[cfg(feature = "cluster")]
use redis::Pipeline;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, ErrorKind, RedisError, Value};
use tokio::sync::Notify;

use super::endpoint::Endpoint;
use super::liveness::Liveness;
use super::server_clock::ServerClock;
use super::silence::Silence;
use super::slowdown::{Slowdown, nanos};
use super::strict_proxy::StrictProxy;
use super::transport::Transport;
use crate::backend::patience::{MinWait, SHORT_SILENCE_LIMIT};
use crate::backend::redis::direct::group::{Member, Outcome};
use crate::backend::redis::durability::wait_connection::WaitConnection;
use crate::backend::redis::server_error;
use crate::error::{BackendError, BackendErrorKind};
use crate::health::Finding;
use crate::os::clock::{self, Moment};
use crate::timing::SLOW_ROUND_TRIP;

/// How often a caller looks whether the connection for `WAIT` is stuck.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A server's address, and the connection to it.
pub(super) type Addressed = (Arc<str>, Result<Arc<Connection>, BackendError>);

/// A connection with its subscription. All requests share it, in order.
pub(crate) struct Connection {
    address: Arc<str>,
    pub(crate) opened: Moment,
    transport: Transport,
    /// A second connection for `WAIT`, which blocks every request behind it.
    wait_connection: Option<WaitConnection>,
    wait_silence: Silence,
    /// Leads to the same server, for a `SideConnection`. `None` on the connection of a runtime.
    pub(super) endpoint: Option<Box<Endpoint>>,
    pub(crate) liveness: Arc<Liveness>,
    /// Notified when a request is late, so that `upkeep` checks the connection.
    check_requested: Notify,
    /// When the latest check was sent, and when one was last answered, in nanoseconds.
    pub(super) check_sent: AtomicU64,
    pub(super) check_answered: AtomicU64,
    pub(crate) clock: ServerClock,
    /// The shortest round trip since the network last became slower, in nanoseconds.
    round_trip: AtomicU64,
    pub(super) slowdown: Slowdown,
    /// Notified when the network has become slower, or much faster.
    round_trip_changed: Notify,
    /// One bit for each script whose text was sent on this connection.
    scripts: AtomicU64,
    /// Whether handoff messages arrive. If not, waiters depend on heartbeats.
    subscribed: Arc<AtomicBool>,
    /// Notified when the server refuses a write, on this connection or a sibling.
    refused: Arc<Notify>,
    pub(crate) proxy: StrictProxy,
    pub(crate) min_wait: MinWait,
    /// Whether a new connection may get other credentials.
    pub(super) has_supplier: bool,
    /// Whether scripts may use keys that a request doesn't name. Only known for the connection of a runtime.
    pub(crate) takes_few_keys: bool,
    /// What was found while connecting.
    pub(crate) findings: Vec<Finding>,
    /// For a node of a quorum: the server's `run_id`, and when it started if it may have forgotten locks then, by its clock in milliseconds.
    /// Otherwise empty and 0.
    pub(crate) run: (String, u64),
}

impl Connection {
    pub(super) fn new(
        address: Arc<str>,
        transport: Transport,
        wait_connection: Option<MultiplexedConnection>,
        liveness: Arc<Liveness>,
        subscribed: Arc<AtomicBool>,
        round_trip: Duration,
        findings: Vec<Finding>,
    ) -> Self {
        liveness.silence.end();
        Self {
            address,
            opened: clock::now(),
            transport,
            wait_connection: wait_connection.map(WaitConnection::new),
            wait_silence: Silence::default(),
            endpoint: None,
            liveness,
            check_requested: Notify::new(),
            check_sent: AtomicU64::new(0),
            check_answered: AtomicU64::new(0),
            clock: ServerClock::default(),
            round_trip: AtomicU64::new(nanos(round_trip)),
            slowdown: Slowdown::default(),
            round_trip_changed: Notify::new(),
            scripts: AtomicU64::new(0),
            subscribed,
            refused: Arc::default(),
            proxy: StrictProxy::new(None),
            min_wait: MinWait::default(),
            has_supplier: false,
            takes_few_keys: false,
            findings,
            run: (String::new(), 0),
        }
    }

    /// Whether to send a script's text instead of its hash, because the server may not know it yet. True once per script.
    pub(crate) fn needs_script_text(&self, script: u64) -> bool {
        self.scripts.load(Ordering::Relaxed) & script == 0
            && self.scripts.fetch_or(script, Ordering::Relaxed) & script == 0
    }

    /// Wraps another connection to the same server, which one runtime uses alone.
    pub(crate) fn open_sibling(&self, transport: Transport, liveness: Arc<Liveness>) -> Self {
        let mut sibling = Self::new(
            Arc::clone(&self.address),
            transport,
            None,
            liveness,
            Arc::clone(&self.subscribed),
            self.round_trip(),
            Vec::new(),
        );
        sibling.refused = Arc::clone(&self.refused);
        sibling.has_supplier = self.has_supplier;
        sibling.clock.set_like(&self.clock);
        sibling
    }

    /// Whether the connection is suspect or closed.
    pub(crate) fn is_broken(&self) -> bool {
        self.liveness.is_unusable()
    }

    /// Whether nothing can be sent any more.
    pub(super) fn is_closed(&self) -> bool {
        self.liveness.is_closed()
    }

    /// The error for a reply that doesn't fit its request. Usually a proxy has lost a message, and each request gets the reply to the next
    /// one. So the connection is replaced, and its requests count as unanswered: they may have been executed, and can be repeated.
    #[cold]
    pub(crate) fn unreadable_reply(&self) -> BackendError {
        self.liveness.out_of_step.store(true, Ordering::Relaxed);
        self.liveness.retire();
        let message = format!(
            "Redis at {} sent a reply that doesn't match the request, so the connection is being \
             replaced; check any proxy in front of it",
            self.address
        );
        BackendError::new(BackendErrorKind::Timeout, message)
    }

    /// Whether so many requests have had no reply for so long that no further one may be sent.
    pub(crate) fn has_backlog(&self) -> bool {
        self.liveness.silence.has_backlog()
    }

    pub(super) fn request_check(&self) {
        self.check_requested.notify_one();
    }

    /// Completes when a check is due, and notes it as sent.
    pub(super) async fn next_check(&self) -> Moment {
        self.check_requested.notified().await;
        let now = clock::now();
        self.check_sent.store(now.as_nanos(), Ordering::Relaxed);
        now
    }

    /// Completes after the server has refused a write because of its own state.
    pub(super) async fn write_refused(&self) {
        self.refused.notified().await;
    }

    /// Whether commands other than scripts would close the connection. `None` if that couldn't be found out.
    pub(crate) async fn has_strict_proxy(&self) -> Option<bool> {
        self.proxy.find().await
    }

    /// Like [`has_strict_proxy`](Self::has_strict_proxy), but never relies on an earlier `true`.
    pub(crate) async fn confirm_strict_proxy(&self) -> Option<bool> {
        self.proxy.confirm().await
    }

    /// Ends a runtime's connection on which a request was given up, unless others get replies.
    pub(crate) fn timed_out(&self) {
        if self.liveness.silence.lasts(SHORT_SILENCE_LIMIT) {
            self.liveness.suspect();
        }
    }

    pub(crate) fn last_reply(&self) -> Moment {
        self.liveness.silence.last_reply()
    }

    /// `host:port` of the server.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) async fn send(&self, command: &Cmd) -> Result<Value, RedisError> {
        let sent = self.is_slow().then(clock::now);
        let reply = match &self.transport {
            Transport::Multiplexed(inner) => inner.clone().send_packed_command(command).await,
            Transport::Plain(inner) => inner.send(command).await,
        };
        let reply = self.check(reply.and_then(Value::extract_error));
        // an error may come from a proxy on the way
        if let (Some(sent), Ok(_)) = (sent, &reply) {
            self.add_reply(clock::now().since(sent));
        }
        reply
    }

    /// Whether so many callers wait that the next request should [`join`](Self::join) a group.
    pub(crate) fn is_crowded(&self) -> bool {
        self.takes_few_keys
            && matches!(&self.transport, Transport::Plain(inner) if inner.is_crowded())
    }

    /// Sends a request in a group. The future doesn't borrow the request.
    pub(crate) fn join<'a>(
        &'a self,
        member: &Member<'_>,
    ) -> impl Future<Output = Outcome> + use<'a> {
        let joined = match &self.transport {
            Transport::Plain(inner) => Some(inner.join(member)),
            Transport::Multiplexed(_) => None,
        };
        async move {
            let Some(joined) = joined else {
                return Outcome::Again;
            };
            let outcome = joined.await;
            let reply = match &outcome {
                Outcome::Failed(error) => Err(error.clone()),
                Outcome::Usual(_) | Outcome::Own(_) | Outcome::Again | Outcome::Unreadable => {
                    Ok(Value::Nil)
                }
            };
            self.check(reply).map_or_else(Outcome::Failed, |_| outcome)
        }
    }

    /// Sends a command for a key that the cluster is moving to this server.
    #[cfg(feature = "cluster")]
    pub(crate) async fn send_asking(&self, command: &Cmd) -> Result<Value, RedisError> {
        let Transport::Multiplexed(inner) = &self.transport else {
            return Err((
                ErrorKind::Client,
                "plain connections don't lead to clusters",
            )
                .into());
        };
        // in one pipeline, because ASKING counts for the next command only
        let mut both = Pipeline::new();
        both.cmd("ASKING").add_command(command.clone());
        let replies = inner.clone().send_packed_commands(&both, 1, 1).await;
        self.check(replies.and_then(|replies| {
            let last = replies.into_iter().next_back().unwrap_or(Value::Nil);
            last.extract_error()
        }))
    }

    /// Sends `commands`, then waits until `replicas` replicas have everything that was written before.
    ///
    /// Returns the replies, and how many replicas have it. `None` if the server isn't a master, doesn't reply, or if there is no
    /// connection for `WAIT`. If the server itself is slow, its reply is awaited until `reply_by`.
    pub(crate) async fn replicated(
        &self,
        commands: &[Cmd],
        replicas: usize,
        limit: Duration,
        reply_by: Moment,
    ) -> Option<(Vec<Value>, u64)> {
        let wait_connection = self.wait_connection.as_ref()?;
        let sent = clock::now();
        let mut confirmed = pin!(wait_connection.confirm(commands, replicas, limit));
        let mut pause = limit * 2;
        loop {
            match clock::within(pause, &mut confirmed).await {
                Some(Ok(confirmed)) => {
                    self.wait_silence.end();
                    return confirmed.filter(|_| !self.is_retired());
                }
                // whatever ended this connection may have ended the other one too
                Some(Err(_)) => break,
                None => {}
            }
            // An earlier caller may have waited already.
            let since = self.wait_silence.unanswered_since(sent);
            if self.overtakes(since) {
                break;
            }
            let is_over = pause == POLL_INTERVAL && clock::now() >= reply_by;
            if is_over || self.was_replaced() || self.is_retired() {
                return None;
            }
            pause = POLL_INTERVAL;
        }
        self.liveness.suspect();
        None
    }

    /// Marks the connection as one to a server that is no longer the master.
    pub(crate) fn retire(&self) {
        self.liveness.retire();
    }

    /// Whether another server has become the master.
    pub(crate) fn is_retired(&self) -> bool {
        self.liveness.is_retired()
    }

    /// Rejects replies of a retired connection: a master that was frozen during a failover still believes that it is the master.
    fn check(&self, reply: Result<Value, RedisError>) -> Result<Value, RedisError> {
        if reply.is_err() || self.is_retired() {
            return self.check_closely(reply);
        }
        self.liveness.silence.end();
        reply
    }

    #[cold]
    fn check_closely(&self, reply: Result<Value, RedisError>) -> Result<Value, RedisError> {
        let void = |why| Err((ErrorKind::Io, why).into());
        match &reply {
            _ if self.liveness.out_of_step.load(Ordering::Relaxed) => {
                return void("the server's replies were out of sync with the requests");
            }
            Ok(_) => return void("the server replied after another one had become the master"),
            Err(error) if error.is_connection_dropped() || error.is_io_error() => {
                self.liveness.close();
            }
            // some services keep the connection open when its token expires
            Err(error) if self.has_supplier && server_error::is_logged_out(error) => {
                self.liveness.retire();
                return void("the credentials had expired");
            }
            Err(error) => {
                self.liveness.silence.end();
                if server_error::message(error).is_some_and(|it| server_error::refuses_writes(&it))
                {
                    self.refused.notify_one();
                }
            }
        }
        reply
    }

    /// Whether handoff messages arrive. If not, waiters depend on heartbeats.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscribed.load(Ordering::Relaxed)
    }

    /// Whether the network takes so long that a thread less saves nothing.
    pub(crate) fn is_far(&self) -> bool {
        self.round_trip() >= SLOW_ROUND_TRIP * 10
    }

    /// Whether timeouts may have to be longer.
    pub(super) fn is_slow(&self) -> bool {
        self.round_trip() >= SLOW_ROUND_TRIP
    }

    pub(super) fn round_trip(&self) -> Duration {
        Duration::from_nanos(self.round_trip.load(Ordering::Relaxed))
    }

    /// Adds a measured round trip, and returns the shortest one so far.
    pub(super) fn add_round_trip(&self, time: Duration) -> Duration {
        self.round_trip.fetch_min(nanos(time), Ordering::Relaxed);
        self.round_trip()
    }

    /// Adds the time that a request took on a slow network. If the network has recovered, the timeouts must not wait for the next
    /// measurement: until then, calls would notice an outage later, and a dead waiter would keep its place for longer.
    fn add_reply(&self, took: Duration) {
        if took < self.round_trip() / 2 {
            self.add_round_trip(took);
            self.round_trip_changed.notify_one();
        }
    }

    /// Takes the reply to the check that was sent at `sent`.
    pub(super) fn add_check(&self, sent: Moment) {
        let now = clock::now();
        self.check_answered.store(now.as_nanos(), Ordering::Relaxed);
        if let Some(time) = self.slowdown.checked(now.since(sent)) {
            self.round_trip.fetch_max(nanos(time), Ordering::Relaxed);
            self.round_trip_changed.notify_one();
        } else if self.slowdown.is_suspected() {
            self.request_check();
        }
    }

    /// Completes when the network has become slower or much faster, with the new round trip.
    pub(super) async fn next_round_trip(&self) -> Duration {
        self.round_trip_changed.notified().await;
        self.round_trip()
    }

    /// Whether a new connection is in use.
    pub(crate) fn was_replaced(&self) -> bool {
        self.liveness.was_replaced()
    }
}
