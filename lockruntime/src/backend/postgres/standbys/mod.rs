//! Keeps a call with `on_interrupted = "refuse"` from starting until a failover would keep its mark.
//!
//! A *look* is one statement that asks the primary who receives its log, and how far each has come.
//! A call repeats it until [`rule`] finds no obstacle:
//!
//! ```text
//! grant ──► look ──► the commit was synchronous, or all standbys have the log so far ──► start
//!            ▲                            │ no
//!            └────────── pause ───────────┘
//! ```
//!
//! 1. **A call only uses looks that were sent after its grant**, so the first one's position in the
//!    log is past the mark. Concurrent calls share those looks, and nothing else sends one.
//! 2. **A look only counts if its server has granted the lock**, which the pool's `Grants` know. Another
//!    server, or a restarted one, may lack the mark.
//! 3. **A commit only counts as synchronous if both the grant and the first look say so.** Clearing
//!    `synchronous_standby_names` releases the commits that wait, and setting it makes no earlier
//!    commit wait.
//! 4. **A look that finds nobody to wait for is trusted for a second**, so such a server needs no
//!    further round trip. A standby that connects in that second isn't awaited.
//! 5. **Every look goes through [`absences`]**, which measures how long each standby has been away.
//! 6. **While a standby is away, a call also needs a verdict of [`rivals`].** The wait for that
//!    verdict may pass the call's limit, or a silent host would stop each call with a short `wait`.
//!
//! A call can be dropped at any point. If it was sending a look, the next caller sends its own.

mod absences;
pub(super) mod advice;
pub(super) mod look;
pub(super) mod rivals;
pub(super) mod rule;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use super::Parts;
use super::grants::ServerId;
use super::pool::Pool;
use crate::backend::{BackendError, BackendErrorKind, BoxFuture, Notifier, Proof};
use crate::health::Finding;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::token::OwnerToken;
use absences::Absences;
use look::{Look, Looker};
use rivals::{Question, Rivals, Verdict};
pub(crate) use rule::NeverPromoted;
use rule::Obstacle;

/// Invariant 4.
const TRUST_IN_LONE_SERVER: Duration = Duration::from_secs(1);
/// Between these limits, the pause before the next look is an eighth of the call's wait so far.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// A call that has waited this long counts as paused, which the log reports.
const REPORTED_WAIT: Duration = Duration::from_secs(2);
/// A receiver logs in before it names its slot, so its position may be hidden for this long.
const LOGIN_TIME: Duration = Duration::from_secs(2);

type SharedLook = Result<Arc<Look>, BackendError>;

pub(super) struct Standbys {
    pub(super) never_promoted: NeverPromoted,
    pub(super) looker: Looker,
    /// Set when the backend starts.
    pub(super) notifier: OnceLock<Notifier>,
    /// How many looks have been sent.
    sent: AtomicU64,
    /// The latest look, with its number. The caller that sends the next one holds this mutex.
    latest: tokio::sync::Mutex<Option<(u64, SharedLook)>>,
    /// The server that had nobody to wait for, and until when that is trusted.
    lone_server: Mutex<Option<(ServerId, Moment)>>,
    /// The server process of a standby whose position is hidden, and when it was first seen.
    hidden: Mutex<Option<(Option<i32>, Moment)>>,
    absences: Mutex<Absences>,
    rivals: Rivals,
    /// The log already reports the current pause.
    is_reported: AtomicBool,
}

impl Standbys {
    pub(super) fn new(never_promoted: NeverPromoted) -> Self {
        Self {
            never_promoted,
            looker: Looker::default(),
            notifier: OnceLock::new(),
            sent: AtomicU64::new(0),
            latest: tokio::sync::Mutex::default(),
            lone_server: Mutex::default(),
            hidden: Mutex::default(),
            absences: Mutex::default(),
            rivals: Rivals::default(),
            is_reported: AtomicBool::new(false),
        }
    }

    /// Asks the URL's hosts whenever a look needs that, forever.
    pub(super) async fn run(&self, pool: &Pool) {
        let report = |rival: &str| {
            // The line about the absent standby has other advice, so this one follows it.
            self.is_reported.store(false, Relaxed);
            self.report_pause(pool, &refuse_beside(pool, rival));
        };
        self.rivals.run(pool.connector(), report).await;
    }

