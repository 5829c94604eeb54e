//! Locks on Redis, for every topology. Each request is a Lua script.

mod arguments;
mod batches;
mod connect;
mod direct;
mod durability;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod info;
mod keys;
mod label;
#[cfg(feature = "quorum")]
mod node;
mod once;
mod operating;
#[cfg(feature = "quorum")]
pub(crate) mod quorum;
mod recent;
mod record;
mod renewal;
mod repeating;
mod reply;
mod rights;
mod script;
mod script_texts;
mod server_error;
mod servers;
mod text;
pub(crate) mod url;

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use futures_util::future;
use redis::{Cmd, Value};
use tokio::sync::Semaphore;

use super::declaration::{DeclarationRequest, DeclarationState};
use super::export::{Entry, Export, Exported, Server};
use super::patience::Patience;
use super::{
    AcquireReply, AcquireRequest, Acquired, Backend, BackendError, BackendErrorKind, BoxFuture,
    CallerConnections, Capabilities, DurabilityProof, HeartbeatReply, HeartbeatRequest,
    InterruptedList, Inventory, Listing, Notifier, ReleaseRequest, Released, RenewRequest, Renewed,
    Replaced, Replacement, Replies, ServerInfo, Snapshot, WithdrawRequest, Withdrawn,
};
use crate::health::Health;
use crate::options::Sharing;
use crate::os::clock::{self, Moment, millis_up};
use connect::{Connection, Route, Topology};
use durability::proof::RedisProof;
use durability::replicas::{self, Replicas};
#[cfg(feature = "quorum")]
pub(crate) use node::{CopyReply, Node, NodeReply, Removal, RemoveLock, RemovePlace};
use recent::{Recent, RecentRelease};
use renewal::Renewal;
use script::{Pair, Script, Scripts};

/// How long a request waits for a connection. A first call gives up after a second, and the reason has to be known before.
const CONNECT_LIMIT: Duration = Duration::from_millis(900);
/// How often an acquire request is repeated because our estimate of the server's clock was wrong.
const CORRECTIONS: u32 = 3;
/// That estimate is rounded down twice, so a request with less time left can be late again and
/// again although the server and its clock are healthy.
const SHORTEST_VALIDITY: Duration = Duration::from_millis(2);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);
const SHOWN: usize = 1_000;
/// The longest lease on a quorum. It is here because every build has the connections that use it.
const LONGEST_QUORUM_LEASE: Duration = Duration::from_secs(60);

/// A backend for a single Redis, Sentinel or Redis Cluster. It needs Redis 6.2 or later, or a
/// compatible server.
///
/// The guide lists [its connections](crate::guide::redis#connections).
pub(crate) struct RedisBackend {
    shared: Arc<RedisShared>,
}

struct RedisShared {
    topology: Topology,
    scripts: Scripts,
    replicas: Option<Replicas>,
    recent: Recent,
    large_results: Semaphore,
}

impl RedisBackend {
    /// `replicas`: how many must confirm a grant.
    fn on(topology: Topology, replicas: Option<Replicas>, counter_life: Option<Duration>) -> Self {
        Self {
            shared: Arc::new(RedisShared {
                topology,
                scripts: Scripts::new(counter_life),
                replicas,
                recent: Recent::default(),
                large_results: Semaphore::new(once::LARGE_AT_ONCE as usize),
            }),
        }
    }
}

/// Why a request has no reply, and whether a server may have executed it.
struct NoReply {
    error: BackendError,
    may_have_run: bool,
}

impl RedisShared {
    /// The route of a ticket's request. It is late after `limit`, and before that it may connect.
    fn route<'a>(&'a self, record: &'a str, limit: Duration, patience: Patience) -> Route<'a> {
        let limit = self.topology.min_wait().raise(limit);
        let mut route = Route::new(&self.topology, record, CONNECT_LIMIT, limit);
        route.reply_by = patience.reply_by;
        route
    }

    /// The route of a request that is soon repeated, so it also waits no longer than `limit` for a connection.
    fn short_route<'a>(&'a self, record: &'a str, limit: Duration) -> Route<'a> {
        Route::new(&self.topology, record, limit, limit)
    }

    /// The route of an operator's request, which isn't repeated.
    fn query_route<'a>(&'a self, record: &'a str) -> Route<'a> {
        self.route(record, SNAPSHOT_TIMEOUT, Patience::default())
    }

