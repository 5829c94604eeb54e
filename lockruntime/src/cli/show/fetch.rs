//! Reads what the backend and the database know about one key.

use std::time::Duration;

use crate::backend::{InterruptedKey, Snapshot};
use crate::background::JobStatus;
use crate::cli::database::Connection;
use crate::cli::table_lock::TableLock;
use crate::cli::transactions::{self, Transaction};
use crate::cli::{NO_REPLY, NOT_HELD, SUCCESS, Stop, jobs};
use crate::manager::LockManager;
use crate::report::ResultReport;
use crate::schema::row::RowId;
use crate::stored::{self, StoredResult};

pub(super) struct KeyState {
    pub(super) snapshot: Snapshot,
    /// The remaining TTL of the key's result or claim.
    pub(super) result: Option<Duration>,
    /// What that result or claim contains, if it could be read.
    pub(super) details: Option<ResultReport>,
    /// The mark of an interrupted attempt.
    pub(super) mark: Option<InterruptedKey>,
    pub(super) database: InDatabase,
    /// The status of the scheduled job with this key.
    pub(super) job: Option<JobStatus>,
}

impl KeyState {
    pub(super) async fn fetch(
        locks: &LockManager,
        key: &str,
        snapshot: Snapshot,
        shows_value: bool,
        database: Option<&str>,
    ) -> Result<Self, Stop> {
        let database = match database {
            Some(url) => in_database(locks, key, url).await?,
            None => InDatabase::default(),
        };
        let committed = database.committed.as_ref().map(|row| row.keep);
        let stored_key = locks.stored_key_as_listed(key).await?;
        let result = locks.result_ttl(stored_key.clone()).await?;
        let details = match &database.committed {
            Some(row) => ResultReport::of_row(key, row),
            // A result that has lost its TTL only shows here.
            None if locks.stores_results() => match locks.read_entry(&stored_key).await {
                Ok(entry) => entry.and_then(|entry| ResultReport::of_entry(key, &entry)),
                Err(error) if shows_value => return Err(error.into()),
                // A missing permission only costs the details.
                Err(_) => None,
            },
            None => None,
        };
        let details = details.map(|details| details.showing_value(shows_value));
        if shows_value && details.is_none() && result.or(committed).is_some() {
            let why = "the value can't be shown, because the key has foreign data in place of a \
                       result, or its result has just ended";
            return Err(Stop::Failed(why.to_owned(), NO_REPLY));
        }
        let mark = locks.mark(stored_key.clone()).await?;
        let mut mark = mark.map(|left| InterruptedKey::new(key, left));
        if let Some(mark) = &mut mark {
            mark.started = locks.mark_start(stored_key).await?;
        }
        Ok(Self {
            snapshot,
            result: result
                .max(committed)
                .or(details.as_ref().map(|it| it.remaining)),
            details,
            mark,
            database,
            job: fetch_job(locks, key).await?,
        })
    }

    pub(super) fn exit_code(&self) -> u8 {
        let is_in_use = self.snapshot.held.is_some()
            || !self.snapshot.waiting.is_empty()
            || !self.database.transactions.is_empty()
            || self.database.table_lock.is_some();
        if self.database.is_unreadable() {
            // A script must not conclude that the key has no result.
            NO_REPLY
        } else if is_in_use {
            SUCCESS
        } else if self.database.gap.is_some() {
            NO_REPLY
        } else {
            NOT_HELD
        }
    }
}

async fn fetch_job(locks: &LockManager, key: &str) -> Result<Option<JobStatus>, Stop> {
    if !locks.stores_results() {
        return Ok(None);
    }
    // As with a result's details, a missing permission must not hide the lock.
    let status = locks.read_job_status(&jobs::parse_key(locks, key)?).await;
    Ok(status.unwrap_or_default())
}

/// What `--database` knows about a key.
#[derive(Default)]
pub(super) struct InDatabase {
    /// Its result or claim.
    pub(super) committed: Option<StoredResult>,
    pub(super) transactions: Vec<Transaction>,
    /// Why the transactions can't be seen.
    pub(super) gap: Option<String>,
    pub(super) table_lock: Option<TableLock>,
}

impl InDatabase {
    pub(super) fn is_unreadable(&self) -> bool {
        self.table_lock
            .as_ref()
            .is_some_and(|lock| lock.blocks_reads)
    }

    pub(super) fn holder(&self) -> Option<&Transaction> {
        self.transactions.iter().find(|it| it.awaited().is_none())
    }

    pub(super) fn has_claim(&self) -> bool {
        self.committed
            .as_ref()
            .is_some_and(|row| stored::is_claim(&row.text))
    }
}

async fn in_database(locks: &LockManager, key: &str, url: &str) -> Result<InDatabase, Stop> {
    let connection = Connection::to(url)?;
    let gate = RowId::of(&locks.listed_record(key)?).gate();
    let mut found = InDatabase::default();
    // in this order, a transaction that commits meanwhile is seen as the holder, or by its result
    let read_locks = async {
        found.transactions = transactions::of_key(&connection, key, gate).await?;
        connection.table_lock().await
    };
    match read_locks.await {
        Ok(table_lock) => found.table_lock = table_lock,
        Err(gap) => found.gap = Some(gap),
    }
    if !found.is_unreadable() {
        found.committed = connection.result(locks, key, false).await?;
    }
    connection.close().await;
    Ok(found)
}
