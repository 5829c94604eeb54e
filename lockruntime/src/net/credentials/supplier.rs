//! Calls the source of credentials, and keeps what it supplied for all connections of a manager.
//!
//! The source is called when a connection needs credentials and there are none that last, when a server has refused them, and when half of
//! their time has passed.
//!
//! 1. Each call has a thread and a runtime of its own. So a function that blocks or panics can't delay a renewal.
//! 2. All who need credentials share one call. Only if that takes longer than [`OVERLAP`], the next one begins beside it.
//! 3. The outcome of a call never replaces credentials from a call that began later.
//! 4. After failures and refusals, the pauses between calls double until a server accepts a login.
//!
//! Every future here can be dropped at any point, because the thread of a call stores its outcome itself.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future;
use tokio::sync::watch;

use super::{Credentials, CredentialsSource, without_secret};
use crate::error::BackendErrorKind;
use crate::health::Finding;
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::telemetry::{self, Event};

/// Invariant 2.
const OVERLAP: Duration = Duration::from_secs(3);
/// A call is dropped after this time.
const LONGEST_CALL: Duration = Duration::from_secs(20);
/// A call that blocks its thread can't be dropped, so the threads are limited.
const MOST_CALLS: usize = 8;
/// Credentials that don't say how long they last serve new connections for this time.
const FRESH: Duration = Duration::from_secs(1);
/// After [`FRESH`], a new connection waits this long for newer credentials. Then it tries the old ones.
const REFRESH_WAIT: Duration = Duration::from_millis(200);
/// Invariant 4.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_secs(1);

/// There are no credentials from their source, or the server refused them. The text names the source.
#[derive(Clone)]
pub(crate) struct NoCredentials(pub(crate) BackendErrorKind, pub(crate) String);

/// The credentials of one call.
pub(crate) struct Supplied {
    pub(crate) credentials: Credentials,
    /// When the call began, and when it returned.
    called: Moment,
    returned: Moment,
    /// The call before supplied the same, as a function with a cache does until shortly before they expire.
    repeated: bool,
}

impl Supplied {
    fn is_expired(&self, now: Moment) -> bool {
        let lasts = self.credentials.lasts;
        lasts.is_some_and(|lasts| self.returned + lasts <= now)
    }

    fn renew_at(&self, interval: Option<Duration>) -> Moment {
        let half = self.credentials.lasts.map(|lasts| lasts / 2);
        let least = if self.repeated {
            LAST_PAUSE
        } else {
            FIRST_PAUSE
        };
        (half.or(interval)).map_or(Moment::END, |time| self.returned + time.max(least))
    }
}

#[derive(Default)]
struct State {
    latest: Option<Arc<Supplied>>,
    /// Why the latest call failed.
    failure: Option<String>,
    /// Why a server refused `latest` on a connection that is open.
    refusal: Option<String>,
    /// How many calls have ended, and how many run.
    ended: u64,
    running: usize,
    /// Since when the source has owed a reply. The start of a call sets this unless it is set, and the end of any call clears it.
    calling_since: Option<Moment>,
    next_call: Moment,
    /// Failed calls and refused credentials since the last login.
    misses: u32,
    /// `latest` is counted in `misses`.
    is_missed: bool,
    /// A server has accepted credentials of this source.
    accepted: bool,
    /// A connection can't be opened until a call succeeds.
    needed: bool,
    reported: bool,
}

/// See the [module](self).
pub(crate) struct Supplier {
    source: CredentialsSource,
    state: watch::Sender<State>,
}

impl Supplier {
    pub(crate) fn new(source: CredentialsSource) -> Arc<Self> {
        let state = watch::Sender::default();
        Arc::new(Self { source, state })
    }

    /// The latest credentials, unless they have expired. Needs no timer.
    pub(crate) fn latest(&self) -> Option<Arc<Supplied>> {
        let latest = self.state.borrow().latest.clone();
        latest.filter(|latest| !latest.is_expired(clock::now()))
    }

    /// Credentials for a new connection.
    pub(crate) async fn get(self: &Arc<Self>) -> Result<Arc<Supplied>, NoCredentials> {
        let Some(latest) = self.latest() else {
            return self.need().await;
        };
        let now = clock::now();
        if latest.credentials.lasts.is_some() || now.since(latest.returned) < FRESH {
            return Ok(latest);
        }
        let since = self.state.borrow().calling_since.unwrap_or(now);
        let newer = clock::within((since + REFRESH_WAIT).since(now), self.call()).await;
        Ok(newer.flatten().unwrap_or(latest))
    }

