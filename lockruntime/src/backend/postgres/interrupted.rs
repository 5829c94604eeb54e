//! Lists the keys of interrupted attempts, and keeps their names (invariant 10).
//!
//! Both walk through `marks` page by page, and look up single rows in the other tables. So their
//! cost doesn't depend on the number of results.

use super::pool::Pool;
use super::value::Value;
use crate::backend::{InterruptedKey, InterruptedList, Listing};
use crate::error::BackendError;

/// How many marked keys one statement looks at.
const PAGE: usize = 1_000;

/// The next `$2` marked keys after the id `$1`. `expires + 0` keeps the planner from searching one
/// key in the index of all expiries.
macro_rules! page {
    () => {
        "page AS MATERIALIZED (
        SELECT id, now,
               (SELECT max(expires + 0) FROM lockruntime.marks WHERE id = p.id) AS marked_until,
               EXISTS (SELECT FROM lockruntime.holders h JOIN lockruntime.marks m USING (id, ticket)
                       WHERE id = p.id AND h.until > now AND NOT m.ended) AS is_running
        FROM (SELECT DISTINCT id FROM lockruntime.marks WHERE id > $1 ORDER BY id LIMIT $2) p, c)"
    };
}

/// The start of the newest attempt among some marks. It is unknown if the mark that expires last
/// has none, because that one is probably the newest.
macro_rules! newest_start {
    () => {
        "CASE WHEN (array_agg(started ORDER BY expires + 0 DESC))[1] IS NOT NULL THEN max(started) END"
    };
}
pub(super) use newest_start;

/// `key` is NULL if the name is lost, and empty unless it starts with `$3`.
const LIST: &str = concat!(
    "WITH c AS (SELECT lockruntime.clock() AS now), ",
    page!(),
    " SELECT id, marked_until - now AS remaining, is_running, (SELECT ",
    newest_start!(),
    " FROM lockruntime.marks WHERE id = page.id AND expires + 0 > now) AS started,
           EXISTS (SELECT FROM lockruntime.results WHERE id = page.id AND until > now) AS has_result,
           (SELECT CASE WHEN substr(key, 1, length($3)) = $3 THEN key ELSE '' END
            FROM lockruntime.locks WHERE id = page.id) AS key
    FROM page ORDER BY id"
);

/// Extends up to `$3` rows of a page, and skips those whose mutex or row is locked. It takes the
/// mutex because a request can then end this transaction if the network leaves it open.
///
/// Most running attempts succeed, so their rows are left alone until they are `due`, which means
/// that they expire within half an hour. A row gets at most two years at a time, or it would
/// outlast a resolved mark of `once = "forever"` by a century.
const EXTEND: &str = concat!(
    "WITH c AS MATERIALIZED (
        SELECT lockruntime.start_batch(0) AS now, lockruntime.commit_as(false)), ",
    page!(),
    ", short AS MATERIALIZED (
        SELECT page.id, least(marked_until, now + 63072000000000) AS marked_until, due FROM page, LATERAL (
            SELECT expires, expires < now + 1800000000 AS due
            FROM lockruntime.locks WHERE id = page.id LIMIT 1) l
        WHERE least(marked_until, now + 31536000000000) > greatest(expires, now) AND (due OR NOT is_running)
        ORDER BY page.id LIMIT $3),
    free AS MATERIALIZED (
        SELECT id FROM lockruntime.locks
        WHERE id = ANY (ARRAY(
            SELECT id FROM short WHERE pg_try_advisory_xact_lock(1819239275, lockruntime.mutex(id))))
        FOR NO KEY UPDATE SKIP LOCKED),
    extended AS (
        UPDATE lockruntime.locks l
        SET expires = greatest(expires, (SELECT marked_until FROM short WHERE id = l.id))
        WHERE id = ANY (ARRAY(SELECT id FROM free)) RETURNING id)
    SELECT EXISTS (SELECT FROM short WHERE due AND id NOT IN (SELECT id FROM extended)) AS at_risk,
           coalesce((SELECT id FROM short ORDER BY id OFFSET $3 - 1),
                    (SELECT id FROM page ORDER BY id OFFSET $2 - 1)) AS last"
);

pub(super) async fn list(pool: &Pool, listing: &Listing) -> Result<InterruptedList, BackendError> {
    let mut list = InterruptedList::default();
    let mut nameless = 0_u64;
    let mut after = Vec::new();
    loop {
        let prefix = Value::bytes(&*listing.prefix);
        let values = vec![Value::bytes(&after), Value::number(PAGE as u64), prefix];
        let rows = pool.fetch(LIST, values, 0).await?;
        for row in &rows {
            after = row.get("id")?;
            let is_listed = !row.get::<bool>("is_running")? && !row.get::<bool>("has_result")?;
            let Some(remaining) = row.left("remaining")?.filter(|_| is_listed) else {
                continue;
            };
            let Some(record) = row.get::<Option<&[u8]>>("key")? else {
                nameless += 1;
                continue;
            };
            if let Some(key) = listing.key_of(&String::from_utf8_lossy(record)) {
                let mut entry = InterruptedKey::new(key, remaining);
                entry.started = row.date("started")?;
                list.keys.push(entry);
            }
        }
        if rows.len() < PAGE {
            break;
        }
    }
    list.keys.sort_by(|one, other| one.key.cmp(&other.key));
    if nameless > 0 {
        list.gaps.push(format!(
            "PostgreSQL at {} no longer has the names of {nameless} marked keys, of any app and \
             env, because their rows were deleted; the marks still work, and a key is listed \
             again after its next call",
            pool.connector().name()
        ));
    }
    Ok(list)
}

/// Extends the rows of marked keys in `locks` until their marks expire, `batch` rows at a time.
/// Returns `false` if it had to skip a row that a sweep might delete.
pub(super) async fn keep_names(pool: &Pool, batch: u64) -> Result<bool, BackendError> {
    let mut are_kept = true;
    let mut after = Some(Vec::<u8>::new());
    while let Some(id) = after {
        let page = Value::number(PAGE as u64);
        let values = vec![Value::bytes(id), page, Value::number(batch)];
        let row = pool.row(EXTEND, values).await?;
        are_kept &= !row.get::<bool>("at_risk")?;
        after = row.get("last")?;
    }
    Ok(are_kept)
}