    /// Calls a script on the server that has these keys. Returns the connection that was used, and the reply.
    ///
    /// `keys`: how many keys `write` adds, before the arguments.
    async fn call(
        &self,
        route: &mut Route<'_>,
        script: &Script,
        keys: usize,
        write: impl Fn(&Connection, &mut Cmd),
    ) -> Result<(Arc<Connection>, Value), NoReply> {
        // on a former master, before another server replaced it
        let mut may_have_run = false;
        loop {
            let connection = route.connection().await.map_err(|error| NoReply {
                error: if may_have_run { error } else { error.unsent() },
                may_have_run,
            })?;
            let write = |command: &mut Cmd| write(&connection, command);
            let sent = script.call(&connection, route.is_asking(), keys, write);
            match route.await_reply(&connection, sent).await {
                Some(Ok(value)) => return Ok((connection, value)),
                Some(Err(error)) => {
                    may_have_run |= server_error::may_have_run(&error);
                    if route.retries_after(&connection, &error).await {
                        continue;
                    }
                    return Err(NoReply {
                        error: route.explain(&connection, error),
                        may_have_run,
                    });
                }
                None => {
                    return Err(NoReply {
                        error: no_reply(&connection, route.waited()),
                        may_have_run: true,
                    });
                }
            }
        }
    }

    /// Calls the script for exclusive locks. If that replies that the lock is shared, calls the other script.
    async fn call_either(
        &self,
        route: &mut Route<'_>,
        scripts: &Pair,
        sharing: Sharing,
        arguments: impl Fn(&Connection, &mut Cmd),
    ) -> Result<(Arc<Connection>, Value), NoReply> {
        let (mut script, mut count) = (&scripts.alone, keys::ALONE);
        if sharing != Sharing::Alone {
            (script, count) = (&scripts.shared, keys::SHARED);
        }
        // both calls use one route, so the time to connect counts once
        loop {
            let (record, keys) = (route.record, count + usize::from(scripts.once) * keys::ONCE);
            let write = |connection: &Connection, command: &mut Cmd| {
                keys::write_with(record, count, scripts.once, command);
                arguments(connection, command);
            };
            let (connection, value) = self.call(route, script, keys, write).await?;
            if count == keys::SHARED || !reply::is_shared(&value) {
                return Ok((connection, value));
            }
            (script, count) = (&scripts.shared, keys::SHARED);
        }
    }

    /// What a release did. If replicas must confirm grants, the next ticket of this process doesn't have the lock yet.
    fn confirmed(&self, released: Released) -> Released {
        if let Released::HandedOffHere(handoff) = released
            && self.replicas.is_some()
        {
            return Released::HandedOffHere(replicas::without_grant(handoff));
        }
        released
    }

    async fn acquire(&self, request: &AcquireRequest) -> AcquireReply {
        let last = AtomicU64::new(0);
        let arguments = |connection: &Connection, command: &mut Cmd| {
            let until =
                connection.clock.now() + millis_up(request.patience.validity(request.valid));
            last.store(until, Ordering::Relaxed);
            arguments::acquire(request, connection, until, command);
            if request.once {
                once::acquire_arguments(request, command);
            }
        };
        let scripts = if request.once {
            &self.scripts.acquire_once
        } else {
            &self.scripts.acquire
        };
        for _ in 0..=CORRECTIONS {
            let mut large_result = request.large_result;
            let called = loop {
                if let Some(size) = large_result {
                    // boxed, because it is large and rare
                    break Box::pin(self.acquire_large(request, size, &arguments)).await;
                }
                let mut route = self.route(&request.record, request.valid, request.patience);
                let called = self.call_either(&mut route, scripts, request.sharing, &arguments);
                let called = called.await;
                match &called {
                    Ok((_, value)) if request.once => large_result = once::large_size(value),
                    Ok(_) | Err(_) => {}
                }
                if large_result.is_none() {
                    break called;
                }
            };
            let last = last.load(Ordering::Relaxed);
            let (connection, value) = match called {
                Ok(reply) => reply,
                Err(no) => {
                    let last = if no.may_have_run { last } else { 0 };
                    return AcquireReply::new(Err(no.error), last);
                }
            };
            if let Some(done) = reply::replayed(&value, request.ticket) {
                return AcquireReply::new(Ok(done), 0);
            }
            let Some((now, acquired)) = reply::acquired(&value, request.ticket, request.lease)
            else {
                return once::read_failure(&connection, &value, request.ticket, last);
            };
            connection.clock.set(now, clock::now());
            if let Some(acquired) = acquired {
                let mut reply = self.confirm(&connection, request, acquired, now).await;
                (reply.interrupted, reply.header) = once::found_mark(&value);
                return reply;
            }
            if request.patience.validity(request.valid) < SHORTEST_VALIDITY {
                return AcquireReply::new(Err(expired(&connection)), 0);
            }
        }
        AcquireReply::new(Err(clock_jumps(self.topology.name())), 0)
    }

