//! A process that pays. It writes each reply into a file, which survives `kill -9`.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use lockruntime::{Event, LockError, LockManager, distributed_lock};
use serde::{Deserialize, Serialize};
use sqlx::{PgConnection, PgPool};
use tests::server::manager_builder;
use tests::timing;
use tests_postgres::{book, pool};

/// How often a new payment is due.
const EVERY: Duration = Duration::from_millis(50);
/// A process that has fallen further behind than this many payments skips the older ones.
const BEHIND: u64 = 20;
const TASKS: u32 = 3;

/// What a process has to do.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Order {
    pub(crate) locks: String,
    pub(crate) database: String,
    pub(crate) with_transaction: bool,
    /// When payment 0 is due.
    pub(crate) start: SystemTime,
    pub(crate) journal: PathBuf,
}

impl Order {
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
    Evicted,
}

/// The kind of an error.
struct Failure(&'static str);

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        let kinds = [
            error.is_lost().then_some("lost"),
            error.is_rolled_back().then_some("rolled back"),
            matches!(error, LockError::CommitUnknown { .. }).then_some("commit unknown"),
        ];
        Self(kinds.into_iter().flatten().next().unwrap_or("not begun"))
    }
}

impl From<sqlx::Error> for Failure {
    fn from(_: sqlx::Error) -> Self {
        Self("SQL")
    }
}

#[distributed_lock(key = "boleto:<id>", once = "24h", transaction = tx, pool = db, manager = locks)]
async fn pay(locks: &LockManager, db: &PgPool, id: u64) -> Result<i64, Failure> {
    Ok(book_slowly(tx, id).await?)
}

#[distributed_lock(key = "boleto:<id>", once = "24h", manager = locks)]
async fn pay_without(locks: &LockManager, db: &PgPool, id: u64) -> Result<i64, Failure> {
    let mut tx = db.begin().await?;
    let receipt = book_slowly(&mut tx, id).await?;
    tx.commit().await?;
    Ok(receipt)
}

async fn book_slowly(tx: &mut PgConnection, id: u64) -> sqlx::Result<i64> {
    let receipt = book(tx, &id.to_string()).await?;
    timing::pass(Duration::from_millis(rand::random_range(0..30))).await;
    Ok(receipt)
}

/// A client that repeats its requests.
pub(crate) struct Payer {
    locks: LockManager,
    db: PgPool,
    with_transaction: bool,
    journal: Arc<File>,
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
            db: pool(&order.database, TASKS),
            with_transaction: order.with_transaction,
            journal,
        }
    }

    /// Requests this payment until it gets a receipt.
    pub(crate) async fn pay(&self, id: u64) {
        loop {
            let paid = match self.with_transaction {
                true => pay(&self.locks, &self.db, id).await,
                false => pay_without(&self.locks, &self.db, id).await,
            };
            match paid {
                Ok(receipt) => return note(&self.journal, &Line::Paid { id, receipt }),
                Err(Failure(kind)) => note(&self.journal, &Line::Failed(kind.to_owned())),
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
