//! `--database`: the results that functions with `transaction` have stored in PostgreSQL.

use std::time::Duration;

use super::{Stop, USAGE_ERROR};
use crate::manager::LockManager;

/// For how long the database at `url` still keeps the key's result. With `forget`, deletes the result.
#[cfg(feature = "sqlx-0_9")]
pub(super) async fn result(
    locks: &LockManager,
    url: &str,
    key: &str,
    forget: bool,
) -> Result<Option<Duration>, Stop> {
    // sqlx accepts every scheme, and its errors may quote the URL with its password
    let is_postgres = url.starts_with("postgres://") || url.starts_with("postgresql://");
    let Some(Ok(login)) = is_postgres.then(|| url.parse::<sqlx::postgres::PgConnectOptions>())
    else {
        let message = "--database or LOCK_DATABASE_URL must look like postgres://user:password@host:5432/database";
        return Err(Stop::Failed(message.to_owned(), USAGE_ERROR));
    };
    let options = sqlx::postgres::PgPoolOptions::new().acquire_timeout(Duration::from_secs(5));
    // PgBouncer refuses this parameter by default
    let pool = options.connect_lazy_with(login.extra_float_digits(None));
    let database = crate::transaction::Database::new(pool.clone());
    let result = (locks.result_in(database, locks.key_as_listed(key)?, forget)).await?;
    pool.close().await;
    Ok(result)
}

#[cfg(not(feature = "sqlx-0_9"))]
pub(super) async fn result(
    _: &LockManager,
    _: &str,
    _: &str,
    _: bool,
) -> Result<Option<Duration>, Stop> {
    let message = "--database and LOCK_DATABASE_URL need a lockctl that was built with the features cli,sqlx-0_9";
    Err(Stop::Failed(message.to_owned(), USAGE_ERROR))
}
