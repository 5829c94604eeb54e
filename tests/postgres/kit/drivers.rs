//! All drivers as one, which is chosen at run time. So each case is written and compiled once, and still runs on the real drivers.

use std::fmt;

use deadpool_postgres::tokio_postgres::{self, NoTls, types::Type};
use diesel::ConnectionError;
use diesel::sql_types::{BigInt, Text};
use diesel_async::pooled_connection::{
    AsyncDieselConnectionManager, ManagerConfig, RecyclingMethod, bb8, deadpool,
};
use diesel_async::{
    AnsiTransactionManager, AsyncConnection, AsyncPgConnection, SimpleAsyncConnection,
    TransactionManager,
};
use lockruntime::BackendErrorKind;
use lockruntime::transaction::drivers::{DeadpoolPostgres0_15, Sqlx0_8, Sqlx0_9};
use lockruntime::transaction::{AsDatabase, Connection, Database, Driver, DriverError, Reply};
use lockruntime::within::{LockStatement, TransactionClient};
use lockruntime_diesel_async::{Bb8, Deadpool};
use tests::timing;

/// The driver of a [`Pool`].
#[derive(Debug)]
pub enum Any {}

macro_rules! drivers {
    ($($name:ident: $driver:ty,)*) => {
        /// One of the drivers.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Deserialize, serde::Serialize)]
        #[expect(missing_docs, reason = "their names say it")]
        pub enum Kind { $($name,)* }

        /// A pool of one of the drivers.
        #[derive(Clone)]
        #[expect(missing_docs, reason = "their names say it")]
        pub enum Pool { $($name(<$driver as Driver>::Pool),)* }

        /// A connection of a [`Pool`].
        #[expect(missing_docs, missing_debug_implementations, reason = "only the library sees it")]
        pub enum Pooled { $($name(<$driver as Driver>::Pooled),)* }

        /// A transaction on a connection of a [`Pool`].
        #[expect(missing_docs, missing_debug_implementations, reason = "their names say it")]
        pub enum Tx<'c> { $($name(<$driver as Driver>::Open<'c>),)* }

        impl Driver for Any {
            type Pool = Pool;
            type Pooled = Pooled;
            type Open<'c> = Tx<'c>;
            type Tx<'c> = Tx<'c>;

            fn address(pool: &Pool) -> Option<String> {
                match pool { $(Pool::$name(pool) => <$driver>::address(pool),)* }
            }
            fn acquire(pool: &Pool) -> Reply<'_, Pooled> {
                match pool { $(Pool::$name(pool) => Box::pin(async { <$driver>::acquire(pool).await.map(Pooled::$name) }),)* }
            }
            fn is_exhausted(pool: &Pool) -> Option<bool> {
                match pool { $(Pool::$name(pool) => <$driver>::is_exhausted(pool),)* }
            }
            fn connect(pool: &Pool) -> Reply<'_, Box<dyn Connection>> {
                match pool { $(Pool::$name(pool) => <$driver>::connect(pool),)* }
            }
            fn close(pooled: Pooled) {
                match pooled { $(Pooled::$name(pooled) => <$driver>::close(pooled),)* }
            }
            fn begin(pooled: &mut Pooled) -> Reply<'_, Tx<'_>> {
                match pooled { $(Pooled::$name(pooled) => Box::pin(async { <$driver>::begin(pooled).await.map(Tx::$name) }),)* }
            }
            fn tx<'a, 'c>(open: &'a mut Self::Open<'c>) -> &'a mut Self::Tx<'c> {
                open
            }
            fn commit<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                match open { $(Tx::$name(open) => <$driver>::commit(open),)* }
            }
            fn roll_back<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                match open { $(Tx::$name(open) => <$driver>::roll_back(open),)* }
            }
            fn leave<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                match open { $(Tx::$name(open) => <$driver>::leave(open),)* }
            }
            fn abandon(open: Tx<'_>) {
                match open { $(Tx::$name(open) => <$driver>::abandon(open),)* }
            }
        }

        impl Pooled {
            fn inner(&mut self) -> &mut dyn Connection {
                match self { $(Self::$name(inner) => inner,)* }
            }
        }

        impl Tx<'_> {
            fn inner(&mut self) -> &mut dyn Connection {
                match self { $(Self::$name(inner) => inner,)* }
            }
        }
    };
}

