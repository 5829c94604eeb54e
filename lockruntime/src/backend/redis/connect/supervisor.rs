//! Keeps one connection open to one server, or to the master that sentinels name.
//!
//! The client library never reconnects after timeouts, and a call on a dead connection waits for the library's own back-off. So the
//! supervisor opens plain connections and replaces them itself:
//!
//! ```text
//!              an attempt succeeds
//!   ┌─► Down ───────────────────────► Up ─┐ suspect: stays in use until
//!   │   │  ▲                          │ ▲ │ the next connection is open
//!   │   └──┘ an attempt fails         │ └─┘
//!   └─────────────────────────────────┘
//!      closed, or another server is the master
//! ```
//!
//! 1. `state` holds at most one connection, and callers only use that one.
//! 2. A connection to a former master is retired before its successor is published. Otherwise two servers could grant the same lock.
//! 3. An attempt that takes longer than [`CONNECT_TIMEOUT`] continues while the next one begins: over a slow network the first one
//!    succeeds. The others are dropped then.
//! 4. If connections end soon after they were opened, the pauses between them double like those between failed attempts.
//!
//! Dropping [`run`](Supervisor::run) at any point is safe: `state` changes in single steps, and callers time out by themselves.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{self, BoxFuture, Either, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, FromRedisValue, RedisError, Value};
use tokio::sync::{Notify, watch};

use super::connection::{Connection, Liveness, Transport};
use super::endpoint::{self, Endpoint};
use super::failure::Failure;
use super::login::Session;
#[cfg(feature = "sentinel")]
use super::sentinel::Sentinels;
use super::strict_proxy::StrictProxy;
use super::subscriber::{self, Subscriber};
use super::watchers::Watchers;
use super::{health_check, upkeep};
use crate::backend::redis::{info, reply, rights, server_error};
use crate::backend::{BackendError, Notifier};
use crate::backoff::Backoff;
use crate::clock::{self, Moment, millis_up};
use crate::health::Finding;
use crate::options::SLOW_ROUND_TRIP;
use crate::telemetry::{self, Event};

/// After this time without a connection, the next attempt begins.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long one attempt may take. Over a slow network, connecting takes several round trips.
pub(super) const LONGEST_ATTEMPT: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_secs(1);
const PAUSES: Backoff = Backoff::new(FIRST_PAUSE, LAST_PAUSE);
/// Invariant 4: a connection that lasts this long has worked.
const SHORT_LIFE: Duration = Duration::from_secs(1);
/// The pauses before a long round trip is measured again.
const MEASURING_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Keeps one connection open. See the [module](self).
pub(in crate::backend::redis) struct Supervisor {
    source: Source,
    /// Makes the key that the check of the user's rights uses. By default the key of a lock without a name.
    probe: Option<Probe>,
    /// Notified when a connection is lost, because another server may be the master now.
    refresh: Option<Arc<Notify>>,
    state: watch::Sender<ConnectionState>,
    watchers: Watchers,
    /// When the server became unreachable, by the boot-time clock in nanoseconds. 0 while it is reachable.
    down_since: AtomicU64,
    /// The server is one node of a quorum.
    pub(super) is_node: bool,
    /// Whether the last reported round trip was slow.
    slow: AtomicBool,
    /// A caller waits for a connection, so the next attempt begins early.
    demand: Notify,
    /// The channel of the manager, once `run` has begun.
    channel: OnceLock<String>,
    /// The latest connection got no reply to `INFO`.
    info_failed: AtomicBool,
    /// The server refuses scripts with keys of several locks: it is a sharded service behind one address.
    pub(in crate::backend::redis) is_sharded: AtomicBool,
}

/// Makes a key from the prefix of all keys.
pub(super) type Probe = Box<dyn Fn(&str) -> String + Send + Sync>;

