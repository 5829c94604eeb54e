//! Settings of the role, the database or the function keep every promise of a payment, or end in an honest error.

use lockruntime::transaction::{Connection, migrate};
use lockruntime::{BackendErrorKind, LockError};
use tests::{logs, timing};
use tests_postgres::{Postgres, ROLE, SETTINGS, Setting, execute, pool};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::bank::{Bank, DAY, SERVERS, Sql, pay, url};

const KEY: &str = "payout:Łukasz \\x00 'a'";
const VALUE: &str = "支払い \\ '\0";
/// A deferred trigger notes how the commit goes: its durability, and its role.
const WITNESS: &str = "
    CREATE TABLE witness (payment text, durability text, who text);
    CREATE FUNCTION witness() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO public.witness VALUES (new.payment, current_setting('synchronous_commit'), current_user); RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER witness AFTER INSERT ON ledger INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION witness();
    GRANT ALL ON witness TO PUBLIC";

/// Creates the row's role, and returns it with its database.
async fn set_up(setting: &Setting) -> (String, String) {
    let role = format!("pay_{}", setting.name);
    let database = setting.database.map_or("paying", |_| &role).to_owned();
    if let Some(options) = setting.database {
        execute(
            &SERVERS.postgres.url("postgres", "postgres"),
            &format!("CREATE DATABASE {database} {options}"),
        )
        .await;
        SERVERS.postgres.furnish(&database).await;
        execute(&SERVERS.postgres.url("postgres", &database), WITNESS).await;
    }
    execute(
        &SERVERS.postgres.url("postgres", &database),
        &setting.statements(&role),
    )
    .await;
    (role, database)
}

#[tokio::test]
async fn with_each_setting_a_payment_is_durable_and_replayed_or_does_not_begin() {
    SERVERS
        .postgres
        .create_bank("paying", "read committed")
        .await;
    Bank::at("paying", false).sql(WITNESS).await;
    for setting in SETTINGS {
        let ((role, database), name) = (set_up(setting).await, setting.name);
        let bank = Bank::at(database.leak(), false);
        let (db, key) = (bank.pool_of(&role), format!("{KEY} {name}"));
        let call = async |value: &str| {
            let once = bank
                .locks
                .lock(lockruntime::raw(&key))
                .once(DAY)
                .on_interrupted(lockruntime::OnInterrupted::Run);
            let done = once.transaction(&db, async |tx| {
                assert_eq!(setting.refusal, None, "{name}: it ran");
                tx.book(&bank.key).await.map(|_| value.to_owned())
            });
            done.await.map(|done| done.unwrap().value)
        };
        if let Some(words) = setting.refusal {
            let error = format!("{:#}", call(VALUE).await.unwrap_err());
            assert!(
                error.contains(words) && !error.contains("GRANT"),
                "{name}: {error}"
            );
            continue;
        }
        assert_eq!(
            [call(VALUE).await.unwrap(), call("another").await.unwrap()],
            [VALUE; 2],
            "{name}"
        );
        let durable = format!(
            "witness WHERE payment = '{}' AND durability IN ('on', 'remote_apply')",
            bank.key
        );
        assert_eq!(
            (bank.receipts().await.len(), bank.count(&durable).await),
            (1, 1),
            "{name}"
        );
        assert_eq!(
            bank.locks
                .forget_result_in(&db, lockruntime::raw(&key))
                .await
                .unwrap(),
            lockruntime::Forgotten::Deleted,
            "{name}"
        );
        assert_eq!(call("another").await.unwrap(), "another", "{name}");
    }
    assert_eq!(
        Bank::at("paying", false)
            .count("witness WHERE durability = 'remote_apply'")
            .await,
        2,
        "a stronger setting stays"
    );
}

#[tokio::test]
async fn a_function_may_change_its_role_and_its_settings() {
    SERVERS
        .postgres
        .create_bank("changing", "read committed")
        .await;
    let bank = Bank::at("changing", false);
    bank.sql(&format!(
        "{WITNESS}; CREATE ROLE customer; CREATE ROLE \"Łukasz's\" IN ROLE {ROLE}"
    ))
    .await;
    let role = bank.role(&["role = \"Łukasz's\""]).await;
    bank.sql(&format!(
        "GRANT customer, \"Łukasz's\" TO {role}; ALTER ROLE {role} NOINHERIT"
    ))
    .await;
    let db = bank.pool_of(&role);
    // from version 18 on, a deferred trigger runs as the role that has written its row
    let (customer, login) = match bank.has_version(18).await {
        true => ("Łukasz''s", "Łukasz''s"),
        false => ("customer", &*role),
    };
    for (sql, who) in [
        ("SET LOCAL ROLE customer", customer),
        ("SET LOCAL ROLE NONE", login),
        ("SET LOCAL synchronous_commit = off", "Łukasz''s"),
        ("SET LOCAL search_path = ''", "Łukasz''s"),
        ("SET TRANSACTION READ ONLY", "Łukasz''s"),
        ("RESET ALL", "Łukasz''s"),
    ] {
        // from version 16 on, the transaction stays read-only, so the witness can't write
        if sql.ends_with("READ ONLY") && bank.has_version(16).await {
            continue;
        }
        let key = format!("{} {}", bank.key, sql.replace('\'', ""));
        for replayed in [false, true] {
            let done = bank
                .locks
                .lock(lockruntime::raw(&key))
                .once(DAY)
                .transaction(&db, async |tx| {
                    tx.book(&key).await?;
                    tx.run(sql).await
                });
            assert_eq!(done.await.unwrap().unwrap().replayed, replayed, "{sql}");
        }
        let witness =
            format!("witness WHERE payment = '{key}' AND durability = 'on' AND who = '{who}'");
        assert_eq!(bank.count(&witness).await, 1, "{sql}");
    }
}

