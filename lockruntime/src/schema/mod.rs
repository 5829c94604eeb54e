//! The library's tables and functions in PostgreSQL, as numbered migrations.
//!
//! The [guide](crate::guide::postgres#the-schema) has the usual command that applies them, and the
//! permissions to grant afterwards. This page has the other ways, and the cases that need care.
//!
//! Everything is in the `lockruntime` schema. A migration only adds objects and nullable columns, or
//! replaces a function's body with one that serves the same callers, so running instances keep
//! working. **Beside a running service, commit each migration alone**, because calls wait for the
//! tables that it has locked until its transaction ends.
//!
//! # Ways to apply it
//!
//! Besides `lockctl schema | psql`, you can apply the migrations in these ways, as their owner:
//!
//! | for | way |
//! |---|---|
//! | a manager on `postgres://` | `locks.migrate().await?`. To log in as another role, call `lockruntime::backend::postgres::migrate(url)` |
//! | a service with `transaction` | `lockruntime::transaction::migrate(&db).await?` |
//! | a service with `within`, and without migrations of its own | `lockruntime::within::migrate(&mut tx).await?`, and then commit |
//! | [your own migration tool](#with-your-own-migration-tool) | copy the six numbered files in the repository's `lockruntime/src/schema`, which `lockctl schema N` also prints |
//! | your own migrations in Rust | run the `sql` of each of [`MIGRATIONS`] in order, in SeaORM with `execute_unprepared`. If an upgrade adds one, run it in a new migration |
//!
//! Each `migrate` skips the migrations that are applied, so all instances can call it at once,
//! beside a running service. That of `within` or `transaction` also skips a migration that it
//! doesn't need, if its role may not apply it, or a backup is using its tables.
//!
//! | you use | it needs the migrations |
//! |---|---|
//! | `postgres://` | 1 to 5. `health`, `lockctl doctor` and `migrate` also fail without them |
//! | `within` | 1 to 4, or [the short file](#the-short-file-for-within) |
//! | `transaction` | 1, and 3 for [durable commits](crate::transaction#settings-of-the-server) |
//!
//! No call needs [migration 6](#the-optional-migration), but apply it if you can.
//!
//! # The short file for `within`
//!
//! If you only use `within`, copy `lockruntime/src/schema/within.sql` from the repository into your
//! own migrations. `lockctl schema --within` prints the same file, and [`WITHIN`] has its text.
//!
//! Run it in one transaction, as most migration tools and `psql -1` do. Several instances can then
//! apply it concurrently, and running it again takes no table lock. If the changelog ever asks you
//! to upgrade your copy, add the new file as a new migration, because most tools reject a change to
//! one that they have applied.
//!
//! The file records no migration, so if you later need the numbered ones, they all apply on top of
//! it, and every result stays. Grant the permissions again afterwards, because they add tables.
//! `migrate` and `lockctl schema | psql` delay no payment. But the file of migration 1 itself locks
//! the table `lockruntime.commits`, so it waits for each open payment, and new payments wait behind
//! it. If your own tool runs that file, give its role a `lock_timeout` of 200 ms, commit the file
//! alone, and repeat it after a timeout.
//!
//! # Beside a running service
//!
//! Migrations 5 and 6 add columns to the tables of `postgres://`, and all of its calls wait while
//! those tables are locked. Both wait for their locks for only 50 ms at a time. If a backup or a
//! vacuum keeps using the tables, migration 5 fails after about seven seconds and changes nothing,
//! so repeat it later. Instances that start together then fail together.
//!
//! With `locks.migrate()`, `transaction::migrate` and `lockctl schema | psql`, the server commits
//! without waiting for the client, so an instance that vanishes leaves no table locked. Don't add
//! psql's `-1`, which takes that away. With `within::migrate`, the locks last until you commit. If
//! its transaction is idle for 5 s after migration 5, the server ends it.
//!
//! Migration 6 is skipped if it can't lock the table `results` within three seconds, as during a
//! backup, so migrate again later. Your role's `statement_timeout` only ends the wait for an
//! optional migration early, and its `transaction_timeout` is suspended meanwhile.
//!
//! # With your own migration tool
//!
//! - Don't let your tool split a file at semicolons, which also occur inside its functions. In
//!   Liquibase, set `splitStatements` to `false`. In goose, put it between
//!   `-- +goose StatementBegin` and `-- +goose StatementEnd`. That includes the short file.
//! - Run the files from one place only, because concurrent runs of a numbered migration often fail.
//! - If you run a file again, also run all later ones, or it reverts the functions that they
//!   replace. To repair a schema, use `lockctl schema --reapply` instead.
//! - Commit migrations 5 and 6 alone. If your tool runs all pending migrations in one transaction,
//!   every call stalls until the last of them has finished, and running functions can lose their
//!   locks. Deploy each one without other migrations, or make the tool commit after each.
//! - If you can, turn off the tool's transaction for those two files, as with `-- no-transaction`
//!   in sqlx. Each is one atomic statement, so the server then commits it at once. Otherwise the
//!   tables stay locked if the tool vanishes before its `COMMIT`. Migration 6 limits that to 5 s.
//!   For migration 5, set `idle_in_transaction_session_timeout` for the tool's role.
//!
//! # The optional migration
//!
//! Migration 6 stores the key's name with each new result of `postgres://`, so that you can list
//! results, and a key then stays readable for as long as its result. Without it, a key that has had
//! 16 or more holders can refuse free permits for up to one lease after an exclusive call, and
//! `transaction` can slow down if its table grows without autovacuum.
//!
//! `within::migrate` always leaves it out. The other ways that call `migrate`, and
//! `lockctl schema`, skip it and still succeed if the role doesn't own the schema, if a backup is
//! using its table, or if that is [in a publication](#with-logical-replication). `lockctl doctor`
//! then passes, and says that it is missing and why.
//!
//! # With logical replication
//!
//! A publication `FOR ALL TABLES` includes the schema `lockruntime`. It replicates rows but not
//! columns, and also the row with which a migration records itself. So a migration on the publisher
//! **stops the whole subscription, including your own tables**, unless you keep this order. For
//! migration 6, as the schema's owner:
//!
//! 1. On each subscriber, run `lockctl schema 6 | psql -v ON_ERROR_STOP=1 "$DATABASE_URL"`.
//! 2. On each subscriber, run `DELETE FROM lockruntime.migrations WHERE number = 6`. Run no
//!    `migrate` there until step 3 is done, because it would insert that row again.
//! 3. On the publisher, run the command of step 1.
//!
//! Do the same for any other missing migration, with its number. `migrate` only holds back
//! migration 6, so finish these steps for the earlier ones before you deploy.
//!
//! If a subscription has already stopped, look at the subscriber's log. For a missing column, run
//! `lockctl schema | psql` there. For a duplicate key in `migrations`, delete the row with that
//! number there. `lockctl doctor` and `migrate` notice a replicated row whose columns are missing.

