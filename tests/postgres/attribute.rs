//! The kinds of functions that can have `transaction`. Each is spawned, so its future is `Send`.

use std::fmt::Display;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use lockruntime::transaction::Connection;
use lockruntime::{LockError, distributed_lock};
use tests::timing;
use tests_postgres::{Fault, Pool, Tx};
use tokio::sync::Notify;

use crate::bank::{Bank, Failure, pay};

struct Service {
    db: Arc<Pool>,
    calls: u32,
}

impl Service {
    #[distributed_lock(key = "<key>", transaction = tx, pool = self.db, guard = lock)]
    async fn borrows<'a>(&self, key: &'a str, notes: &[&str]) -> Result<&'a str, Failure> {
        for _ in notes.iter().filter(|note| !note.is_empty()) {
            tx.book(lock.key().as_str()).await?;
        }
        Ok(key)
    }

    #[distributed_lock(key = "<key>", transaction = tx, pool = &self.db, release = "background")]
    async fn mutates(
        &mut self,
        key: impl Display + Send,
        mut left: u32,
    ) -> Result<impl Display, Failure> {
        let key = key.to_string();
        while left > 0 {
            (self.calls, left) = (self.calls + 1, left - 1);
            tx.book(&key).await?;
        }
        Ok(self.calls)
    }

    #[distributed_lock(key = "<key>", transaction = tx, pool = self.db, or_else = |_| Err(Failure::Declined))]
    async fn consumes(self, key: String) -> Result<Self, Failure> {
        if self.calls > 0 {
            tx.book(&key).await?;
            return Ok(self);
        }
        Err(Failure::Declined)
    }
}

#[async_trait::async_trait]
trait Payments {
    async fn pay(&self, key: &str) -> Result<i64, Failure>;
}

#[async_trait::async_trait]
impl Payments for Service {
    #[distributed_lock(key = "<key>", once = "1h", transaction = connection, pool = self.db)]
    async fn pay(&self, key: &str) -> Result<i64, Failure> {
        Ok(connection.book(key).await?)
    }
}

#[distributed_lock(key = "<key>", mode = "skip", transaction = tx, pool = db)]
async fn job(db: &Pool, key: &str) {
    tx.book(key).await.unwrap();
}

#[tokio::test]
async fn methods_generics_traits_and_jobs_commit() {
    let bank = Bank::new();
    let (db, key) = (Arc::new(bank.db.clone()), bank.key.clone());
    let calls = bank.locks.scope(async move {
        job(&db, &key).await;
        let mut service = Service { db, calls: 0 };
        assert_eq!(service.borrows(&key, &["a", ""]).await.unwrap(), key);
        assert_eq!(service.mutates(&key, 2).await.unwrap().to_string(), "2");
        let service = service.consumes(key.clone()).await.unwrap();
        assert_eq!(
            service.pay(&key).await.unwrap(),
            service.pay(&key).await.unwrap()
        );
    });
    tokio::spawn(calls).await.unwrap();
    assert_eq!(bank.receipts().await.len(), 6);
}

#[tokio::test]
async fn a_function_under_the_same_lock_can_have_the_transaction() {
    let bank = Bank::new();
    let service = Service {
        db: Arc::new(bank.db.clone()),
        calls: 0,
    };
    let inner = || service.borrows(&bank.key, &["a"]);
    let outer = bank
        .locks
        .lock(lockruntime::raw(&bank.key))
        .run(async || tokio::try_join!(inner(), inner()));
    bank.locks.scope(outer).await.unwrap().unwrap();
    assert_eq!(bank.receipts().await.len(), 2);
}

#[distributed_lock(key = "<key>", transaction = tx, pool = db)]
async fn handler(State(db): State<Pool>, Path(key): Path<String>) -> Result<String, LockError> {
    Ok(tx.book(&key).await.unwrap().to_string())
}

#[tokio::test]
async fn a_response_says_whether_the_writes_were_undone() {
    drop(axum::routing::post::<_, _, Pool>(handler));
    let bank = Bank::new();
    for (fault, status, name) in [
        (Fault::RequestLost, 503, "lock-rolled-back"),
        // without `once`, a retry could pay again
        (Fault::ReplyLost, 500, "lock-commit-unknown"),
    ] {
        let (proxy, db) = bank.breaking(fault).await;
        proxy.hold(true);
        let call = bank.locks.scope(handler(State(db), Path(bank.key.clone())));
        let (response, ()) = tokio::join!(call, async {
            proxy.struck().await;
            if fault == Fault::ReplyLost {
                let later = bank.successor(timing::long_lease()).await;
                bank.pay(&later).await.unwrap();
            }
            proxy.hold(false);
        });
        let response = response.into_response();
        assert_eq!(response.status(), status);
        let body = axum::body::to_bytes(response.into_body(), 1_000)
            .await
            .unwrap();
        assert!(String::from_utf8_lossy(&body).contains(name), "{body:?}");
    }
}

