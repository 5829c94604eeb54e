//! Calls that run at once in one transaction, which is shared by `&` or through a mutex.

use std::assert_matches;
use std::future::pending;
use std::panic::AssertUnwindSafe;

use deadpool_postgres::tokio_postgres::Transaction;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use lockruntime::{LockError, distributed_lock};
use tests::{logs, timing};
use tests_postgres::{Kind, Pool, ROLE};
use tokio::sync::{Barrier, Mutex, oneshot};

use super::ended::{Error, on_sqlx};
use crate::bank::Bank;

type Work<'a> = BoxFuture<'a, Result<(), Error>>;

#[distributed_lock(key = "<key>", within = tx)]
async fn queued(tx: &Transaction<'_>, key: &str, work: Work<'_>) -> Result<(), Error> {
    work.await
}

#[distributed_lock(key = "<key>", mode = "reject", within = tx)]
async fn rejecting(tx: &Transaction<'_>, key: &str, work: Work<'_>) -> Result<(), Error> {
    work.await
}

#[distributed_lock(key = "<key>", once = "24h", wait = "1ms", within = tx, ignore(work))]
async fn impatient(tx: &Transaction<'_>, key: &str, work: Work<'_>) -> Result<(), Error> {
    work.await
}

#[distributed_lock(key = "<key>", once = "24h", within = tx, ignore(work))]
async fn once(tx: &Transaction<'_>, key: &str, work: Work<'_>) -> Result<(), Error> {
    work.await
}

fn add<'a>(tx: &'a Transaction<'_>) -> Work<'a> {
    Box::pin(async {
        let write = format!("SET LOCAL bank.balance = {}", balance(tx).await + 1);
        Ok(tx.batch_execute(&write).await?)
    })
}

async fn balance(tx: &Transaction<'_>) -> i32 {
    let read = tx.query_typed("SELECT current_setting('bank.balance')::integer", &[]);
    read.await.unwrap().remove(0).get(0)
}