/// Where the server is.
pub(in crate::backend::redis) enum Source {
    /// Always at the same address.
    Server(Box<Endpoint>),
    /// Where the sentinels say.
    #[cfg(feature = "sentinel")]
    Master(Box<Sentinels>),
}

impl Source {
    fn no_reply(&self) -> Failure {
        match self {
            Self::Server(endpoint) => endpoint.no_reply(),
            #[cfg(feature = "sentinel")]
            Self::Master(sentinels) => (sentinels.logins().iter())
                .find_map(|endpoint| endpoint.awaits_credentials())
                .unwrap_or(Failure::NoReply { tls: false }),
        }
    }

    /// Renews the credentials and follows the sentinels, forever.
    async fn watch(&self) {
        match self {
            Self::Server(endpoint) => endpoint.keep_credentials_fresh(&endpoint.address).await,
            #[cfg(feature = "sentinel")]
            Self::Master(sentinels) => sentinels.watch().await,
        }
    }

    fn must_be_master(&self) -> bool {
        !matches!(self, Self::Server(_))
    }
}

#[derive(Clone)]
enum ConnectionState {
    /// Not connected. `failure` is that of the latest attempt.
    Down {
        attempts: u64,
        failure: Failure,
    },
    Up(Arc<Connection>),
}

/// A new connection, and the task that keeps its subscription and its logins.
struct Connected {
    connection: Connection,
    liveness: Arc<Liveness>,
    task: BoxFuture<'static, ()>,
}

/// The latest connection, without keeping it open.
struct Current {
    #[cfg_attr(
        not(feature = "sentinel"),
        expect(dead_code, reason = "without sentinels the address never changes")
    )]
    address: String,
    liveness: Arc<Liveness>,
}

impl Supervisor {
    pub(in crate::backend::redis) fn new(source: Source) -> Self {
        Self {
            state: watch::Sender::new(ConnectionState::Down {
                attempts: 0,
                failure: source.no_reply(),
            }),
            watchers: Watchers::default(),
            down_since: AtomicU64::new(0),
            is_node: false,
            slow: AtomicBool::new(false),
            demand: Notify::new(),
            channel: OnceLock::new(),
            info_failed: AtomicBool::new(false),
            is_sharded: AtomicBool::new(false),
            probe: None,
            refresh: None,
            source,
        }
    }

    /// Makes this the supervisor of one server of a cluster.
    #[cfg(feature = "cluster")]
    pub(super) fn of_cluster(mut self, probe: Probe, refresh: Arc<Notify>) -> Self {
        self.probe = Some(probe);
        self.refresh = Some(refresh);
        self
    }

    /// Whether the server is unreachable.
    #[cfg(feature = "cluster")]
    pub(super) fn is_down(&self) -> bool {
        self.down_since.load(Ordering::Relaxed) > 0
    }

    /// The server's address, or the master's name and its sentinels.
    pub(in crate::backend::redis) fn name(&self) -> &str {
        match &self.source {
            Source::Server(endpoint) => &endpoint.address,
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => sentinels.name(),
        }
    }

    /// The server, if it is always the same one.
    pub(in crate::backend::redis) fn endpoint(&self) -> Option<&Endpoint> {
        match &self.source {
            Source::Server(endpoint) => Some(endpoint),
            #[cfg(feature = "sentinel")]
            Source::Master(_) => None,
        }
    }

    /// The findings that credentials can't be renewed at the moment.
    pub(super) fn credentials_findings(&self) -> Vec<Finding> {
        match &self.source {
            Source::Server(endpoint) => endpoint.credentials_finding().into_iter().collect(),
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => (sentinels.logins().iter())
                .filter_map(|endpoint| endpoint.credentials_finding())
                .collect(),
        }
    }

    /// The record of a lock on this server whose key contains `name`. No call can have that key: keys contain `%` only before two
    /// hexadecimal digits.
    pub(in crate::backend::redis) fn unused_record(&self, name: &str) -> Option<String> {
        let prefix = rights::prefix_of(self.channel.get()?);
        Some(self.probe_key(format!("{prefix}%!{name}")))
    }