#[cfg(feature = "postgres-no-provider")]
pub(crate) mod checks;
#[cfg(any(feature = "transaction", feature = "cli"))]
pub(crate) mod row;
pub(crate) mod script;
pub(crate) mod sqlstate;
#[cfg(any(feature = "postgres-no-provider", feature = "transaction"))]
pub(crate) mod uncached;

/// Ends each warning about app=app&env=prod in a shared database.
#[cfg(any(feature = "postgres-no-provider", feature = "transaction"))]
pub(crate) const KEEP_NAMES: &str = "If production already runs with this pair, keep it there, \
    because another one would split its locks and lose its results. Give every other service and \
    environment its own `app` or `env`";

/// One schema migration. It never changes once it is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Migration {
    /// Its sequence number, starting at 1. The SQL records this number in the table
    /// `lockruntime.migrations`.
    pub number: u16,
    /// A short name for what it adds.
    pub name: &'static str,
    /// Its statements, without `BEGIN` and `COMMIT`.
    pub sql: &'static str,
}

/// All migrations, in the order in which they must be applied.
pub const MIGRATIONS: &[Migration] = &[
    Migration {
        number: 1,
        name: "commits",
        sql: include_str!("0001_commits.sql"),
    },
    Migration {
        number: 2,
        name: "locks",
        sql: include_str!("0002_locks.sql"),
    },
    Migration {
        number: 3,
        name: "repairs",
        sql: include_str!("0003_repairs.sql"),
    },
    Migration {
        number: 4,
        name: "claims",
        sql: include_str!("0004_claims.sql"),
    },
    Migration {
        number: 5,
        name: "headers",
        sql: include_str!("0005_headers.sql"),
    },
    NAMES,
];

