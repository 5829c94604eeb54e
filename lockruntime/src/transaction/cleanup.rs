//! Winds up a connection whose call was dropped or has given up (invariants 8 and 9).
//!
//! A server doesn't notice that a connection was closed while a statement waits for a lock. So a task keeps the connection's place in the
//! pool until the server has replied:
//!
//! 1. It asks the connection whether the function's transaction was still open. The question waits behind a statement that still runs.
//! 2. Until there is a reply, it looks for the transaction's [`Tag`] from one extra connection, and cancels that statement. It never
//!    cancels after `COMMIT` was sent, because the commit may only wait for a replica.
//! 3. If either connection shows that the function has ended its transaction, the task stores a result that can't be replayed.
//! 4. It closes the connection. So it does if neither connection has shown a sign of life for [`SILENCE`].

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::driver::{Connection, Driver, DriverError};
use super::statements::{self, Backend, Record, Sight, Tag};
use crate::backoff::Backoff;
use crate::call::nesting::{self, Fate, FateWatch};
use crate::clock;
use crate::mutex::lock;

/// After this time without a sign of life, a connection gives up its place.
const SILENCE: Duration = Duration::from_secs(30);
/// The time before each look from the extra connection. Usually no statement runs, and the reply comes first.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// How long one such look may take.
const LONGEST_LOOK: Duration = Duration::from_secs(5);

/// For each server, the right to have the extra connection.
static EXTRA: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>> = Mutex::new(BTreeMap::new());

/// What a call leaves on its connection.
pub(super) struct Left {
    pub(super) tag: Tag,
    /// The server's identity, once the call knows it.
    pub(super) server: String,
    stage: Stage,
}

enum Stage {
    /// Only statements of the library have run.
    Entering,
    Running(Running),
    Committing,
}

struct Running {
    backend: Option<Backend>,
    fate: watch::Sender<Fate>,
    /// With `once`, the result for step 3.
    blocker: Option<Record>,
}

impl Running {
    /// The first answer stands, because the cleanup's own requests may end the transaction.
    fn decide(&self, found: Fate) -> Fate {
        self.fate.send_modify(|fate| {
            if *fate == Fate::Unknown {
                *fate = found;
            }
        });
        *self.fate.borrow()
    }

    /// Step 3, if this answer calls for it.
    async fn conclude(&self, found: Fate, connection: &mut dyn Connection) {
        if let (Fate::Ended, Some(blocker)) = (self.decide(found), &self.blocker) {
            // This fails if a later holder has committed, and then its result counts.
            drop(blocker.commit_alone(connection).await);
        }
    }
}

impl Left {
    pub(super) fn new() -> Self {
        Self {
            tag: Tag::new(),
            server: String::new(),
            stage: Stage::Entering,
        }
    }

    /// The function begins. If it ends its transaction, `blocker` is stored.
    pub(super) fn runs(&mut self, backend: Option<Backend>, blocker: Option<Record>) -> FateWatch {
        let fate = watch::Sender::new(Fate::Unknown);
        let watch = FateWatch::of(&fate);
        self.stage = Stage::Running(Running {
            backend,
            fate,
            blocker,
        });
        watch
    }

    /// The server has said that the function has ended its transaction.
    pub(super) fn has_ended(&self) {
        if let Stage::Running(running) = &self.stage {
            running.decide(Fate::Ended);
        }
    }

    /// The function's writes are rolled back.
    pub(super) fn is_undone(&mut self) {
        self.stage = Stage::Entering;
    }

    /// The next request commits.
    pub(super) fn commits(&mut self) {
        self.stage = Stage::Committing;
    }
}

/// Closes the connection when it is dropped, also with a runtime that shuts down.
struct Closing<D: Driver>(Option<D::Pooled>);

impl<D: Driver> Drop for Closing<D> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(D::close);
    }
}