    fn probe_key(&self, prefix: String) -> String {
        match &self.probe {
            Some(probe) => probe(&prefix),
            None => prefix,
        }
    }

    /// The current connection, if there is one.
    pub(in crate::backend::redis) fn current(&self) -> Option<Arc<Connection>> {
        match &*self.state.borrow() {
            ConnectionState::Up(connection) => Some(Arc::clone(connection)),
            ConnectionState::Down { .. } => None,
        }
    }

    /// The current connection. If there is none, waits for the result of one attempt, for at most `limit`.
    pub(in crate::backend::redis) async fn connection(
        &self,
        limit: Duration,
    ) -> Result<Arc<Connection>, BackendError> {
        self.try_connection(limit)
            .await
            .map_err(|failure| failure.into_error(self.name()))
    }

    /// Like [`connection`](Self::connection), but returns the failure itself.
    pub(in crate::backend::redis) async fn try_connection(
        &self,
        limit: Duration,
    ) -> Result<Arc<Connection>, Failure> {
        let before = match &*self.state.borrow() {
            ConnectionState::Up(connection) => return Ok(Arc::clone(connection)),
            ConnectionState::Down { attempts, .. } => *attempts,
        };
        self.demand.notify_one();
        let outcome = self.watchers.find(&self.state, |state| match state {
            ConnectionState::Up(connection) => Some(Ok(Arc::clone(connection))),
            ConnectionState::Down { attempts, failure } => {
                (*attempts > before).then(|| Err(failure.clone()))
            }
        });
        let outcome = clock::within(limit, outcome).await;
        outcome.unwrap_or_else(|| Err(self.source.no_reply()))
    }

    /// Keeps a connection open, forever.
    pub(in crate::backend::redis) async fn run(&self, channel: &str, notifier: &Notifier) {
        self.channel.get_or_init(|| channel.to_owned());
        let supervising = self.supervise(channel, notifier);
        future::select(pin!(supervising), pin!(self.source.watch())).await;
    }

    async fn supervise(&self, channel: &str, notifier: &Notifier) {
        let mut pause = PAUSES;
        // `None` if the last connection has worked
        let mut pause_after_short_life = None;
        let mut current: Option<Current> = None;
        let mut reported = Vec::new();
        let mut attempts = FuturesUnordered::new();
        loop {
            attempts.push(clock::within(
                LONGEST_ATTEMPT,
                self.connect(channel, notifier),
            ));
            let first = clock::within(CONNECT_TIMEOUT, attempts.next());
            let first = self.while_following(current.as_ref(), first).await;
            let connected = match first.flatten().flatten() {
                Some(Ok(connected)) => connected,
                failed => {
                    let failure = failed.and_then(Result::err);
                    let failure = failure.unwrap_or_else(|| self.source.no_reply());
                    self.failed(failure, current.as_ref());
                    let pausing = self.pause(&mut pause, first_connected(&mut attempts));
                    match self.while_following(current.as_ref(), pausing).await {
                        Some(connected) => connected,
                        None => continue,
                    }
                }
            };
            attempts.clear();
            let connection = Arc::new(connected.connection);
            let new = Current {
                address: connection.address().to_owned(),
                liveness: connected.liveness,
            };
            // invariant 2
            #[cfg(feature = "sentinel")]
            if let Some(old) = current.as_ref().filter(|old| old.address != new.address) {
                old.liveness.retire();
            }
            self.state
                .send_replace(ConnectionState::Up(Arc::clone(&connection)));
            self.emit_reached();
            pause.reset();
            if let Some(old) = &current {
                old.liveness.replaced();
                notifier.reconnected();
            }
            let new = current.insert(new);
            let opened = clock::now();
            let checking = async {
                let sent = clock::now();
                self.info_failed.store(true, Ordering::Relaxed);
                if let Some(health) = health_check::query(&connection).await {
                    let is_strict = connection.proxy.known() != Some(false);
                    self.info_failed.store(is_strict, Ordering::Relaxed);
                    // measured again, because a busy machine makes a connection look slow
                    if connection.is_slow() {
                        let round_trip = connection.add_round_trip(clock::now().since(sent));
                        self.report_round_trip(round_trip, notifier);
                    }
                    self.emit_findings(&mut reported, health.findings);
                }
                self.measure_while_slow(&connection, channel, notifier)
                    .await;
            };
            let upkeep = self.upkeep(&connection, channel);
            let background = future::join3(checking, upkeep, connected.task).map(drop);
            let unusable = until_unusable(&new.liveness, background);
            self.while_following(Some(new), unusable).await;
            self.drop_closed(new);
            if let Some(refresh) = &self.refresh {
                refresh.notify_one();
            }
            drop(connection);
            // invariant 4
            match &mut pause_after_short_life {
                _ if clock::now().since(opened) >= SHORT_LIFE => pause_after_short_life = None,
                None => pause_after_short_life = Some(PAUSES),
                Some(pause) => {
                    let pausing = self.pause(pause, future::pending::<()>());
                    self.while_following(Some(new), pausing).await;
                }
            }
        }
    }

