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
/// If the database has the migration `enough`, a connection that may not apply a later one applies none, and gets no error.
pub(crate) fn script(enough: Option<u16>) -> String {
    let mut steps = String::new();
    for migration in MIGRATIONS {
        let (number, sql) = (migration.number, migration.sql);
        _ = writeln!(
            steps,
            "IF {number} <> ALL (present) THEN applied := applied + 1; EXECUTE $migration$\n{sql}$migration$; END IF;"
        );
    }
    let excuse = enough.map_or(String::new(), |enough| {
        format!(
            "EXCEPTION WHEN insufficient_privilege OR read_only_sql_transaction THEN
    IF {enough} <> ALL (present) THEN RAISE; END IF;
    PERFORM set_config('lockruntime.applied', '0', true);
"
        )
    });
    format!(
        "DO $lockruntime$ DECLARE present integer[] := '{{}}'; applied integer := 0; BEGIN
-- Waits until no other transaction migrates. The number is \"lockrunt\" in ASCII.
PERFORM pg_advisory_xact_lock(x'6c6f636b72756e74'::bigint);
IF EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname = 'lockruntime' AND tablename = 'migrations') THEN
    present := ARRAY(SELECT number FROM lockruntime.migrations);
END IF;
{steps}PERFORM set_config('lockruntime.applied', applied::text, true);
{excuse}END $lockruntime$;
"
    )
}