drivers! {
    Sqlx09: Sqlx0_9,
    Sqlx08: Sqlx0_8,
    TokioPostgres: DeadpoolPostgres0_15,
    DieselDeadpool: Deadpool,
    DieselBb8: Bb8,
}

macro_rules! connections {
    ($($holder:ty),*) => {$(
        impl Connection for $holder {
            fn run<'a>(&'a mut self, statements: &'a str) -> Reply<'a, ()> {
                self.inner().run(statements)
            }
            fn fetch<'a>(&'a mut self, before: &'a str, query: &'a str) -> Reply<'a, Option<String>> {
                self.inner().fetch(before, query)
            }
            fn execute<'a>(&'a mut self, before: &'a str, statement: &'a str, keys: &'a [String], result: Option<&'a [u8]>) -> Reply<'a, ()> {
                self.inner().execute(before, statement, keys, result)
            }
            fn has_open_transaction(&mut self) -> Option<bool> {
                self.inner().has_open_transaction()
            }
            fn has_unsent_rollback(&self) -> bool {
                match self {
                    Self::Sqlx09(inner) => inner.has_unsent_rollback(),
                    Self::Sqlx08(inner) => inner.has_unsent_rollback(),
                    Self::TokioPostgres(inner) => inner.has_unsent_rollback(),
                    Self::DieselDeadpool(inner) => inner.has_unsent_rollback(),
                    Self::DieselBb8(inner) => inner.has_unsent_rollback(),
                }
            }
        }
    )*};
}

connections!(Pooled, Tx<'_>);

impl TransactionClient for &mut Tx<'_> {
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        Box::pin(async move {
            match self {
                Tx::Sqlx09(open) => Sqlx0_9::tx(open).fetch_reply(statement).await,
                Tx::Sqlx08(open) => Sqlx0_8::tx(open).fetch_reply(statement).await,
                Tx::TokioPostgres(open) => {
                    (&*DeadpoolPostgres0_15::tx(open))
                        .fetch_reply(statement)
                        .await
                }
                Tx::DieselDeadpool(open) => Deadpool::tx(open).fetch_reply(statement).await,
                Tx::DieselBb8(open) => Bb8::tx(open).fetch_reply(statement).await,
            }
        })
    }
}

impl AsDatabase<Any> for Pool {
    fn database(&self) -> Database<Any> {
        Database::with_pool(self.clone())
    }
}

impl Kind {
    /// The driver that `LOCK_TEST_DRIVER` names, or else sqlx 0.9.
    ///
    /// # Panics
    /// If there is no such driver.
    #[must_use]
    pub fn chosen() -> Self {
        let parse = |name: String| {
            clap::ValueEnum::from_str(&name, true).expect("LOCK_TEST_DRIVER names a driver")
        };
        std::env::var("LOCK_TEST_DRIVER").map_or(Self::Sqlx09, parse)
    }

    /// A pool that connects when it is used.
    ///
    /// # Panics
    /// If `url` is no URL.
    #[must_use]
    pub fn pool(self, url: &str, size: u32) -> Pool {
        self.pool_via(false, url, size)
    }

