//! One more connection for each tokio runtime that locks often, so that its calls don't go through the watchdog's thread.
//!
//! A connection only works while the runtime that opened it runs. So each runtime has its own, and nothing depends on it: without it,
//! calls use the watchdog's connection.
//!
//! ```text
//!           3 calls, each within       connected to
//!           1 s of the one before      the same server
//!   none ───────────────────► connecting ──────────► open
//!    ▲                            │                   │
//!    └────────────────────────────┴───────────────────┘
//!      it failed, the runtime ended, the credentials changed, or the watchdog has a new connection
//! ```
//!
//! 1. The connection leads to the same server as the watchdog's: both report the same `run_id`. A name can resolve to another server
//!    by now, and two servers could grant the same lock.
//! 2. It is only used while the watchdog still has the connection that it was compared with.
//!
//! The task that keeps a connection open removes it when dropped, so a runtime can end at any point.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future;
use redis::{AsyncConnectionConfig, Cmd, ErrorKind, FromRedisValue, PushKind, RedisError};
use tokio::runtime::{Handle, Id};
use tokio::sync::Notify;

use crate::backend::redis::connect::endpoint::{self, Endpoint, LONGEST_ATTEMPT};
use crate::backend::redis::connect::{Connection, Failure, Liveness, Session, Supervisor};
use crate::backend::redis::{keys, server_error};
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// Calls within this time of each other count as frequent.
const FREQUENT: Duration = Duration::from_secs(1);
/// A runtime gets its connection after this many frequent calls: with its second lock, because a lock takes two calls.
const CALLS: u32 = 3;
/// Pauses between attempts to connect, doubling.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LAST_PAUSE: Duration = Duration::from_secs(60);
/// The least time between two attempts that succeed, in case the server closes each connection at once.
const LEAST_PAUSE: Duration = Duration::from_millis(50);

/// The connections of all runtimes that lock often. `D` is what the caller makes of each.
pub(super) struct RuntimeConnections<D> {
    /// Few enough to search all of them.
    entries: Mutex<Vec<RuntimeEntry<D>>>,
    /// The server doesn't report its `run_id`, or the user may not read it.
    disabled: AtomicBool,
}

struct RuntimeEntry<D> {
    id: Id,
    last_call: Moment,
    /// How many frequent calls there were in a row.
    calls: u32,
    own: Option<OwnConnection<D>>,
    pauses: Backoff,
    /// No attempt to connect before this.
    next_attempt: Moment,
}

/// A runtime's connection, or the attempt to open it.
struct OwnConnection<D> {
    /// The watchdog's connection that this one was compared with. Weak, so that a replaced one closes.
    main: Weak<Connection>,
    since: Moment,
    open: Option<(Arc<Connection>, D)>,
    end: EndOnDrop,
}