#[tokio::test]
async fn a_confirmed_payment_survives_a_crash_although_the_server_commits_asynchronously() {
    let settings = [
        "fsync=off",
        "synchronous_commit=off",
        "wal_writer_delay=10s",
    ];
    let mut postgres = Postgres::start(&settings).await;
    postgres.create_bank("bank", "read committed").await;
    execute(&postgres.url("postgres", "bank"), "CHECKPOINT").await;
    let (bank, url) = (Bank::new(), postgres.url(ROLE, "bank"));
    let receipt = pay(&bank.locks, &bank.pool(&url, 1), &bank.key)
        .await
        .unwrap();
    postgres.server.crash().unwrap();
    let restart = move || postgres.server.start().map(|()| postgres);
    let _postgres = tokio::task::spawn_blocking(restart).await.unwrap().unwrap();
    let ledger = sqlx::query_scalar::<_, i64>("SELECT receipt FROM ledger");
    assert_eq!(ledger.fetch_all(&pool(&url, 1)).await.unwrap(), [receipt]);
}

#[tokio::test]
async fn a_schema_of_its_own_with_the_default_names_is_warned_of_once() {
    let bank = Bank::new();
    bank.sql("CREATE SCHEMA rehearsal; GRANT USAGE ON SCHEMA rehearsal TO PUBLIC")
        .await;
    let db = bank.pool_of(&bank.role(&["search_path = rehearsal"]).await);
    let warnings = || logs::warnings_about(&["transactions use the schema \"rehearsal\""]).len();
    pay(&bank.manager("memory://?env=rehearsal"), &db, &bank.key)
        .await
        .unwrap();
    assert_eq!(warnings(), 0);
    // the first call of a process may be a replay of another environment's result
    let receipt = pay(&bank.locks, &bank.db, &bank.key).await.unwrap();
    for _ in 0..2 {
        assert_eq!(pay(&bank.locks, &db, &bank.key).await.unwrap(), receipt);
        assert_eq!(warnings(), 1);
    }
}

on_each_driver! {
    async fn a_function_that_ends_read_only_commits_and_is_replayed(bank: Bank) {
        for replayed in [false, true] {
            let done = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
                let receipt = tx.book(&bank.key).await?;
                tx.run("SET TRANSACTION READ ONLY").await.map(|()| receipt)
            });
            let done = done.await.unwrap().unwrap();
            assert_eq!((vec![done.value], done.replayed), (bank.receipts().await, replayed));
        }
        bank.assert_closed().await;
    }

    /// As when a name leads to a replica for a moment.
    async fn a_read_only_connection_does_not_stay_in_the_pool(bank: Bank) {
        let role = bank.role(&["default_transaction_read_only = on"]).await;
        let (guard, db) = (bank.guard().await, bank.pool_of(&role));
        let empty = async || guard.transaction(&db, async |_| Sql::Ok(())).await;
        assert!(empty().await.unwrap_err().is_safe_to_retry());
        bank.sql(&format!("ALTER ROLE {role} RESET ALL")).await;
        empty().await.unwrap().unwrap();
    }

    async fn migrate_applies_what_is_missing(bank: Bank) {
        let database = bank.key.replace('-', "_").leak();
        SERVERS.postgres.create(database, "serializable").await;
        let db = Bank::on(bank.kind, database, false).pool_of("postgres");
        let all = lockruntime::schema::MIGRATIONS.len();
        assert_eq!([migrate(&db).await.unwrap(), migrate(&db).await.unwrap()], [all, 0]);
    }
}

/// The proxies of Neon and Supabase send this code for every error. bb8 would hide it, and try again by itself.
#[tokio::test]
async fn an_unknown_error_of_a_login_may_pass() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (bank, port) = (Bank::new(), listener.local_addr().unwrap().port());
    let refuses = async {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            assert!(client.read(&mut [0; 1_024]).await.unwrap() > 0);
            client
                .write_all(b"E\0\0\0\x1cSFATAL\0CXX000\0Mno node\0\0")
                .await
                .unwrap();
        }
    };
    let pays = async {
        use tests_postgres::Kind::{DieselDeadpool, Sqlx08, Sqlx09, TokioPostgres};
        for kind in [Sqlx09, Sqlx08, TokioPostgres, DieselDeadpool] {
            let db = kind.pool(&format!("{}?sslmode=disable", url(ROLE, port, "bank")), 1);
            let error = crate::bank::request(&bank, &bank.locks, &db)
                .await
                .unwrap_err();
            let is_right = matches!(&error, LockError::Backend { source, .. } if source.kind() == BackendErrorKind::NotReady);
            assert!(
                is_right && format!("{error:#}").contains("no node"),
                "{kind:?}: {error}"
            );
        }
    };
    tokio::select! {
        () = refuses => {}
        () = timing::soon("all are refused", pays) => {}
    }
}
