//! The hand-written locks. The table waits for the same flushes of the disk as the library.

use std::time::Duration;

use deadpool_postgres::tokio_postgres::types::{ToSql, Type};
use deadpool_postgres::tokio_postgres::{Client, NoTls, Statement, connect};

pub(crate) const CREATE: &str = "
    CREATE TABLE plain (key text PRIMARY KEY, owner bigint, until timestamptz, result text);
    GRANT ALL ON plain TO app";

#[derive(Clone, Copy)]
pub(crate) enum Step {
    Acquire,
    Release,
    Store,
    AdvisoryLock,
    AdvisoryUnlock,
}

/// In the order of [`Step`]. Each returns a row if it has succeeded.
const SQL: [&str; 5] = [
    "INSERT INTO plain VALUES ($1, $2, now() + '30 s') ON CONFLICT (key)
     DO UPDATE SET owner = $2, until = excluded.until WHERE plain.until < now() RETURNING 1",
    "DELETE FROM plain WHERE key = $1 AND owner = $2
     RETURNING set_config('synchronous_commit', 'off', true)",
    "UPDATE plain SET result = 'paid', until = now() + '1 h' WHERE key = $1 AND owner = $2 RETURNING 1",
    "SELECT pg_advisory_lock($2)",
    "SELECT pg_advisory_unlock($2)",
];

/// One connection, which several tasks may share.
pub(crate) struct Table {
    client: Client,
    /// Empty behind a pooler.
    prepared: Vec<Statement>,
}

impl Table {
    pub(crate) async fn connect(url: &str, prepares: bool) -> Self {
        let (client, driver) = connect(url, NoTls).await.expect("the server runs");
        tokio::spawn(driver);
        let mut prepared = Vec::new();
        if prepares {
            for sql in SQL {
                let statement = client.prepare_typed(sql, &[Type::TEXT, Type::INT8]).await;
                prepared.push(statement.expect("the table exists"));
            }
        }
        Self { client, prepared }
    }

    /// Repeats the step every millisecond until it succeeds.
    pub(crate) async fn run(&self, step: Step, key: &str, owner: i64) {
        loop {
            let rows = if let Some(statement) = self.prepared.get(step as usize) {
                self.client.query(statement, &[&key, &owner]).await
            } else {
                let sql = SQL.get(step as usize).expect("one for each step");
                let values: [(&(dyn ToSql + Sync), _); 2] =
                    [(&key, Type::TEXT), (&owner, Type::INT8)];
                self.client.query_typed(sql, &values).await
            };
            if !rows.expect("nothing fails here").is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
