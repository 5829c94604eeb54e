//! Finds out from `INFO` and `CONFIG GET` whether a master keeps the results and marks of `once`.
//! Its [`declaration`] shows whether it still has them.
//!
//! Each supervisor has a [`Monitor`], which sends nothing until a call that refuses has started it.
//!
//! 1. Only the supervisor's task asks. Calls read the verdict or wait for one, so each of them can
//!    be dropped.
//! 2. A verdict holds until its connection is replaced, because the next connection may lead to
//!    another `run_id`. A connection that is only closed has no successor that could have granted a
//!    lock, so the calls that got theirs on it still start.
//! 3. What is known of the file passes on to the next verdict with the same `run_id`, which
//!    discards a finished file if the server has been a replica in between.
//! 4. Silence, and a server that is loading, change nothing, and the look is repeated soon. Only if
//!    `CONFIG GET` keeps failing before its first answer, calls get that failure as their verdict.
//! 5. A mark is only safe without a confirmation if the URL names one server, that server has no
//!    replica, and it has granted the lock. A call that is older than the connection may have its
//!    lock from another server.
//! 6. After a restart or a failover, the replicas attach later than we look. So a server doesn't
//!    count as alone if it was promoted, or once any look has seen a replica.

mod confirmations;
mod declaration;
mod declaring;
pub(super) mod fsync;
mod laggard;
mod monitoring;
pub(super) mod permissions;
pub(super) mod promotion;
pub(super) mod proof;
#[cfg(feature = "sentinel")]
pub(super) mod replica_views;
pub(super) mod replicas;
pub(super) mod requests;
pub(super) mod verdict;
pub(super) mod wait_connection;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join;
use redis::{Cmd, FromRedisValue, RedisResult, Value};
use tokio::sync::watch;

use super::connect::{Connection, Liveness, SideConnection};
use super::{info, server_error};
use crate::backend::{BackendError, BackendErrorKind};
use crate::os::clock::{self, Moment};
use declaration::Declaration;
use fsync::Fsync;
use verdict::{Earlier, Verdict};

const REPLY_LIMIT: Duration = Duration::from_secs(1);
/// A late reply still counts, or a server whose `INFO` is always slow would never get a verdict.
const LATE_REPLY_LIMIT: Duration = Duration::from_secs(10);
/// For this long, calls wait for a second connection that fails. The next look still falls within
/// the two seconds that a queued call gives its check, so the first call learns the cause.
const SIDE_FAILURE_GRACE: Duration = Duration::from_millis(1_400);
const PAUSE_AFTER_PASS: Duration = Duration::from_secs(60);
/// Calls fail meanwhile, so a corrected server must be noticed soon.
const PAUSE_WITHOUT_PASS: Duration = Duration::from_millis(500);
/// Each look behind a proxy that closes connections costs a new one.
const PAUSE_BEHIND_STRICT_PROXY: Duration = Duration::from_secs(5);
/// A server logs each denial, and a proxy may close a connection for it.
const PAUSE_AFTER_DENIAL: Duration = Duration::from_secs(10);

/// What is known about the durability of one supervisor's server.
#[derive(Default)]
pub(super) struct Monitor {
    is_started: watch::Sender<bool>,
    latest: watch::Sender<Option<Look>>,
    may_wait: OnceLock<bool>,
    /// Invariant 6.
    expects_replicas: AtomicBool,
    /// Only a server that has all keys has one.
    declaration: OnceLock<Declaration>,
}

/// What the looks at the server of one connection share.
pub(super) struct Looks<'a> {
    connection: &'a Connection,
    /// When they began, which is after the connection was published.
    since: Moment,
    /// Whether the URL names this server, and not sentinels or a cluster.
    is_in_url: bool,
    side: SideConnection,
    /// The latest answer to `CONFIG GET`, and its time.
    fsync: Option<(Fsync, Moment)>,
    /// Why there has been no such answer for [`SIDE_FAILURE_GRACE`].
    side_failure: Option<BackendError>,
    /// Whether the next look comes soon, and repeats `CONFIG GET`.
    asks_again_soon: bool,
}