#[tokio::test]
async fn a_result_belongs_to_its_function_and_its_fingerprint() {
    #[distributed_lock(key = "<bank.key>", once = "24h", fingerprint = "<amount>", ignore(bank), transaction = tx, pool = bank.db, manager = bank.locks)]
    async fn charge(bank: &Bank, amount: u32) -> Result<i64, Failure> {
        Ok(tx.book(&bank.key).await?)
    }
    let bank = Bank::new();
    let receipt = charge(&bank, 100).await.unwrap();
    let other = charge(&bank, 200).await;
    assert!(matches!(
        other,
        Err(Failure::Lock(LockError::OtherRequest { .. }))
    ));
    let other = pay(&bank.locks, &bank.db, &bank.key).await;
    assert!(matches!(
        other,
        Err(Failure::Lock(LockError::NoResult { .. }))
    ));
    // a transaction without `once` runs, and leaves the result alone
    let plain = bank.pay(&bank.guard().await).await.unwrap();
    assert_eq!(charge(&bank, 100).await.unwrap(), receipt);
    assert_eq!(bank.receipts().await, [receipt, plain]);
}

#[tokio::test]
async fn a_function_that_has_begun_commits_after_its_client_has_left() {
    static STEPS: [Notify; 2] = [const { Notify::const_new() }; 2];
    #[distributed_lock(key = "<key>", once = "24h", transaction = tx, pool = db)]
    async fn slow(db: Pool, key: String) -> Result<i64, Failure> {
        STEPS[0].notify_one();
        STEPS[1].notified().await;
        Ok(tx.book(&key).await?)
    }
    let bank = Bank::new();
    let call = || {
        bank.locks
            .run_to_end(slow(bank.db.clone(), bank.key.clone()))
    };
    tokio::select! {
        paid = call() => panic!("{paid:?}"),
        () = STEPS[0].notified() => {}
    }
    STEPS[1].notify_one();
    let receipt = timing::soon("the retry gets the result", call()).await;
    assert_eq!(bank.receipts().await, [receipt.unwrap()]);
}

#[distributed_lock(key = "<key>", once = "1h", transaction = tx, pool = db, ignore(status))]
async fn with_json(
    db: &Pool,
    key: &str,
    status: StatusCode,
) -> Result<(StatusCode, Json<i64>), LockError> {
    Ok((status, Json(tx.book(key).await.unwrap())))
}

#[distributed_lock(key = "<key>", once = "1h", transaction = tx, pool = db, ignore(status))]
async fn opaque_result(
    db: Pool,
    key: String,
    status: StatusCode,
) -> Result<impl IntoResponse, LockError> {
    Ok((
        status,
        [("x-bank", "ours")],
        tx.book(&key).await.unwrap().to_string(),
    ))
}

#[tokio::test]
async fn a_response_commits_and_is_replayed_unless_its_status_is_not_stored() {
    for kind in 0..2 {
        let bank = Bank::new();
        let call = async |status| {
            let (db, key) = (bank.db.clone(), bank.key.clone());
            let response = tokio::spawn(bank.locks.scope(async move {
                match kind {
                    0 => with_json(&db, &key, status).await.into_response(),
                    _ => opaque_result(db, key, status).await.into_response(),
                }
            }));
            let (head, body) = response.await.unwrap().into_parts();
            (
                head.status,
                axum::body::to_bytes(body, 1_000).await.unwrap(),
            )
        };
        assert_eq!(call(StatusCode::BAD_GATEWAY).await.0, 502);
        assert_eq!(bank.receipts().await.len(), 0, "{kind}");
        let first = call(StatusCode::CREATED).await;
        assert_eq!(call(StatusCode::OK).await, first, "{kind}");
        assert_eq!(
            format!("{:?}", bank.receipts().await),
            format!("[{}]", String::from_utf8_lossy(&first.1))
        );
    }
}