    /// Waits until the replicas have the lock. Otherwise the watchdog releases it. The server executed
    /// the request at `executed`, by its own clock.
    async fn confirm(
        &self,
        connection: &Connection,
        request: &AcquireRequest,
        acquired: Acquired,
        executed: u64,
    ) -> AcquireReply {
        if let (Some(replicas), Acquired::Held { token, .. }) = (&self.replicas, &acquired) {
            let renew = RenewRequest {
                record: Arc::clone(&request.record),
                ticket: request.ticket,
                sharing: request.sharing,
                token: *token,
                lease: request.lease,
                timeout: request.valid,
            };
            let renewal = Renewal::of(&self.scripts, &renew);
            let confirmed = replicas.confirm(
                connection,
                &renewal,
                request.valid,
                request.patience.reply_by,
            );
            if let Err(error) = confirmed.await {
                let mut reply = AcquireReply::new(Err(error), executed);
                reply.was_granted = true;
                return reply;
            }
        }
        AcquireReply::new(Ok(acquired), 0)
    }

    /// Renews one lease. After a timeout, also reports the reply if it still arrives.
    async fn renew(&self, index: usize, request: &RenewRequest, replies: &Replies<Renewed>) {
        let report = |result| replies.report(index, result);
        let renewal = Renewal::of(&self.scripts, request);
        let mut route = self.short_route(&request.record, request.timeout);
        let read = |connection: &Connection, value: &Value| {
            reply::renewed(value, request.token).ok_or_else(|| connection.unreadable_reply())
        };
        loop {
            let connection = match route.connection_to_renew().await {
                Ok(connection) => connection,
                Err(error) => return report(Err(error)),
            };
            let mut call = pin!(renewal.call(&connection, route.is_asking()));
            match route.await_reply(&connection, &mut call).await {
                Some(Ok(value)) => {
                    let renewed = read(&connection, &value);
                    // the replicas must have the renewal, or the lease would be shorter after a failover
                    if let (Ok(Renewed::Renewed), Some(replicas)) = (&renewed, &self.replicas) {
                        let confirmed = replicas.confirm(
                            &connection,
                            &renewal,
                            route.time_left(),
                            Moment::ZERO,
                        );
                        return report(confirmed.await.and(renewed));
                    }
                    return report(renewed);
                }
                Some(Err(error)) => {
                    if !route.retries_after(&connection, &error).await {
                        return report(Err(route.explain(&connection, error)));
                    }
                }
                None => {
                    report(Err(no_reply(&connection, request.timeout)));
                    if self.replicas.is_none()
                        && let Some(Ok(value)) =
                            connection.await_late_reply(request.lease, call).await
                    {
                        report(read(&connection, &value));
                    }
                    return;
                }
            }
        }
    }

    /// Also returns the connection that has replied.
    async fn release(
        &self,
        request: &ReleaseRequest,
    ) -> Result<(Arc<Connection>, Released), BackendError> {
        let (connection, value) = if request.result.is_some() || request.attempt.is_some() {
            self.end_attempt(request).await?
        } else {
            let mut route = self.route(&request.record, request.timeout, request.patience);
            let write = |_: &Connection, command: &mut Cmd| arguments::release(request, command);
            let called =
                self.call_either(&mut route, &self.scripts.release, request.sharing, write);
            called.await.map_err(|no| no.error)?
        };
        let released = reply::released(&value).ok_or_else(|| connection.unreadable_reply())?;
        Ok((connection, self.confirmed(released)))
    }

    /// Also returns the connection that has replied.
    async fn withdraw(
        &self,
        request: &WithdrawRequest,
    ) -> Result<(Arc<Connection>, Withdrawn), BackendError> {
        let mut route = self.route(&request.record, request.timeout, request.patience);
        let write = |_: &Connection, command: &mut Cmd| arguments::withdraw(request, command);
        let scripts = if request.unmark {
            &self.scripts.withdraw_once
        } else {
            &self.scripts.withdraw
        };
        let called = self.call_either(&mut route, scripts, request.sharing, write);
        let (connection, value) = called.await.map_err(|no| no.error)?;
        let (now, released) =
            reply::withdrawn(&value).ok_or_else(|| connection.unreadable_reply())?;
        connection.clock.set(now, clock::now());
        Ok((connection, Withdrawn::new(self.confirmed(released), now)))
    }

    async fn snapshot(&self, record: &str) -> Result<Snapshot, BackendError> {
        let mut route = self.query_route(record);
        let write = |_: &Connection, command: &mut Cmd| {
            keys::write(record, keys::SHARED, command);
            command.arg(SHOWN);
        };
        let called = self.call(&mut route, &self.scripts.snapshot, keys::SHARED, write);
        let (connection, value) = called.await.map_err(|no| no.error)?;
        let snapshot = reply::snapshot(&value).unwrap_or(Err(()));
        snapshot.map_err(|()| server_error::foreign(connection.address(), record))
    }
}

