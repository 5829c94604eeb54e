//! A hand-written table of locks in PostgreSQL.
//!
//! Like the library, it waits for a flush of the disk when it takes a lock or stores a result, but
//! not when it releases a plain lock.

use tokio_postgres::{Client, Error, Statement};

pub(crate) const CREATE: &str = "CREATE TABLE locks (
    key text PRIMARY KEY, owner bigint NOT NULL, until timestamptz NOT NULL, result text)";

/// Only reads a key that is taken, because `ON CONFLICT` would lock its row, and so make every poll
/// and every replay wait for a flush.
const ACQUIRE: &str = "WITH live AS (SELECT result FROM locks WHERE key = $1 AND until > now()),
    acquired AS (
        INSERT INTO locks SELECT $1, $2, now() + '30 s' WHERE NOT EXISTS (SELECT FROM live)
        ON CONFLICT (key) DO UPDATE SET owner = $2, until = excluded.until, result = NULL
        WHERE locks.until <= now() RETURNING 1)
    SELECT EXISTS (SELECT FROM acquired), (SELECT result FROM live)";
const RELEASE: &str = "DELETE FROM locks WHERE key = $1 AND owner = $2
    RETURNING set_config('synchronous_commit', 'off', true)";
const STORE: &str = "UPDATE locks SET result = $3, until = now() + '24 h'
    WHERE key = $1 AND owner = $2";

pub(crate) enum Attempt {
    Acquired,
    Busy,
    Stored(String),
}

/// The statements that one connection has prepared.
pub(crate) struct Table {
    acquire: Statement,
    release: Statement,
    store: Statement,
}

impl Table {
    pub(crate) async fn prepare(client: &Client) -> Result<Self, Error> {
        Ok(Self {
            acquire: client.prepare(ACQUIRE).await?,
            release: client.prepare(RELEASE).await?,
            store: client.prepare(STORE).await?,
        })
    }

    pub(crate) async fn try_acquire(&self, client: &Client, key: &str, owner: i64) -> Attempt {
        let row = client.query_one(&self.acquire, &[&key, &owner]).await;
        let row = row.expect("PostgreSQL replies");
        if row.get(0) {
            return Attempt::Acquired;
        }
        let result: Option<String> = row.get(1);
        result.map_or(Attempt::Busy, Attempt::Stored)
    }

    pub(crate) async fn release(&self, client: &Client, key: &str, owner: i64) {
        let rows = client.execute(&self.release, &[&key, &owner]).await;
        assert_eq!(rows.expect("PostgreSQL replies"), 1, "the lock was lost");
    }

    pub(crate) async fn store(&self, client: &Client, key: &str, owner: i64, result: &str) {
        let rows = client.execute(&self.store, &[&key, &owner, &result]).await;
        assert_eq!(rows.expect("PostgreSQL replies"), 1, "the lock was lost");
    }
}
