//! A process that stands still between two requests, outside of a function's transaction.

use tests_postgres::{Break, Kind, Steps};

use crate::bank::{Bank, pay, url};

/// Settling, evicting and sweeping are sent in the same way as forgetting, which locks the key's row.
#[tokio::test]
async fn a_process_that_pauses_in_a_statement_of_the_library_leaves_no_transaction_open() {
    let bank = Bank::on(Kind::Sqlx09, "read_committed", false);
    let (steps, role) = (Steps::default(), bank.role(&[]).await);
    let port = steps.before(bank.port).await;
    let db = bank.pool(&url(&role, port, bank.database), 1);
    let sessions = format!("pg_stat_activity WHERE usename = '{role}'");
    for step in 1.. {
        pay(&bank.locks, &bank.db, &bank.key).await.unwrap();
        // so that no step is part of the login
        db.run("SELECT").await.unwrap();
        steps.plan(Some((step, Break::ReplyHeld)));
        tokio::select! {
            forgot = bank.locks.forget_result_in(&db, lockruntime::raw(&bank.key)) => return assert!(forgot.unwrap() == lockruntime::Forgotten::Deleted && step > 1),
            () = async {
                steps.struck().await;
                bank.until(&format!("NOT EXISTS (SELECT FROM {sessions} AND state = 'active')")).await;
                assert_eq!(bank.count(&format!("{sessions} AND state <> 'idle'")).await, 0, "step {step}");
            } => {}
        }
        steps.go_on();
        // the dropped call may still forget, until it has given up the pool's only place
        db.run("SELECT").await.unwrap();
    }
}
