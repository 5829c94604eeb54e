//! Keeps one connection open to one server, or to the master that sentinels name.
//!
//! The client library never reconnects after timeouts, and a call on a dead connection waits for the library's own back-off. So the
//! supervisor opens plain connections and replaces them itself:
//!
//! ```text
//!              an attempt succeeds
//!   ┌─► Down ───────────────────────► Up ─┐ silent or suspect: stays in use until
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
//! 5. A silent connection is only replaced by a spare that answers first: see `spare.rs`.
//! 6. A quorum's node with a backlog of unanswered requests gets no further one, so that a server
//!    which never answers costs bounded memory. Only renewals pass, for the longest lease after its
//!    last reply, because a node that resumes must still have the locks when another one fails.
//!    On any other server, calls wait for their replies, so the watchdog's window limits the rate
//!    of their requests.
//!
//! Dropping [`run`](Supervisor::run) at any point is safe: `state` changes in single steps, and callers time out by themselves.

mod comparison;
mod handshake;
mod health;
#[cfg(feature = "cluster")]
mod membership;
mod name;
mod round_trip;
mod source;
mod spare;
mod verdict;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{self, Either, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::Cmd;
use tokio::sync::{Notify, watch};

use super::connection::Connection;
use super::endpoint::{CONNECT_TIMEOUT, Endpoint, LONGEST_ATTEMPT};
use super::failure::Failure;
#[cfg(feature = "cluster")]
use super::group_ids::GroupIds;
use super::liveness::Liveness;
use super::watchers::Watchers;
use super::{health_check, upkeep};
use crate::backend::patience::MinWait;
use crate::backend::redis::durability::Monitor;
use crate::backend::redis::durability::requests::Confirmations;
use crate::backend::redis::rights;
use crate::backend::{BackendError, Notifier};
use crate::health::Finding;
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::telemetry::{self, Event};
use handshake::Connected;
use name::NameState;
pub(crate) use source::Source;

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_secs(1);
const PAUSES: Backoff = Backoff::new(FIRST_PAUSE, LAST_PAUSE);
/// Invariant 4: a connection that lasts this long has worked.
const SHORT_LIFE: Duration = Duration::from_secs(1);
/// Keeps one connection open. See the [module](self).
pub(crate) struct Supervisor {
    pub(crate) source: Source,
    /// Makes the key that the check of the user's rights uses. By default the key of a lock without a name.
    probe: Option<Probe>,
    /// Notified when a connection is lost, because another server may be the master now.
    refresh: Option<Arc<Notify>>,
    /// The ids of the cluster that the server must belong to. `None` for a server in the URL.
    #[cfg(feature = "cluster")]
    cluster_ids: Option<Arc<GroupIds>>,
    name_state: NameState,
    pub(crate) durability: Monitor,
    pub(crate) confirmations: Confirmations,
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
    pub(crate) is_sharded: AtomicBool,
}

/// Makes a key from the prefix of all keys.
pub(super) type Probe = Box<dyn Fn(&str) -> String + Send + Sync>;

#[derive(Clone)]
pub(crate) enum ConnectionState {
    /// Not connected. `failure` is that of the latest attempt.
    Down {
        attempts: u64,
        failure: Failure,
    },
    Up(Arc<Connection>),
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
    pub(crate) fn new(source: Source) -> Self {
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
            #[cfg(feature = "cluster")]
            cluster_ids: None,
            name_state: NameState::default(),
            durability: Monitor::default(),
            confirmations: Confirmations::new(),
            source,
        }
    }

    /// Makes this the supervisor of one server of a cluster.
    #[cfg(feature = "cluster")]
    pub(super) fn of_cluster(
        mut self,
        probe: Probe,
        refresh: Arc<Notify>,
        ids: Option<Arc<GroupIds>>,
    ) -> Self {
        self.probe = Some(probe);
        self.refresh = Some(refresh);
        self.cluster_ids = ids;
        self
    }

    /// Whether the server is unreachable.
    #[cfg(feature = "cluster")]
    pub(super) fn is_down(&self) -> bool {
        self.down_since.load(Ordering::Relaxed) > 0
    }

