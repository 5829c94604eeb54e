//! A program's own `TransactionClient` for deadpool's transaction still compiles, and is the one that
//! calls use. It would apply to a whole test program, so this is a program of its own.

use std::sync::atomic::{AtomicU32, Ordering};

use deadpool_postgres::Transaction;
use lockruntime::web::LockProblem;
use lockruntime::within::{DriverError, LockStatement, Reply, TransactionClient};
use lockruntime::{BackendErrorKind, Claimed, LockError, LockManager, distributed_lock};
use tests_postgres::{Kind, Pool, Postgres, ROLE};

enum Marker {}

static STATEMENTS: AtomicU32 = AtomicU32::new(0);

impl TransactionClient<Marker> for &Transaction<'_> {
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        STATEMENTS.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move { (&***self).fetch_reply(statement).await })
    }
}

#[distributed_lock(key = "a", once = "24h", within = tx, manager = locks)]
async fn pay(locks: &LockManager, tx: &Transaction<'_>) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test]
async fn a_programs_own_client_for_deadpool_gets_all_statements() {
    let postgres = Postgres::start(&["fsync=off"]).await;
    postgres.create_bank("bank", "read committed").await;
    let Pool::TokioPostgres(db) = Kind::TokioPostgres.pool(&postgres.url(ROLE, "bank"), 1) else {
        unreachable!()
    };
    let locks = LockManager::without_storage("billing", "prod").unwrap();
    let mut client = db.get().await.unwrap();
    let tx = client.transaction().await.unwrap();
    pay(&locks, &tx).await.unwrap();
    locks.lock("b").acquire_within(&tx).await.unwrap();
    assert_eq!(STATEMENTS.load(Ordering::Relaxed), 3);
}

/// A client that fails to send a statement, although its transaction is still usable.
struct Unsent;

impl TransactionClient for Unsent {
    fn fetch_reply<'a>(&'a mut self, _: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        let error = DriverError::of_client(BackendErrorKind::Timeout, "not sent");
        Box::pin(std::future::ready(Err(error)))
    }
}

#[tokio::test]
async fn only_a_failure_before_the_work_says_that_it_has_not_started() {
    let postgres = Postgres::start(&["fsync=off"]).await;
    postgres.create_bank("bank", "read committed").await;
    let Pool::TokioPostgres(db) = Kind::TokioPostgres.pool(&postgres.url(ROLE, "bank"), 1) else {
        unreachable!()
    };
    let locks = LockManager::without_storage("billing", "prod").unwrap();
    let mut client = db.get().await.unwrap();
    let tx = client.transaction().await.unwrap();
    let request = |key| locks.lock(key).once(std::time::Duration::from_secs(60));
    let claim = async |key| match request(key).claim_within::<u8, _>(&*tx).await.unwrap() {
        Claimed::New(claim) => claim,
        Claimed::Stored(_) => panic!("the key is new"),
    };
    for (outcome, name) in [
        (locks.lock("a").acquire_within(Unsent).await, "unavailable"),
        (claim("b").await.store(Unsent, &1).await, "not-released"),
        (claim("c").await.try_remove(Unsent).await, "not-released"),
    ] {
        let problem = LockProblem::from(&outcome.unwrap_err());
        assert_eq!(problem.status(), 503);
        assert!(problem.problem_type().ends_with(name), "{problem:?}");
    }
}

/// It sets the default of its process, which no other test of this program uses.
#[test]
fn a_manager_that_opts_in_to_the_cache_can_be_installed_after_a_default_one() {
    let builder = || LockManager::builder().url("none://?app=billing&env=test");
    builder().build().unwrap().install().unwrap();
    for caches in [true, false] {
        let locks = builder().cache_statements(caches).build().unwrap();
        assert_eq!(locks.install().is_ok(), caches);
    }
}