    /// Whether the grants from `since` on need no look (invariants 2 and 4).
    fn is_safe_at_once(&self, pool: &Pool, since: Moment) -> bool {
        if self.never_promoted.is_all() {
            return true;
        }
        let lone_server = *lock(&self.lone_server);
        lone_server.is_some_and(|(server, until)| {
            clock::now() < until && pool.grants.are_all_from(server, since)
        })
    }

    /// Waits for at most `limit` until a failover would keep what was granted from `since` on.
    pub(super) async fn confirm(
        &self,
        pool: &Pool,
        since: Moment,
        limit: Duration,
    ) -> Result<(), BackendError> {
        if self.never_promoted.is_all() {
            return Ok(());
        }
        let mut last_error = None;
        let looks = self.look_until_safe(pool, since, &mut last_error);
        if let Some(outcome) = clock::within(limit, looks).await {
            // Invariant 6.
            return match outcome? {
                Some(question) => self.rule_out_rival(pool, question).await,
                None => Ok(()),
            };
        }
        let Some(error) = last_error else {
            let silence = "it hasn't answered in time whether it has standbys";
            return Err(pool.error(BackendErrorKind::NotReplicated, silence));
        };
        // An outage has its own line in the log.
        if error.kind() == BackendErrorKind::NotReplicated {
            self.report_pause(pool, &error);
        }
        let message = error.to_string();
        Err(BackendError::new(BackendErrorKind::NotReplicated, message))
    }

    async fn rule_out_rival(&self, pool: &Pool, question: Question) -> Result<(), BackendError> {
        match self.rivals.await_verdict(question).await {
            Verdict::NoRival => Ok(()),
            Verdict::Rival(rival) => Err(refuse_beside(pool, &rival)),
            Verdict::Unknown => {
                let stall = "a standby is away, and the URL's other hosts weren't asked in time";
                Err(pool.error(BackendErrorKind::NotReplicated, stall))
            }
        }
    }

    fn has_no_rival(&self, question: Option<Question>) -> bool {
        question.is_none_or(|it| self.rivals.judge(it) == Verdict::NoRival)
    }

    /// What the URL's hosts must be asked before a payment starts on this look.
    fn find_question(&self, pool: &Pool, look: &Look) -> Option<Question> {
        if pool.connector().has_one_host() {
            return None;
        }
        let since = rule::find_latest_absence(look, &self.never_promoted)?;
        let server = look.server;
        Some(Question { server, since })
    }

