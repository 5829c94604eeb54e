//! The schema, the settings, the names and the sweep.

use lockruntime::schema::MIGRATIONS;
use lockruntime::transaction::Connection;
use lockruntime::{Claimed, LockError, LockManager, OnInterrupted, distributed_lock, within};
use sqlx::PgConnection;
use tests::{logs, timing};
use tests_postgres::{ROLE, SETTINGS, execute};

use super::{commit, lock_error, pay, request, roll_back};
use crate::bank::{Bank, DAY, SERVERS};

on_each_driver! {
    async fn a_missing_migration_is_named_before_the_function_runs_and_migrate_applies_it(bank: Bank) {
        let database = bank.key.replace('-', "_").leak();
        SERVERS.postgres.create(database, "serializable").await;
        let bank = Bank::on(bank.kind, database, false);
        for migration in MIGRATIONS.iter().take(3) {
            bank.sql(migration.sql).await;
        }
        // the role has the rights of the last release, and new functions give it none by default
        bank.sql(
            "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC; GRANT USAGE ON SCHEMA lockruntime TO app;
             GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockruntime TO app;
             CREATE TABLE ledger (receipt bigserial, payment text); GRANT ALL ON ledger, ledger_receipt_seq TO app",
        ).await;
        let (locks, owner) = (bank.without_storage(), bank.pool_of("postgres"));
        let error = lock_error(request(&locks, &bank.db, &bank.key).await);
        assert!(format!("{error:#}").contains("migration 4") && !error.is_safe_to_retry(), "{error}");
        for (db, may) in [(&bank.db, false), (&owner, true), (&bank.db, true)] {
            begin!(tx, db);
            assert_eq!(within::migrate(&mut tx).await.is_ok(), may);
            commit(tx).await;
        }
        assert_eq!(vec![request(&locks, &bank.db, &bank.key).await.unwrap()], bank.receipts().await);
    }

    async fn a_read_only_transaction_is_refused(bank: Bank) {
        begin!(tx, &bank.db);
        tx.run("SET TRANSACTION READ ONLY").await.unwrap();
        let error = bank.without_storage().lock(lockruntime::raw(&bank.key)).acquire_within(&mut tx).await.unwrap_err();
        assert!(format!("{error:#}").contains("isn't read-only"), "{error}");
    }

    async fn by_default_every_driver_but_deadpool_keeps_statements_prepared(bank: Bank) {
        begin!(tx, &bank.db);
        pay(&bank.locks, &mut tx, &bank.key, "").await.unwrap();
        let kept = tx.value("SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE 'INSERT INTO lockruntime%'").await;
        let is_deadpool = matches!(bank.kind, tests_postgres::Kind::TokioPostgres);
        assert_eq!(kept.unwrap(), if is_deadpool { "0" } else { "2" });
        roll_back(tx).await;
    }

    async fn statements_stay_prepared_unless_that_is_turned_off(bank: Bank) {
        for caches in [false, true] {
            let locks = LockManager::builder().url("none://?app=a&env=b").cache_statements(caches).build().unwrap();
            begin!(tx, &bank.db);
            pay(&locks, &mut tx, &bank.key, "").await.unwrap();
            let kept = tx.value("SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE 'INSERT INTO lockruntime%'").await;
            assert_eq!(kept.unwrap(), if caches { "2" } else { "0" });
            roll_back(tx).await;
        }
    }
}

#[tokio::test]
async fn with_each_setting_a_value_is_replayed_and_the_commit_stays_as_it_is() {
    const VALUE: &str = "支払い \\ '\0";
    let owner = |database: &str| SERVERS.postgres.url("postgres", database);
    for setting in SETTINGS {
        let (role, name) = (format!("within_{}", setting.name), setting.name);
        let database = setting
            .database
            .map_or("read_committed", |_| role.clone().leak());
        if let Some(options) = setting.database {
            execute(
                &owner("postgres"),
                &format!("CREATE DATABASE {database} {options}"),
            )
            .await;
            SERVERS.postgres.furnish(database).await;
        }
        execute(&owner(database), &setting.statements(&role)).await;
        let bank = Bank::at(database, false);
        let (locks, key) = (bank.without_storage(), format!("Łukasz \\x00 '; -- {name}"));
        for is_stored in [false, true] {
            let db = bank.pool_of(&role);
            begin!(tx, &db);
            let durability = tx
                .value("current_setting('synchronous_commit')")
                .await
                .unwrap();
            match (
                locks
                    .lock(lockruntime::raw(&key))
                    .once(DAY)
                    .claim_within::<String, _>(&mut tx)
                    .await,
                setting.refusal,
            ) {
                (Ok(Claimed::New(claim)), None) if !is_stored => {
                    claim.store(&mut tx, &VALUE.to_owned()).await.unwrap()
                }
                (Ok(Claimed::Stored(value)), None) if is_stored => {
                    assert_eq!(value, VALUE, "{name}")
                }
                (Err(error), Some(words)) if format!("{error:#}").contains(words) => continue,
                (other, _) => panic!("{name}: {other:?}"),
            }
            assert_eq!(
                tx.value("current_setting('synchronous_commit')")
                    .await
                    .unwrap(),
                durability
            );
            commit(tx).await;
        }
    }
}

