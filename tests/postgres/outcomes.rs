//! How a function's end decides its transaction's.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::task::Poll;

use futures_util::FutureExt;
use lockruntime::transaction::Connection;
use lockruntime::{BackendErrorKind, LockError};
use tests::{logs, timing};
use tests_postgres::{Kind, ROLE, Tx};
use tokio::sync::Notify;

use crate::bank::{Bank, Failure, Sql};

fn kind(error: &LockError) -> Option<BackendErrorKind> {
    let LockError::Backend { source, .. } = error else {
        return None;
    };
    Some(source.kind())
}

everywhere! {
    async fn ok_commits_the_writes_with_the_token(bank: Bank) {
        let guard = bank.guard().await;
        let level = guard.transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await?;
            tx.value("current_setting('transaction_isolation')").await
        });
        assert_eq!(level.await.unwrap().unwrap(), bank.database.replace('_', " "));
        assert_eq!(bank.receipts().await.len(), 1);
        let token = sqlx::query_scalar::<_, i64>("SELECT token FROM lockruntime.commits WHERE key = $1");
        let token = token.bind(bank.record()).fetch_one(&bank.admin).await.unwrap();
        assert_eq!(token, guard.fencing_token().as_i64());
        bank.assert_closed().await;
    }

    async fn err_rolls_back(bank: Bank) {
        let guard = bank.guard().await;
        let declined = guard.transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await?;
            Err::<(), _>(Failure::Declined)
        });
        assert!(matches!(declined.await, Ok(Err(Failure::Declined))));
        bank.assert_closed().await;
        assert_eq!((bank.receipts().await, bank.events("failed")), (vec![], 0));
    }

    async fn a_panic_rolls_back(bank: Bank) {
        let guard = bank.guard().await;
        let panics = guard.transaction(&bank.db, async |tx| -> Sql<()> {
            tx.book(&bank.key).await?;
            std::panic::resume_unwind(Box::new("in the function"))
        });
        assert!(AssertUnwindSafe(panics).catch_unwind().await.is_err());
        bank.assert_closed().await;
        assert_eq!(vec![bank.pay(&guard).await.unwrap()], bank.receipts().await);
    }

    /// After each number of polls, until the call is fast enough to end.
    async fn a_drop_at_any_point_leaves_all_or_nothing_and_no_open_transaction(bank: Bank) {
        let guard = bank.guard().await;
        for polls in 1.. {
            bank.assert_closed().await;
            let before = bank.receipts().await.len();
            let (mut call, mut left) = (Box::pin(bank.pay(&guard)), polls);
            let ended = std::future::poll_fn(|context| {
                left -= 1;
                match call.as_mut().poll(context) {
                    Poll::Pending if left == 0 => None.into(),
                    polled @ (Poll::Ready(_) | Poll::Pending) => polled.map(Some),
                }
            });
            let ended = ended.await;
            drop(call);
            bank.assert_closed().await;
            let added = bank.receipts().await.len() - before;
            if let Some(ended) = ended {
                assert!(ended.is_ok() && added == 1, "{ended:?}");
                break;
            }
            assert!(added <= 1);
        }
        assert_eq!(bank.events("evicted"), 0);
    }

    async fn a_lost_lock_stops_the_function_and_rolls_back(bank: Bank) {
        let guard = bank.guard().await;
        let booked = Notify::new();
        let call = guard.transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await?;
            booked.notify_one();
            pending::<Sql<()>>().await
        });
        let (stopped, ()) = tokio::join!(call, async {
            booked.notified().await;
            bank.take_away(&guard.held_lock()).await;
        });
        assert!(stopped.unwrap_err().is_lost());
        bank.assert_closed().await;
        assert!(bank.pay(&guard).await.unwrap_err().is_lost(), "and no other begins");
        assert_eq!(bank.receipts().await.len(), 0);
    }

    async fn a_function_that_ignores_an_sql_error_does_not_succeed(bank: Bank) {
        let guard = bank.guard().await;
        let careless = guard.transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await?;
            assert!(tx.run("SELECT 1 / 0").await.is_err());
            Sql::Ok(())
        });
        let error = careless.await.unwrap_err();
        assert_eq!(kind(&error), Some(BackendErrorKind::Protocol));
        assert!(format!("{error:#}").contains("savepoint") && !error.is_safe_to_retry(), "{error}");
        bank.assert_closed().await;
        assert_eq!((bank.receipts().await, bank.events("failed")), (vec![], 1));
    }

    async fn a_savepoint_contains_an_sql_error(bank: Bank) {
        let guard = bank.guard().await;
        let careful = guard.transaction(&bank.db, async |tx| {
            let book = format!("INSERT INTO ledger (payment) VALUES ('{}')", bank.key);
            assert!(tx.in_savepoint(&format!("{book}; SELECT 1 / 0")).await.is_err());
            tx.in_savepoint(&book).await?;
            assert_eq!(bank.receipts().await.len(), 0, "a savepoint commits nothing");
            Sql::Ok(())
        });
        careful.await.unwrap().unwrap();
        assert_eq!(bank.receipts().await.len(), 1);
        bank.assert_closed().await;
    }

    async fn a_transaction_inside_a_transaction_is_refused(bank: Bank) {
        let (guard, other) = (bank.guard().await, format!("{}:other", bank.key));
        let other = bank.locks.lock(lockruntime::raw(&other)).acquire().await.unwrap();
        let outer = guard.transaction(&bank.db, async |tx| {
            for lock in [&guard, &other] {
                let error = bank.pay(lock).await.unwrap_err();
                assert!(matches!(error, LockError::SelfDeadlock { .. }), "{error}");
            }
            tx.book(&bank.key).await
        });
        assert_eq!(vec![outer.await.unwrap().unwrap()], bank.receipts().await);
    }

    /// The first transaction stays open for longer than a holder waits before it evicts.
    async fn transactions_of_one_guard_take_turns(bank: Bank) {
        let guard = bank.successor(timing::lease()).await;
        let first = bank.open(&guard, ROLE).await;
        let (second, first) = tokio::join!(bank.pay(&guard), async {
            timing::pass(timing::lease() / 2).await;
            assert_eq!(bank.db.size(), 0, "a call that waits for its turn has no connection");
            first.end().await
        });
        assert_eq!(bank.receipts().await, [first.unwrap(), second.unwrap()]);
        assert_eq!(bank.events("evicted"), 0);
    }
}

