//! The clients that the library ships, behind one trait. So each annotated function is compiled once, and still runs on the real clients.

use deadpool_postgres::tokio_postgres::{self, SimpleQueryMessage};
use diesel_async::{
    AnsiTransactionManager, AsyncPgConnection, SimpleAsyncConnection, TransactionManager,
};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use lockruntime::transaction::Driver;
use lockruntime::transaction::drivers::{DeadpoolPostgres0_15, Sqlx0_8, Sqlx0_9};
use lockruntime::within::{LockStatement, Reply, TransactionClient};
use lockruntime_diesel_async::{Bb8, Deadpool};
use tests_postgres::Tx;

/// The SQLSTATE of a statement that has failed. It is empty if the error is the client's.
#[derive(Clone, Debug)]
pub(crate) struct SqlError(String);

impl SqlError {
    /// A serialization failure or a deadlock.
    pub(crate) fn is_conflict(&self) -> bool {
        self.0.starts_with("40")
    }
}

type Sql<'a, T> = BoxFuture<'a, Result<T, SqlError>>;

pub(crate) trait Client: Send {
    /// Sends the statements at the first poll, unless earlier ones still run.
    fn run<'a>(&'a mut self, sql: &'a str) -> Sql<'a, ()>;
    /// The query has one row, with a `bigint` named `number`.
    fn number<'a>(&'a mut self, query: &'a str) -> Sql<'a, i64>;
    fn savepoint(&mut self) -> Sql<'_, Box<dyn Savepoint + '_>>;
    /// What the client itself says. The library's own question isn't used here, so that a bug in it can't excuse itself.
    fn is_open(&mut self) -> bool;
    /// What the attribute would get from a user of this client.
    fn lend(&mut self) -> Box<dyn Lent + '_>;

    fn as_shared(&self) -> Option<&deadpool_postgres::Transaction<'_>> {
        None
    }
}

/// The client's own nested transaction. Dropping it does what that client does.
pub(crate) trait Savepoint: Send {
    fn client(&mut self) -> &mut dyn Client;
    fn end<'a>(self: Box<Self>, releases: bool) -> Sql<'a, ()>
    where
        Self: 'a;
}

/// A [`TransactionClient`] without its marker.
pub(crate) trait Lent: Send {
    fn fetch<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>>;
    fn is_open(&mut self) -> bool;
}

macro_rules! lent {
    ($($reference:ty),*) => {$(
        impl Lent for $reference {
            fn fetch<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
                self.fetch_reply(statement)
            }
            fn is_open(&mut self) -> bool {
                self.is_transaction_open()
            }
        }
    )*};
}

lent!(
    &mut sqlx::PgConnection,
    &mut sqlx_0_8::PgConnection,
    &deadpool_postgres::Transaction<'_>,
    &mut AsyncPgConnection
);

impl TransactionClient for &mut (dyn Client + '_) {
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        Box::pin(async move { self.lend().fetch(statement).await })
    }

    fn is_transaction_open(&mut self) -> bool {
        self.lend().is_open()
    }

    fn pipelined<'a>(&'a self, statement: LockStatement<'a>) -> Option<Reply<'a, Option<Vec<u8>>>> {
        let tx = self.as_shared()?;
        Some(Box::pin(async move {
            tx.pipelined(statement)
                .expect("tokio-postgres has a pipeline")
                .await
        }))
    }
}

pub(crate) fn client<'a>(tx: &'a mut Tx<'_>) -> &'a mut dyn Client {
    match tx {
        Tx::Sqlx09(open) => Sqlx0_9::tx(open),
        Tx::Sqlx08(open) => Sqlx0_8::tx(open),
        Tx::TokioPostgres(open) => DeadpoolPostgres0_15::tx(open),
        Tx::DieselDeadpool(open) => Deadpool::tx(open),
        Tx::DieselBb8(open) => Bb8::tx(open),
    }
}

// --- sqlx

macro_rules! sqlx_client {
    ($sqlx:ident, $sql:path) => {
        impl From<$sqlx::Error> for SqlError {
            fn from(error: $sqlx::Error) -> Self {
                let code = error.as_database_error().and_then(|error| error.code());
                Self(code.unwrap_or_default().into_owned())
            }
        }

        impl Client for $sqlx::PgConnection {
            fn run<'a>(&'a mut self, sql: &'a str) -> Sql<'a, ()> {
                $sqlx::Executor::execute(self, $sql(sql))
                    .map_ok(drop)
                    .err_into()
                    .boxed()
            }
            fn number<'a>(&'a mut self, query: &'a str) -> Sql<'a, i64> {
                let rows = $sqlx::Executor::fetch_all(self, $sql(query));
                rows.map_ok(|rows| $sqlx::Row::get(&rows[0], "number"))
                    .err_into()
                    .boxed()
            }
            fn savepoint(&mut self) -> Sql<'_, Box<dyn Savepoint + '_>> {
                Box::pin(async { Ok(Box::new($sqlx::Connection::begin(self).await?) as _) })
            }
            fn is_open(&mut self) -> bool {
                $sqlx::Connection::is_in_transaction(self)
            }
            fn lend(&mut self) -> Box<dyn Lent + '_> {
                Box::new(self)
            }
        }

        impl Savepoint for $sqlx::PgTransaction<'_> {
            fn client(&mut self) -> &mut dyn Client {
                &mut **self
            }
            fn end<'a>(self: Box<Self>, releases: bool) -> Sql<'a, ()>
            where
                Self: 'a,
            {
                match releases {
                    true => self.commit().err_into().boxed(),
                    false => self.rollback().err_into().boxed(),
                }
            }
        }
    };
}

