//! Whether the database has all migrations.

use super::{Verdict, problem};
use crate::backend::postgres::pool::Pool;
use crate::error::{BackendError, BackendErrorKind};
use crate::schema::MIGRATIONS;
use crate::schema::sqlstate::APPLY;

const APPLIED: &str = "SELECT ARRAY(SELECT number FROM lockruntime.migrations) AS applied";

/// The numbers of the migrations that the database lacks.
pub(super) async fn missing(pool: &Pool) -> Result<Vec<u16>, BackendError> {
    let applied: Vec<i32> = match pool.row(APPLIED, Vec::new()).await {
        Err(error) if error.kind() == BackendErrorKind::Unsupported => Vec::new(),
        row => row?.get("applied")?,
    };
    let all = MIGRATIONS.iter().map(|migration| migration.number);
    Ok((all.filter(|number| !applied.contains(&(*number).into()))).collect())
}

pub(in crate::backend::postgres) async fn check(pool: &Pool) -> Result<Verdict, BackendError> {
    let missing = Vec::from_iter(missing(pool).await?.iter().map(u16::to_string));
    let migrations = match &*missing {
        [] => return Ok(Ok("all migrations are applied".to_owned())),
        [one] => format!("migration {one}"),
        several => format!("the migrations {}", several.join(", ")),
    };
    Ok(problem(format!(
        "the database lacks {migrations}; as its owner, run `{APPLY}`"
    )))
}
