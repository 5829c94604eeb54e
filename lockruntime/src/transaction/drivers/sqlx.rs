//! sqlx 0.8 and 0.9. They differ in how they take SQL that isn't a literal, for which each module has its `sql`, and in what
//! they keep prepared.

macro_rules! driver {
    ($(#[$doc:meta])* $name:ident, $sqlx:ident) => {
        use $sqlx::pool::PoolConnection;
        use $sqlx::{Connection as _, Error, Executor, PgConnection, PgPool, Postgres, Row, Transaction};

        use crate::error::BackendErrorKind as Kind;
        use crate::transaction::{AsDatabase, Connection, Database, Driver, DriverError, Reply};

        $(#[$doc])*
        #[derive(Debug)]
        pub enum $name {}

        impl AsDatabase<$name> for PgPool {
            fn database(&self) -> Database<$name> {
                Database::with_pool(self.clone())
            }
        }

        impl Driver for $name {
            type Pool = PgPool;
            type Pooled = Link<PoolConnection<Postgres>>;
            type Open<'c> = Link<Transaction<'c, Postgres>>;
            type Tx<'c> = PgConnection;

            fn address(pool: &PgPool) -> Option<String> {
                let options = pool.connect_options();
                Some(format!("{}:{}", options.get_host(), options.get_port()))
            }

            fn acquire(pool: &PgPool) -> Reply<'_, Self::Pooled> {
                Box::pin(async { pool.acquire().await.map(Link::new).map_err(failed) })
            }

            fn connect(pool: &PgPool) -> Reply<'_, Box<dyn Connection>> {
                Box::pin(async {
                    let connection = PgConnection::connect_with(&pool.connect_options()).await;
                    Ok(Box::new(Link::new(Box::new(connection.map_err(failed)?))) as _)
                })
            }

            fn close(mut pooled: Self::Pooled) {
                pooled.inner.close_on_drop();
            }

            fn begin(pooled: &mut Self::Pooled) -> Reply<'_, Self::Open<'_>> {
                Box::pin(async {
                    let inner = pooled.inner.begin().await.map_err(failed)?;
                    Ok(Link { cached_at_begin: Some(inner.cached_statements_size()), inner })
                })
            }

            fn tx<'a, 'c>(open: &'a mut Self::Open<'c>) -> &'a mut Self::Tx<'c> {
                &mut open.inner
            }

            fn commit<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                Box::pin(async { open.inner.commit().await.map_err(failed) })
            }

            fn roll_back<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                Box::pin(async { open.inner.rollback().await.map_err(failed) })
            }

            fn leave<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                // The pool pings a connection that returns, and sends the queued ROLLBACK with that.
                drop(open);
                Box::pin(async { Ok(()) })
            }
        }

        /// Anything that leads to a connection.
        #[derive(Debug)]
        pub struct Link<C> {
            inner: C,
            /// For a transaction: how many named statements the connection had at its beginning.
            cached_at_begin: Option<usize>,
        }

        impl<C> Link<C> {
            fn new(inner: C) -> Self {
                Self { inner, cached_at_begin: None }
            }
        }

        impl<C: std::ops::DerefMut<Target = PgConnection> + Send> Connection for Link<C> {
            fn run<'a>(&'a mut self, statements: &'a str) -> Reply<'a, ()> {
                Box::pin(async move { self.inner.execute(sql(statements)).await.map(drop).map_err(failed) })
            }

            fn fetch<'a>(&'a mut self, before: &'a str, query: &'a str) -> Reply<'a, Option<String>> {
                Box::pin(async move {
                    let both = format!("{before}; {query}");
                    let rows = self.inner.fetch_all(sql(both.as_str())).await.map_err(failed)?;
                    Ok(rows.last().and_then(|row| row.try_get("reply").ok()))
                })
            }

            fn execute<'a>(&'a mut self, before: &'a str, statement: &'a str, keys: &'a [String], result: Option<&'a [u8]>) -> Reply<'a, ()> {
                Box::pin(async move {
                    // After a `COPY` that was dropped, sqlx can be one reply behind. A prepared statement wouldn't notice that, and
                    // `COMMIT` would then get that statement's reply.
                    if self.fetch(before, "SELECT 'in step' AS reply").await?.as_deref() != Some("in step") {
                        return Err(DriverError::of_client(Kind::Protocol, "the connection's replies are out of sync with its requests"));
                    }
                    // A named statement saves a round trip, but some poolers lack them. If the function has just left one in the session,
                    // they work here. sqlx then uses ours for as long as this connection has it.
                    let has_grown = self.cached_at_begin.is_some_and(|before| self.inner.cached_statements_size() > before);
                    let is_named = has_grown && CACHES_ONLY_WHEN_ASKED;
                    let query = $sqlx::query(sql(statement)).bind(keys).bind(result);
                    self.inner.execute(query.persistent(is_named)).await.map(drop).map_err(failed)
                })
            }

            fn has_unsent_rollback(&self) -> bool {
                !self.inner.is_in_transaction() && self.inner.should_flush()
            }

            fn has_open_transaction(&mut self) -> Option<bool> {
                Some(self.inner.is_in_transaction())
            }
        }

        pub(crate) fn failed(error: Error) -> DriverError {
            if let Some(refusal) = error.as_database_error() {
                // sqlx's own message adds a line number of the server's source code
                let code = refusal.code().unwrap_or_default();
                return DriverError::of_server(code, refusal.message()).with_source(error);
            }
            let kind = match error {
                Error::Io(_) | Error::PoolClosed => Kind::Unreachable,
                Error::PoolTimedOut => Kind::Timeout,
                Error::Tls(_) => Kind::Tls,
                _ => Kind::Protocol,
            };
            DriverError::of_client(kind, error.to_string()).with_source(error)
        }
    };
}

#[cfg(feature = "sqlx-0_8")]
pub(crate) mod v0_8 {
    use std::convert::identity as sql;

    /// sqlx 0.8 looks custom types up with named statements of its own, so its cache doesn't show what the function has asked for.
    const CACHES_ONLY_WHEN_ASKED: bool = false;

    driver! {
        /// The driver for a sqlx 0.8 `PgPool`. `tx` is a `&mut PgConnection`.
        Sqlx0_8, sqlx_0_8
    }
}

#[cfg(feature = "sqlx-0_9")]
pub(crate) mod v0_9 {
    use sqlx::AssertSqlSafe as sql;

    const CACHES_ONLY_WHEN_ASKED: bool = true;

    driver! {
        /// The driver for a sqlx 0.9 `PgPool`. `tx` is a `&mut PgConnection`.
        Sqlx0_9, sqlx
    }
}