sqlx_client!(sqlx, sqlx::AssertSqlSafe);
sqlx_client!(sqlx_0_8, std::convert::identity);

// --- tokio-postgres

impl From<tokio_postgres::Error> for SqlError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self(error.code().map_or("", |code| code.code()).to_owned())
    }
}

async fn number_of(tx: &deadpool_postgres::Transaction<'_>, query: &str) -> Result<i64, SqlError> {
    let messages = tx.simple_query(query).await?;
    let number = messages.iter().find_map(|message| {
        let SimpleQueryMessage::Row(row) = message else {
            return None;
        };
        row.get("number")?.parse().ok()
    });
    Ok(number.expect("the query has a number"))
}

impl Client for deadpool_postgres::Transaction<'_> {
    fn run<'a>(&'a mut self, sql: &'a str) -> Sql<'a, ()> {
        self.batch_execute(sql).err_into().boxed()
    }
    fn number<'a>(&'a mut self, query: &'a str) -> Sql<'a, i64> {
        number_of(self, query).boxed()
    }
    fn savepoint(&mut self) -> Sql<'_, Box<dyn Savepoint + '_>> {
        Box::pin(async { Ok(Box::new(self.transaction().await?) as _) })
    }
    fn is_open(&mut self) -> bool {
        true
    }
    fn lend(&mut self) -> Box<dyn Lent + '_> {
        Box::new(&*self)
    }
    fn as_shared(&self) -> Option<&deadpool_postgres::Transaction<'_>> {
        Some(self)
    }
}

impl Savepoint for deadpool_postgres::Transaction<'_> {
    fn client(&mut self) -> &mut dyn Client {
        self
    }
    fn end<'a>(self: Box<Self>, releases: bool) -> Sql<'a, ()>
    where
        Self: 'a,
    {
        match releases {
            true => self.commit().err_into().boxed(),
            false => self.rollback().err_into().boxed(),
        }
    }
}

/// Joined calls share their transaction.
impl Client for &deadpool_postgres::Transaction<'_> {
    fn run<'a>(&'a mut self, sql: &'a str) -> Sql<'a, ()> {
        self.batch_execute(sql).err_into().boxed()
    }
    fn number<'a>(&'a mut self, query: &'a str) -> Sql<'a, i64> {
        number_of(self, query).boxed()
    }
    fn savepoint(&mut self) -> Sql<'_, Box<dyn Savepoint + '_>> {
        unreachable!("the generator gives joined calls no savepoint")
    }
    fn is_open(&mut self) -> bool {
        true
    }
    fn lend(&mut self) -> Box<dyn Lent + '_> {
        Box::new(*self)
    }
    fn as_shared(&self) -> Option<&deadpool_postgres::Transaction<'_>> {
        Some(self)
    }
}

// --- diesel-async

impl From<diesel::result::Error> for SqlError {
    fn from(error: diesel::result::Error) -> Self {
        let diesel::result::Error::DatabaseError(_, details) = error else {
            return Self(String::new());
        };
        Self(
            details
                .sqlstate()
                .map(|code| code.to_string())
                .unwrap_or_default(),
        )
    }
}

#[derive(diesel::QueryableByName)]
struct Number {
    #[diesel(sql_type = diesel::sql_types::BigInt)]
    number: i64,
}

impl Client for AsyncPgConnection {
    fn run<'a>(&'a mut self, sql: &'a str) -> Sql<'a, ()> {
        Box::pin(async move { Ok(self.batch_execute(sql).await?) })
    }
    fn number<'a>(&'a mut self, query: &'a str) -> Sql<'a, i64> {
        let rows = diesel_async::RunQueryDsl::load::<Number>(diesel::sql_query(query), self);
        rows.map_ok(|rows| rows[0].number).err_into().boxed()
    }
    fn savepoint(&mut self) -> Sql<'_, Box<dyn Savepoint + '_>> {
        Box::pin(async {
            AnsiTransactionManager::begin_transaction(self).await?;
            Ok(Box::new(self) as _)
        })
    }
    fn is_open(&mut self) -> bool {
        let status = AnsiTransactionManager::transaction_manager_status_mut(self);
        matches!(status.transaction_depth(), Ok(Some(_)))
    }
    fn lend(&mut self) -> Box<dyn Lent + '_> {
        Box::new(self)
    }
}

/// A dropped `transaction` of diesel-async sends nothing, so its savepoint stays open.
impl Savepoint for &mut AsyncPgConnection {
    fn client(&mut self) -> &mut dyn Client {
        *self
    }
    fn end<'a>(self: Box<Self>, releases: bool) -> Sql<'a, ()>
    where
        Self: 'a,
    {
        match releases {
            true => AnsiTransactionManager::commit_transaction(*self)
                .err_into()
                .boxed(),
            false => AnsiTransactionManager::rollback_transaction(*self)
                .err_into()
                .boxed(),
        }
    }
}