/// The optional migration, which has a transaction of its own.
const NAMES: Migration = Migration {
    number: 6,
    name: "names",
    sql: include_str!("0006_names.sql"),
};

/// The last migration that the backend `postgres://` needs. No call needs migration 6.
pub(crate) const FOR_BACKEND: u16 = 5;
/// The last migration that `within` needs. `transaction` needs no later one either.
pub(crate) const FOR_WITHIN: u16 = 4;

/// The contents of `within.sql`: the subset of the migrations that `within`, its sweep and
/// `lockctl` need. It has no `BEGIN` or `COMMIT`.
///
/// It records no migration, so you can apply all [`MIGRATIONS`] on top of it later. Its text
/// never changes, so your migration tool can record its checksum.
pub const WITHIN: &str = include_str!("within.sql");

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    /// Databases have these, and don't apply them again. To change the schema, add a migration, and its hash here.
    const PINNED: [&str; 6] = [
        "683d6aff2f69fb267980315d631df9c7cd9d97285085afeae068b21064c176a2",
        "de714667b4dfd025a54a10a080202259bb5a9f5bd24d51b3d454fc74476b56ed",
        "ee78c713562506c242898f4486826a74d16b7daf7ca56883867ddfa2b782d970",
        "20bf8b143eae1db885017e4969d2cbfaa80d247713bad884e82900bb188f5d43",
        "e069186623f1068b11c6758f1becb064fa1df4e634d98ef8026569eca092c461",
        "68beaa1edc2fcdb63d73206e70eee2f71ccd22cad34a6d3b45b01766031b7bb4",
    ];

    #[test]
    fn a_migration_never_changes() {
        // git may check files out with other line ends
        let hash = |step: &Migration| const_hex::encode(Sha256::digest(step.sql.replace('\r', "")));
        assert_eq!(MIGRATIONS.iter().map(hash).collect::<Vec<_>>(), PINNED);
    }

    /// Migration tools record its checksum, so even a new comment stops a service from starting.
    #[test]
    fn the_file_for_within_never_changes() {
        assert_eq!(
            const_hex::encode(Sha256::digest(WITHIN)),
            "f121afa97bd25579543b0c35d6820c14bf6ef2ba2fcf5cb7cc39377c1c36b0f6",
            "put the change into a new file, and keep this one's line endings as LF"
        );
    }

    #[test]
    fn the_file_for_within_has_at_most_100_lines() {
        assert!(WITHIN.lines().count() <= 100);
        assert!(WITHIN.is_ascii(), "a database may have any encoding");
    }

    #[test]
    fn migrations_count_from_one_and_record_themselves() {
        for (step, number) in MIGRATIONS.iter().zip(1..) {
            assert_eq!(step.number, number);
            assert!(step.sql.is_ascii(), "a database may have any encoding");
            let record = format!(
                "INSERT INTO lockruntime.migrations (number, name) VALUES ({number}, '{}') ON CONFLICT DO NOTHING;",
                step.name
            );
            let mut statements = step.sql.lines().filter(|line| !line.starts_with("END $"));
            assert_eq!(statements.next_back(), Some(&*record), "{number}");
        }
    }
}
