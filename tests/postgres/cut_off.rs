//! What a transaction that is cut off tells the functions around it, and the log.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use lockruntime::backend::memory::MemoryBackend;
use lockruntime::testing::FaultyBackend;
use lockruntime::transaction::Connection;
use lockruntime::{Event, HeldLock, LockError, LockManager};
use tests::lookups::Lookups;
use tests::{logs, timing};
use tests_postgres::Tx;
use tokio::sync::{Notify, oneshot};

use crate::bank::{Bank, DAY};

/// Runs a function with `once`, which fails when `timeout` or `inner` completes.
async fn assert_marks_its_caller(bank: &Bank, inner: impl Future, timeout: impl Future) {
    let key = format!("order:{}", bank.key);
    let checkout = bank
        .locks
        .lock(lockruntime::raw(&key))
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || {
            tokio::select! {
                biased;
                _ = timeout => {}
                _ = inner => {}
            }
            Err::<(), ()>(())
        });
    checkout.await.unwrap().unwrap_err();
    let mark = bank.locks.mark_ttl(&key).await.unwrap();
    assert!(mark.is_some(), "a retry would run again");
}

/// Loses the lock during a statement. The cleanup is slow, because it has to cancel that first.
/// `_alive` closes when the function is stopped.
async fn lose_lock(
    bank: &Bank,
    tx: &mut Tx<'_>,
    lock: HeldLock,
    _alive: oneshot::Sender<()>,
) -> Result<(), ()> {
    let key = &bank.key;
    let sleeps = format!("SELECT pg_sleep(1000), '{key}'");
    let is_sleeping = format!(
        "EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%{key}%')"
    );
    let loses = async {
        bank.until(&is_sleeping).await;
        bank.take_away(&lock).await;
    };
    let (slept, ()) = tokio::join!(tx.run(&sleeps), loses);
    panic!("the function wasn't stopped: {slept:?}");
}

fn count_cut_off_lines(key: &str) -> usize {
    let lines = [logs::warnings_about(&[key]), logs::notices_about(key)].concat();
    let is_cut_off =
        |line: &&String| line.contains("had already done") || line.contains("in flight");
    lines.iter().filter(is_cut_off).count()
}

on_each_driver! {
    async fn a_stopped_call_marks_its_caller_before_its_cleanup(bank: Bank) {
        let (alive, stopped) = oneshot::channel();
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).transaction(&bank.db, async |tx| {
            lose_lock(&bank, tx, lockruntime::current().unwrap(), alive).await
        });
        assert_marks_its_caller(&bank, call, stopped).await;
    }

    async fn a_stopped_transaction_of_a_guard_marks_its_caller_before_its_cleanup(bank: Bank) {
        let guard = bank.guard().await;
        let (alive, stopped) = oneshot::channel();
        let call = guard.transaction(&bank.db, async |tx| {
            lose_lock(&bank, tx, guard.held_lock(), alive).await
        });
        assert_marks_its_caller(&bank, call, stopped).await;
    }

    async fn an_unknown_commit_marks_its_caller_before_its_release(bank: Bank) {
        let backend = FaultyBackend::new(MemoryBackend::new());
        let failed = Arc::new(Notify::new());
        let notifies = Arc::clone(&failed);
        let builder = LockManager::builder().backend(backend.clone()).on_event(move |event| {
            if let Event::TransactionFailed { error: LockError::CommitUnknown { .. }, .. } = event {
                notifies.notify_one();
            }
        });
        let locks = builder.build().unwrap();
        let call = locks.lock(lockruntime::raw(&bank.key)).transaction(&bank.db, async |tx| {
            backend.cut();
            tx.run("COMMIT").await
        });
        assert_marks_its_caller(&bank, call, failed.notified()).await;
    }

    async fn a_call_that_waits_for_the_pool_is_not_logged_as_cut_off(bank: Bank) {
        let [running, capped, dropped] =
            ["running", "capped", "dropped"].map(|name| format!("{}:{name}", bank.key));
        // Calls with the same template would share one line a minute.
        let request = |key| bank.locks.lock(lockruntime::raw(key).template(String::from(key).leak()));
        let has_connection = Notify::new();
        let holder = request(&running).transaction(&bank.db, async |_| {
            has_connection.notify_one();
            pending::<Result<(), ()>>().await
        });
        let waiters = async {
            has_connection.notified().await;
            // The first limit passes even before the call asks the pool.
            for limit in [Duration::from_nanos(1), timing::tick()] {
                let limited = request(&capped).max_hold(limit);
                let outcome = limited.transaction(&bank.db, async |_| Ok::<_, ()>(())).await;
                assert!(matches!(outcome, Err(LockError::WaitTimedOut { .. })), "{outcome:?}");
            }
            let call = request(&dropped).transaction(&bank.db, async |_| Ok::<_, ()>(()));
            tokio::time::timeout(timing::lease() / 2, call).await.unwrap_err();
        };
        tokio::select! {
            outcome = holder => panic!("{outcome:?}"),
            () = waiters => {}
        }
        let lines = [&running, &capped, &dropped].map(|key| count_cut_off_lines(key));
        assert_eq!(lines, [1, 0, 0]);
    }
}