#[distributed_lock(key = "<key>", once = "1h", transaction = tx, pool = db)]
async fn with_events(db: &Pool, key: &str) -> Result<impl IntoResponse, LockError> {
    tx.book(key).await.unwrap();
    let events = futures_util::stream::pending::<Result<String, LockError>>();
    Ok((
        [("content-type", "text/event-stream")],
        axum::body::Body::from_stream(events),
    ))
}

#[tokio::test]
async fn a_stream_of_events_commits() {
    let bank = Bank::new();
    let call = || bank.locks.scope(with_events(&bank.db, &bank.key));
    assert_eq!(call().await.into_response().status(), 200);
    assert!(matches!(call().await, Err(LockError::NoResult { .. })));
    assert_eq!(bank.receipts().await.len(), 1);
}

#[tokio::test]
async fn an_inner_transaction_that_cannot_begin_says_that_work_has_begun() {
    let bank = Bank::new();
    let db = bank.read_only();
    let inner = || with_json(&db, &bank.key, StatusCode::OK);
    assert!(!bank.locks.scope(inner()).await.unwrap_err().is_inner());
    let outer = bank.locks.lock("order").run(|| bank.locks.scope(inner()));
    assert!(outer.await.unwrap().unwrap_err().is_inner());
}

#[tokio::test]
async fn a_statement_of_the_library_without_a_reply_ends_the_call() {
    let bank = Bank::new();
    // the call's row is locked by somebody who never commits
    let request = bank
        .locks
        .lock(lockruntime::raw(&bank.key))
        .lease(timing::lease());
    let pay = async |tx: &mut Tx<'_>| tx.book(&bank.key).await;
    request
        .clone()
        .transaction(&bank.db, pay)
        .await
        .unwrap()
        .unwrap();
    let mut blocker = bank.admin.begin().await.unwrap();
    let lock_row =
        sqlx::query("SELECT FROM lockruntime.commits WHERE key LIKE '%:' || $1 FOR UPDATE");
    lock_row
        .bind(&bank.key)
        .execute(&mut *blocker)
        .await
        .unwrap();
    let error = request.transaction(&bank.db, pay).await.unwrap_err();
    assert!(
        format!("{error:#}").contains("no reply within") && error.is_safe_to_retry(),
        "{error}"
    );
    blocker.rollback().await.unwrap();
    assert_eq!(bank.receipts().await.len(), 1);
}

#[distributed_lock(key = "<key>", once = "1h", transaction = tx, pool = db, when = !key.is_empty(), fingerprint = false)]
async fn optional(db: &Pool, key: &str, payment: &str, sql: &str) -> Result<i64, Failure> {
    let receipt = tx.book(payment).await?;
    match sql {
        "decline" => return Err(Failure::Declined),
        _ => drop(tx.run(sql).await),
    }
    Ok(receipt)
}

on_each_driver! {
    /// These calls have no manager either.
    async fn without_a_key_a_function_runs_in_a_plain_transaction(bank: Bank) {
        let call = async |sql| optional(&bank.db, "", &bank.key, sql).await;
        let receipts = [call("SELECT").await.unwrap(), call("SELECT").await.unwrap()];
        assert!(matches!(call("decline").await, Err(Failure::Declined)));
        assert!(matches!(call("SELECT 1 / 0").await, Err(Failure::Lock(error)) if error.is_rolled_back()));
        assert!(matches!(call("ROLLBACK").await, Err(Failure::Lock(LockError::CommitUnknown { .. }))));
        let refuses = "CREATE TEMPORARY TABLE late (); CREATE FUNCTION pg_temp.no() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$;
            CREATE CONSTRAINT TRIGGER no AFTER INSERT ON late INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pg_temp.no();
            INSERT INTO late DEFAULT VALUES";
        assert!(matches!(call(refuses).await, Err(Failure::Lock(error)) if error.is_rolled_back()));
        assert_eq!(bank.receipts().await, receipts);
        let with_key = || bank.locks.scope(optional(&bank.db, &bank.key, &bank.key, "SELECT"));
        assert_eq!(with_key().await.unwrap(), with_key().await.unwrap());
        bank.assert_closed().await;
    }

    async fn without_a_key_a_commit_that_has_no_reply_is_unknown(bank: Bank) {
        let (_proxy, db) = bank.breaking(Fault::ReplyLost).await;
        let Err(Failure::Lock(error)) = optional(&db, "", &bank.key, "SELECT").await else {
            panic!("it has a reply");
        };
        assert!(matches!(error, LockError::CommitUnknown { .. }) && !error.is_safe_to_retry(), "{error}");
    }
}
