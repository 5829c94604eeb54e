//! Requests and transactions on an `AsyncPgConnection`.

use std::error::Error as _;
use std::ops::DerefMut;

use diesel::result::{ConnectionError, DatabaseErrorKind, Error};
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
            let depth = Manager::transaction_manager_status_mut(connection).transaction_depth();
            if depth.map_err(failed)?.is_some() {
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

pub(crate) async fn begin(
    connection: &mut AsyncPgConnection,
) -> Result<Link<&mut AsyncPgConnection>, DriverError> {
    // `begin_transaction` would make a savepoint in a test transaction, which never commits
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
    ended.map_err(failed)?;
    // diesel-async hides the failure of a savepoint's rollback after a serialization failure
    match Manager::transaction_manager_status_mut(connection).transaction_depth() {
        Ok(None) => Ok(()),
        Ok(Some(_)) | Err(_) => Err(DriverError::of_client(
            Kind::Protocol,
            "a savepoint is still open",
        )),
    }
}

fn failed(error: Error) -> DriverError {
    told(&error).with_source(error)
}

fn told(error: &Error) -> DriverError {
    if let Error::RollbackErrorOnCommit { commit_error, .. } = error {
        return told(commit_error);
    }
    let Error::DatabaseError(kind, details) = error else {
        return DriverError::of_client(Kind::Protocol, error.to_string());
    };
    match (details.sqlstate(), kind) {
        (Some(code), _) => DriverError::of_server(code.to_string(), details.message()),
        (None, DatabaseErrorKind::UnableToSendCommand | DatabaseErrorKind::ClosedConnection) => {
            DriverError::of_client(Kind::Unreachable, details.message())
        }
        (None, _) => DriverError::of_client(Kind::Protocol, details.message()),
    }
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