    /// Runs the checks of [`upkeep`], forever.
    async fn upkeep(&self, connection: &Connection, channel: &str) {
        let in_step = upkeep::keep_in_step(connection, || {
            let [unknown_script, _] = self.rights_requests(channel);
            unknown_script
        });
        let script = || {
            let [_, script] = self.rights_requests(channel);
            script
        };
        let report = |failure: Option<&BackendError>, outage| self.emit(failure, outage);
        future::join(in_step, upkeep::watch_writes(connection, script, report)).await;
    }

    /// An attempt failed, or takes long.
    fn failed(&self, latest: Failure, current: Option<&Current>) {
        self.emit_lost(&latest);
        self.state.send_modify(|state| {
            if let ConnectionState::Down { attempts, failure } = state {
                *attempts += 1;
                *failure = latest;
            }
        });
        if let Some(current) = current {
            self.drop_closed(current);
        }
    }

    /// Waits before the next attempt, unless an earlier one succeeds meanwhile.
    async fn pause<T>(&self, pause: &mut Backoff, earlier: impl Future<Output = T>) -> Option<T> {
        let pause = pause.advance();
        let pausing = async {
            clock::sleep(FIRST_PAUSE).await;
            // a caller that waits for a connection ends the pause, but not the first part of it
            let _ = clock::within(pause - FIRST_PAUSE, self.demand.notified()).await;
        };
        match future::select(pin!(earlier), pin!(pausing)).await {
            Either::Left((connected, _)) => Some(connected),
            Either::Right(_) => None,
        }
    }

    /// Runs `work`. If another server becomes the master meanwhile, retires the current connection at once, because everything that
    /// is written there is lost.
    async fn while_following<T>(
        &self,
        current: Option<&Current>,
        work: impl Future<Output = T>,
    ) -> T {
        match (&self.source, current) {
            #[cfg(feature = "sentinel")]
            (Source::Master(sentinels), Some(current)) => {
                let replaced = sentinels.replaced(&current.address);
                match future::select(pin!(work), pin!(replaced)).await {
                    Either::Left((done, _)) => done,
                    Either::Right(((), work)) => {
                        current.liveness.retire();
                        self.drop_closed(current);
                        work.await
                    }
                }
            }
            _ => work.await,
        }
    }

