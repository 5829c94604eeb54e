//! The statements of a call. The functions that they use are in migration 4 of the [schema](crate::schema).
//!
//! All parameters are `bytea`, so that a client needs to know only one type. `lockruntime.duration` and `encode` read the others from their text.
//!
//! A key's row is written with `ON CONFLICT`, which finds the newest version of the row whatever the statement's snapshot is. Unlike a
//! `WHERE`, it also takes no predicate lock, so serializable transactions of different keys don't conflict here.

/// The reply of [`LOCK`] and [`CLAIM`] if the function may run, and of the other statements if they succeed. No result looks like this,
/// because each has a line break.
pub(super) const OK: &[u8] = b"ok";
/// The SQLSTATE of [`STORE`] if the claim is gone.
pub(super) const CLAIM_IS_GONE: &str = "2D000";

/// Takes the gate if it is free, and then writes the row (invariant 4). No row if the gate is busy. Parameters: the row's id, the key.
pub(super) const LOCK: &str = "\
INSERT INTO lockruntime.commits AS c (id, key, token, expires)
SELECT $1, lockruntime.key_text($2), 0, lockruntime.row_end(NULL) WHERE pg_try_advisory_xact_lock(lockruntime.gate($1))
ON CONFLICT (id) DO UPDATE SET key = excluded.key, expires = greatest(c.expires, excluded.expires)
RETURNING 'ok'::bytea AS reply";

/// Like [`LOCK`], but it returns the stored result, or else writes the claim. A result counts if it was valid at any time since the call
/// began. There is also no row if an unfinished call of this transaction has the claim.
/// Further parameters: the call's random text, how long a result is kept, and how long the call has waited.
pub(super) const CLAIM: &str = "\
INSERT INTO lockruntime.commits AS c (id, key, token, result, result_until, expires)
SELECT $1, lockruntime.key_text($2), 0, lockruntime.claim($3), statement_timestamp() + lockruntime.duration($4),
       lockruntime.row_end(lockruntime.duration($4))
WHERE pg_try_advisory_xact_lock(lockruntime.gate($1))
ON CONFLICT (id) DO UPDATE SET key = excluded.key,
    result = CASE WHEN c.result_until > statement_timestamp() - lockruntime.duration($5) THEN c.result ELSE excluded.result END,
    result_until = CASE WHEN c.result_until > statement_timestamp() - lockruntime.duration($5) THEN c.result_until ELSE excluded.result_until END,
    expires = CASE WHEN c.result_until > statement_timestamp() - lockruntime.duration($5) THEN c.expires
                   ELSE greatest(c.expires, excluded.expires) END
WHERE c.result IS NULL OR position(lockruntime.claim('') IN c.result) <> 1
RETURNING CASE WHEN result = lockruntime.claim($3) THEN 'ok' ELSE result END AS reply";

/// Takes all gates in their order, or none (invariant 5). No row if the wait is over first. Parameters: the rows' ids one after the other,
/// and the longest wait in milliseconds, which is empty for no limit.
pub(super) const TAKE_GATES: &str = "\
SELECT 'ok'::bytea AS reply WHERE lockruntime.take_gates($1, nullif(encode($2, 'escape'), '')::integer)";

/// Replaces the claim by the result, or fails (invariant 3). Calls that have waited meanwhile get the result, even if the function took
/// longer than a result is kept. Parameters: the row's id, the call's random text, the result.
pub(super) const STORE: &str = "\
INSERT INTO lockruntime.commits AS c (id, key, token, expires) VALUES ($1, '', 0, '-infinity')
ON CONFLICT (id) DO UPDATE SET result = CASE WHEN c.result = lockruntime.claim($2) THEN $3::bytea END,
    result_until = greatest(c.result_until, clock_timestamp())
RETURNING CASE WHEN result IS NULL THEN lockruntime.claim_is_gone() ELSE 'ok' END AS reply";

/// Removes the call's own claim. The row stays (invariants 4 and 6). Parameters: the row's id, the call's random text.
pub(super) const REMOVE: &str = "\
INSERT INTO lockruntime.commits AS c (id, key, token, expires) SELECT $1, '', 0, '-infinity' WHERE pg_try_advisory_xact_lock(lockruntime.gate($1))
ON CONFLICT (id) DO UPDATE SET result = NULL, result_until = NULL WHERE c.result = lockruntime.claim($2)
RETURNING 'ok'::bytea AS reply";

/// Deletes expired rows, and returns their number. Parameter: how many at most.
pub(super) const SWEEP: &str = "\
SELECT lockruntime.sweep_commits(encode($1, 'escape')::integer)::text::bytea AS reply";