/// Ends the task that keeps the connection open.
struct EndOnDrop(Arc<Notify>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl<D: Clone + Send + Sync + 'static> RuntimeConnections<D> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            entries: Mutex::default(),
            disabled: AtomicBool::new(false),
        })
    }

    /// The current runtime's own connection, wrapped in a `D`. With `None`, the call uses `main`, which is the watchdog's connection.
    ///
    /// If the runtime calls often and has no connection, this method starts to open one. `make` then wraps the new connection once. It
    /// gets the server, the new connection, and `main`.
    pub(super) fn current<S>(
        self: &Arc<Self>,
        main: Arc<Connection>,
        server: impl FnOnce() -> S,
        make: fn(&S, Arc<Connection>, Weak<Connection>) -> D,
    ) -> Option<D>
    where
        S: AsRef<Supervisor> + Send + Sync + 'static,
    {
        // A test's virtual clock only accounts for requests that the watchdog sends. Over a slow network, the detour through the
        // watchdog's thread is too small a part of a round trip to be worth a connection.
        if clock::is_virtual() || self.disabled.load(Ordering::Relaxed) || main.is_far() {
            return None;
        }
        let handle = Handle::try_current().ok()?;
        let (id, now) = (handle.id(), clock::now());
        let (end, old) = {
            let mut entries = lock(&self.entries);
            if !entries.iter().any(|entry| entry.id == id) {
                remove_idle(&mut entries, now);
                entries.push(RuntimeEntry {
                    id,
                    last_call: Moment::ZERO,
                    calls: 0,
                    own: None,
                    pauses: Backoff::new(FIRST_PAUSE, LAST_PAUSE),
                    next_attempt: Moment::ZERO,
                });
            }
            let entry = entries.iter_mut().find(|entry| entry.id == id)?;
            let frequent = now.since(entry.last_call) < FREQUENT;
            entry.calls = if frequent {
                entry.calls.saturating_add(1)
            } else {
                1
            };
            entry.last_call = now;
            // invariant 2
            if let Some(own) = &entry.own
                && is_same(&own.main, &main)
                && (own.open.is_some() || now.since(own.since) < LONGEST_ATTEMPT)
            {
                let (connection, made) = own.open.as_ref()?;
                // the task that would remove it may be blocked, like its runtime
                if connection.is_broken() {
                    return None;
                }
                if frequent {
                    return Some(made.clone());
                }
                // after an idle time a load balancer may have dropped the connection, and a call would notice too late
            }
            let old = entry.own.take();
            if entry.calls < CALLS || now < entry.next_attempt {
                drop(entries);
                drop(old);
                return None;
            }
            let end = Arc::new(Notify::new());
            entry.own = Some(OwnConnection {
                main: Arc::downgrade(&main),
                since: now,
                open: None,
                end: EndOnDrop(Arc::clone(&end)),
            });
            // reset when this attempt succeeds
            entry.next_attempt = now + entry.pauses.advance();
            (end, old)
        };
        drop(old);
        let task = KeepOpen {
            connections: Arc::downgrade(self),
            id,
            end,
            completed: false,
        };
        // not under the lock: a runtime that is shutting down drops the task at once, which takes the lock
        drop(handle.spawn(task.run(Arc::downgrade(&main), server(), make)));
        None
    }

    /// When any of the connections last got a reply.
    pub(super) fn last_reply(&self) -> Moment {
        let entries = lock(&self.entries);
        let open = entries
            .iter()
            .filter_map(|entry| entry.own.as_ref()?.open.as_ref());
        let replies = open.map(|(connection, _)| connection.last_reply());
        replies.max().unwrap_or_default()
    }
}

/// Whether both are the same connection.
pub(super) fn is_same(one: &Weak<Connection>, other: &Arc<Connection>) -> bool {
    std::ptr::eq(one.as_ptr(), Arc::as_ptr(other))
}

/// The task that opens a runtime's connection and keeps it open.
struct KeepOpen<D> {
    connections: Weak<RuntimeConnections<D>>,
    id: Id,
    end: Arc<Notify>,
    /// The task ran to its end. Otherwise it panicked, or its runtime was shut down.
    completed: bool,
}

impl<D: Clone + Send + Sync + 'static> KeepOpen<D> {
    async fn run<S>(
        mut self,
        main: Weak<Connection>,
        server: S,
        make: fn(&S, Arc<Connection>, Weak<Connection>) -> D,
    ) where
        S: AsRef<Supervisor> + Send + Sync + 'static,
    {
        let end = Arc::clone(&self.end);
        let this = &self;
        let work = async move {
            let (connection, liveness, session) = match connect(server.as_ref(), &main).await {
                Ok(connected) => connected,
                Err(Failed::Later) => return,
                Err(Failed::Always) => return this.disable(),
            };
            let connection = Arc::new(connection);
            let made = make(&server, Arc::clone(&connection), main);
            drop(server);
            this.enter(connection, made);
            future::select(pin!(liveness.unusable()), pin!(session.outdated())).await;
        };
        future::select(pin!(end.notified()), pin!(work)).await;
        self.completed = true;
    }

    fn disable(&self) {
        if let Some(connections) = self.connections.upgrade() {
            connections.disabled.store(true, Ordering::Relaxed);
        }
    }

    fn enter(&self, connection: Arc<Connection>, made: D) {
        let Some(connections) = self.connections.upgrade() else {
            return;
        };
        let mut entries = lock(&connections.entries);
        if let Some(entry) = entries.iter_mut().find(|entry| entry.id == self.id)
            && let Some(own) = entry.own.as_mut().filter(|own| self.keeps(own))
        {
            own.open = Some((connection, made));
            entry.pauses.reset();
            entry.next_attempt = own.since + LEAST_PAUSE;
        }
    }
}

impl<D> KeepOpen<D> {
    fn keeps(&self, own: &OwnConnection<D>) -> bool {
        Arc::ptr_eq(&own.end.0, &self.end)
    }
}