impl<'a> Looks<'a> {
    pub(super) fn new(connection: &'a Connection, is_in_url: bool) -> Self {
        Self {
            connection,
            since: clock::now(),
            is_in_url,
            side: SideConnection::beside(connection),
            fsync: None,
            side_failure: None,
            asks_again_soon: false,
        }
    }

    /// Asks for the settings, unless they were just denied. Silence keeps the last answer.
    async fn renew_fsync(&mut self) {
        if let Some((fsync, asked)) = &self.fsync
            && fsync.was_denied()
            && clock::now().since(*asked) < PAUSE_AFTER_DENIAL
        {
            return;
        }
        let answer = Fsync::try_read(&mut self.side).await;
        let now = clock::now();
        let is_overdue = self.fsync.is_none() && now.since(self.since) > SIDE_FAILURE_GRACE;
        self.side_failure = None;
        match answer {
            Ok(fsync) => self.fsync = Some((fsync, now)),
            // On a slow network, a call may have more time than this request.
            Err(error) if error.kind() == BackendErrorKind::Timeout => {}
            Err(error) if is_overdue => self.side_failure = Some(explain_side_failure(&error)),
            Err(_) => {}
        }
    }

    /// Closes the side connection before a long pause.
    pub(super) fn rest(&mut self) {
        if !self.asks_again_soon {
            self.side.close();
        }
    }
}

/// The server of this connection has passed.
pub(super) struct Pass {
    connection: Arc<Liveness>,
    /// The URL names this server, and it has no replica.
    is_alone: bool,
}

/// The latest look that gave a verdict.
struct Look {
    connection: Arc<Liveness>,
    /// The error for calls, unless the server has passed.
    problem: Option<BackendError>,
    /// Invariant 5.
    is_alone: bool,
    since: Moment,
    /// The latest `run_id` that was shown, and the state of its file.
    known_file: Option<(String, Earlier)>,
}

impl Look {
    /// Invariant 2.
    fn is_current(&self) -> bool {
        !self.connection.was_replaced()
    }

    fn is_pass(&self) -> bool {
        self.is_current() && self.problem.is_none()
    }
}

impl Monitor {
    /// Makes calls that refuse need the declaration of the locks whose records start with `prefix`.
    pub(super) fn use_declaration(&self, prefix: &str) {
        self.declaration.get_or_init(|| Declaration::new(prefix));
    }

    pub(super) fn start(&self) {
        self.is_started
            .send_if_modified(|is_started| !std::mem::replace(is_started, true));
    }

    pub(super) async fn await_start(&self) {
        // This can't fail while the sender is borrowed.
        drop(self.is_started.subscribe().wait_for(|it| *it).await);
    }

    pub(super) fn has_pass(&self) -> bool {
        self.latest.borrow().as_ref().is_some_and(Look::is_pass)
    }

    pub(super) fn pass(&self) -> Option<Pass> {
        let latest = self.latest.borrow();
        let look = latest.as_ref().filter(|look| look.is_pass())?;
        Some(Pass {
            connection: Arc::clone(&look.connection),
            is_alone: look.is_alone,
        })
    }

    /// Invariant 5, for a call that started at `since`.
    pub(super) fn is_safe_at_once(&self, since: Moment) -> bool {
        let latest = self.latest.borrow();
        let look = latest.as_ref();
        look.is_some_and(|look| look.is_pass() && look.is_alone && since > look.since)
            && self.declaration.get().is_none_or(Declaration::is_trusted)
    }

    /// Waits until the current connection has a verdict.
    pub(super) async fn await_verdict(&self) -> Result<(), BackendError> {
        let mut latest = self.latest.subscribe();
        loop {
            if let Some(look) = &*latest.borrow_and_update()
                && look.is_current()
            {
                return look.problem.as_ref().map_or(Ok(()), |it| Err(it.again()));
            }
            // This can't fail while the sender is borrowed.
            let _ = latest.changed().await;
        }
    }

