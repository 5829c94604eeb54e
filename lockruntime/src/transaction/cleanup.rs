//! Ends a connection that can't return to the pool, because its call was dropped or something has failed (invariants 8 and 9).
//!
//! Closing the connection isn't enough: a server doesn't notice that while a statement waits for a lock. So a task keeps the connection's
//! place in the pool until the server has replied:
//!
//! 1. The task asks the connection whether the function has ended its transaction. The question waits behind a statement that still runs.
//! 2. Until there is a reply, the task looks at the transaction from one extra connection, and cancels that statement. It never cancels
//!    after `COMMIT` was sent, because the commit may only be waiting for a replica.
//! 3. If either connection shows that the function has ended its transaction, the task writes the claim again.
//! 4. The task closes the connection. It also does that if neither connection has shown a sign of life for [`SILENCE`].
//!
//! # Example
//!
//! A function with `once` sends its own `ROLLBACK`, which removes its claim. It is then dropped while its next `UPDATE` waits for a row.
//! `is_fit` is false, so the task starts. `is_before_commit` is true, because the library has sent no `COMMIT`.
//!
//! 1. `ask` sends a ping on the function's connection. The ping waits behind the `UPDATE`.
//! 2. After 50 ms, `look` sees from the extra connection that the transaction is over. It cancels nothing, because it only cancels
//!    statements of that transaction. `library_rolls_back` is false, so the function has ended the transaction.
//! 3. `look` writes the claim on the extra connection, and sets `is_claim_written`.
//! 4. The `UPDATE` ends, and `ask` gets its answer. `end_function` finds `is_claim_written`, and writes nothing. The replies have come, so
//!    `was_silent` is false, and the task ends when it has closed the connection.
//!
//! If a statement of the function had only failed, the question would fail too. `ask` would then set `library_rolls_back`, and roll back
//! before it asks again. That flag keeps `look` from taking this rollback for the function's.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::runtime::Handle;

use super::driver::{Connection, Driver, DriverError};
use super::outcome::{Progress, TxOutcome};
use super::sql::{self, Activity, CommitRows, Tag, TxId};
use crate::os::backoff::Backoff;
use crate::os::clock;
use crate::os::mutex::lock;

/// After this time without a sign of life, a connection gives up its place.
const SILENCE: Duration = Duration::from_secs(30);
/// The time before each look from the extra connection. Usually no statement runs, and the reply comes first.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// How long one such look may take.
const LONGEST_LOOK: Duration = Duration::from_secs(5);

/// One mutex for each server, so that the cleanup opens at most one extra connection to it.
static EXTRA: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>> = Mutex::new(BTreeMap::new());

/// What a call knows of the transaction on its connection. The cleanup takes this over with the connection.
pub(super) struct TxInfo {
    pub(super) progress: Progress,
    pub(super) tag: Tag,
    /// A name for the server, once the call knows one.
    pub(super) server: String,
    /// Set when the function begins.
    pub(super) id: Option<TxId>,
    /// With `once`, the rows for step 3. They have a result without a value, and name the key, the function and its fingerprint.
    pub(super) claim: Option<CommitRows>,
    /// All requests have the replies that were expected, and the transaction is over. Only then may the connection return to the pool.
    pub(super) is_fit: bool,
    /// The library or the driver is about to send `ROLLBACK`, or has sent it. The end of the transaction then isn't the function's doing.
    library_rolls_back: AtomicBool,
    is_claim_written: AtomicBool,
}

impl TxInfo {
    pub(super) fn new(progress: Progress) -> Self {
        Self {
            progress,
            tag: Tag::new(),
            server: String::new(),
            id: None,
            claim: None,
            is_fit: false,
            library_rolls_back: AtomicBool::new(false),
            is_claim_written: AtomicBool::new(false),
        }
    }

    /// Step 3.
    async fn write_claim_if_ended(&self, connection: &mut dyn Connection) {
        let is_due = self.progress.outcome() == TxOutcome::EndedByFunction
            && !self.is_claim_written.load(Ordering::SeqCst);
        // This fails if a holder with a greater token has committed, and then that holder's result counts.
        if let (true, Some(claim)) = (is_due, &self.claim)
            && claim.commit_claim(connection).await.is_ok()
        {
            self.is_claim_written.store(true, Ordering::SeqCst);
        }
    }
}

/// Closes the connection when it is dropped, also with a runtime that shuts down.
struct CloseOnDrop<D: Driver>(Option<D::Pooled>, Progress);

impl<D: Driver> Drop for CloseOnDrop<D> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(D::close);
        self.1.cleanup_ends();
    }
}