on_each_driver! {
    /// tokio-postgres doesn't count its savepoints, so there a leaked one commits with the rest.
    async fn a_leaked_savepoint_is_not_taken_for_a_commit(bank: Bank) {
        let guard = bank.guard().await;
        let leaks = guard.transaction(&bank.db, async |tx| {
            tx.leak_savepoint().await?;
            tx.book(&bank.key).await
        });
        let leaks = leaks.await;
        bank.assert_closed().await;
        if bank.kind == Kind::TokioPostgres {
            return assert_eq!(bank.receipts().await, [leaks.unwrap().unwrap()]);
        }
        let error = leaks.unwrap_err();
        assert_eq!(kind(&error), Some(BackendErrorKind::Protocol), "{error}");
        assert!(error.is_rolled_back() && format!("{error:#}").contains("savepoint open"), "{error}");
        assert_eq!(bank.receipts().await.len(), 0);
    }

    async fn a_commit_that_the_server_refuses_is_an_error(bank: Bank) {
        let guard = bank.guard().await;
        let late = "CREATE TEMPORARY TABLE late (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)";
        let trigger = |code| format!(
            "CREATE FUNCTION pg_temp.no() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'late_no' USING ERRCODE = '{code}'; END $$;
             CREATE CONSTRAINT TRIGGER no AFTER INSERT ON late INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pg_temp.no();
             INSERT INTO late VALUES (1)"
        );
        for sql in ["INSERT INTO late VALUES (1), (1)".to_owned(), trigger("P0001"), trigger("22003"), trigger("UB001")] {
            let refused = guard.transaction(&bank.db, async |tx| {
                tx.run(&format!("{late}; {sql}")).await?;
                tx.book(&bank.key).await
            });
            let error = refused.await.unwrap_err();
            assert_eq!(kind(&error), Some(BackendErrorKind::Protocol), "{error}");
            assert!(format!("{error:#}").contains("late_") && error.is_rolled_back(), "{error}");
        }
        assert_eq!(bank.receipts().await.len(), 0);
    }
}