    /// The same, with the set-up that the manual gives for PgBouncer before 1.21 if `has_pooler`.
    ///
    /// # Panics
    /// If `url` is no URL.
    #[must_use]
    pub fn pool_via(self, has_pooler: bool, url: &str, size: u32) -> Pool {
        let diesel = || {
            let mut config = ManagerConfig::default();
            if has_pooler {
                config.custom_setup = Box::new(|url| Box::pin(connect_in_a_transaction(url)));
            }
            // the default check is a named statement, which PgBouncer before 1.21 lacks
            config.recycling_method =
                RecyclingMethod::CustomFunction(Box::new(|connection: &mut AsyncPgConnection| {
                    Box::pin(connection.batch_execute(""))
                }));
            AsyncDieselConnectionManager::<AsyncPgConnection>::new_with_config(url, config)
        };
        match self {
            Self::Sqlx09 => Pool::Sqlx09(crate::pool(url, size)),
            Self::Sqlx08 => {
                let options = sqlx_0_8::postgres::PgPoolOptions::new().max_connections(size);
                let pool = options.acquire_timeout(timing::timeout()).connect_lazy(url);
                Pool::Sqlx08(pool.expect("the URL is valid"))
            }
            Self::TokioPostgres => {
                let manager =
                    deadpool_postgres::Manager::new(url.parse().expect("the URL is valid"), NoTls);
                let mut pool = deadpool_postgres::Pool::builder(manager).max_size(size as usize);
                if !has_pooler {
                    pool = pool.post_create(warm_cache());
                }
                Pool::TokioPostgres(pool.build().expect("it has no timeouts"))
            }
            Self::DieselDeadpool => {
                let pool = deadpool::Pool::builder(diesel()).max_size(size as usize);
                Pool::DieselDeadpool(pool.build().expect("it has no timeouts"))
            }
            Self::DieselBb8 => {
                let pool = bb8::Pool::builder()
                    .max_size(size)
                    .connection_timeout(timing::timeout());
                Pool::DieselBb8(pool.build_unchecked(diesel()))
            }
        }
    }
}

/// `within` only uses deadpool's statement cache if the service does.
fn warm_cache() -> deadpool_postgres::Hook {
    deadpool_postgres::Hook::async_fn(|client, _| {
        Box::pin(async {
            // if a test has broken the connection, the next statement reports that
            drop(client.prepare_cached("SELECT").await);
            Ok(())
        })
    })
}

/// diesel-async prepares two statements when it connects. Only a transaction keeps them on one server of a pooler.
async fn connect_in_a_transaction(url: &str) -> diesel::ConnectionResult<AsyncPgConnection> {
    let bad = |error: tokio_postgres::Error| ConnectionError::BadConnection(error.to_string());
    let (client, traffic) = tokio_postgres::connect(url, NoTls).await.map_err(bad)?;
    tokio::spawn(traffic);
    client.batch_execute("BEGIN").await.map_err(bad)?;
    let mut connection = AsyncPgConnection::try_from(client).await?;
    // the same as `COMMIT`, which a `CommitProxy` would take for a payment's
    let committed = connection.batch_execute("END").await;
    committed.map_err(ConnectionError::CouldntSetupConfiguration)?;
    Ok(connection)
}

impl Pool {
    /// How many connections it has.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Sqlx09(pool) => pool.size() as usize,
            Self::Sqlx08(pool) => pool.size() as usize,
            Self::TokioPostgres(pool) => pool.status().size,
            Self::DieselDeadpool(pool) => pool.status().size,
            Self::DieselBb8(pool) => pool.state().connections as usize,
        }
    }

    /// Runs statements on a connection of the pool.
    ///
    /// # Errors
    /// If one fails.
    pub async fn run(&self, statements: &str) -> Result<(), DriverError> {
        Any::acquire(self).await?.run(statements).await
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pool")
    }
}

#[derive(diesel::QueryableByName)]
struct Receipt {
    #[diesel(sql_type = BigInt)]
    receipt: i64,
}