    /// Emits one event per outage.
    fn emit_lost(&self, failure: &Failure) {
        let now = clock::now().as_nanos();
        let first = self
            .down_since
            .compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed);
        if first.is_ok() {
            let error = failure.clone().into_error(self.name());
            self.emit(Some(&error), None);
        }
    }

    fn emit_reached(&self) {
        let since = Moment::from_nanos(self.down_since.swap(0, Ordering::Relaxed));
        let outage = (since > Moment::ZERO).then(|| clock::now().since(since));
        self.emit(None, outage);
    }

    fn emit(&self, failure: Option<&BackendError>, outage: Option<Duration>) {
        telemetry::emit(&Event::Backend {
            address: self.name(),
            failure,
            outage,
            is_node: self.is_node,
        });
    }

    /// Emits the findings that are new.
    fn emit_findings(&self, reported: &mut Vec<Finding>, findings: Vec<Finding>) {
        for finding in findings.iter().filter(|found| !reported.contains(found)) {
            telemetry::emit(&Event::Found {
                address: self.name(),
                finding,
            });
        }
        *reported = findings;
    }

    /// The requests that check the user's rights, with keys of this server.
    fn rights_requests(&self, channel: &str) -> [Cmd; 2] {
        rights::requests(&self.probe_key(rights::prefix_of(channel)), channel)
    }

    /// Measures the round trip until it is short. Otherwise a slow moment would lengthen all timeouts for as long as the connection lives.
    async fn measure_while_slow(
        &self,
        connection: &Connection,
        channel: &str,
        notifier: &Notifier,
    ) {
        let mut pauses = MEASURING_PAUSES;
        while connection.is_slow() {
            clock::sleep(pauses.advance()).await;
            let ([unknown_script, _], sent) = (self.rights_requests(channel), clock::now());
            // any other error may come from a proxy on the way
            if let Err(error) = connection.send(&unknown_script).await
                && error.code() == Some("NOSCRIPT")
            {
                let round_trip = connection.add_round_trip(clock::now().since(sent));
                self.report_round_trip(round_trip, notifier);
            }
        }
    }

    /// Reports a round trip if the network is slow, or no longer is, so that timeouts follow it.
    fn report_round_trip(&self, round_trip: Duration, notifier: &Notifier) {
        let slow = round_trip >= SLOW_ROUND_TRIP;
        if self.slow.swap(slow, Ordering::Relaxed) || slow {
            notifier.round_trip(round_trip);
        }
    }

    /// The server left the cluster. Ends an outage too, which would otherwise be reported forever.
    #[cfg(feature = "cluster")]
    pub(super) fn stopped(&self) {
        if let ConnectionState::Up(connection) = &*self.state.borrow() {
            connection.retire();
        }
        if self.is_down() {
            self.emit_reached();
        }
    }

    fn drop_closed(&self, current: &Current) {
        self.state.send_if_modified(|state| {
            let drops = current.liveness.is_closed() && matches!(state, ConnectionState::Up(_));
            if drops {
                *state = ConnectionState::Down {
                    attempts: 0,
                    failure: self.source.no_reply(),
                };
            }
            drops
        });
    }

    async fn connect(&self, channel: &str, notifier: &Notifier) -> Result<Connected, Failure> {
        match &self.source {
            Source::Server(endpoint) => self.connect_to(endpoint, channel, notifier).await,
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => {
                let connect = |endpoint: Endpoint| -> BoxFuture<'_, _> {
                    Box::pin(async move { self.connect_to(&endpoint, channel, notifier).await })
                };
                sentinels.connect(connect).await
            }
        }
    }

    /// Connects to one server, and checks that it can hold locks. All checks are sent at once, so they cost one round trip.
    async fn connect_to(
        &self,
        endpoint: &Endpoint,
        channel: &str,
        notifier: &Notifier,
    ) -> Result<Connected, Failure> {
        let liveness = Arc::new(Liveness::default());
        let mut config = endpoint::without_timeouts();
        if endpoint.pushes {
            let receiver = subscriber::pushes(notifier.clone(), Arc::clone(&liveness));
            config = config.set_push_sender(receiver);
        }
        // first, because the time that this takes says nothing about the network
        endpoint.prepare().await?;
        let begun = clock::now();
        let (inner, session) = endpoint.connect(config).await?;
        // servers that others announce have no proxy of that kind, and the known ones speak only RESP2
        let is_in_url = self.refresh.is_none() && !self.source.must_be_master();
        let suspected = is_in_url && (!endpoint.pushes || self.info_failed.load(Ordering::Relaxed));
        let proxy = StrictProxy::new(suspected.then_some(endpoint));
        // more than one round trip, but callers need an estimate before they time out
        let connecting = clock::now().since(begun);
        if connecting >= CONNECT_TIMEOUT {
            self.report_round_trip(connecting, notifier);
        } else if connecting >= CONNECT_TIMEOUT * 2 / 5 {
            // A first call may time out during the checks below. After this report it tries again, instead of blaming the address.
            // Report only a quarter, so that a server that is slow while it loads its data doesn't lengthen the waits.
            self.report_round_trip(connecting / 4, notifier);
        }
        let [by_hash, script] = self.rights_requests(channel);
        let sent = clock::now();
        let by_hash = async {
            let reply = send(&inner, &by_hash).await;
            (reply, clock::now().since(sent))
        };
        let rights = future::join(by_hash, send(&inner, &script));
        let checks = future::join4(
            rights,
            self.is_master(&inner),
            Self::open_wait(endpoint),
            self.run_of(&inner, &proxy),
        );
        let subscribing = async {
            match (endpoint.subscribes, endpoint.pushes) {
                (false, _) => Ok(Subscriber::disabled()),
                (true, true) => subscriber::subscribe_on(&inner, channel).await,
                (true, false) => Ok(subscriber::subscribe_separately(
                    endpoint, channel, notifier, &liveness,
                )
                .await),
            }
        };
        let ((rights, is_master, wait, run), subscription) =
            future::join(checks, subscribing).await;
        let received = clock::now();
        let ((by_hash, round_trip), script) = rights;
        // if this process was paused meanwhile, only one of the two looks slow; with RESP2, connecting may need no reply
        let round_trip = if endpoint.pushes {
            round_trip.min(connecting)
        } else {
            round_trip
        };
        let (wait, subscription) = (wait?, subscription?);
        let mut rights = rights::evaluate(channel, by_hash, script)?;
        // not before the errors: a server that loads its data replies late, whatever the network
        self.report_round_trip(round_trip, notifier);
        if let Some((_, _, Some(refused))) = &wait {
            rights.add_missing("wait", refused, channel);
        }
        if let Some(missing) = rights.missing {
            return Err(Failure::Rights(missing));
        }
        if self.source.must_be_master() && (rights.replica || !is_master?) {
            return Err(Failure::NoMaster);
        }
        let wait_connection = wait.as_ref().map(|(connection, ..)| connection.clone());
        let logins = wait.map(|(connection, session, _)| (connection, session));
        let logins = logins.into_iter().chain([(inner.clone(), session)]);
        let logins = keep_logins(logins.collect(), Arc::clone(&liveness));
        let mut connection = Connection::new(
            Arc::clone(&endpoint.address),
            Transport::Multiplexed(inner),
            wait_connection,
            Arc::clone(&liveness),
            subscription.active,
            round_trip,
            no_handoff_messages(rights.unpublished, subscription.refused),
        );
        (connection.proxy, connection.has_supplier) = (proxy, endpoint.has_supplier());
        connection.set_server_time(rights.now.unwrap_or(0), received);
        #[cfg(feature = "quorum")]
        connection.bound_server_time(rights.now.unwrap_or(0), sent);
        let (run, uptime) = run?;
        let started = |uptime| connection.server_now().saturating_sub(millis_up(uptime));
        connection.run = (run, uptime.map_or(0, started));
        if rights.replica {
            let health = health_check::query(&connection).await.unwrap_or_default();
            return Err(Failure::Replica(Box::new(health)));
        }
        Ok(Connected {
            connection,
            liveness,
            task: future::join(subscription.task, logins).map(drop).boxed(),
        })
    }

    /// Whether the server is a master, if it must be one. A user who may not call `ROLE` gets `true`; a replica then refuses writes.
    async fn is_master(&self, connection: &MultiplexedConnection) -> Result<bool, Failure> {
        if !self.source.must_be_master() {
            return Ok(true);
        }
        match send(connection, &redis::cmd("ROLE")).await {
            Ok(reply) => Ok(reply::sequence(&reply)
                .and_then(|reply| reply::text(reply.first()?))
                .is_none_or(|role| role == "master")),
            Err(error) if server_error::is_withheld(&error) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// See [`info::run`]. Only for a node of a quorum, and if the user may call `INFO`.
    async fn run_of(
        &self,
        connection: &MultiplexedConnection,
        proxy: &StrictProxy,
    ) -> Result<(String, Option<Duration>), Failure> {
        if !self.is_node || proxy.find().await.ok_or_else(|| self.source.no_reply())? {
            return Ok(Default::default());
        }
        match send(connection, &redis::cmd("INFO")).await {
            Ok(text) => {
                let text = String::from_redis_value(text).unwrap_or_default();
                Ok(info::run(&text))
            }
            Err(error) if server_error::is_withheld(&error) => Ok(Default::default()),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens the connection for `WAIT` if one is needed. Returns the server's message with it if `WAIT` is refused.
    async fn open_wait(
        endpoint: &Endpoint,
    ) -> Result<Option<(MultiplexedConnection, Session, Option<String>)>, Failure> {
        if !endpoint.confirms_replicas {
            return Ok(None);
        }
        let (connection, session) = endpoint.connect(endpoint::without_timeouts()).await?;
        // for 0 replicas; a replica refuses this too, but with an error that isn't about rights
        let reply = send(&connection, redis::cmd("WAIT").arg(0).arg(1)).await;
        let refused = reply.err().filter(server_error::is_withheld);
        let refused = refused.and_then(|error| server_error::message(&error));
        Ok(Some((connection, session, refused)))
    }
}

/// Logs these connections in again whenever there are other credentials.
async fn keep_logins(logins: Vec<(MultiplexedConnection, Session)>, liveness: Arc<Liveness>) {
    let each = logins.into_iter();
    future::join_all(each.map(|(connection, session)| session.keep(connection, &liveness))).await;
}

/// The first connection of the attempts that still run. Their failures add nothing to the one that was reported.
async fn first_connected(
    attempts: &mut FuturesUnordered<impl Future<Output = Option<Result<Connected, Failure>>>>,
) -> Connected {
    while let Some(outcome) = attempts.next().await {
        if let Some(Ok(connected)) = outcome {
            return connected;
        }
    }
    future::pending().await
}

/// Runs `background` until the connection is closed or suspect.
async fn until_unusable(liveness: &Liveness, background: impl Future<Output = ()>) {
    let background = pin!(background);
    if let Either::Right(((), unusable)) =
        future::select(pin!(liveness.unusable()), background).await
    {
        unusable.await;
    }
}

/// The finding that waiters depend on heartbeats, because the user lacks these rights.
fn no_handoff_messages(unpublished: Option<String>, unsubscribed: Option<String>) -> Vec<Finding> {
    let mut rights: Vec<_> = unpublished.into_iter().chain(unsubscribed).collect();
    rights.dedup();
    if rights.is_empty() {
        return Vec::new();
    }
    vec![Finding::NoHandoffMessages { rights }]
}

async fn send(connection: &MultiplexedConnection, command: &Cmd) -> Result<Value, RedisError> {
    let reply = connection.clone().send_packed_command(command).await;
    reply.and_then(Value::extract_error)
}