#[tokio::test]
async fn app_and_env_separate_results_and_have_no_default_without_a_storage() {
    let bank = Bank::new();
    for environment in ["staging", "prod", "staging"] {
        let locks = LockManager::without_storage("billing", environment).unwrap();
        request(&locks, &bank.db, &bank.key).await.unwrap();
    }
    assert_eq!(bank.receipts().await.len(), 2);
    for url in ["none://", "none://?app=billing", "none://?env=prod"] {
        let error = LockManager::from_url(url).unwrap_err().to_string();
        assert!(error.contains("none://?app=billing&env=prod"), "{error}");
    }
}

#[tokio::test]
async fn without_a_manager_the_error_names_the_key_and_advises_a_static_one() {
    #[distributed_lock(key = "boleto:<id>", once = "24h", fingerprint = cents, within = tx)]
    async fn pay(tx: &mut PgConnection, id: u8, cents: u8) -> Result<(), LockError> {
        Ok(())
    }
    let bank = Bank::new();
    let mut tx = bank.admin.begin().await.unwrap();
    let error = pay(&mut tx, 42, 99).await.unwrap_err();
    assert_eq!(error.key(), "boleto:<id>");
    let text = format!("{error:#}");
    assert!(text.contains("static LOCKS") && !text.contains("from_env"));
}

#[tokio::test]
async fn a_template_with_both_kinds_of_lock_warns_whatever_its_brackets_are() {
    #[distributed_lock(key = "brackets:<id>", within = tx, manager = locks)]
    async fn inside(locks: &LockManager, tx: &mut PgConnection, id: u8) -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "brackets:{number}", manager = locks)]
    async fn plain(locks: &LockManager, number: u8) -> Result<(), LockError> {
        Ok(())
    }
    let bank = Bank::new();
    let mut tx = bank.admin.begin().await.unwrap();
    for _ in 0..2 {
        inside(&bank.locks, &mut tx, 1).await.unwrap();
        plain(&bank.locks, 1).await.unwrap();
    }
    assert_eq!(logs::warnings_about(&["brackets:{number}"]).len(), 1);
}

#[tokio::test]
async fn advice_for_an_unknown_role_has_a_placeholder_and_no_name() {
    let bank = Bank::new();
    let role = format!("no_rights_{}", bank.key.replace('-', "_"));
    bank.sql(&format!("CREATE ROLE {role} LOGIN")).await;
    let refused = request(&bank.without_storage(), &bank.pool_of(&role), &bank.key).await;
    let text = format!("{:#}", lock_error(refused));
    assert!(text.contains("lockruntime TO <your role>;"), "{text}");
}

#[tokio::test]
async fn an_option_that_needs_a_storage_is_refused() {
    let bank = Bank::new();
    let request = bank.locks.lock(lockruntime::raw(&bank.key));
    begin!(tx, &bank.db);
    for (request, option) in [
        (request.clone().lease(timing::lease()), "`lease`"),
        (request.clone().permits(2), "`permits`"),
        (request.clone().max_hold(DAY), "`max_hold`"),
    ] {
        let error = request.acquire_within(&mut tx).await.unwrap_err();
        assert!(matches!(error, LockError::Misuse { .. }));
        assert!(error.to_string().starts_with("invalid use of lock"));
        assert!(error.to_string().contains(option), "{error}");
    }
    let refuses = request.once(DAY).on_interrupted(OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ));
    let error = refuses.claim_within::<(), _>(&mut tx).await.unwrap_err();
    assert!(error.to_string().contains("`on_interrupted`"), "{error}");
}

#[tokio::test]
async fn a_payment_never_sweeps_and_the_sweep_deletes_only_expired_rows() {
    SERVERS
        .postgres
        .create_bank("unswept", "read committed")
        .await;
    let bank = Bank::at("unswept", false);
    bank.sql(
        "INSERT INTO lockruntime.commits (id, key, token, expires)
         SELECT sha256(n::text::bytea), n, 0, now() - interval '1 second' FROM generate_series(1, 5) n",
    )
    .await;
    request(&bank.without_storage(), &bank.pool_of(ROLE), &bank.key)
        .await
        .unwrap();
    for swept in [3, 2, 0] {
        begin!(tx, &bank.db);
        assert_eq!(within::sweep(&mut tx, 3).await.unwrap(), swept);
        commit(tx).await;
    }
    assert_eq!(bank.count("lockruntime.commits").await, 1);
}