impl<D> Drop for KeepOpen<D> {
    /// Removes the connection. After a panic there is no further attempt: the runtime has no I/O.
    fn drop(&mut self) {
        let Some(connections) = self.connections.upgrade() else {
            return;
        };
        let mut entries = lock(&connections.entries);
        let mut ours = entries.iter_mut().filter(|entry| entry.id == self.id);
        let own = ours.next().and_then(|entry| {
            if !self.completed {
                entry.next_attempt = Moment::END;
            }
            entry.own.take_if(|own| self.keeps(own))
        });
        remove_idle(&mut entries, clock::now());
        drop(entries);
        // not under the lock, because closing a connection may run foreign code
        drop(own);
    }
}

/// Removes the runtimes that have no connection and have not called for long.
fn remove_idle<D>(entries: &mut Vec<RuntimeEntry<D>>, now: Moment) {
    entries.retain(|entry| entry.own.is_some() || now.since(entry.last_call) < LAST_PAUSE);
}

/// Why a connection could not be opened.
enum Failed {
    /// A later attempt may succeed.
    Later,
    /// No attempt will succeed.
    Always,
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Self {
        // the client library panicked, because the runtime has no I/O
        let panicked = |error: &RedisError| error.kind() == ErrorKind::InvalidClientConfig;
        if let Failure::Redis(error) = failure
            && panicked(&error)
        {
            Self::Always
        } else {
            Self::Later
        }
    }
}

/// The client library's settings for a connection that reports its end to `liveness`.
fn config(endpoint: &Endpoint, liveness: &Arc<Liveness>) -> AsyncConnectionConfig {
    let config = endpoint::without_timeouts();
    if !endpoint.pushes {
        return config;
    }
    let liveness = Arc::clone(liveness);
    config.set_push_sender(move |push: redis::PushInfo| {
        if push.kind == PushKind::Disconnection {
            liveness.close();
        }
        Ok::<(), redis::aio::SendError>(())
    })
}

/// Connects to the server of `main`.
async fn connect(
    server: &Supervisor,
    main: &Weak<Connection>,
) -> Result<(Connection, Arc<Liveness>, Session), Failed> {
    let endpoint = server.endpoint().ok_or(Failed::Always)?;
    match main.upgrade().and_then(|main| main.proxy.known()) {
        Some(false) => {}
        // invariant 1 needs INFO
        Some(true) => return Err(Failed::Always),
        None => return Err(Failed::Later),
    }
    let liveness = Arc::new(Liveness::default());
    let (transport, session) = (endpoint.connect_directly(config(endpoint, &liveness))).await?;
    // only now, so that a replaced connection isn't kept open meanwhile
    let main = main.upgrade().ok_or(Failed::Later)?;
    let mut connection = main.open_sibling(transport, Arc::clone(&liveness));
    let mut info = redis::cmd("INFO");
    info.arg("server");
    let run_ids = future::try_join(run_id(&main, &info), run_id(&connection, &info));
    let (run_ids, takes_few_keys) =
        future::join(run_ids, takes_few_keys(server, &connection)).await;
    connection.takes_few_keys = takes_few_keys;
    // invariant 1
    match run_ids? {
        (Some(one), Some(other)) if one == other => Ok((connection, liveness, session)),
        (Some(_), Some(_)) => Err(Failed::Later),
        _ => Err(Failed::Always),
    }
}

/// Whether a script may use a key of its lock that the request doesn't name. Redis and Valkey allow that, Dragonfly doesn't.
async fn takes_few_keys(server: &Supervisor, connection: &Connection) -> bool {
    let Some(record) = server.unused_record("keys") else {
        return false;
    };
    let [record, unnamed, ..] = keys::of(&record);
    let mut command = redis::cmd("EVAL");
    command.arg("return redis.call('EXISTS', ARGV[1])").arg(1);
    connection
        .send(command.arg(record).arg(unnamed))
        .await
        .is_ok()
}

/// The server's `run_id`. `None` if the server doesn't report one, or the user may not call `INFO`.
async fn run_id(connection: &Connection, info: &Cmd) -> Result<Option<String>, Failed> {
    let text = match connection.send(info).await {
        Ok(text) => text,
        Err(error) if server_error::is_withheld(&error) => return Ok(None),
        Err(_) => return Err(Failed::Later),
    };
    let text = String::from_redis_value(text).unwrap_or_default();
    let run_id = text.lines().find_map(|line| line.strip_prefix("run_id:"));
    Ok(run_id.map(|run_id| run_id.trim().to_owned()))
}
