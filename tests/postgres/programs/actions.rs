//! What a program does with its client. The library's own statements aren't actions.

use futures_util::FutureExt;
use tokio::task::unconstrained;

use crate::clients::{Client, SqlError};
use crate::database::{Barrier, Scope};
use crate::program::{Key, SavepointEnd};

const FAIL: &str = "SELECT 1 / 0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Write,
    ReadBalance(Key),
    /// Also writes an entry, in the same statement. The balance is appended, because at the strict
    /// isolation levels PostgreSQL itself would refuse a stale `UPDATE`, and hide a broken lock.
    WriteBalance(Key, i64),
    Read(&'static str),
    Update(&'static str),
    Fail,
    /// Waits for the queries that were dropped before.
    Ping,
    Savepoint(SavepointEnd),
    /// These two are around a call. Their savepoint lives between them, so `perform` doesn't take them.
    BeginSavepoint,
    EndSavepoint {
        releases: bool,
    },
    DropQuery {
        fails: bool,
    },
    EndTransaction {
        commits: bool,
        begins_another: bool,
    },
}

impl Action {
    /// Whether it leaves an entry if it succeeds.
    pub(crate) fn writes(self) -> bool {
        matches!(
            self,
            Self::Write | Self::WriteBalance(..) | Self::Savepoint(SavepointEnd::Released)
        )
    }

    pub(crate) fn deposits_to(self, key: Key) -> bool {
        matches!(self, Self::WriteBalance(of, _) if of == key)
    }

    /// Whether it drops a query, for which it needs a barrier.
    pub(crate) fn drops(self) -> bool {
        use SavepointEnd::{DroppedWhileBeginning, DroppedWhileRunning};
        matches!(
            self,
            Self::DropQuery { .. }
                | Self::Savepoint(DroppedWhileBeginning { .. } | DroppedWhileRunning { .. })
        )
    }

    /// Returns the number that it has read, or else 0. Its first statement is sent at the first poll, so joined actions run in the order
    /// in which they begin.
    pub(crate) async fn perform(
        self,
        tx: &mut dyn Client,
        Scope(scope): Scope,
        entry: usize,
        barrier: Option<&Barrier<'_>>,
    ) -> Result<i64, SqlError> {
        let write = format!("INSERT INTO entries VALUES ({scope}, {entry})");
        let row = |account: &str| format!("scope = {scope} AND account = '{account}'");
        let read = |account: &str| {
            format!(
                "SELECT max(amount) AS number FROM balances WHERE {}",
                row(account)
            )
        };
        let sql = match self {
            Self::Write => write,
            Self::ReadBalance(key) => return tx.number(&read(&format!("{key:?}"))).await,
            Self::WriteBalance(key, amount) => format!(
                "WITH entry AS ({write}) INSERT INTO balances VALUES ({scope}, '{key:?}', {amount})"
            ),
            Self::Read(account) => read(account),
            Self::Update(account) => format!(
                "UPDATE balances SET amount = amount + 1 WHERE {}",
                row(account)
            ),
            Self::BeginSavepoint | Self::EndSavepoint { .. } => {
                unreachable!("the interpreter keeps this savepoint")
            }
            Self::Fail => FAIL.to_owned(),
            Self::Ping => "SELECT".to_owned(),
            Self::Savepoint(end) => {
                return in_savepoint(tx, &write, end, barrier).await.map(|()| 0);
            }
            Self::DropQuery { fails } => return drop_query(tx, fails, barrier).map(|()| 0),
            Self::EndTransaction {
                commits,
                begins_another,
            } => {
                let end = if commits { "COMMIT" } else { "ROLLBACK" };
                format!("{end}{}", if begins_another { "; BEGIN" } else { "" })
            }
        };
        tx.run(&sql).await.map(|()| 0)
    }
}

async fn in_savepoint(
    tx: &mut dyn Client,
    write: &str,
    end: SavepointEnd,
    barrier: Option<&Barrier<'_>>,
) -> Result<(), SqlError> {
    if let SavepointEnd::DroppedWhileBeginning { query_fails } = end {
        drop_query(tx, query_fails, barrier)?;
        return poll_once(tx.savepoint());
    }
    let mut savepoint = tx.savepoint().await?;
    let mut done = savepoint.client().run(write).await;
    if done.is_ok() {
        match end {
            SavepointEnd::DroppedWhileRunning { query_fails } => {
                return drop_query(savepoint.client(), query_fails, barrier);
            }
            SavepointEnd::RolledBackAfterError => done = savepoint.client().run(FAIL).await,
            SavepointEnd::Released
            | SavepointEnd::RolledBack
            | SavepointEnd::DroppedWhileBeginning { .. } => {}
        }
    }
    let ended = savepoint
        .end(end == SavepointEnd::Released && done.is_ok())
        .await;
    done.and(ended)
}

fn drop_query(
    tx: &mut dyn Client,
    fails: bool,
    barrier: Option<&Barrier<'_>>,
) -> Result<(), SqlError> {
    let wait = barrier.expect("an action that drops has a barrier").wait();
    poll_once(tx.run(&format!("{wait}; {}", if fails { FAIL } else { "" })))
}

/// The future can only be ready with an error, because the barrier holds its reply back.
fn poll_once<T>(future: impl Future<Output = Result<T, SqlError>>) -> Result<(), SqlError> {
    unconstrained(future).now_or_never().transpose().map(drop)
}