/// Starts the task.
pub(super) fn start<D: Driver>(runtime: &Handle, pool: D::Pool, pooled: D::Pooled, info: TxInfo) {
    // read now, because the call may go on to settle its commit, or to try again on another connection
    let is_before_commit = !info.progress.may_have_committed();
    info.progress.cleanup_begins();
    let mut closing = CloseOnDrop::<D>(Some(pooled), info.progress.clone());
    drop(runtime.spawn(async move {
        let Some(connection) = &mut closing.0 else {
            return;
        };
        // sqlx may have queued a `ROLLBACK` of its own, which the next request would send. It looks like one of the function afterwards.
        // So the extra connection first checks that the function hasn't ended the transaction before.
        if connection.has_unsent_rollback()
            && let Some(Activity::Busy | Activity::Idle | Activity::Gone) =
                look::<D>(&pool, &info, is_before_commit).await
        {
            info.library_rolls_back.store(true, Ordering::SeqCst);
        }
        let replies = async {
            if info.id.is_some() && is_before_commit {
                end_function(connection, &info).await;
            } else {
                // any reply shows that the earlier statements are over
                drop(connection.run(sql::PING).await);
            }
        };
        let looks = look_until_silent::<D>(&pool, &info, is_before_commit);
        let was_silent = matches!(select(pin!(replies), pin!(looks)).await, Either::Right(_));
        drop(closing);
        if was_silent && is_before_commit {
            // A pooler may have had no server for the extra connection until now, so the statement may still run.
            let tries = async {
                while look::<D>(&pool, &info, is_before_commit).await.is_none() {
                    clock::sleep(Duration::from_secs(1)).await;
                }
            };
            clock::within(SILENCE, tries).await;
        }
    }));
}

/// Steps 1 and 3 on the function's own connection.
async fn end_function(connection: &mut dyn Connection, info: &TxInfo) {
    ask(connection, info).await;
    if info.progress.outcome() != TxOutcome::Unconfirmed {
        // Closing would roll back too, but the next holder could be faster and find the gate taken.
        drop(connection.run(sql::ROLLBACK).await);
        info.write_claim_if_ended(connection).await;
    }
}

/// Step 1: asks whether the function has ended its transaction, and records the answer. Returns whether all replies were the expected ones.
pub(super) async fn ask(connection: &mut dyn Connection, info: &TxInfo) -> bool {
    let Some(id) = info.id else { return false };
    // An empty request can't fail by itself. So an error here belongs to something that the function has left unfinished, such as a `COPY`
    // or the unlock of a guard. The pool would close the connection for that error, but it no longer gets to see it.
    let mut is_as_expected = connection.run(sql::PING).await.is_ok();
    // A question may get the reply of an earlier request, be hit by the cancellation, or find the transaction aborted. It is then asked
    // again. The limit only keeps a connection that never gives an answer from being asked for ever.
    for _ in 0..8 {
        let library_rolls_back = info.library_rolls_back.load(Ordering::SeqCst);
        let answer = match library_rolls_back {
            false => sql::ask_open_transaction(connection, id).await,
            true => sql::ask_after_rollback(connection, id).await,
        };
        match answer {
            Ok(Some(outcome)) => {
                info.progress.confirm(outcome);
                return is_as_expected;
            }
            Err(error) if !error.is_from_server() => break,
            // A statement of the function has failed, and the server answers nothing until the transaction is rolled back.
            Err(error) if error.code() == sql::ABORTED && !library_rolls_back => {
                info.library_rolls_back.store(true, Ordering::SeqCst);
            }
            Ok(None) | Err(_) => is_as_expected = false,
        }
    }
    false
}

/// Step 2. Returns when the connection counts as silent.
async fn look_until_silent<D: Driver>(pool: &D::Pool, info: &TxInfo, is_before_commit: bool) {
    let (mut pauses, mut last_seen) = (PAUSES, clock::now());
    loop {
        let rest = SILENCE.saturating_sub(clock::now().since(last_seen));
        let next = async {
            clock::sleep(pauses.advance()).await;
            look::<D>(pool, info, is_before_commit).await
        };
        match clock::within(rest, next).await {
            None => return,
            Some(Some(Activity::Busy | Activity::MovedOn { waits: true })) => {
                last_seen = clock::now();
            }
            // The `COMMIT` doesn't run any more, and the call may need this place in the pool to settle it.
            Some(Some(_)) if !is_before_commit => return,
            Some(_) => {}
        }
    }
}

/// What the extra connection sees of the transaction. `None` if it gets no answer.
async fn look<D: Driver>(
    pool: &D::Pool,
    info: &TxInfo,
    is_before_commit: bool,
) -> Option<Activity> {
    let extra = extra_of(&info.server);
    let _turn = extra.lock().await;
    let asks = async {
        let mut connection = D::connect(pool).await?;
        let id = info.id.filter(|_| is_before_commit);
        let activity = sql::look(&mut *connection, info.tag, id, is_before_commit).await?;
        // Step 1 can't answer while the function's connection waits for a statement that it has begun after its own `COMMIT`.
        if let Activity::MovedOn { .. } = activity {
            if !info.library_rolls_back.load(Ordering::SeqCst) {
                info.progress.confirm(TxOutcome::EndedByFunction);
            }
            info.write_claim_if_ended(&mut *connection).await;
        }
        Ok::<_, DriverError>(activity)
    };
    clock::within(LONGEST_LOOK, asks).await?.ok()
}

fn extra_of(server: &str) -> Arc<tokio::sync::Mutex<()>> {
    let mut all = lock(&EXTRA);
    all.retain(|_, extra| extra.strong_count() > 0);
    let extra = all.get(server).and_then(Weak::upgrade).unwrap_or_default();
    all.insert(server.to_owned(), Arc::downgrade(&extra));
    extra
}