    /// Credentials for a connection whose server has refused these. They may be the same.
    pub(crate) async fn instead_of(
        self: &Arc<Self>,
        refused: &Supplied,
    ) -> Result<Arc<Supplied>, NoCredentials> {
        let is_other = |latest: &Arc<Supplied>| !latest.credentials.is_same(&refused.credentials);
        if let Some(other) = self.latest().filter(is_other) {
            return Ok(other);
        }
        self.state.send_modify(State::miss);
        self.need().await
    }

    /// A server has refused these on an open connection, which goes on with its old login. Asks for others.
    pub(crate) async fn not_renewed(self: &Arc<Self>, refused: &Supplied, reason: &str) {
        self.state.send_modify(|state| {
            if (state.latest.as_deref()).is_some_and(|latest| std::ptr::eq(latest, refused)) {
                state.miss();
                state.refusal = Some(reason.to_owned());
            }
        });
        clock::within(OVERLAP, self.call()).await;
    }

    /// A server has accepted a login.
    pub(crate) fn accepted(&self) {
        self.state.send_modify(|state| {
            (state.accepted, state.misses, state.is_missed) = (true, 0, false);
            state.refusal = None;
        });
    }

    /// The error for a server that refuses the newest credentials. The error is temporary if a server has accepted this source before,
    /// because a rotation may change the server's password a moment before the source's.
    pub(crate) fn refused(&self, reason: &str) -> NoCredentials {
        let kind = if self.state.borrow().accepted {
            BackendErrorKind::NotReady
        } else {
            BackendErrorKind::Permission
        };
        NoCredentials(kind, self.refusal(reason))
    }

    fn refusal(&self, reason: &str) -> String {
        let name = &self.source.name;
        format!("the server rejected the credentials from {name} ({reason})")
    }

    /// Completes when the latest credentials aren't these. Needs no timer.
    pub(crate) async fn other_than(&self, used: &Supplied) -> Arc<Supplied> {
        let mut changes = self.state.subscribe();
        loop {
            let latest = changes.borrow_and_update().latest.clone();
            if let Some(other) = latest.filter(|new| !new.credentials.is_same(&used.credentials)) {
                return other;
            }
            // can't fail while the sender is borrowed
            let _ = changes.changed().await;
        }
    }

    /// The failure of connections that wait for credentials, if any do.
    pub(crate) fn awaited(&self) -> Option<NoCredentials> {
        let needed = self.state.borrow().needed;
        needed.then(|| self.failure())
    }

    fn failure(&self) -> NoCredentials {
        NoCredentials(BackendErrorKind::NotReady, self.why_none())
    }

    fn why_none(&self) -> String {
        let name = &self.source.name;
        match &self.state.borrow().failure {
            Some(reason) => format!("{name} failed: {reason}"),
            None => format!("{name} hasn't returned credentials yet"),
        }
    }

