//! The two pools. They differ in how they hand out and close a connection.

/// The module that uses this has the functions `acquire`, `is_exhausted`, `connect` and `close`.
macro_rules! driver {
    ($(#[$doc:meta])* $name:ident, $pooled:ty) => {
        use diesel_async::AsyncPgConnection;
        use lockruntime::BackendErrorKind as Kind;
        use lockruntime::transaction::{AsDatabase, Connection, Database, Driver, DriverError, Reply};

        use crate::connection::{self, Link, not_connected};

        $(#[$doc])*
        #[derive(Debug)]
        pub enum $name {}

        impl AsDatabase<$name> for Pool<AsyncPgConnection> {
            fn database(&self) -> Database<$name> {
                Database::with_pool(self.clone())
            }
        }

        impl Driver for $name {
            type Pool = Pool<AsyncPgConnection>;
            type Pooled = Link<$pooled>;
            type Open<'c> = Link<&'c mut AsyncPgConnection>;
            type Tx<'c> = AsyncPgConnection;

            fn acquire(pool: &Self::Pool) -> Reply<'_, Self::Pooled> {
                Box::pin(async {
                    let mut pooled = acquire(pool).await?;
                    connection::check_outside(&mut pooled).map(|()| Link(pooled))
                })
            }

            fn is_exhausted(pool: &Self::Pool) -> Option<bool> {
                is_exhausted(pool)
            }

            fn connect(pool: &Self::Pool) -> Reply<'_, Box<dyn Connection>> {
                Box::pin(async { Ok(Box::new(Link(Box::new(connect(pool).await?))) as _) })
            }

            fn close(pooled: Self::Pooled) {
                close(pooled.0);
            }

            fn begin(pooled: &mut Self::Pooled) -> Reply<'_, Self::Open<'_>> {
                Box::pin(connection::begin(&mut pooled.0))
            }

            fn tx<'a, 'c>(open: &'a mut Self::Open<'c>) -> &'a mut Self::Tx<'c> {
                open.0
            }

            fn commit<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                Box::pin(connection::end(open.0, true))
            }

            fn roll_back<'a, 'c: 'a>(open: Self::Open<'c>) -> Reply<'a, ()> {
                Box::pin(connection::end(open.0, false))
            }
        }
    };
}

#[cfg(feature = "deadpool")]
pub(crate) mod deadpool {
    use deadpool::managed::Manager;
    use diesel_async::pooled_connection::deadpool::{Object, Pool, PoolError};

    driver! {
        /// The driver for a `diesel_async::pooled_connection::deadpool::Pool<AsyncPgConnection>`.
        Deadpool, Object<AsyncPgConnection>
    }

    async fn acquire(
        pool: &Pool<AsyncPgConnection>,
    ) -> Result<Object<AsyncPgConnection>, DriverError> {
        pool.get().await.map_err(|error| {
            let kind = match error {
                PoolError::Backend(error) => return not_connected(error),
                PoolError::Timeout(_) => Kind::Timeout,
                PoolError::Closed => Kind::Unreachable,
                PoolError::NoRuntimeSpecified | PoolError::PostCreateHook(_) => Kind::Protocol,
            };
            DriverError::of_client(kind, error.to_string()).with_source(error)
        })
    }

    fn is_exhausted(pool: &Pool<AsyncPgConnection>) -> Option<bool> {
        let status = pool.status();
        Some(status.size >= status.max_size)
    }

    async fn connect(pool: &Pool<AsyncPgConnection>) -> Result<AsyncPgConnection, DriverError> {
        pool.manager().create().await.map_err(not_connected)
    }

    fn close(pooled: Object<AsyncPgConnection>) {
        drop(Object::take(pooled));
    }
}

#[cfg(feature = "bb8")]
pub(crate) mod bb8 {
    use diesel_async::pooled_connection::bb8::{Pool, PooledConnection, RunError};
    use diesel_async::{AnsiTransactionManager, TransactionManager};

    driver! {
        /// The driver for a `diesel_async::pooled_connection::bb8::Pool<AsyncPgConnection>`.
        Bb8, PooledConnection<'static, AsyncPgConnection>
    }

    async fn acquire(
        pool: &Pool<AsyncPgConnection>,
    ) -> Result<PooledConnection<'static, AsyncPgConnection>, DriverError> {
        pool.get_owned().await.map_err(|error| match error {
            RunError::User(error) => not_connected(error),
            RunError::TimedOut => DriverError::of_client(Kind::Timeout, error.to_string()),
        })
    }

    /// bb8 always has a time limit of its own.
    fn is_exhausted(_: &Pool<AsyncPgConnection>) -> Option<bool> {
        None
    }

    async fn connect(pool: &Pool<AsyncPgConnection>) -> Result<AsyncPgConnection, DriverError> {
        pool.dedicated_connection().await.map_err(not_connected)
    }

    /// bb8 closes a connection that returns broken.
    fn close(mut pooled: PooledConnection<'static, AsyncPgConnection>) {
        AnsiTransactionManager::transaction_manager_status_mut(&mut *pooled).set_in_error();
    }
}
