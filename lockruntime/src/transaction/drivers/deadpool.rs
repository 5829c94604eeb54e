//! tokio-postgres with deadpool-postgres.

use std::sync::{Arc, OnceLock};

use deadpool::managed::Manager as _;
use deadpool_postgres::tokio_postgres::types::Type;
use deadpool_postgres::tokio_postgres::{Client, SimpleQueryMessage};
use deadpool_postgres::{ClientWrapper, Object, Pool, PoolError, StatementCache, Transaction};
use futures_util::future::join;

use super::tokio_postgres::failed;
use crate::error::BackendErrorKind as Kind;
use crate::transaction::{AsDatabase, Connection, Database, Driver, DriverError, Reply};

/// The driver for a deadpool-postgres 0.15 `Pool`.
///
/// `tx` is a `&mut deadpool_postgres::Transaction<'_>` rather than a client, because a helper that
/// called `transaction()` on a client would commit the outer transaction.
#[derive(Debug)]
pub enum DeadpoolPostgres0_15 {}

impl AsDatabase<DeadpoolPostgres0_15> for Pool {
    fn database(&self) -> Database<DeadpoolPostgres0_15> {
        Database::with_pool(self.clone())
    }
}

impl Driver for DeadpoolPostgres0_15 {
    type Pool = Pool;
    type Pooled = Link<Object>;
    type Open<'c> = Link<Transaction<'c>>;
    type Tx<'c> = Transaction<'c>;

    fn acquire(pool: &Pool) -> Reply<'_, Self::Pooled> {
        Box::pin(async { pool.get().await.map(Link).map_err(not_acquired) })
    }

    fn is_exhausted(pool: &Pool) -> Option<bool> {
        let status = pool.status();
        Some(status.size >= status.max_size)
    }

    fn connect(pool: &Pool) -> Reply<'_, Box<dyn Connection>> {
        Box::pin(async {
            let mut client = pool.manager().create().await.map_err(failed)?;
            // the manager would keep this connection in its list of statement caches for ever
            pool.manager().detach(&mut client);
            Ok(Box::new(Link(client)) as _)
        })
    }

    fn close(pooled: Self::Pooled) {
        drop(Object::take(pooled.0));
    }

    fn begin(pooled: &mut Self::Pooled) -> Reply<'_, Self::Open<'_>> {
        Box::pin(async { pooled.0.transaction().await.map(Link).map_err(failed) })
    }

    fn tx<'a, 'c>(open: &'a mut Self::Open<'c>) -> &'a mut Self::Tx<'c> {
        &mut open.0
    }

    fn commit<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
        Box::pin(async { open.0.commit().await.map_err(failed) })
    }

    fn roll_back<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
        Box::pin(async { open.0.rollback().await.map_err(failed) })
    }

    fn abandon(Link(mut open): Self::Open<'_>) {
        // A forgotten transaction leaks its cache, so all of them get the same one first.
        static LEAKED: OnceLock<Arc<StatementCache>> = OnceLock::new();
        open.statement_cache = Arc::clone(LEAKED.get_or_init(|| Arc::clone(&open.statement_cache)));
        std::mem::forget(open);
    }
}

/// Anything that leads to a client.
#[derive(Debug)]
pub struct Link<C>(C);

macro_rules! connection {
    ($($holder:ty: |$held:ident| $client:expr,)*) => {$(
        impl Connection for Link<$holder> {
            fn run<'a>(&'a mut self, statements: &'a str) -> Reply<'a, ()> {
                let $held = &self.0;
                Box::pin(async move { Client::batch_execute($client, statements).await.map_err(failed) })
            }

            fn fetch<'a>(&'a mut self, before: &'a str, query: &'a str) -> Reply<'a, Option<String>> {
                let $held = &self.0;
                Box::pin(fetch($client, before, query))
            }

            fn execute<'a>(&'a mut self, before: &'a str, statement: &'a str, keys: &'a [String], result: Option<&'a [u8]>) -> Reply<'a, ()> {
                let $held = &self.0;
                Box::pin(execute($client, before, statement, keys, result))
            }

            fn has_open_transaction(&mut self) -> Option<bool> {
                // tokio-postgres doesn't count savepoints, so it always ends the whole transaction
                Some(false)
            }
        }
    )*};
}

connection! {
    Object: |object| object,
    ClientWrapper: |wrapper| wrapper,
    Transaction<'_>: |transaction| transaction.client(),
}

async fn fetch(client: &Client, before: &str, query: &str) -> Result<Option<String>, DriverError> {
    let messages = client.simple_query(&format!("{before}; {query}")).await;
    let reply = |message: &SimpleQueryMessage| {
        let SimpleQueryMessage::Row(row) = message else {
            return None;
        };
        Some(row.try_get("reply").ok()??.to_owned())
    };
    Ok(messages.map_err(failed)?.iter().find_map(reply))
}

async fn execute(
    client: &Client,
    before: &str,
    statement: &str,
    keys: &[String],
    result: Option<&[u8]>,
) -> Result<(), DriverError> {
    let parameters = [(&keys as _, Type::TEXT_ARRAY), (&result as _, Type::BYTEA)];
    let statement = client.query_typed(statement, &parameters);
    let (before, statement) = join(client.batch_execute(before), statement).await;
    before.and(statement.map(drop)).map_err(failed)
}

fn not_acquired(error: PoolError) -> DriverError {
    let kind = match error {
        PoolError::Backend(error) => return failed(error),
        PoolError::Timeout(_) => Kind::Timeout,
        PoolError::Closed => Kind::Unreachable,
        PoolError::NoRuntimeSpecified | PoolError::PostCreateHook(_) => Kind::Protocol,
    };
    DriverError::of_client(kind, error.to_string()).with_source(error)
}