    /// The finding that credentials can't be renewed at the moment.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let (fails, refusal) = {
            let state = self.state.borrow();
            let hangs = |since| clock::now().since(since) >= OVERLAP;
            let fails = state.failure.is_some() || state.calling_since.is_some_and(hangs);
            (fails, state.refusal.clone())
        };
        let reason = match refusal {
            _ if fails => self.why_none(),
            refusal => self.refusal(&refusal?),
        };
        Some(Finding::CredentialsNotRenewed { reason })
    }

    /// Renews the credentials in time, forever. Emits one event each time that this stops working. Several may run at once.
    pub(crate) async fn keep_fresh(self: &Arc<Self>, address: &str) {
        let mut changes = self.state.subscribe();
        loop {
            let due = changes.borrow_and_update().renew_at(self.source.interval);
            if due.is_some() {
                self.report(address);
            }
            match due {
                Some(due) if due <= clock::now() => drop(clock::within(OVERLAP, self.call()).await),
                Some(due) if due < Moment::END => {
                    future::select(pin!(clock::sleep_towards(due)), pin!(changes.changed())).await;
                }
                // can't fail while the sender is borrowed
                Some(_) | None => _ = changes.changed().await,
            }
        }
    }

    fn report(&self, address: &str) {
        let finding = self.finding();
        let mut reported = false;
        self.state.send_if_modified(|state| {
            reported = std::mem::replace(&mut state.reported, finding.is_some());
            false
        });
        if let Some(finding) = finding.as_ref().filter(|_| !reported) {
            telemetry::emit(&Event::Found { address, finding });
        }
    }

    async fn need(self: &Arc<Self>) -> Result<Arc<Supplied>, NoCredentials> {
        self.state.send_modify(|state| state.needed = true);
        self.call().await.ok_or_else(|| self.failure())
    }

    /// Waits for the next call that ends, and begins calls meanwhile. `None` if it failed.
    async fn call(self: &Arc<Self>) -> Option<Arc<Supplied>> {
        let mut changes = self.state.subscribe();
        let before = changes.borrow().ended;
        loop {
            let pause = self.begin_if_due();
            let ended = async { changes.wait_for(|state| state.ended > before).await.is_ok() };
            if clock::within(pause, ended).await.is_some() {
                let state = self.state.borrow();
                return state.latest.clone().filter(|_| state.failure.is_none());
            }
        }
    }

    /// Begins a call if invariants 2 and 4 allow it. Returns the time until the next one may begin.
    fn begin_if_due(self: &Arc<Self>) -> Duration {
        let now = clock::now();
        let begins = self.state.send_if_modified(|state| {
            let begins = now >= state.next_call && state.running < MOST_CALLS;
            if begins {
                state.running += 1;
                state.next_call = now + OVERLAP;
                state.calling_since.get_or_insert(now);
            }
            begins
        });
        if begins {
            let this = Arc::clone(self);
            let thread = std::thread::Builder::new().name("lockruntime-credentials".to_owned());
            if let Err(error) = thread.spawn(move || this.run(now)) {
                self.ended(now, Err(format!("its thread couldn't be started: {error}")));
            }
        }
        self.state.borrow().next_call.since(now).max(FIRST_PAUSE)
    }

    /// Invariant 1.
    fn run(&self, called: Moment) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = match runtime.enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                return self.ended(
                    called,
                    Err(format!("its runtime couldn't be started: {error}")),
                );
            }
        };
        let call = || runtime.block_on(clock::within(LONGEST_CALL, self.source.call()));
        let outcome = match catch_unwind(AssertUnwindSafe(call)) {
            Ok(Some(outcome)) => outcome,
            Ok(None) => Err(format!("it timed out after {LONGEST_CALL:?}")),
            Err(_) => Err("it panicked".to_owned()),
        };
        self.ended(called, outcome);
    }

    fn ended(&self, called: Moment, outcome: Result<Credentials, String>) {
        let now = clock::now();
        self.state.send_modify(|state| {
            state.running -= 1;
            let before = state.latest.as_deref();
            // invariant 3
            if before.is_some_and(|before| before.called > called) {
                return;
            }
            let before = before.map(|before| &before.credentials);
            match outcome {
                Ok(credentials) => {
                    let repeated = before.is_some_and(|before| before.is_same(&credentials));
                    state.latest = Some(Arc::new(Supplied {
                        credentials,
                        called,
                        returned: now,
                        repeated,
                    }));
                    (state.failure, state.needed, state.is_missed) = (None, false, false);
                }
                Err(reason) => {
                    let secret = before.map_or("", |before| &before.password);
                    state.failure = Some(without_secret(&reason, secret));
                    state.misses = state.misses.saturating_add(1);
                }
            }
            state.ended += 1;
            state.calling_since = None;
            state.next_call = now + pause_after(state.misses);
        });
    }
}

impl State {
    /// When to call the source for the open connections. `None` before there are any.
    fn renew_at(&self, interval: Option<Duration>) -> Option<Moment> {
        let due = self.latest.as_ref()?.renew_at(interval);
        // after a failure, only a call that succeeds shows that the source works again
        let is_open = self.failure.is_some() || self.calling_since.is_some();
        Some(if is_open { Moment::ZERO } else { due })
    }

    /// Counts the latest credentials as refused, once for all servers.
    fn miss(&mut self) {
        if !std::mem::replace(&mut self.is_missed, true) {
            self.misses = self.misses.saturating_add(1);
        }
    }
}

/// Returns how long to wait before asking for credentials again, after `misses` failed fetches or
/// refused credentials. The first retry is immediate, because one refusal is normal in a rotation.
fn pause_after(misses: u32) -> Duration {
    match misses.checked_sub(2) {
        Some(more) => Backoff::new(FIRST_PAUSE, LAST_PAUSE).after(more),
        None => Duration::ZERO,
    }
}