#[tokio::test]
async fn a_transaction_that_waits_a_lease_for_its_own_holder_warns() {
    let bank = Bank::new();
    let guard = bank.successor(timing::lease()).await;
    let first = bank.open(&guard, ROLE).await;
    let (second, first) = tokio::join!(bank.pay(&guard), async {
        let has_warned = || {
            logs::warnings_about(&[&bank.key])
                .concat()
                .contains("they are deadlocked")
        };
        timing::until("it warns", timing::timeout(), has_warned).await;
        first.end().await
    });
    assert_eq!(bank.receipts().await, [first.unwrap(), second.unwrap()]);
}

#[tokio::test]
async fn a_function_that_returns_ok_after_its_lock_has_ended_rolls_back() {
    let bank = Bank::new();
    let guard = bank.guard().await;
    let lock = guard.held_lock();
    let late = lock.transaction(&bank.db, async |tx| {
        let receipt = tx.book(&bank.key).await;
        // without an `.await`, at which the function would be stopped
        drop(guard);
        receipt
    });
    assert!(late.await.unwrap_err().is_lost());
    bank.assert_closed().await;
    assert_eq!(bank.receipts().await.len(), 0);
}

/// Two transactions of different keys each read the row that the other one writes.
#[tokio::test]
async fn a_serialization_failure_is_retryable_and_the_function_is_not_run_again() {
    let bank = Bank::at("serializable", false);
    let [a, b] = ["a", "b"].map(|name| format!("{}:{name}", bank.key));
    bank.sql(&format!(
        "INSERT INTO accounts VALUES ('{a}', 0), ('{b}', 0)"
    ))
    .await;
    let (both, runs) = (tokio::sync::Barrier::new(2), std::sync::Mutex::new(0));
    let skew = async |reads: &str, writes: &str| {
        let guard = bank
            .locks
            .lock(lockruntime::raw(writes))
            .acquire()
            .await
            .unwrap();
        let function = async |tx: &mut Tx<'_>| {
            *runs.lock().unwrap() += 1;
            tx.run(&format!(
                "SELECT balance FROM accounts WHERE name = '{reads}'"
            ))
            .await?;
            tx.run(&format!(
                "UPDATE accounts SET balance = 1 WHERE name = '{writes}'"
            ))
            .await?;
            both.wait().await;
            Sql::Ok(())
        };
        guard.transaction(&bank.pool_of(ROLE), function).await
    };
    let outcomes = tokio::join!(skew(&a, &b), skew(&b, &a));
    let errors: Vec<_> = [outcomes.0.err(), outcomes.1.err()]
        .into_iter()
        .flatten()
        .collect();
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert_eq!(kind(&errors[0]), Some(BackendErrorKind::NotReady));
    assert!(errors[0].is_safe_to_retry());
    assert_eq!(*runs.lock().unwrap(), 2);
}

#[tokio::test]
async fn a_shared_lock_has_no_transaction() {
    let bank = Bank::new();
    let request = bank.locks.lock(lockruntime::raw(&bank.key));
    for request in [request.clone().permits(2), request.clone().read()] {
        let guard = request.acquire().await.unwrap();
        let error = bank.pay(&guard).await.unwrap_err();
        assert!(format!("{error:#}").contains("exclusive lock"), "{error}");
        guard.release().await.unwrap();
    }
    let writer = request.write().acquire().await.unwrap();
    assert_eq!(
        vec![bank.pay(&writer).await.unwrap()],
        bank.receipts().await
    );
}

#[tokio::test]
async fn every_key_is_text_and_not_sql() {
    let bank = Bank::new();
    let long = "long ".repeat(2_000);
    for key in [
        "'); DROP TABLE ledger; --",
        "a\\'\0\n$1 $$",
        "ação 💸",
        &long,
    ] {
        let guard = bank
            .locks
            .lock(lockruntime::raw(key))
            .acquire()
            .await
            .unwrap();
        bank.pay(&guard).await.unwrap();
        let row = "SELECT count(*) FROM lockruntime.commits WHERE key = $1 AND id = sha256(convert_to($1, 'UTF8'))";
        let row =
            sqlx::query_scalar::<_, i64>(row).bind(format!("lib_lock:app:prod:{}", guard.key()));
        assert_eq!(row.fetch_one(&bank.admin).await.unwrap(), 1, "{key}");
    }
}
