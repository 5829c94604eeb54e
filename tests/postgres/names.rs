//! The warning about functions that use one key template under different `app` and `env` names.

use lockruntime::{LockError, LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};
use tests::logs;

use crate::bank::{Bank, Failure};

fn manager(app: &str) -> LockManager {
    logs::listen();
    LockManager::from_url(&format!("memory://?app={app}&env=test")).unwrap()
}

#[tokio::test]
async fn two_functions_under_different_names_warn_once() {
    #[distributed_lock(key = "two-names:<id>", within = tx)]
    async fn deposit(tx: &mut PgConnection, id: u8) -> Result<(), Failure> {
        Ok(())
    }
    #[distributed_lock(key = "two-names:{number}", transaction = tx, pool = db)]
    async fn refund(db: &PgPool, number: u8) -> Result<(), Failure> {
        sqlx::query("SELECT").execute(tx).await.unwrap();
        Ok(())
    }
    let db = &Bank::new().admin;
    for (app, warnings) in [("billing", 0), ("shop", 1), ("third", 1)] {
        let mut tx = db.begin().await.unwrap();
        manager("billing").scope(deposit(&mut tx, 1)).await.unwrap();
        tx.commit().await.unwrap();
        manager(app).scope(refund(db, 1)).await.unwrap();
        assert_eq!(logs::warnings_about(&["two-names:"]).len(), warnings);
    }
}

#[tokio::test]
async fn a_manager_per_tenant_only_warns_when_a_second_function_has_the_key() {
    struct Deposit;
    impl Deposit {
        #[distributed_lock(key = ["tenant-names:<id>", "tenant-names:<other>"])]
        async fn run(id: u8, other: impl std::fmt::Display) -> Result<(), LockError> {
            Ok(())
        }
    }
    struct Refund;
    impl Refund {
        #[distributed_lock(key = "tenant-names:<id>")]
        async fn run(id: u8) -> Result<(), LockError> {
            Ok(())
        }
    }
    for tenant in ["a", "b", "c"].map(manager) {
        tenant.scope(Deposit::run(1, 2)).await.unwrap();
        tenant.scope(Deposit::run(1, "2")).await.unwrap();
    }
    assert_eq!(logs::warnings_about(&["tenant-names:"]), [""; 0]);
    manager("a").scope(Refund::run(1)).await.unwrap();
    assert_eq!(logs::warnings_about(&["tenant-names:"]).len(), 1);
}