    /// Asks the server, and returns how long to pause before the next time.
    pub(super) async fn renew(&self, looks: &mut Looks<'_>) -> Duration {
        let connection = looks.connection;
        looks.asks_again_soon = false;
        match connection.confirm_strict_proxy().await {
            Some(true) => {
                self.record(looks, "", None);
                return PAUSE_BEHIND_STRICT_PROXY;
            }
            Some(false) => {
                if self.look(looks).await && self.has_pass() {
                    return PAUSE_AFTER_PASS;
                }
            }
            // That trial needs a new connection too, and doesn't say why it got none.
            None => {
                looks.renew_fsync().await;
                if let Some(failure) = looks.side_failure.take() {
                    self.record(looks, "", Some(failure));
                }
            }
        }
        looks.asks_again_soon = (looks.fsync.as_ref()).is_some_and(|(it, _)| !it.was_denied());
        PAUSE_WITHOUT_PASS
    }

    /// Tries `WAIT` after the first pass. Returns only once whether the server takes it.
    pub(super) async fn try_wait_once(&self, looks: &mut Looks<'_>) -> Option<bool> {
        if !self.has_pass() || self.may_wait.get().is_some() {
            return None;
        }
        let may_wait = permissions::may_wait(&mut looks.side).await?;
        Some(*self.may_wait.get_or_init(|| may_wait))
    }

    /// Sends the questions at once, and returns whether their answers gave a verdict.
    async fn look(&self, looks: &mut Looks<'_>) -> bool {
        let (Some(text), ()) = join(read_info(looks.connection), looks.renew_fsync()).await else {
            return false;
        };
        self.record(looks, &text, None)
    }

    /// Returns whether there is a verdict. A `failure` becomes that verdict, whatever the reply to
    /// `INFO` in `text` says.
    fn record(&self, looks: &Looks<'_>, text: &str, failure: Option<BackendError>) -> bool {
        let connection = looks.connection;
        let run_id = info::field(text, "run_id");
        let known = (self.latest.borrow().as_ref()).and_then(|look| look.known_file.clone());
        // Invariant 3.
        let of_this_run = known.as_ref().filter(|(id, _)| Some(&**id) == run_id);
        let Some(mut verdict) = Verdict::read(text, of_this_run.map(|(_, earlier)| earlier)) else {
            return false;
        };
        verdict.fsync = looks.fsync.as_ref().map(|(fsync, _)| fsync.clone());
        let problem = match failure {
            Some(failure) => Some(failure),
            // Invariant 4.
            None if verdict.fsync.is_none() && verdict.passes_info() => {
                let Some(failure) = &looks.side_failure else {
                    return false;
                };
                Some(failure.again())
            }
            None => verdict.to_result(connection.address()).err(),
        };
        let earlier = verdict.file.map(|file| Earlier {
            file,
            replication_id: info::field(text, "master_replid").map(str::to_owned),
        });
        let replicas = info::field(text, "connected_slaves");
        if replicas.is_some_and(|count| count != "0") || info::was_promoted(text) == Some(true) {
            self.expects_replicas.store(true, Ordering::Relaxed);
        }
        let is_alone = looks.is_in_url
            && replicas == Some("0")
            && !self.expects_replicas.load(Ordering::Relaxed);
        self.latest.send_replace(Some(Look {
            connection: Arc::clone(&connection.liveness),
            known_file: run_id.map(str::to_owned).zip(earlier).or(known),
            problem,
            is_alone,
            since: looks.since,
        }));
        true
    }
}

/// Even a wrong password is `NotReady`, because `Permission` gives a status 500, which a layer with
/// `store_if` may store for good.
fn explain_side_failure(error: &BackendError) -> BackendError {
    let message = format!(
        "a call with on_interrupted = \"refuse\" needs a second connection to check that Redis \
         keeps its data, so its function didn't start: {}",
        error.without_key()
    );
    BackendError::new(BackendErrorKind::NotReady, message)
}

/// The text is empty if the server refuses the command, and `None` if there is no answer.
async fn read_info(connection: &Connection) -> Option<String> {
    match ask(connection, &redis::cmd("INFO")).await? {
        Ok(text) => String::from_redis_value(text).ok(),
        Err(error) if server_error::is_withheld(&error) => Some(String::new()),
        Err(_) => None,
    }
}

/// Sends one question of a look. `None` if there is no reply.
async fn ask(connection: &Connection, command: &Cmd) -> Option<RedisResult<Value>> {
    let mut call = pin!(connection.send(command));
    match connection.within(REPLY_LIMIT, &mut call).await {
        Some(reply) => Some(reply),
        None => connection.await_late_reply(LATE_REPLY_LIMIT, call).await,
    }
}
