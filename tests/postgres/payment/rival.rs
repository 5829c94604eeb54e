//! The ways to pay once, and to change a balance under a lock, each with sqlx 0.9 and with tokio-postgres.

use std::time::Duration;

use lockruntime::{Claimed, LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};
use tests_postgres::{Kind, Pool, Postgres, ROLE, execute, pool};

use crate::Outcome;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const TABLE: &str =
    "CREATE TABLE paid (key text PRIMARY KEY, receipt bigint); GRANT ALL ON paid TO PUBLIC";
const BOOK: &str = "INSERT INTO ledger (payment) VALUES ($1) RETURNING receipt";
const CLAIM: &str = "INSERT INTO paid (key) VALUES ($1) ON CONFLICT DO NOTHING";
const STORED: &str = "SELECT receipt FROM paid WHERE key = $1";
const STORE: &str = "UPDATE paid SET receipt = $2 WHERE key = $1";
const BALANCE: &str = "SELECT balance FROM accounts WHERE name = $1";
const LOCKED_BALANCE: &str = "SELECT balance FROM accounts WHERE name = $1 FOR UPDATE";

/// The names of the rivals, in the order of [`Rival::all`].
pub(crate) const NAMES: [&str; 4] = [
    "by hand",
    "`within`",
    "`transaction`, locks in Redis",
    "`transaction`, locks in PostgreSQL",
];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Client {
    Sqlx,
    /// `within` is the attribute, which uses deadpool's statement cache.
    Deadpool,
    /// `within` is `claim_within`, which prepares nothing.
    TokioPostgres,
}

/// One way to pay, with its pools. They connect when they are used.
#[derive(Clone)]
pub(crate) struct Rival {
    way: Way,
    sqlx: PgPool,
    deadpool: deadpool_postgres::Pool,
}

#[derive(Clone)]
enum Way {
    ByHand,
    Within(LockManager),
    Transaction(LockManager),
}

/// Starts a PostgreSQL with the tables of all rivals.
pub(crate) async fn server(settings: &[&str]) -> Postgres {
    let postgres = Postgres::start(settings).await;
    postgres.create_bank("bank", "read committed").await;
    execute(&postgres.url("postgres", "bank"), TABLE).await;
    postgres
}

/// All keys have the same length, so that they cost the same.
pub(crate) fn new_key() -> String {
    format!("boleto:{:020}", rand::random::<u64>())
}

fn url(port: u16) -> String {
    format!("postgres://{ROLE}@127.0.0.1:{port}/bank")
}

impl Rival {
    /// The arguments are the servers' ports, and the size of each pool.
    pub(crate) fn all(redis: u16, postgres: u16, size: u32) -> Outcome<[Self; 4]> {
        let in_redis =
            LockManager::from_url(&format!("redis://127.0.0.1:{redis}?app=app&env=prod"))?;
        let in_postgres = LockManager::from_url(&format!("{}?app=app&env=prod", url(postgres)))?;
        let [by_hand, within] = Self::without_storage(postgres, size)?;
        let [in_redis, in_postgres] =
            [in_redis, in_postgres].map(|locks| Self::new(Way::Transaction(locks), postgres, size));
        Ok([by_hand, within, in_redis, in_postgres])
    }

    /// The first two of [`all`](Self::all).
    pub(crate) fn without_storage(postgres: u16, size: u32) -> Outcome<[Self; 2]> {
        let within = LockManager::builder().url("none://?app=within&env=prod");
        let within = Way::Within(within.cache_statements(true).build()?);
        Ok([Way::ByHand, within].map(|way| Self::new(way, postgres, size)))
    }

    fn new(way: Way, postgres: u16, size: u32) -> Self {
        let Pool::TokioPostgres(deadpool) = Kind::TokioPostgres.pool(&url(postgres), size) else {
            unreachable!("it has its own kind")
        };
        Self {
            way,
            sqlx: pool(&url(postgres), size),
            deadpool,
        }
    }

    /// Pays this key once, and returns its receipt. The function takes `pause` besides its `INSERT`.
    pub(crate) async fn pay(&self, client: Client, key: &str, pause: Duration) -> Outcome<i64> {
        match client {
            Client::Sqlx => self.pay_with_sqlx(key, pause).await,
            Client::Deadpool => self.pay_with_tokio_postgres(key, pause, true).await,
            Client::TokioPostgres => self.pay_with_tokio_postgres(key, pause, false).await,
        }
    }

    async fn pay_with_sqlx(&self, key: &str, pause: Duration) -> Outcome<i64> {
        match &self.way {
            Way::ByHand => {
                let mut tx = self.sqlx.begin().await?;
                let claimed = sqlx::query(CLAIM).bind(key).execute(&mut *tx).await?;
                if claimed.rows_affected() == 0 {
                    let stored = sqlx::query_scalar(STORED).bind(key);
                    return Ok(stored.fetch_one(&mut *tx).await?);
                }
                let receipt = book(&mut tx, key, pause).await?;
                let store = sqlx::query(STORE).bind(key).bind(receipt);
                store.execute(&mut *tx).await?;
                Ok(tx.commit().await.map(|()| receipt)?)
            }
            Way::Within(locks) => {
                let mut tx = self.sqlx.begin().await?;
                let receipt = book_once(locks, &mut tx, key, pause).await?;
                Ok(tx.commit().await.map(|()| receipt)?)
            }
            Way::Transaction(locks) => {
                let once = locks.lock(lockruntime::raw(key)).once(DAY);
                let call = once.transaction(&self.sqlx, async |tx| book(tx, key, pause).await);
                Ok(call.await??.value)
            }
        }
    }