    /// The server's address, or the master's name and its sentinels.
    pub(crate) fn name(&self) -> &str {
        match &self.source {
            Source::Server(endpoint) => &endpoint.address,
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => sentinels.name(),
        }
    }

    pub(super) fn min_wait(&self) -> MinWait {
        match &self.source {
            Source::Server(endpoint) => endpoint.min_wait,
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => sentinels.logins()[0].min_wait,
        }
    }

    /// The server, if it is always the same one.
    pub(crate) fn endpoint(&self) -> Option<&Endpoint> {
        match &self.source {
            Source::Server(endpoint) => Some(endpoint),
            #[cfg(feature = "sentinel")]
            Source::Master(_) => None,
        }
    }

    /// The record of a lock on this server whose key contains `name`. No call can have that key: keys contain `%` only before two
    /// hexadecimal digits.
    pub(crate) fn unused_record(&self, name: &str) -> Option<String> {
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
    pub(crate) fn current(&self) -> Option<Arc<Connection>> {
        match &*self.state.borrow() {
            ConnectionState::Up(connection) => Some(Arc::clone(connection)),
            ConnectionState::Down { .. } => None,
        }
    }

    /// Reports each change of the current connection.
    pub(crate) fn subscribe(&self) -> watch::Receiver<ConnectionState> {
        self.state.subscribe()
    }

    /// Waits for a connection that was opened after `since`, and returns when it was opened.
    #[cfg(feature = "quorum")]
    pub(crate) async fn await_connection_after(&self, since: Moment) -> Moment {
        let mut state = self.state.subscribe();
        loop {
            if let ConnectionState::Up(connection) = &*state.borrow_and_update()
                && connection.opened > since
            {
                return connection.opened;
            }
            // This can't fail while the sender is borrowed.
            let _ = state.changed().await;
        }
    }

    /// The current connection of a node, if renewals may pass any backlog on it (invariant 6).
    pub(super) fn current_for_renewals(&self) -> Option<Arc<Connection>> {
        let connection = self.current().filter(|_| self.is_node)?;
        let may_have_locks = connection.liveness.silence.may_have_locks(clock::now());
        (may_have_locks && !connection.is_closed()).then_some(connection)
    }

    /// The current connection. If there is none, waits for the result of one attempt, for at most `limit`.
    pub(crate) async fn connection(
        &self,
        limit: Duration,
    ) -> Result<Arc<Connection>, BackendError> {
        self.try_connection(limit)
            .await
            .map_err(|failure| failure.into_error(self.name()))
    }

    /// Like [`connection`](Self::connection), but returns the failure itself.
    pub(crate) async fn try_connection(
        &self,
        mut limit: Duration,
    ) -> Result<Arc<Connection>, Failure> {
        let before = match &*self.state.borrow() {
            // Requests would fail at once, and their calls would spin until it is replaced.
            ConnectionState::Up(connection) if connection.is_closed() => Some(0),
            ConnectionState::Up(connection) if self.is_node && connection.has_backlog() => {
                // Nobody awaits the other replies, so only that of a check can end the silence.
                connection.request_check();
                None
            }
            ConnectionState::Up(connection) => return Ok(Arc::clone(connection)),
            ConnectionState::Down { attempts, .. } => Some(*attempts),
        };
        let Some(before) = before else {
            // Invariant 6. The pause keeps calls from spinning.
            clock::sleep(FIRST_PAUSE.min(limit)).await;
            return Err(Failure::Backlog);
        };
        // A server that is known to be down must not delay each further request for that long.
        if before == 0 {
            limit = self.min_wait().raise(limit);
        }
        self.demand.notify_one();
        let outcome = self.watchers.find(&self.state, |state| match state {
            ConnectionState::Up(connection) if connection.is_closed() => None,
            ConnectionState::Up(connection) => Some(Ok(Arc::clone(connection))),
            ConnectionState::Down { attempts, failure } => {
                (*attempts > before).then(|| Err(failure.clone()))
            }
        });
        let outcome = clock::within(limit, outcome).await;
        outcome.unwrap_or_else(|| Err(self.source.no_reply()))
    }

    /// Keeps a connection open, forever.
    pub(crate) async fn run(&self, channel: &str, notifier: &Notifier) {
        self.channel.get_or_init(|| channel.to_owned());
        if !self.is_in_cluster() && !self.is_node {
            self.durability.use_declaration(&rights::prefix_of(channel));
        }
        let supervising = self.supervise(channel, notifier);
        let watching = self.source.watch();
        let monitoring = future::select(
            Box::pin(self.monitor_durability()),
            Box::pin(self.send_confirmations()),
        );
        future::select(
            pin!(supervising),
            future::select(pin!(watching), monitoring),
        )
        .await;
    }

    async fn supervise(&self, channel: &str, notifier: &Notifier) {
        // `None` if the last connection has worked
        let mut pause_after_short_life = None;
        let mut current: Option<Current> = None;
        let mut reported = Vec::new();
        let mut spare = None;
        loop {
            let connected = match spare.take() {
                Some(spare) => spare,
                None => self.reconnect(current.as_ref(), channel, notifier).await,
            };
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
            // This comes first, so that no caller's thread sees the new connection together with
            // the old one's verdict on durability.
            if let Some(old) = &current {
                old.liveness.replaced();
            }
            self.state
                .send_replace(ConnectionState::Up(Arc::clone(&connection)));
            self.emit_reached();
            if current.is_some() {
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
                self.follow_round_trip(&connection, channel, notifier).await;
            };
            let upkeep = self.upkeep(&connection, channel);
            // These futures are so large that their copies would overflow the stack of a debug build.
            let name = Box::pin(self.watch_name(&connection, &connected.peer));
            let background = future::join4(checking, upkeep, name, connected.task);
            let background = Box::pin(background.map(drop));
            let dead = Box::pin(self.spare_for(&connection, channel, notifier));
            let ended = async {
                let unusable = until_unusable(&new.liveness, background);
                match future::select(pin!(unusable), dead).await {
                    Either::Left(((), _)) => None,
                    Either::Right((spare, _)) => Some(spare),
                }
            };
            spare = self.while_following(Some(new), ended).await;
            self.drop_closed(new);
            self.refresh_cluster();
            drop(connection);
            // invariant 4
            match &mut pause_after_short_life {
                _ if spare.is_some() => {}
                _ if clock::now().since(opened) >= SHORT_LIFE => pause_after_short_life = None,
                None => pause_after_short_life = Some(PAUSES),
                Some(pause) => {
                    let pausing = self.pause(pause, future::pending::<()>());
                    self.while_following(Some(new), pausing).await;
                }
            }
        }
    }

    /// Tries to connect until it succeeds (invariant 3).
    async fn reconnect(
        &self,
        current: Option<&Current>,
        channel: &str,
        notifier: &Notifier,
    ) -> Connected {
        let mut pause = PAUSES;
        let mut attempts = FuturesUnordered::new();
        loop {
            let attempt = self.connect(channel, notifier, false);
            attempts.push(clock::within(LONGEST_ATTEMPT, attempt));
            let first = clock::within(self.min_wait().raise(CONNECT_TIMEOUT), attempts.next());
            let first = self.while_following(current, first).await;
            let failure = match first.flatten().flatten() {
                Some(Ok(connected)) => return connected,
                Some(Err(failure)) => failure,
                None => self.source.no_reply(),
            };
            self.failed(failure, current);
            let pausing = self.pause(&mut pause, first_connected(&mut attempts));
            if let Some(connected) = self.while_following(current, pausing).await {
                return connected;
            }
        }
    }

    pub(crate) fn is_in_cluster(&self) -> bool {
        self.refresh.is_some()
    }

    pub(crate) fn refresh_cluster(&self) {
        if let Some(refresh) = &self.refresh {
            refresh.notify_one();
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
        if let Some(current) = current {
            self.drop_closed(current);
        }
        self.state.send_modify(|state| {
            if let ConnectionState::Down { attempts, failure } = state {
                *attempts += 1;
                *failure = latest;
            }
        });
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
