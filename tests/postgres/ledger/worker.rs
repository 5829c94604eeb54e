//! A process that pays. It writes each reply into a file, which survives `kill -9`.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use lockruntime::{Event, LockError, LockManager};
use serde::{Deserialize, Serialize};
use tests::server::manager_builder;
use tests::timing;
use tokio::sync::Notify;

use crate::bank::{Bank, POOL, Way};

/// How often a new payment is due.
const EVERY: Duration = Duration::from_millis(50);
/// A process that has fallen further behind than this many payments skips the older ones.
const BEHIND: u64 = 20;
const TASKS: u32 = POOL;

/// What a process has to do.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Order {
    pub(crate) locks: String,
    pub(crate) database: String,
    pub(crate) driver: tests_postgres::Kind,
    pub(crate) way: Way,
    /// When payment 0 is due.
    pub(crate) start: SystemTime,
    pub(crate) journal: PathBuf,
}

impl Order {
    /// A file that exists while the ledger is locked.
    pub(crate) fn locked(&self) -> PathBuf {
        self.journal.with_file_name("locked")
    }

    /// The latest payment that is due.
    pub(crate) fn due(&self) -> u64 {
        let elapsed = self.start.elapsed().unwrap_or_default();
        u64::try_from(elapsed.as_millis() / EVERY.as_millis()).unwrap_or(u64::MAX)
    }
}

/// A line of the journal.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Line {
    Paid { id: u64, receipt: i64 },
    Failed(String),
    Refused(String),
    Dropped,
    Evicted,
}

/// Why a call failed.
pub(crate) enum Failure {
    /// The kind of an error after which the client may repeat its request.
    Passing(&'static str),
    /// The text of an error that isn't retryable. Every fault of a run passes, so such an error is false.
    Permanent(String),
    /// The client has dropped the call.
    Dropped,
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        // These payments have `once` in their transaction, so a lost lock can't make one repeat.
        if !error.is_safe_to_retry() && !error.is_lost() {
            return Self::Permanent(format!("{error:#}"));
        }
        let kinds = [
            error.is_lost().then_some("lost"),
            error.is_rolled_back().then_some("rolled back"),
            matches!(error, LockError::CommitUnknown { .. }).then_some("commit unknown"),
        ];
        Self::Passing(kinds.into_iter().flatten().next().unwrap_or("not begun"))
    }
}

/// Tells a client that a statement of its call waits for the locked table, so that the client drops the call. A client that dropped every
/// slow call would never pay on a busy machine, because the first statement of each new connection is slow.
pub(crate) struct Patience<'a> {
    is_over: Notify,
    locked: &'a Path,
}

impl Patience<'_> {
    /// Drops the call when a statement that it [watches](Self::watch) waits for the locked table.
    pub(crate) async fn limit(
        &self,
        call: impl Future<Output = Result<i64, Failure>>,
    ) -> Result<i64, Failure> {
        tokio::select! {
            paid = call => paid,
            () = self.is_over.notified() => Err(Failure::Dropped),
        }
    }

    pub(crate) async fn watch<T>(&self, statement: impl Future<Output = T>) -> T {
        let alarm = async {
            loop {
                timing::pass(timing::millis(100)).await;
                if self.locked.exists() {
                    break;
                }
            }
            self.is_over.notify_one();
            std::future::pending().await
        };
        tokio::select! {
            output = statement => output,
            never = alarm => never,
        }
    }
}

/// A client that repeats its requests.
pub(crate) struct Payer {
    locks: LockManager,
    bank: Bank,
    journal: Arc<File>,
    locked: PathBuf,
}

impl Payer {
    pub(crate) fn new(order: &Order) -> Self {
        let mut options = File::options();
        let journal = options.create(true).append(true).open(&order.journal);
        let journal = Arc::new(journal.expect("the folder is writable"));
        let events = Arc::clone(&journal);
        let locks = manager_builder(&order.locks).on_event(move |event| {
            if let Event::TransactionEvicted { .. } = event {
                note(&events, &Line::Evicted);
            }
        });
        Self {
            locks: locks.build().expect("the kit's URLs are valid"),
            bank: Bank::new(order.way, order.driver, &order.database),
            journal,
            locked: order.locked(),
        }
    }

    /// Requests this payment until it gets a receipt, or drops a call. Returns whether it has a receipt.
    pub(crate) async fn pay(&self, id: u64) -> bool {
        let Self {
            locks,
            bank,
            locked,
            ..
        } = self;
        let patience = Patience {
            is_over: Notify::new(),
            locked,
        };
        loop {
            let line = match bank.pay(locks, id, &patience).await {
                Ok(receipt) => Line::Paid { id, receipt },
                Err(Failure::Passing(kind)) => Line::Failed(kind.to_owned()),
                Err(Failure::Permanent(text)) => Line::Refused(text),
                Err(Failure::Dropped) => Line::Dropped,
            };
            note(&self.journal, &line);
            if matches!(line, Line::Paid { .. } | Line::Dropped) {
                return matches!(line, Line::Paid { .. });
            }
            timing::pass(EVERY).await;
        }
    }
}

/// One `write`, so that lines of several processes don't mix.
fn note(mut journal: &File, line: &Line) {
    let line = serde_json::to_string(line).expect("it is plain data") + "\n";
    let written = journal.write_all(line.as_bytes());
    written.expect("the journal is writable");
}

/// Requests each payment when it is due, and now and then an old one again. Never returns.
pub(crate) async fn work(order: Order) {
    let (payer, next) = (Payer::new(&order), AtomicU64::new(0));
    let task = async |_| {
        loop {
            next.fetch_max(order.due().saturating_sub(BEHIND), Ordering::Relaxed);
            let id = next.fetch_add(1, Ordering::Relaxed);
            while order.due() < id {
                timing::pass(EVERY / 5).await;
            }
            payer.pay(id).await;
            if rand::random_ratio(1, 4) {
                payer.pay(rand::random_range(0..=id)).await;
            }
        }
    };
    join_all((0..TASKS).map(task)).await;
}
