//! What an error says about the function, and what it advises.

use lockruntime::transaction::Connection;
use lockruntime::within::{DriverError, LockStatement, Reply, TransactionClient};
use lockruntime::{Claimed, LockManager, distributed_lock};
use tests_postgres::Tx;

use super::lock_error;
use crate::bank::{Bank, DAY, Failure};

/// A client whose server refuses every statement with this code and this message.
struct Refusing(&'static str, &'static str);

impl TransactionClient for Refusing {
    fn fetch_reply<'a>(&'a mut self, _: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        Box::pin(async { Err(DriverError::of_server(self.0, self.1)) })
    }
}

#[tokio::test]
async fn a_code_says_whether_a_retry_can_help_and_what_to_do() {
    let locks = LockManager::without_storage("billing", "test").unwrap();
    for (code, message, is_retryable, advice) in [
        ("XX000", "no node", true, ""),
        ("55000", "the server is restarting", true, ""),
        ("22012", "division by zero", false, ""),
        (
            "08P01",
            "bind message supplies 5 parameters",
            false,
            "cache_statements(false)",
        ),
        (
            "26000",
            "prepared statement does not exist",
            false,
            "cache_statements(false)",
        ),
        ("53200", "out of shared memory", true, "commit in batches"),
    ] {
        let refused = locks
            .lock("boleto:1")
            .acquire_within(Refusing(code, message));
        let error = refused.await.unwrap_err();
        assert_eq!(error.is_safe_to_retry(), is_retryable, "{error}");
        assert!(format!("{error:#}").contains(advice), "{error}");
    }
}

on_each_driver! {
    async fn a_connection_that_ends_during_the_work_is_a_rollback(bank: Bank) {
        let locks = bank.without_storage();
        begin!(tx, &bank.db);
        let Claimed::New(claim) = locks.lock(lockruntime::raw(&bank.key)).once(DAY).claim_within(&mut tx).await.unwrap() else { panic!("it is stored") };
        tx.run("SELECT pg_terminate_backend(pg_backend_pid())").await.unwrap_err();
        let error = claim.store(&mut tx, &1).await.unwrap_err();
        assert!(error.is_rolled_back() && error.is_safe_to_retry(), "{error}");
    }
}

#[tokio::test]
async fn a_busy_lock_inside_the_function_says_that_work_has_begun() {
    #[distributed_lock(key = "mail", mode = "reject", manager = locks)]
    async fn mail(locks: &LockManager) -> Result<(), Failure> {
        Ok(())
    }
    #[distributed_lock(key = "<key>", within = tx, manager = locks)]
    async fn pay(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> Result<(), Failure> {
        tx.book(key).await?;
        mail(locks).await
    }
    let (bank, locks) = (Bank::new(), LockManager::memory());
    let _held = locks.lock("mail").acquire().await.unwrap();
    assert!(!lock_error(mail(&locks).await).is_inner());
    begin!(tx, &bank.db);
    let error = lock_error(pay(&locks, &mut tx, &bank.key).await);
    assert!(error.is_busy() && error.is_inner(), "{error}");
}