    /// Returns the question that the caller still needs a verdict on.
    async fn look_until_safe(
        &self,
        pool: &Pool,
        since: Moment,
        last_error: &mut Option<BackendError>,
    ) -> Result<Option<Question>, BackendError> {
        let start = clock::now();
        // Invariant 1.
        let mut seen = self.sent.load(Relaxed);
        let mut target = None;
        let question = loop {
            match self.share_look(pool, &mut seen).await {
                Ok(look) if !pool.grants.are_all_from(look.server, since) => {
                    // Invariant 2.
                    let change = "the primary has changed or restarted since the write";
                    return Err(pool.error(BackendErrorKind::NotReplicated, change));
                }
                Ok(look) => {
                    // Invariant 3.
                    let is_confirmed = target.is_none()
                        && pool.grants.were_all_synchronous(since)
                        && rule::is_synchronous(&look, &self.never_promoted);
                    let target = *target.get_or_insert(look.position);
                    lock(&self.absences).end_for_confirmers(&look, target);
                    let obstacle = rule::find_obstacle(&look, &self.never_promoted, target);
                    let question = self.find_question(pool, &look);
                    let error = match (question.map(|it| self.rivals.judge(it)), obstacle) {
                        (Some(Verdict::Rival(rival)), _) => refuse_beside(pool, &rival),
                        (_, Some(obstacle)) if !is_confirmed => self.explain(pool, &look, obstacle),
                        _ => break question,
                    };
                    let is_final = !error.kind().is_transient();
                    if is_final || clock::now().since(start) >= REPORTED_WAIT {
                        self.report_pause(pool, &error);
                    }
                    if is_final {
                        return Err(error);
                    }
                    *last_error = Some(error);
                }
                Err(error) if error.kind().is_transient() => *last_error = Some(error),
                Err(error) => return Err(error),
            }
            let waited = clock::now().since(start);
            clock::sleep((waited / 8).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
        };
        // Otherwise a standby that always lags would be reported for each call, and a rival whenever
        // the last answer has become too old.
        if clock::now().since(start) < REPORTED_WAIT / 4 && self.has_no_rival(question) {
            self.is_reported.store(false, Relaxed);
        }
        Ok(question)
    }

    /// Returns a look whose number is greater than `seen`, and sets `seen` to that number.
    async fn share_look(&self, pool: &Pool, seen: &mut u64) -> SharedLook {
        let mut latest = self.latest.lock().await;
        let (number, look) = match &*latest {
            Some(newer) if newer.0 > *seen => newer,
            Some(_) | None => {
                let number = self.sent.fetch_add(1, Relaxed) + 1;
                let look = self.send_look(pool).await;
                &*latest.insert((number, look))
            }
        };
        *seen = *number;
        look.as_ref().map(Arc::clone).map_err(BackendError::again)
    }

    async fn send_look(&self, pool: &Pool) -> SharedLook {
        let until = clock::now() + TRUST_IN_LONE_SERVER;
        let mut look = self.looker.look(pool).await?;
        // Invariant 5.
        lock(&self.absences).update(&mut look);
        let question = self.find_question(pool, &look);
        // No standby ever reaches this position, so any obstacle is somebody to wait for.
        let is_lone = rule::find_obstacle(&look, &self.never_promoted, u64::MAX).is_none()
            && self.has_no_rival(question);
        *lock(&self.lone_server) = is_lone.then_some((look.server, until));
        Ok(Arc::new(look))
    }

    /// The error is permanent if only an operator can remove the obstacle.
    fn explain(&self, pool: &Pool, look: &Look, obstacle: Obstacle<'_>) -> BackendError {
        let mut kind = BackendErrorKind::NotReplicated;
        if let Obstacle::Hidden(standby) = obstacle {
            let mut hidden = lock(&self.hidden);
            hidden.take_if(|(process, _)| *process != standby.process);
            let (_, first_seen) = *hidden.get_or_insert((standby.process, clock::now()));
            if clock::now().since(first_seen) >= LOGIN_TIME {
                kind = BackendErrorKind::Unsupported;
            }
        }
        pool.error(kind, &advice::describe(obstacle, look))
    }

    /// Queued calls wait without an error, so nothing else would explain the pause.
    fn report_pause(&self, pool: &Pool, cause: &BackendError) {
        if let Some(notifier) = self.notifier.get()
            && !self.is_reported.swap(true, Relaxed)
        {
            let problem = format!("calls with on_interrupted = \"refuse\" are paused: {cause}");
            notifier.found(pool.connector().name(), &Finding::other(problem));
        }
    }
}

fn refuse_beside(pool: &Pool, rival: &str) -> BackendError {
    pool.error(BackendErrorKind::NotReplicated, rival)
}

/// It doesn't keep the backend alive, because the manager's handles own it.
pub(super) struct PostgresProof(pub(super) Weak<Parts>);

impl Proof for PostgresProof {
    /// `fsync = off` passes too, because test containers have it.
    fn covers(&self, _record: &str) -> bool {
        true
    }

    fn is_safe_at_once(&self, _record: &str, since: Moment) -> bool {
        let parts = self.0.upgrade();
        parts.is_some_and(|parts| parts.standbys.is_safe_at_once(&parts.pool, since))
    }

    fn confirm_mark(
        &self,
        _record: &Arc<str>,
        _ticket: OwnerToken,
        since: Moment,
        limit: Duration,
    ) -> Option<BoxFuture<Result<(), BackendError>>> {
        let parts = self.0.upgrade();
        Some(Box::pin(async move {
            let stopped =
                || BackendError::new(BackendErrorKind::NotReady, "the manager has stopped");
            let parts = parts.ok_or_else(stopped)?;
            let confirmed = parts.standbys.confirm(&parts.pool, since, limit).await;
            confirmed.map_err(|error| {
                let message = format!(
                    "{error}. This call has on_interrupted = \"refuse\", so its function didn't start"
                );
                BackendError::new(error.kind(), message)
            })
        }))
    }
}