    async fn pay_with_tokio_postgres(
        &self,
        key: &str,
        pause: Duration,
        prepares: bool,
    ) -> Outcome<i64> {
        match &self.way {
            Way::ByHand => {
                let mut client = self.deadpool.get().await?;
                let tx = client.transaction().await?;
                if tx
                    .execute(&tx.prepare_cached(CLAIM).await?, &[&key])
                    .await?
                    == 0
                {
                    let stored = tx.prepare_cached(STORED).await?;
                    return Ok(tx.query_one(&stored, &[&key]).await?.get(0));
                }
                let receipt = book_with_tokio_postgres(&tx, key, pause).await?;
                let store = tx.prepare_cached(STORE).await?;
                tx.execute(&store, &[&key, &receipt]).await?;
                Ok(tx.commit().await.map(|()| receipt)?)
            }
            Way::Within(locks) if prepares => {
                let mut client = self.deadpool.get().await?;
                let tx = client.transaction().await?;
                let receipt = book_once_with_deadpool(locks, &tx, key, pause).await?;
                Ok(tx.commit().await.map(|()| receipt)?)
            }
            Way::Within(locks) => {
                let mut client = self.deadpool.get().await?;
                let tx = client.transaction().await?;
                let receipt = match locks
                    .lock(lockruntime::raw(key))
                    .once(DAY)
                    .claim_within(&*tx)
                    .await?
                {
                    Claimed::Stored(receipt) => receipt,
                    Claimed::New(claim) => {
                        let receipt = book_with_tokio_postgres(&tx, key, pause).await?;
                        claim.store(&*tx, &receipt).await.map(|()| receipt)?
                    }
                };
                Ok(tx.commit().await.map(|()| receipt)?)
            }
            Way::Transaction(locks) => {
                let once = locks.lock(lockruntime::raw(key)).once(DAY);
                let call = once.transaction(&self.deadpool, async |tx| {
                    book_with_tokio_postgres(tx, key, pause).await
                });
                Ok(call.await??.value)
            }
        }
    }

    pub(crate) async fn open_account(&self, account: &str) -> Outcome<()> {
        let open = sqlx::query("INSERT INTO accounts VALUES ($1, 0)").bind(account);
        Ok(open.execute(&self.sqlx).await.map(drop)?)
    }

    /// Adds 1 to a balance under a lock, with sqlx. By hand, the lock is `FOR UPDATE`.
    pub(crate) async fn deposit(&self, account: &str) -> Outcome<()> {
        let locks = match &self.way {
            Way::ByHand => None,
            Way::Within(locks) => Some(locks),
            Way::Transaction(locks) => {
                let add = async |tx: &mut PgConnection| add_one(tx, BALANCE, account).await;
                return locks
                    .lock(lockruntime::raw(account))
                    .transaction(&self.sqlx, add)
                    .await?;
            }
        };
        let mut tx = self.sqlx.begin().await?;
        match locks {
            None => add_one(&mut tx, LOCKED_BALANCE, account).await?,
            Some(locks) => add_one_locked(locks, &mut tx, account).await?,
        }
        Ok(tx.commit().await?)
    }
}

async fn take(pause: Duration) {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
}

async fn book(tx: &mut PgConnection, key: &str, pause: Duration) -> Outcome<i64> {
    take(pause).await;
    Ok(sqlx::query_scalar(BOOK).bind(key).fetch_one(tx).await?)
}

#[distributed_lock(key = "<key>", once = "24h", within = tx, manager = locks, ignore(pause))]
async fn book_once(
    locks: &LockManager,
    tx: &mut PgConnection,
    key: &str,
    pause: Duration,
) -> Outcome<i64> {
    book(tx, key, pause).await
}

async fn book_with_tokio_postgres(
    tx: &deadpool_postgres::Transaction<'_>,
    key: &str,
    pause: Duration,
) -> Outcome<i64> {
    take(pause).await;
    let book = tx.prepare_cached(BOOK).await?;
    Ok(tx.query_one(&book, &[&key]).await?.get(0))
}

#[distributed_lock(key = "<key>", once = "24h", within = tx, manager = locks, ignore(pause))]
async fn book_once_with_deadpool(
    locks: &LockManager,
    tx: &deadpool_postgres::Transaction<'_>,
    key: &str,
    pause: Duration,
) -> Outcome<i64> {
    book_with_tokio_postgres(tx, key, pause).await
}

async fn add_one(tx: &mut PgConnection, read: &'static str, account: &str) -> Outcome<()> {
    let read = sqlx::query_scalar(read).bind(account);
    let balance: i64 = read.fetch_one(&mut *tx).await?;
    let write = sqlx::query("UPDATE accounts SET balance = $2 WHERE name = $1");
    write.bind(account).bind(balance + 1).execute(tx).await?;
    Ok(())
}

#[distributed_lock(key = "<account>", within = tx, manager = locks)]
async fn add_one_locked(locks: &LockManager, tx: &mut PgConnection, account: &str) -> Outcome<()> {
    add_one(tx, BALANCE, account).await
}