/// Runs the calls in one transaction, and returns its balance.
async fn balance_after(calls: impl AsyncFnOnce(&Transaction<'_>, &str)) -> i32 {
    let bank = Bank::on(Kind::TokioPostgres, "read_committed", false);
    let Pool::TokioPostgres(db) = bank.pool_of(ROLE) else {
        unreachable!()
    };
    let mut client = db.get().await.unwrap();
    let tx = client.transaction().await.unwrap();
    tx.batch_execute("SET LOCAL bank.balance = 0")
        .await
        .unwrap();
    bank.without_storage().scope(calls(&tx, &bank.key)).await;
    balance(&tx).await
}

async fn all<F: Future<Output = Result<(), Error>>>(call: impl Fn() -> F) -> Result<(), Error> {
    join_all((0..20).map(|_| call()))
        .await
        .into_iter()
        .collect()
}

#[tokio::test]
async fn joined_calls_take_turns_in_every_mode_and_inside_a_call() {
    let balance = balance_after(async |tx, key| {
        all(|| queued(tx, key, add(tx))).await.unwrap();
        all(|| rejecting(tx, key, add(tx))).await.unwrap();
        let nested = || all(|| queued(tx, key, add(tx))).boxed();
        all(|| queued(tx, key, nested())).await.unwrap();
    });
    assert_eq!(balance.await, 20 + 20 + 400);
}

#[tokio::test]
async fn joined_duplicates_get_the_result_also_beside_a_call_without_once() {
    let balance = balance_after(async |tx, key| {
        let both = tokio::join!(biased; queued(tx, key, add(tx)), all(|| once(tx, key, add(tx))));
        both.0.and(both.1).unwrap();
    });
    assert_eq!(balance.await, 2);
}

#[tokio::test]
async fn a_call_whose_turn_would_deadlock_is_refused_and_leaves_no_claim() {
    for has_once in [false, true] {
        let balance = balance_after(async |tx, key| {
            let (other, both_hold) = (format!("{key}-other"), Barrier::new(2));
            let call = async |key| match has_once {
                true => once(tx, key, add(tx)).await,
                false => queued(tx, key, add(tx)).await,
            };
            let cross = async |outer, inner| {
                let work = async {
                    both_hold.wait().await;
                    call(inner).await
                };
                let outcome = queued(tx, outer, work.boxed()).await;
                outcome.err().map(|error| (inner, error))
            };
            let (first, second) = tokio::join!(cross(key, &*other), cross(&other, key));
            let (refused, error) = first.xor(second).expect("exactly one is refused");
            assert_matches!(error.downcast_ref(), Some(LockError::Misuse { .. }));
            assert!(error.to_string().contains("lock both keys"), "{error}");
            assert_eq!(balance(tx).await, 1);
            call(refused).await.unwrap();
        });
        assert_eq!(balance.await, 2);
    }
}

#[tokio::test]
async fn a_call_whose_turn_would_deadlock_panics_if_it_cannot_return_that() {
    #[distributed_lock(key = "<key>", mode = "skip", within = tx)]
    async fn skipping(tx: &Transaction<'_>, key: &str) {}

    balance_after(async |tx, key| {
        let (other, both_hold) = (format!("{key}-other"), Barrier::new(2));
        let cross = async |outer, inner| {
            let work = async {
                both_hold.wait().await;
                skipping(tx, inner).await;
                Ok(())
            };
            let call = AssertUnwindSafe(queued(tx, outer, work.boxed()));
            call.catch_unwind().await.err()
        };
        let (first, second) = tokio::join!(cross(key, &*other), cross(&other, key));
        let panic = first.xor(second).expect("exactly one panics");
        assert!(
            panic
                .downcast_ref::<String>()
                .unwrap()
                .contains("lock both keys")
        );
    })
    .await;
}

#[tokio::test]
async fn a_wait_for_the_turn_ends_without_a_claim_and_a_dropped_call_passes_the_turn_on() {
    let balance = balance_after(async |tx, key| {
        let (begins, has_begun) = oneshot::channel();
        let hangs = async {
            begins.send(()).unwrap();
            pending().await
        };
        let waits = async {
            has_begun.await.unwrap();
            impatient(tx, key, add(tx)).await.unwrap_err()
        };
        let error = tokio::select! {
            ended = queued(tx, key, hangs.boxed()) => panic!("{ended:?}"),
            error = waits => error,
        };
        assert!(
            matches!(error.downcast_ref(), Some(LockError::WaitTimedOut { .. })),
            "{error}"
        );
        impatient(tx, key, add(tx)).await.unwrap();
    });
    assert_eq!(balance.await, 1);
}

#[tokio::test]
async fn a_call_is_not_held_up_by_the_same_key_in_another_database() {
    let banks = ["read_committed", "repeatable_read"]
        .map(|name| Bank::on(Kind::TokioPostgres, name, false));
    let (key, both_hold) = (&banks[0].key, Barrier::new(2));
    let holds = async |bank: &Bank| {
        let Pool::TokioPostgres(db) = bank.pool_of(ROLE) else {
            unreachable!()
        };
        let mut client = db.get().await?;
        let tx = client.transaction().await?;
        queued(&tx, key, both_hold.wait().map(|_| Ok(())).boxed()).await
    };
    let both = banks[0]
        .without_storage()
        .scope(join_all(banks.iter().map(holds)));
    assert!(both.await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn joined_calls_for_different_keys_run_concurrently() {
    balance_after(async |tx, key| {
        let both_run = Barrier::new(2);
        let meet = || both_run.wait().map(|_| Ok(())).boxed();
        let other = format!("{key}-other");
        tokio::try_join!(once(tx, key, meet()), queued(tx, &other, meet())).unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_call_that_is_no_longer_polled_causes_one_warning_and_keeps_its_turn() {
    logs::listen();
    let balance = balance_after(async |tx, key| {
        let unpolled = hold_turn(tx, key).await;
        let warnings = || logs::warnings_about(&[key, "no longer polled"]).len();
        let drops_it = async {
            timing::until("a warning", timing::timeout(), || warnings() > 0).await;
            assert_eq!(balance(tx).await, 0);
            drop(unpolled);
        };
        tokio::join!(all(|| rejecting(tx, key, add(tx))), drops_it)
            .0
            .unwrap();
        assert_eq!(warnings(), 1);
    });
    assert_eq!(balance.await, 20);
}

#[tokio::test]
async fn a_call_waits_for_its_turn_without_the_mutex_of_its_transaction() {
    type Shared = Mutex<sqlx::PgTransaction<'static>>;
    async fn add(tx: &Shared) -> Result<i32, Error> {
        let read = sqlx::query_scalar("SELECT current_setting('bank.balance')::integer + 1");
        let balance: i32 = read.fetch_one(&mut **tx.lock().await).await?;
        let write = sqlx::query("SELECT set_config('bank.balance', $1::text, true)");
        write.bind(balance).execute(&mut **tx.lock().await).await?;
        Ok(balance)
    }
    #[distributed_lock(key = "<key>", mode = "reject", within = tx.lock().await)]
    async fn deposit(tx: &Shared, key: &str) -> Result<i32, Error> {
        add(tx).await
    }
    #[distributed_lock(key = ["<key>", "<key>-other"], within = tx.lock().await)]
    async fn transfer(tx: &Shared, key: &str) -> Result<i32, Error> {
        add(tx).await
    }
    #[distributed_lock(key = "<key>", once = "24h", within = tx.lock().await, ignore(tx))]
    async fn pay(tx: &Shared, key: &str) -> Result<i32, Error> {
        add(tx).await
    }
    let (bank, db) = on_sqlx();
    let tx = &Mutex::new(
        db.begin_with("BEGIN; SET LOCAL bank.balance = 0")
            .await
            .unwrap(),
    );
    let key = &bank.key;
    let three = || {
        [
            deposit(tx, key).boxed(),
            pay(tx, key).boxed(),
            transfer(tx, key).boxed(),
        ]
    };
    let calls = join_all(three().into_iter().chain(three()));
    let balances = timing::soon("all calls", bank.without_storage().scope(calls)).await;
    let balances: Vec<_> = balances.into_iter().map(Result::unwrap).collect();
    assert_eq!(balances, [1, 2, 3, 4, 2, 5]);
}

/// Polls a call once, so that it sends its claim and doesn't read the reply.
fn send_claim<'a>(tx: &'a Transaction<'_>, key: &'a str) -> Work<'a> {
    let mut call = once(tx, key, add(tx)).boxed();
    assert!(call.as_mut().now_or_never().is_none());
    call
}

/// Polls a call until its function runs, which keeps the turn until the call is dropped.
async fn hold_turn<'a>(tx: &'a Transaction<'_>, key: &'a str) -> Work<'a> {
    let (starts, has_started) = oneshot::channel();
    let hangs = async {
        starts.send(()).unwrap();
        pending().await
    };
    let mut holder = queued(tx, key, hangs.boxed()).boxed();
    tokio::select! {
        ended = &mut holder => panic!("{ended:?}"),
        _ = has_started => holder,
    }
}

#[tokio::test]
async fn a_duplicate_that_overtakes_an_unread_claim_runs_and_the_first_call_replays() {
    let balance = balance_after(async |tx, key| {
        let slow = send_claim(tx, key);
        once(tx, key, add(tx)).await.unwrap();
        slow.await.unwrap();
    });
    assert_eq!(balance.await, 1);
}

#[tokio::test]
async fn an_overtaken_call_claims_again_if_the_duplicate_has_failed() {
    let balance = balance_after(async |tx, key| {
        let slow = send_claim(tx, key);
        let declined = once(tx, key, async { Err("declined".into()) }.boxed());
        assert_eq!(declined.await.unwrap_err().to_string(), "declined");
        slow.await.unwrap();
        once(tx, key, add(tx)).await.unwrap();
    });
    assert_eq!(balance.await, 1);
}

#[tokio::test]
async fn an_unread_claim_does_not_refuse_a_call_whose_turn_has_come() {
    let balance = balance_after(async |tx, key| {
        let holder = hold_turn(tx, key).await;
        let mut waiter = send_claim(tx, key);
        // Replies arrive in order, so after this query the waiter reads its own, and queues.
        assert_eq!(balance(tx).await, 0);
        assert!(waiter.as_mut().now_or_never().is_none());
        let newcomer = send_claim(tx, key);
        drop(holder);
        waiter.await.unwrap();
        newcomer.await.unwrap();
    });
    assert_eq!(balance.await, 1);
}

#[tokio::test]
async fn an_unread_claim_does_not_refuse_a_nested_call() {
    let balance = balance_after(async |tx, key| {
        let slow = send_claim(tx, key);
        let nested = once(tx, key, add(tx));
        queued(tx, key, nested.boxed()).await.unwrap();
        slow.await.unwrap();
    });
    assert_eq!(balance.await, 1);
}

#[tokio::test]
async fn the_claim_of_a_function_that_was_dropped_is_never_taken_over() {
    let balance = balance_after(async |tx, key| {
        let (adds, has_added) = oneshot::channel();
        let hangs = async {
            add(tx).await?;
            adds.send(()).unwrap();
            pending().await
        };
        tokio::select! {
            ended = once(tx, key, hangs.boxed()) => panic!("{ended:?}"),
            _ = has_added => {}
        }
        let error = once(tx, key, add(tx)).await.unwrap_err();
        assert!(
            matches!(error.downcast_ref(), Some(LockError::Misuse { .. })),
            "{error}"
        );
    });
    assert_eq!(balance.await, 1);
}
