//! Requests and transactions on an `AsyncPgConnection`.

use std::error::Error as _;
use std::num::NonZeroU32;
use std::ops::DerefMut;

use diesel::result::{ConnectionError, Error};
use diesel::sql_types::{Array, Binary, Nullable, Text};
use diesel::{QueryableByName, sql_query};
use diesel_async::pooled_connection::PoolError;
use diesel_async::{
    AnsiTransactionManager as Manager, AsyncConnection, AsyncPgConnection, RunQueryDsl,
    SimpleAsyncConnection, TransactionManager,
};
use futures_util::future::join;
use lockruntime::BackendErrorKind as Kind;
use lockruntime::transaction::{Connection, DriverError, Reply};

use crate::errors::failed;

/// Anything that leads to a connection.
#[derive(Debug)]
pub struct Link<C>(pub(crate) C);

#[derive(QueryableByName)]
struct Row {
    #[diesel(sql_type = Nullable<Text>)]
    reply: Option<String>,
}

impl<C: DerefMut<Target = AsyncPgConnection> + Send> Connection for Link<C> {
    fn run<'a>(&'a mut self, statements: &'a str) -> Reply<'a, ()> {
        Box::pin(run(&self.0, statements))
    }

    fn fetch<'a>(&'a mut self, before: &'a str, query: &'a str) -> Reply<'a, Option<String>> {
        let connection: &mut AsyncPgConnection = &mut self.0;
        Box::pin(async move {
            if transaction_depth(connection).map_err(failed)?.is_some() {
                return fetch(connection, before, query).await;
            }
            // Rows take several requests here. A process that pauses between them must not keep its locks.
            let before =
                format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '5s'; {before}");
            let reply = fetch(connection, &before, query).await?;
            run(connection, "COMMIT").await.map(|()| reply)
        })
    }

    fn execute<'a>(
        &'a mut self,
        before: &'a str,
        statement: &'a str,
        keys: &'a [String],
        result: Option<&'a [u8]>,
    ) -> Reply<'a, ()> {
        let connection: &AsyncPgConnection = &self.0;
        Box::pin(async move {
            let statement = sql_query(statement)
                .bind::<Array<Text>, _>(keys)
                .bind::<Nullable<Binary>, _>(result);
            let (before, done) = join(
                run(connection, before),
                statement.execute(&mut &*connection),
            )
            .await;
            before.and(done.map(drop).map_err(failed))
        })
    }

    fn has_open_transaction(&mut self) -> Option<bool> {
        Some(!matches!(transaction_depth(&mut self.0), Ok(None)))
    }
}

async fn run(mut connection: &AsyncPgConnection, statements: &str) -> Result<(), DriverError> {
    connection.batch_execute(statements).await.map_err(failed)
}

async fn fetch(
    connection: &AsyncPgConnection,
    before: &str,
    query: &str,
) -> Result<Option<String>, DriverError> {
    let (before, rows) = join(
        run(connection, before),
        sql_query(query).load::<Row>(&mut &*connection),
    )
    .await;
    Ok(before
        .and(rows.map_err(failed))?
        .pop()
        .and_then(|row| row.reply))
}

fn transaction_depth(connection: &mut AsyncPgConnection) -> Result<Option<NonZeroU32>, Error> {
    Manager::transaction_manager_status_mut(connection).transaction_depth()
}

/// Refuses a connection that the pool hands out inside a transaction. It goes back to the pool, so that the test's writes still roll back.
pub(crate) fn check_outside(connection: &mut AsyncPgConnection) -> Result<(), DriverError> {
    let message = "the connection is in a test transaction (`begin_test_transaction`), so nothing \
                   can commit; give this test its own database, or use `within`";
    match transaction_depth(connection) {
        Ok(Some(_)) => Err(DriverError::of_client(Kind::Unsupported, message)),
        Ok(None) | Err(_) => Ok(()),
    }
}

pub(crate) async fn begin(
    connection: &mut AsyncPgConnection,
) -> Result<Link<&mut AsyncPgConnection>, DriverError> {
    let begun = Manager::begin_transaction_sql(connection, "BEGIN").await;
    begun.map(|()| Link(connection)).map_err(failed)
}

pub(crate) async fn end(
    connection: &mut AsyncPgConnection,
    commits: bool,
) -> Result<(), DriverError> {
    // If the function has dropped a SAVEPOINT on its way, diesel-async panics here in a debug build. The server has replied since then.
    let status = std::mem::take(Manager::transaction_manager_status_mut(connection));
    *connection.transaction_state() = Manager::default();
    *Manager::transaction_manager_status_mut(connection) = status;
    let ended = match commits {
        true => Manager::commit_transaction(connection).await,
        false => Manager::rollback_transaction(connection).await,
    };
    ended.map_err(failed)
}

pub(crate) fn not_connected(error: PoolError) -> DriverError {
    match error {
        PoolError::QueryError(error)
        | PoolError::ConnectionError(ConnectionError::CouldntSetupConfiguration(error)) => {
            failed(error)
        }
        PoolError::ConnectionError(error) => {
            let cause = error
                .source()
                .map_or(String::new(), |cause| format!(": {cause}"));
            DriverError::of_client(Kind::Unreachable, format!("{error}{cause}")).with_source(error)
        }
    }
}
