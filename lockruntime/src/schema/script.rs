//! The one runner of migrations. It is SQL, so that `psql`, the backend and every driver apply the
//! schema in the same way.
//!
//! Calls wait while a migration has locked their tables, so these rules keep that time short:
//!
//! 1. **The server commits without waiting for the client**, which may vanish. Each statement here
//!    is atomic, so `psql` needs no transaction around it, and [`requests`] include their `COMMIT`.
//! 2. **Migration 6 has a statement of its own**, so the locks of migration 5 are gone while it
//!    waits for its table.
//! 3. **Instances take turns, and don't all wait for one backup.** An instance that has waited long
//!    for its turn tries the tables only once.
//! 4. **If nothing is missing, a statement takes neither a turn nor a lock that blocks a call.**

use std::fmt::Write;

use super::{FOR_BACKEND, MIGRATIONS, NAMES};

/// A stricter level would take its snapshot before the turn.
pub(crate) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
/// The same for a transaction that a driver has begun.
pub(crate) const ISOLATION: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
/// How many migrations the session's latest statement has applied.
pub(crate) const COUNT: &str = "SELECT current_setting('lockruntime.applied') AS reply";
/// The setting isn't local, because the client reads it after the commit.
const NOTE_COUNT: &str = "PERFORM set_config('lockruntime.applied', applied::text, false);";

const TAKE_TURN: &str = "\
-- Waits until no other transaction migrates. The number is \"lockrunt\" in ASCII.
PERFORM pg_advisory_xact_lock(x'6c6f636b72756e74'::bigint);";

/// From PostgreSQL 17 on, `transaction_timeout` ends the session, which no handler can turn into a
/// skip. So it is off during an optional migration, which limits its own waits.
const SUSPEND_TIMEOUT: &str =
    "IF own_limit IS NOT NULL THEN PERFORM set_config('transaction_timeout', '0', true); END IF;";
/// An error needs no such step, because it rolls the setting back.
const RESUME_TIMEOUT: &str = "IF own_limit IS NOT NULL THEN PERFORM set_config('transaction_timeout', own_limit, true); END IF;";
const OWN_LIMIT: &str = "own_limit text := current_setting('transaction_timeout', true);";

/// Migration 1 would lock the table of `within.sql` for this statement although the index exists,
/// and all calls would wait behind the longest open transaction.
const CREATE_INDEX: &str =
    "CREATE INDEX IF NOT EXISTS commits_expires ON lockruntime.commits (expires);";

/// What the released file of migration 5 lacks: a limit for a client that vanishes in a transaction
/// of its own, and rule 3. The file itself would try its tables for another seven seconds.
const BEFORE_5: &str = "\
IF present <> '{}' THEN PERFORM set_config('idle_in_transaction_session_timeout', '5s', true); END IF;
IF waited > interval '3 seconds' THEN BEGIN
    PERFORM set_config('lock_timeout', '50ms', true);
    LOCK lockruntime.locks, lockruntime.marks;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RAISE 'migration 5 could not lock its tables, which a long transaction is using, such as that of pg_dump or a vacuum; \
nothing was changed, so migrate again when it has finished' USING ERRCODE = 'lock_not_available';
END; END IF;";

/// A query for the migrations whose tables lack their columns. A subscriber gets the publisher's
/// rows of `lockruntime.migrations`, but not its columns, so such a row proves nothing.
macro_rules! lacks_columns {
    () => {
        "SELECT migration FROM (VALUES (5, 'locks', '{counted,crowd,crowd_until}'), (5, 'marks', '{started,header}'), \
         (6, 'results', '{key}')) added (migration, relation, names), to_regclass('lockruntime.' || relation) id \
         WHERE id IS NOT NULL AND NOT names::name[] <@ ARRAY(SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = id)"
    };
}
pub(super) use lacks_columns;

/// The condition that a subscriber would receive the column or the row of migration 6.
macro_rules! is_published {
    () => {
        "EXISTS (SELECT FROM pg_catalog.pg_publication_tables \
         WHERE schemaname = 'lockruntime' AND tablename IN ('results', 'migrations'))"
    };
}
pub(super) use is_published;

/// Which migrations a statement applies.
#[derive(Clone, Copy)]
pub(crate) enum Selection {
    Missing,
    /// Also those that are applied, to restore what was dropped or modified.
    All,
}

impl Selection {
    /// An SQL array of the migrations to skip.
    fn skipped(self) -> &'static str {
        match self {
            Self::Missing => concat!(
                "ARRAY(SELECT number FROM lockruntime.migrations EXCEPT ",
                lacks_columns!(),
                ")"
            ),
            Self::All => "'{}'::integer[]",
        }
    }
}

