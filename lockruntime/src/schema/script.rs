//! The one runner of migrations. It is SQL, so that `psql`, the storage and every driver apply the schema in the same way.

use std::fmt::Write;

use super::MIGRATIONS;
use super::sqlstate::APPLY;

/// A stricter level would take its snapshot before the turn.
pub(crate) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
/// The same for a transaction that a driver has begun.
pub(crate) const ISOLATION: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
/// How many migrations the [`script`] has applied in this transaction.
pub(crate) const COUNT: &str = "SELECT current_setting('lockruntime.applied') AS reply";
const NOTE_COUNT: &str = "PERFORM set_config('lockruntime.applied', applied::text, true);";

/// The shell command that applies migration `first` again. It repeats the later migrations in the
/// same transaction, because they replace functions that `first` would otherwise revert.
pub(crate) fn reapply_command(first: u16) -> String {
    let numbers: Vec<String> = MIGRATIONS
        .iter()
        .filter(|migration| migration.number >= first)
        .map(|migration| migration.number.to_string())
        .collect();
    let print_each = format!("for n in {}; do lockctl schema $n; done", numbers.join(" "));
    APPLY.replace("lockctl schema", &print_each)
}

/// One statement that applies the migrations that the database lacks. For the others, it takes no lock on a table.
///
/// The migrations after `enough` are optional. If the connection may not apply them, or can't lock
/// their tables, it skips them without an error.
pub(crate) fn script(enough: Option<u16>) -> String {
    let mut required = String::new();
    let mut optional = String::new();
    for migration in MIGRATIONS {
        let (number, sql) = (migration.number, migration.sql);
        let is_required = enough.is_none_or(|enough| number <= enough);
        _ = writeln!(
            if is_required {
                &mut required
            } else {
                &mut optional
            },
            "IF {number} <> ALL (present) THEN step := {number}; EXECUTE $migration$\n{sql}$migration$; \
             applied := applied + 1; END IF;"
        );
    }
    if !optional.is_empty() {
        // The handler also rolls the setting back, so it only counts what stays applied.
        optional = format!(
            "BEGIN
{optional}{NOTE_COUNT}
EXCEPTION WHEN insufficient_privilege OR read_only_sql_transaction OR lock_not_available THEN NULL;
END;
"
        );
    }
    format!(
        "DO $lockruntime$ DECLARE present integer[] := '{{}}'; applied integer := 0; step integer; BEGIN
-- Waits until no other transaction migrates. The number is \"lockrunt\" in ASCII.
PERFORM pg_advisory_xact_lock(x'6c6f636b72756e74'::bigint);
IF EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname = 'lockruntime' AND tablename = 'migrations') THEN
    present := ARRAY(SELECT number FROM lockruntime.migrations);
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