/// What a function does with `tx`, written as the users of each driver write it.
#[expect(
    clippy::missing_errors_doc,
    reason = "they fail if their statements do"
)]
impl Tx<'_> {
    /// Writes a payment into the ledger, and returns its receipt.
    pub async fn book(&mut self, payment: &str) -> Result<i64, DriverError> {
        const SQL: &str = "INSERT INTO public.ledger (payment) VALUES ($1) RETURNING receipt";
        async fn diesel(tx: &mut AsyncPgConnection, payment: &str) -> Result<i64, DriverError> {
            let insert = diesel::sql_query(SQL).bind::<Text, _>(payment);
            let row: Receipt = diesel_async::RunQueryDsl::get_result(insert, tx)
                .await
                .map_err(failed)?;
            Ok(row.receipt)
        }
        match self {
            Self::Sqlx09(open) => {
                let insert = sqlx::query_scalar(SQL).bind(payment).persistent(false);
                insert.fetch_one(Sqlx0_9::tx(open)).await.map_err(failed)
            }
            Self::Sqlx08(open) => {
                let insert = sqlx_0_8::query_scalar(SQL).bind(payment).persistent(false);
                insert.fetch_one(Sqlx0_8::tx(open)).await.map_err(failed)
            }
            Self::TokioPostgres(open) => {
                let tx = DeadpoolPostgres0_15::tx(open);
                let row = tx.query_typed_one(SQL, &[(&payment, Type::TEXT)]).await;
                Ok(row.map_err(failed)?.get(0))
            }
            Self::DieselDeadpool(open) => diesel(Deadpool::tx(open), payment).await,
            Self::DieselBb8(open) => diesel(Bb8::tx(open), payment).await,
        }
    }

    /// The value of an expression, as text.
    pub async fn value(&mut self, expression: &str) -> Result<String, DriverError> {
        let query = format!("SELECT ({expression})::text AS reply");
        Ok(self.fetch("", &query).await?.unwrap_or_default())
    }

    /// Runs statements in the driver's own nested transaction, which is released after a success, and dropped after an error.
    pub async fn in_savepoint(&mut self, sql: &str) -> Result<(), DriverError> {
        async fn diesel(tx: &mut AsyncPgConnection, sql: &str) -> Result<(), DriverError> {
            let sql = sql.to_owned();
            tx.transaction(async move |tx| tx.batch_execute(&sql).await)
                .await
                .map_err(failed)
        }
        match self {
            Self::Sqlx09(open) => {
                let mut nested = sqlx::Connection::begin(Sqlx0_9::tx(open))
                    .await
                    .map_err(failed)?;
                sqlx::Executor::execute(&mut *nested, sqlx::AssertSqlSafe(sql))
                    .await
                    .map_err(failed)?;
                nested.commit().await.map_err(failed)
            }
            Self::Sqlx08(open) => {
                let mut nested = sqlx_0_8::Connection::begin(Sqlx0_8::tx(open))
                    .await
                    .map_err(failed)?;
                sqlx_0_8::Executor::execute(&mut *nested, sql)
                    .await
                    .map_err(failed)?;
                nested.commit().await.map_err(failed)
            }
            Self::TokioPostgres(open) => {
                let nested = DeadpoolPostgres0_15::tx(open)
                    .transaction()
                    .await
                    .map_err(failed)?;
                nested.batch_execute(sql).await.map_err(failed)?;
                nested.commit().await.map_err(failed)
            }
            Self::DieselDeadpool(open) => diesel(Deadpool::tx(open), sql).await,
            Self::DieselBb8(open) => diesel(Bb8::tx(open), sql).await,
        }
    }

    /// Begins the driver's own nested transaction, and never ends it.
    pub async fn leak_savepoint(&mut self) -> Result<(), DriverError> {
        let diesel = AnsiTransactionManager::begin_transaction;
        match self {
            Self::Sqlx09(open) => sqlx::Connection::begin(Sqlx0_9::tx(open))
                .await
                .map(std::mem::forget)
                .map_err(failed),
            Self::Sqlx08(open) => sqlx_0_8::Connection::begin(Sqlx0_8::tx(open))
                .await
                .map(std::mem::forget)
                .map_err(failed),
            Self::TokioPostgres(open) => DeadpoolPostgres0_15::tx(open)
                .transaction()
                .await
                .map(std::mem::forget)
                .map_err(failed),
            Self::DieselDeadpool(open) => diesel(Deadpool::tx(open)).await.map_err(failed),
            Self::DieselBb8(open) => diesel(Bb8::tx(open)).await.map_err(failed),
        }
    }
}

fn failed(error: impl fmt::Debug) -> DriverError {
    DriverError::of_client(BackendErrorKind::Protocol, format!("{error:?}"))
}
