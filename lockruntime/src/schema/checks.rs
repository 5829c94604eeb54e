//! What `lockctl doctor` asks about the schema, of the storage `postgres://` and of `--database`.

use super::MIGRATIONS;
use super::sqlstate::APPLY;
use crate::health::Finding;

/// For how many whole days the oldest row of `within` has been expired. Those rows have token 0. The others don't count, because
/// `transaction` sweeps after a commit, so an idle service keeps its last rows. A stored row can expire at
/// `-infinity`, which has no age.
pub(crate) const UNSWEPT_DAYS: &str = "\
SELECT floor(date_part('epoch', now() - least(min(expires), now())) / 86400)::integer::text AS reply \
FROM lockruntime.commits WHERE token = 0 AND expires < now() AND isfinite(expires)";

/// Replies with a text if the database has the table and all functions of [`WITHIN`](super::WITHIN), which records no migration.
#[cfg(feature = "sqlx-0_9")]
pub(crate) const HAS_WITHIN: &str = "\
SELECT CASE WHEN count(DISTINCT proname) = 8 THEN to_regclass('lockruntime.commits')::text END AS reply FROM pg_catalog.pg_proc \
WHERE pronamespace = to_regnamespace('lockruntime') \
AND proname IN ('gate', 'claim', 'key_text', 'duration', 'row_end', 'take_gates', 'claim_is_gone', 'sweep_commits')";

/// What `doctor` says of a database with only that file.
#[cfg(feature = "sqlx-0_9")]
pub(crate) const ONLY_WITHIN: &str = "within.sql is applied, which is enough for `within`; \
    `transaction` and postgres:// require the numbered migrations";

/// A small service may sweep once a day, and that may fail once or twice before `doctor` warns.
const MOST_DAYS: u32 = 3;

/// Judges the reply to [`UNSWEPT_DAYS`].
pub(crate) fn sweep(days: u32) -> Result<String, Finding> {
    if days < MOST_DAYS {
        return Ok(format!(
            "no `within` row expired more than {MOST_DAYS} days ago"
        ));
    }
    Err(Finding::other(format!(
        "expired `within` rows aren't being deleted, so lockruntime.commits keeps growing: the \
         oldest expired {days} days ago; run `lockctl sweep --database URL` every minute"
    )))
}

/// Says which of the migrations up to `needed` aren't among those that are `applied`.
pub(crate) fn migrations(applied: &[i32], needed: u16) -> Result<String, String> {
    let is_missing = |number: &u16| !applied.contains(&(*number).into());
    let missing: Vec<_> = (1..=needed)
        .filter(is_missing)
        .map(|it| it.to_string())
        .collect();
    let migrations = match &*missing {
        [] if applied.len() < MIGRATIONS.len() => {
            return Ok(
                "the migrations that `within` and `transaction` need are applied".to_owned(),
            );
        }
        [] => return Ok("all migrations are applied".to_owned()),
        [one] => format!("migration {one}"),
        several => format!("migrations {}", several.join(", ")),
    };
    Err(format!(
        "the database is missing {migrations}; as its owner, run `{APPLY}`"
    ))
}