/// The simple queries that apply the missing migrations, of which those up to `needed` must succeed.
///
/// Send each in a new transaction, and then [`COUNT`] and `COMMIT`. A request commits its own work
/// (rule 1), and begins an empty transaction, so that a pooler keeps the session for `COUNT`.
pub(crate) fn requests(needed: u16) -> [String; 2] {
    let statements = [
        apply_up_to_5(needed, Selection::Missing),
        apply_6(Selection::Missing),
    ];
    statements.map(|statement| format!("{statement}COMMIT; BEGIN"))
}

/// One statement that applies migrations 1 to 5.
///
/// The migrations after `needed` are optional. If the connection may not apply them, or can't lock
/// their tables in time, it skips them without an error.
pub(crate) fn apply_up_to_5(needed: u16, selection: Selection) -> String {
    let mut required = String::new();
    let mut optional = String::new();
    let guarded_index = format!(
        "DO $$ BEGIN IF to_regclass('lockruntime.commits_expires') IS NULL THEN {CREATE_INDEX} END IF; END $$;"
    );
    for migration in MIGRATIONS.iter().take(FOR_BACKEND.into()) {
        let number = migration.number;
        let sql = migration.sql.replace(CREATE_INDEX, &guarded_index);
        let before = if number == 5 { BEFORE_5 } else { "" };
        let steps = if number <= needed {
            &mut required
        } else {
            &mut optional
        };
        _ = writeln!(
            steps,
            "IF {number} <> ALL (present) THEN step := {number}; {before} EXECUTE $migration$\n{sql}$migration$; \
             applied := applied + 1; END IF;"
        );
    }
    if !optional.is_empty() {
        // The handler also rolls the setting back, so it only counts what stays applied.
        optional = format!(
            "DECLARE {OWN_LIMIT} BEGIN
{SUSPEND_TIMEOUT}
{optional}{NOTE_COUNT}
{RESUME_TIMEOUT}
EXCEPTION WHEN query_canceled OR insufficient_privilege OR read_only_sql_transaction OR lock_not_available THEN NULL;
END;
"
        );
    }
    let skipped = selection.skipped();
    format!(
        "DO $lockruntime$ DECLARE present integer[] := '{{}}'; applied integer := 0; step integer; waited interval; BEGIN
{NOTE_COUNT}
BEGIN
    IF {skipped} @> '{{1,2,3,4,5}}' THEN RETURN; END IF;
EXCEPTION WHEN undefined_table THEN NULL;
END;
{TAKE_TURN}
waited := clock_timestamp() - statement_timestamp();
IF EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname = 'lockruntime' AND tablename = 'migrations') THEN
    present := {skipped};
END IF;
{required}{NOTE_COUNT}
{optional}EXCEPTION WHEN insufficient_privilege THEN
    IF step IS NULL THEN RAISE; END IF;
    RAISE 'migration % is missing, and this role may not apply it: %', step, SQLERRM USING ERRCODE = SQLSTATE;
-- Raised anew, or psql would print the whole migration below the message.
WHEN lock_not_available THEN RAISE '%', SQLERRM USING ERRCODE = SQLSTATE;
END $lockruntime$;
"
    )
}

/// One statement that applies migration 6. No call needs that, so whatever keeps it from being
/// applied, including the role's own timeouts, is only a notice.
pub(crate) fn apply_6(selection: Selection) -> String {
    let sql = NAMES.sql;
    let present = Selection::Missing.skipped();
    let skipped = selection.skipped();
    let lacks_columns = lacks_columns!();
    let is_published = is_published!();
    format!(
        "DO $lockruntime$ DECLARE applied integer := 0; {OWN_LIMIT} BEGIN
{NOTE_COUNT}
BEGIN
IF 5 <> ALL ({present}) OR 6 = ANY ({skipped}) THEN RETURN; END IF;
IF 6 IN ({lacks_columns}) AND {is_published} THEN
    RAISE 'its tables are in a publication, whose subscribers would stop; `lockctl doctor` shows the steps';
END IF;
{SUSPEND_TIMEOUT}
{TAKE_TURN}
IF 6 <> ALL ({skipped}) THEN
    EXECUTE $migration$\n{sql}$migration$;
    applied := 1;
    {NOTE_COUNT}
END IF;
{RESUME_TIMEOUT}
EXCEPTION WHEN OTHERS OR query_canceled THEN RAISE NOTICE 'skipped the optional migration 6: %', SQLERRM;
END;
END $lockruntime$;
"
    )
}
