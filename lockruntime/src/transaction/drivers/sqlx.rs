//! sqlx 0.8 and 0.9. They differ in how they take SQL that isn't a literal, for which each module has its `sql`.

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
                Box::pin(async { pool.acquire().await.map(Link).map_err(failed) })
            }

            fn connect(pool: &PgPool) -> Reply<'_, Box<dyn Connection>> {
                Box::pin(async {
                    let connection = PgConnection::connect_with(&pool.connect_options()).await;
                    Ok(Box::new(Link(Box::new(connection.map_err(failed)?))) as _)
                })
            }

            fn close(mut pooled: Self::Pooled) {
                pooled.0.close_on_drop();
            }

            fn begin(pooled: &mut Self::Pooled) -> Reply<'_, Self::Open<'_>> {
                Box::pin(async { pooled.0.begin().await.map(Link).map_err(failed) })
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

            fn leave<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                // The pool pings a connection that returns, and sends the queued ROLLBACK with that.
                drop(open);
                Box::pin(async { Ok(()) })
            }
        }

        /// Anything that leads to a connection.
        #[derive(Debug)]
        pub struct Link<C>(C);

        impl<C: std::ops::DerefMut<Target = PgConnection> + Send> Connection for Link<C> {
            fn run<'a>(&'a mut self, statements: &'a str) -> Reply<'a, ()> {
                Box::pin(async move { self.0.execute(sql(statements)).await.map(drop).map_err(failed) })
            }

            fn fetch<'a>(&'a mut self, before: &'a str, query: &'a str) -> Reply<'a, Option<String>> {
                Box::pin(async move {
                    let both = format!("{before}; {query}");
                    let rows = self.0.fetch_all(sql(both.as_str())).await.map_err(failed)?;
                    Ok(rows.last().and_then(|row| row.try_get("reply").ok()))
                })
            }

            fn execute<'a>(&'a mut self, before: &'a str, statement: &'a str, keys: &'a [String], result: Option<&'a [u8]>) -> Reply<'a, ()> {
                Box::pin(async move {
                    self.run(before).await?;
                    let query = $sqlx::query(sql(statement)).bind(keys).bind(result);
                    self.0.execute(query.persistent(false)).await.map(drop).map_err(failed)
                })
            }

            fn has_unsent_rollback(&self) -> bool {
                !self.0.is_in_transaction() && self.0.should_flush()
            }
        }

        fn failed(error: Error) -> DriverError {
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
pub(super) mod v0_8 {
    use std::convert::identity as sql;

    driver! {
        /// The driver of a `PgPool` of sqlx 0.8. `tx` is a `&mut PgConnection`.
        Sqlx0_8, sqlx_0_8
    }
}

#[cfg(feature = "sqlx-0_9")]
pub(super) mod v0_9 {
    use sqlx::AssertSqlSafe as sql;

    driver! {
        /// The driver of a `PgPool` of sqlx 0.9. `tx` is a `&mut PgConnection`.
        Sqlx0_9, sqlx
    }
}