fn no_reply(connection: &Connection, limit: Duration) -> BackendError {
    let address = connection.address();
    if connection.was_replaced() {
        let message = format!("the connection to Redis at {address} was replaced");
        return BackendError::new(BackendErrorKind::Unreachable, message);
    }
    let message = format!(
        "Redis at {address} didn't reply within {} ms",
        limit.as_millis()
    );
    BackendError::new(BackendErrorKind::Timeout, message)
}

fn expired(connection: &Connection) -> BackendError {
    let message = format!(
        "the request reached Redis at {} after its deadline; check the server's load and the network",
        connection.address()
    );
    BackendError::new(BackendErrorKind::Timeout, message)
}

fn clock_jumps(name: &str) -> BackendError {
    BackendError::new(
        BackendErrorKind::NotReady,
        format!(
            "requests keep reaching Redis at {name} after their deadline; either this machine or \
             the network is overloaded, or the server's clock is jumping"
        ),
    )
}

impl fmt::Debug for RedisBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RedisBackend").field(&self.name()).finish()
    }
}

impl Backend for RedisBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            across_processes: true,
            fifo: true,
            handoff_messages: true,
            shares: true,
            once: true,
            marks: true,
            ..Capabilities::new()
        }
    }

    fn name(&self) -> String {
        self.shared.topology.name().to_owned()
    }

    fn part(&self, record: &str) -> usize {
        self.shared.topology.part(record)
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        let (shared, channel) = (Arc::clone(&self.shared), channel.to_owned());
        let notifier = match &shared.replicas {
            Some(_) => replicas::without_grants(notifier),
            None => notifier,
        };
        let notifier = shared.watch_reconnections(&notifier);
        Box::pin(async move {
            let repeating = shared.repeat_recent(&notifier);
            let running = shared.topology.run(&channel, &notifier);
            future::select(pin!(running), pin!(repeating)).await;
        })
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.acquire(&request).await })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.heartbeats(&batch, &replies).await })
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.renewals(&batch, &replies).await })
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let (connection, released) = shared.release(&request).await?;
            shared.remember(&connection, RecentRelease::Lock(request));
            Ok(released)
        })
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let (connection, withdrawn) = shared.withdraw(&request).await?;
            shared.remember(&connection, RecentRelease::Ticket(request));
            Ok(withdrawn)
        })
    }

    fn health(&self) -> BoxFuture<Result<Health, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.health().await })
    }

    fn check_durability(&self, record: &str) -> BoxFuture<Result<DurabilityProof, BackendError>> {
        let shared = Arc::clone(&self.shared);
        let record = record.to_owned();
        Box::pin(async move {
            shared.await_durability(&record).await?;
            let proof = RedisProof(Arc::downgrade(&shared));
            Ok(DurabilityProof(Arc::new(proof)))
        })
    }

    fn confirm_writes(&self) -> BoxFuture<Result<(), BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.confirm_writes().await })
    }

    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.list(&listing).await })
    }

    fn list_interrupted(
        &self,
        listing: Listing,
    ) -> BoxFuture<Result<InterruptedList, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.list_interrupted(&listing).await })
    }

    fn server_info(&self, listing: Listing) -> BoxFuture<Result<Vec<ServerInfo>, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.server_info(&listing).await })
    }

    fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let (shared, record) = (Arc::clone(&self.shared), record.to_owned());
        Box::pin(async move { Ok(shared.left(&record, forget).await?.result) })
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        let shared = Arc::clone(&self.shared);
        let record = record.to_owned();
        Box::pin(async move { shared.read_result(record).await })
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        let shared = Arc::clone(&self.shared);
        let record = record.to_owned();
        Box::pin(async move { shared.replace_result(&record, replacement).await })
    }

    fn describe_servers(&self) -> BoxFuture<Result<Vec<Server>, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.describe_servers().await })
    }

    fn check_data_loss(&self) -> BoxFuture<Result<(), BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.require_declaration().await })
    }

    fn request_declaration(
        &self,
        request: DeclarationRequest,
    ) -> BoxFuture<Result<Option<DeclarationState>, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.request_declaration(request).await })
    }

    fn export_results(&self, export: Export) -> BoxFuture<Result<Exported, BackendError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.export_results(&export).await })
    }

    fn mark(&self, record: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let (shared, record) = (Arc::clone(&self.shared), record.to_owned());
        Box::pin(async move { Ok(shared.left(&record, false).await?.mark) })
    }

    fn mark_start(&self, record: &str) -> BoxFuture<Result<Option<SystemTime>, BackendError>> {
        let shared = Arc::clone(&self.shared);
        let record = record.to_owned();
        Box::pin(async move { Ok(shared.left(&record, false).await?.mark_start) })
    }

    fn caller_connections(&self) -> Option<CallerConnections> {
        self.shared.caller_connections()
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        let (shared, record) = (Arc::clone(&self.shared), record.to_owned());
        Box::pin(async move { shared.snapshot(&record).await })
    }
}
