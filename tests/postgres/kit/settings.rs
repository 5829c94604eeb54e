//! Settings of a role or a database that could weaken a promise. Tests run each of them against a payment, and against a handoff.

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// A name that is also fit for the row's role and database.
    pub name: &'static str,
    /// The options of `CREATE DATABASE`, if the row needs a database of its own. The other rows can share one.
    pub database: Option<&'static str>,
    /// What the superuser runs in the database, after the migrations. `{role}` stands for the role that logs in.
    pub sql: &'static str,
    /// If no call can work with this setting: words that the error must have.
    pub refusal: Option<&'static str>,
}

impl Setting {
    /// The statements that create `role`, as a member of [`ROLE`](crate::ROLE), and set the row up for it.
    #[must_use]
    pub fn statements(&self, role: &str) -> String {
        let sql = self.sql.replace("{role}", role);
        format!("CREATE ROLE {role} LOGIN IN ROLE {}; {sql}", crate::ROLE)
    }
}

const fn of_role(name: &'static str, sql: &'static str) -> Setting {
    Setting {
        name,
        database: None,
        sql,
        refusal: None,
    }
}

const fn of_database(name: &'static str, options: &'static str, sql: &'static str) -> Setting {
    Setting {
        database: Some(options),
        ..of_role(name, sql)
    }
}

/// The table.
#[rustfmt::skip]
pub const SETTINGS: &[Setting] = &[
    of_role("commit_off", "ALTER ROLE {role} SET synchronous_commit = off"),
    of_role("commit_local", "ALTER ROLE {role} SET synchronous_commit = local"),
    of_role("commit_remote_apply", "ALTER ROLE {role} SET synchronous_commit = remote_apply"),
    of_role("messages_error", "ALTER ROLE {role} SET client_min_messages = error"),
    of_role("messages_debug", "ALTER ROLE {role} SET client_min_messages = debug5"),
    of_role("repeatable_read", "ALTER ROLE {role} SET default_transaction_isolation = 'repeatable read'"),
    of_role("serializable", "ALTER ROLE {role} SET default_transaction_isolation = 'serializable'"),
    Setting {
        refusal: Some("read-only"),
        ..of_role("read_only", "ALTER ROLE {role} SET default_transaction_read_only = on")
    },
    of_role("other_role", "ALTER ROLE {role} NOINHERIT; ALTER ROLE {role} SET role = app"),
    of_role("row_security_off", "ALTER ROLE {role} SET row_security = off"),
    Setting {
        refusal: Some("row-level security"),
        ..of_database("row_security_on", "", "
            DO $$ DECLARE t text; BEGIN
                FOR t IN SELECT tablename FROM pg_tables WHERE schemaname = 'lockruntime' LOOP
                    EXECUTE format('ALTER TABLE lockruntime.%I ENABLE ROW LEVEL SECURITY', t);
                END LOOP;
            END $$")
    },
    of_role("empty_search_path", "ALTER ROLE {role} SET search_path = ''"),
    of_role("own_search_path", "ALTER ROLE {role} SET search_path = lockruntime, public, pg_catalog"),
    // PostgreSQL 19 no longer lets you turn this off
    of_role("backslashes", "DO $$ BEGIN
        IF current_setting('server_version_num')::int < 190000 THEN ALTER ROLE {role} SET standard_conforming_strings = off; END IF;
    END $$"),
    of_role("bytea_escape", "ALTER ROLE {role} SET bytea_output = escape"),
    of_role("statement_timeout", "ALTER ROLE {role} SET statement_timeout = '2s'"),
    of_role("lock_timeout", "ALTER ROLE {role} SET lock_timeout = '1ms'"),
    of_role("idle_in_transaction", "ALTER ROLE {role} SET idle_in_transaction_session_timeout = '2s'"),
    of_role("idle_session", "DO $$ BEGIN
        IF current_setting('server_version_num')::int >= 140000 THEN ALTER ROLE {role} SET idle_session_timeout = '500ms'; END IF;
    END $$"),
    of_database("latin1", "ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0", ""),
    of_database("sql_ascii", "ENCODING 'SQL_ASCII' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0", ""),
];
