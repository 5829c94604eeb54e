//! Prepares the statements that a connection repeats, which saves the server parsing and planning.
//!
//! 1. **Only a connection without a pooler gives a statement a name.** Behind one, a name can be
//!    missing, taken, or that of another client's statement.
//! 2. **No request waits for an extra round trip.** A statement's first run has no name, and
//!    travels together with the request that prepares it.
//! 3. **No request depends on a name.** If the server rejects one, it has run nothing, so the
//!    statement is sent again without it. The pool then uses no names any more.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row, Statement};

use super::failure;

/// The statements of one connection, by their text.
#[derive(Default)]
pub(super) struct Prepared(HashMap<String, Statement>);

impl Prepared {
    /// Runs a statement. `names_work` belongs to the whole pool.
    pub(super) async fn query(
        &mut self,
        client: &Client,
        sql: &str,
        arguments: &[(&(dyn ToSql + Sync), Type)],
        names_work: &AtomicBool,
    ) -> Result<Vec<Row>, Error> {
        let rejects_name = |error: &Error| {
            let is_rejected = error.as_db_error().is_some_and(failure::is_rejected_name);
            names_work.fetch_and(!is_rejected, Ordering::Relaxed);
            is_rejected
        };
        let Some(statement) = self.0.get(sql) else {
            // Invariant 2.
            let types: Vec<_> = arguments.iter().map(|(_, of)| of.clone()).collect();
            let first_run = client.query_typed(sql, arguments);
            let (rows, prepared) = join(first_run, client.prepare_typed(sql, &types)).await;
            match prepared {
                Ok(statement) => drop(self.0.insert(sql.to_owned(), statement)),
                Err(error) => _ = rejects_name(&error),
            }
            return rows;
        };
        let values: Vec<_> = arguments.iter().map(|(value, _)| *value).collect();
        match client.query(statement, &values).await {
            // Invariant 3.
            Err(error) if rejects_name(&error) => client.query_typed(sql, arguments).await,
            rows => rows,
        }
    }
}