/// Starts the task.
pub(super) fn start<D: Driver>(runtime: &Handle, pool: D::Pool, pooled: D::Pooled, left: Left) {
    if let Stage::Running(running) = &left.stage {
        nesting::leave_undecided(&FateWatch::of(&running.fate));
    }
    let mut closing = Closing::<D>(Some(pooled));
    drop(runtime.spawn(async move {
        let Some(connection) = &mut closing.0 else {
            return;
        };
        // That ROLLBACK would look like one of the function. Until it is sent, the tag shows that the transaction is still open.
        if let (Stage::Running(running), true) = (&left.stage, connection.has_unsent_rollback())
            && let Some(Sight::Busy | Sight::Idle) = look::<D>(&pool, &left).await
        {
            running.decide(Fate::RolledBack);
        }
        let (winds_up, watches) = (
            wind_up(connection, &left.stage),
            watch_over::<D>(&pool, &left),
        );
        let was_silent = matches!(
            select(pin!(winds_up), pin!(watches)).await,
            Either::Right(_)
        );
        drop(closing);
        if was_silent && !matches!(left.stage, Stage::Committing) {
            // A pooler may have had no server for the extra connection until now.
            let tries = async {
                while look::<D>(&pool, &left).await.is_none() {
                    clock::sleep(Duration::from_secs(1)).await;
                }
            };
            clock::within(SILENCE, tries).await;
        }
    }));
}

/// Steps 1 and 3.
async fn wind_up(connection: &mut dyn Connection, stage: &Stage) {
    match stage {
        Stage::Running(running) => running.conclude(ask(connection).await, connection).await,
        // any reply shows that the earlier statements are over
        Stage::Entering | Stage::Committing => drop(connection.run(statements::PING).await),
    }
}

/// Undoes the function's writes, if its transaction is still open.
pub(super) async fn ask(connection: &mut dyn Connection) -> Fate {
    let mut was_missing = false;
    // An error may be that of an earlier request, or of the cancellation. So it takes the same answer twice.
    for _ in 0..8 {
        match connection.run(statements::UNDO).await {
            Ok(()) => return Fate::RolledBack,
            Err(error) if error.code().is_empty() => break,
            Err(error) if was_missing && statements::lacks_savepoint(&error) => break,
            Err(error) => was_missing = statements::lacks_savepoint(&error),
        }
    }
    if was_missing {
        Fate::Ended
    } else {
        Fate::Unknown
    }
}

/// Step 2. Returns when the connection counts as silent.
async fn watch_over<D: Driver>(pool: &D::Pool, left: &Left) {
    let (mut pauses, mut last_seen) = (PAUSES, clock::now());
    loop {
        let rest = SILENCE.saturating_sub(clock::now().since(last_seen));
        let next = async {
            clock::sleep(pauses.advance()).await;
            look::<D>(pool, left).await
        };
        match clock::within(rest, next).await {
            None => return,
            Some(Some(Sight::Busy | Sight::Ended { waits: true })) => last_seen = clock::now(),
            // nothing runs, and there is nothing to find out; the call may need the place to settle
            Some(Some(_)) if matches!(left.stage, Stage::Committing) => return,
            Some(_) => {}
        }
    }
}

/// What the extra connection sees. Unless the connection commits, this cancels its statement. `None` if there is no answer.
async fn look<D: Driver>(pool: &D::Pool, left: &Left) -> Option<Sight> {
    let extra = extra_of(&left.server);
    let _turn = extra.lock().await;
    let (cancels, running) = match &left.stage {
        Stage::Entering => (true, None),
        Stage::Running(running) => (true, Some(running)),
        Stage::Committing => (false, None),
    };
    let asks = async {
        let mut connection = D::connect(pool).await?;
        let backend = running.and_then(|running| running.backend);
        let sight = left.tag.look(&mut *connection, cancels, backend).await?;
        // the function's own connection may still wait for a statement that it has begun afterwards
        if let (Sight::Ended { .. }, Some(running)) = (sight, running) {
            running.conclude(Fate::Ended, &mut *connection).await;
        }
        Ok::<_, DriverError>(sight)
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
