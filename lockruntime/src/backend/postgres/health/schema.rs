//! Whether the database has all migrations, and whether somebody deletes the expired rows of `within`.

use super::Verdict;
use crate::backend::postgres::pool::Pool;
use crate::error::{BackendError, BackendErrorKind as Kind};
use crate::health::Finding;
use crate::schema::{FOR_BACKEND, checks};

const APPLIED: &str = "SELECT ARRAY(SELECT number FROM lockruntime.migrations) AS applied";

pub(super) async fn check(pool: &Pool) -> Result<Verdict, BackendError> {
    let applied: Vec<i32> = match pool.row(APPLIED, Vec::new()).await {
        Err(error) if error.kind() == Kind::Unsupported => Vec::new(),
        row => row?.get("applied")?,
    };
    Ok(checks::migrations(&applied, FOR_BACKEND).map_err(|reason| Finding::LockFails { reason }))
}

/// `None` if the table is missing or the role may not read it. The storage doesn't need that table.
pub(super) async fn sweep(pool: &Pool) -> Result<Option<Verdict>, BackendError> {
    let row = match pool.row(checks::UNSWEPT_DAYS, Vec::new()).await {
        Err(error) if matches!(error.kind(), Kind::Unsupported | Kind::Permission) => {
            return Ok(None);
        }
        row => row?,
    };
    Ok(row.get::<&str>("reply")?.parse().ok().map(checks::sweep))
}
