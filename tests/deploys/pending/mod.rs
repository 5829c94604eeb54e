//! The example of `guide/pending.md`, which keeps one row for each attempt.

#![expect(unreachable_pub, reason = "the files are those of the guide")]

#[path = "../../../examples/pending/bank.rs"]
mod bank;
#[expect(dead_code, reason = "the tests don't wait for the schedule")]
#[path = "../../../examples/pending/job.rs"]
mod job;
mod outages;
#[path = "../../../examples/pending/payments.rs"]
mod payments;
#[path = "../../../examples/pending/routes.rs"]
mod routes;
mod site;

use std::collections::BTreeSet;
use std::process::Command;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use futures_util::future::join_all;
use lockruntime::{LockError, LockManager};
use tests::timing;

use bank::Status;
use payments::State::{Failed, New, Paid, Returned, Sent};
use payments::{PayError, advance, create, decide};
use site::Site;

const SCHEMA: &str = include_str!("../../../examples/pending/schema.sql");
const BOLETO: &str = r#"{"barcode": "00193373700000001000500940144816060680935031", "cents": 100}"#;
const WITHDRAWAL: &str = r#"{"cents": 100}"#;
const LOCK_ROWS: &str = "SELECT FROM payments FOR UPDATE";

/// Leaves a new row, as a request does whose process is killed after the insert.
async fn create_unsent(site: &Site, key: &str) -> String {
    let order = serde_json::from_str(BOLETO).unwrap();
    create(&site.db, 1, key, &order).await.unwrap()
}

#[test]
fn the_page_shows_the_code_of_the_example() {
    let page = include_str!("../../../lockruntime/src/docs/guide/pending.md");
    let code = include_str!("../../../examples/pending/payments.rs");
    for (fence, file) in [("```sql", SCHEMA), ("```rust,ignore", code)] {
        assert!(page.contains(fence), "{fence}");
        for rest in page.split(fence).skip(1) {
            let (block, _) = rest.split_once("```").unwrap();
            assert!(file.contains(block), "{block}");
        }
    }
}

#[test]
fn the_demo_ends_with_a_paid_withdrawal() {
    let mut demo = Command::new(env!("CARGO_BIN_EXE_pending_example"));
    let output = demo.arg("--demo").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains(r#""state":"paid""#));
}

#[tokio::test]
async fn a_pending_payment_is_accepted_and_sent_once_however_long_it_takes() {
    let site = Site::start().await;
    let id = site.pay(1, "a", BOLETO).await.unwrap();
    assert!(site.list_flagged().await.is_empty());
    site.run_job_after_days(100).await;
    assert_eq!(site.pay(1, "a", BOLETO).await.unwrap(), id);
    assert_eq!(site.pay(1, "b", BOLETO).await, Err(409));
    assert_eq!(site.read(&id).await, (Sent, 900));

    site.set_status(&id, Status::Paid);
    site.run_job_after_days(1).await;
    assert_eq!(site.pay(2, "a", BOLETO).await, Err(409));
    assert_eq!(site.read(&id).await, (Paid, 900));
    assert_eq!(site.books().sent, [id]);
}

#[tokio::test]
async fn failed_and_then_paid_blocks_the_boleto_and_the_account_until_a_person_decides() {
    let site = Site::start().await;
    let id = site.pay(1, "a", BOLETO).await.unwrap();
    site.report(&id, Status::Failed).await;
    site.set_status(&id, Status::Paid);
    site.run_job_after_days(3).await;
    assert_eq!(site.list_flagged().await, [&*id]);
    assert_eq!(site.pay(2, "b", BOLETO).await, Err(409));
    assert_eq!(site.pay(1, "b", WITHDRAWAL).await, Err(409));

    decide(&site.db, &id, Failed, Paid).await.unwrap();
    site.run_job_after_days(3).await;
    assert!(site.list_flagged().await.is_empty());
    assert_eq!(site.pay(2, "b", BOLETO).await, Err(409));
    assert_eq!(site.read(&id).await, (Paid, 900));
    assert_eq!(site.books().sent, [id]);
    site.pay(1, "b", WITHDRAWAL).await.unwrap();
}

#[tokio::test]
async fn a_dispute_stops_an_attempt_that_is_not_sent_yet() {
    let site = Site::start().await;
    let first = site.pay(1, "a", BOLETO).await.unwrap();
    site.report(&first, Status::Failed).await;
    let second = create_unsent(&site, "b").await;
    site.report(&first, Status::Paid).await;
    site.run_job_after_days(1).await;
    decide(&site.db, &second, New, Failed).await.unwrap();
    decide(&site.db, &first, Failed, Paid).await.unwrap();
    assert_eq!(site.read(&first).await, (Paid, 900));
    assert_eq!(site.books().sent, [first]);
}

#[tokio::test]
async fn a_person_can_end_the_dispute_of_a_boleto_that_was_paid_twice() {
    let site = Site::start().await;
    let first = site.pay(1, "a", BOLETO).await.unwrap();
    site.report(&first, Status::Failed).await;
    let second = site.pay(1, "b", BOLETO).await.unwrap();
    site.report(&second, Status::Paid).await;
    site.report(&first, Status::Paid).await;
    let refused = decide(&site.db, &first, Failed, Paid).await;
    assert!(matches!(refused, Err(PayError::Blocked)));
    assert_eq!(site.list_flagged().await, [&*first]);

    decide(&site.db, &first, Failed, Returned).await.unwrap();
    site.report(&first, Status::Paid).await;
    assert!(site.list_flagged().await.is_empty());
    assert_eq!(site.read(&second).await, (Paid, 900));
}

#[tokio::test]
async fn outdated_events_and_lookups_never_move_a_payment_back() {
    let site = Site::start().await;
    let id = site.pay(1, "a", BOLETO).await.unwrap();
    site.set_status(&id, Status::Paid);
    for status in [Status::Failed, Status::Paid, Status::Pending] {
        assert_eq!(site.send_event(&id, status).await, 200);
        assert_eq!(site.read(&id).await, (Paid, 900));
    }
    site.report(&id, Status::Pending).await;
    assert_eq!(site.read(&id).await, (Paid, 900));
    assert!(site.list_flagged().await.is_empty());
    assert_eq!(site.books().sent, [id]);
}

#[tokio::test]
async fn after_a_failure_or_a_refund_a_new_key_pays_at_once() {
    for (statuses, state) in [
        ([Status::Failed, Status::Failed], Failed),
        ([Status::Paid, Status::Returned], Returned),
    ] {
        let site = Site::start().await;
        let first = site.pay(1, "a", BOLETO).await.unwrap();
        for status in statuses {
            site.report(&first, status).await;
        }
        assert_eq!(site.pay(1, "a", BOLETO).await.unwrap(), first);
        assert_eq!(site.read(&first).await, (state, 1000));
        let second = site.pay(1, "b", BOLETO).await.unwrap();
        site.report(&second, Status::Paid).await;
        assert_eq!(site.read(&second).await, (Paid, 900));
        assert_eq!(site.books().sent, [first, second]);
    }
}

#[tokio::test]
async fn a_second_open_withdrawal_is_refused_but_not_that_of_another_account() {
    let site = Site::start().await;
    site.books().error = Some(StatusCode::GATEWAY_TIMEOUT);
    let mut outcomes = join_all(["a", "b", "c"].map(|key| site.pay(1, key, WITHDRAWAL))).await;
    outcomes.sort();
    let id = outcomes.remove(0).unwrap();
    assert_eq!(outcomes, [Err(409), Err(409)]);
    let other = site.pay(2, "a", WITHDRAWAL).await.unwrap();
    site.books().error = None;
    site.report(&id, Status::Paid).await;
    assert_eq!(site.read(&id).await, (Paid, 900));
    assert_eq!(site.books().sent, [id, other]);
}

#[tokio::test]
async fn an_error_status_or_an_empty_lookup_frees_no_money() {
    for error in [StatusCode::UNAUTHORIZED, StatusCode::TOO_MANY_REQUESTS] {
        let site = Site::start().await;
        site.books().error = Some(error);
        let id = site.pay(1, "a", BOLETO).await.unwrap();
        assert_eq!(site.send_event(&id, Status::Failed).await, 503);
        site.books().error = Some(StatusCode::NOT_FOUND);
        site.run_job_after_days(2).await;
        assert_eq!(site.read(&id).await, (Sent, 900));
        assert_eq!(site.list_flagged().await, [&*id]);
        assert_eq!(site.books().sent, [id]);
    }
}

/// The bank only answers the payment once its webhook has returned.
async fn check_early_webhook(mut site: Site) {
    let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let send = async move |Path(id): Path<String>, _body: String| {
        let (answer, answered) = tokio::sync::oneshot::channel();
        sender.send((id, answer)).unwrap();
        Json::<Status>(answered.await.unwrap())
    };
    let route = axum::routing::post(send).get(async || Json(Status::Paid));
    let bank = site::serve(axum::Router::new().route("/payments/{id}", route)).await;
    site.use_bank_at(bank).await;

    let webhook = async {
        let (id, answer) = requests.recv().await.unwrap();
        assert_eq!(site.send_event(&id, Status::Paid).await, 503);
        // A call that had waited would fail with `WaitTimedOut`.
        let refused = site.locks.scope(advance(&site.db, &site.bank, &id)).await;
        std::assert_matches!(refused, Err(PayError::Lock(LockError::Busy { .. })));
        answer.send(Status::Pending).unwrap();
    };
    let (id, ()) = tokio::join!(site.pay(1, "a", BOLETO), webhook);
    let id = id.unwrap();
    assert_eq!(site.send_event(&id, Status::Paid).await, 200);
    assert_eq!(site.read(&id).await, (Paid, 900));
}

#[tokio::test]
async fn a_webhook_that_overtakes_the_banks_answer_does_not_wait() {
    check_early_webhook(Site::start().await).await;
}

#[tokio::test]
async fn a_webhook_that_overtakes_the_banks_answer_does_not_wait_on_redis() {
    let redis = tests::RedisServer::start();
    let mut site = Site::start().await;
    site.locks = redis.manager();
    tests::calls::connect(&site.locks).await;
    check_early_webhook(site).await;
}

#[tokio::test]
async fn a_disconnect_before_the_send_does_not_stop_it() {
    let mut site = Site::start().await;
    // The server drops this middleware's sender when it notices the disconnect.
    let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let watch = from_fn(move |request, next: Next| {
        let (alive, dropped) = tokio::sync::oneshot::channel::<()>();
        sender.send(dropped).unwrap();
        async move {
            let _alive = alive;
            next.run(request).await
        }
    });
    let app = routes::routes(site.locks.clone(), site.db.clone(), site.bank.clone());
    site.address = site::serve(app.layer(watch)).await;

    let id = create_unsent(&site, "a").await;
    let tx = site.hold_rows(LOCK_ROWS).await;
    let call = site.send(1, "a", BOLETO).await;
    site.wait_for_blocked_updates(1).await;
    drop(call);
    let dropped = requests.recv().await.unwrap();
    timing::soon("it notices", dropped).await.unwrap_err();
    tx.commit().await.unwrap();
    let is_sent = || site.books().sent == [&*id];
    timing::until("the bank gets it", timing::timeout(), is_sent).await;
}

#[tokio::test]
async fn without_a_shared_lock_racing_calls_send_once_and_refund_once() {
    let site = Site::start().await;
    let id = create_unsent(&site, "a").await;
    for expected in [(Sent, 900), (Failed, 1000)] {
        let tx = site.hold_rows(LOCK_ROWS).await;
        let call = || LockManager::memory().scope(advance(&site.db, &site.bank, &id));
        let release = async {
            site.wait_for_blocked_updates(2).await;
            Ok(tx.commit().await?)
        };
        tokio::try_join!(call(), call(), release).unwrap();
        assert_eq!(site.read(&id).await, expected);
        site.set_status(&id, Status::Failed);
    }
    assert_eq!(site.books().sent, [id]);
}

#[tokio::test]
async fn a_decision_that_is_outdated_or_would_send_again_is_refused() {
    let site = Site::start().await;
    let id = site.pay(1, "a", BOLETO).await.unwrap();
    let is_refused = async |seen, next| {
        let outcome = decide(&site.db, &id, seen, next).await;
        matches!(outcome, Err(PayError::DecisionRefused))
    };
    assert!(is_refused(New, Failed).await);
    assert!(is_refused(Sent, New).await);
    site.report(&id, Status::Paid).await;
    assert!(is_refused(Sent, Failed).await);
    assert!(is_refused(Paid, Failed).await);
    assert_eq!(site.read(&id).await, (Paid, 900));
}

#[tokio::test]
async fn an_answer_that_loses_the_race_with_a_decision_starts_a_dispute() {
    let site = Site::start().await;
    let id = site.pay(1, "a", BOLETO).await.unwrap();
    let decision = site.hold_rows("UPDATE payments SET state = 'failed'").await;
    tokio::join!(site.report(&id, Status::Paid), async {
        site.wait_for_blocked_updates(1).await;
        decision.commit().await.unwrap();
    });
    assert_eq!(site.list_flagged().await, [id]);
}

#[tokio::test]
async fn neither_finished_rows_nor_failing_lookups_starve_an_open_row() {
    let site = Site::start().await;
    let insert = "INSERT INTO payments (id, account, request, barcode, cents, state, check_at)
        SELECT state || n, 1, state || n, state || n, 1, state, now() - days * interval '1 day'
        FROM generate_series(1, 30) n, (VALUES ('paid', 2), ('sent', 1)) kinds (state, days)";
    sqlx::query(insert).execute(&site.db).await.unwrap();
    site.books().error = Some(StatusCode::INTERNAL_SERVER_ERROR);
    for expected in [(20, 5), (30, 10)] {
        site.run_job_after_days(1).await;
        let asked: BTreeSet<_> = site.books().lookups.iter().cloned().collect();
        let count = |state| asked.iter().filter(|id| id.starts_with(state)).count();
        assert_eq!((count("sent"), count("paid")), expected);
    }
}

#[tokio::test]
async fn a_payment_that_gets_no_lock_is_accepted_and_the_job_sends_it() {
    let site = Site::start().await;
    let id = create_unsent(&site, "a").await;
    let guard = site
        .locks
        .lock(lockruntime::raw(format!("payment:{id}")))
        .acquire()
        .await;
    assert_eq!(site.pay(1, "a", BOLETO).await.unwrap(), id);
    assert_eq!(site.read(&id).await, (New, 900));
    guard.unwrap().release().await.unwrap();
    site.run_job_after_days(1).await;
    assert_eq!(site.books().sent, [id]);
}

#[tokio::test]
async fn a_typed_line_a_low_balance_and_other_bad_orders_reserve_nothing() {
    let site = Site::start().await;
    let id = site.pay(1, "a", BOLETO).await.unwrap();
    let line = r#"{"barcode": "00190500954014481606906809350314337370000000100", "cents": 100}"#;
    for (account, key, order, status) in [
        (1, "b", line, 422),
        (1, "b", &BOLETO.replace("barcode", "barcod"), 422),
        (1, "b", r#"{"cents": -5}"#, 422),
        (1, "b", r#"{"cents": 901}"#, 402),
        (1, "a", WITHDRAWAL, 422),
        (3, "b", WITHDRAWAL, 404),
    ] {
        assert_eq!(site.pay(account, key, order).await, Err(status), "{order}");
    }
    site.run_job_after_days(1).await;
    assert_eq!(site.read(&id).await, (Sent, 900));
    assert_eq!(site.books().sent, [id]);
}

#[tokio::test]
async fn a_repeated_request_does_not_ask_the_bank() {
    let site = Site::start().await;
    let id = site.pay(1, "a", BOLETO).await.unwrap();
    for status in [Status::Pending, Status::Paid, Status::Returned] {
        site.report(&id, status).await;
        site.books().lookups.clear();
        assert_eq!(site.pay(1, "a", BOLETO).await.unwrap(), id);
        assert!(site.books().lookups.is_empty(), "{status:?}");
    }
}

#[tokio::test]
async fn a_duplicate_that_queued_while_its_row_was_new_does_not_ask_the_bank() {
    let site = Site::start().await;
    let id = create_unsent(&site, "a").await;
    let key = format!("payment:{id}");
    let tx = site.hold_rows(LOCK_ROWS).await;
    let first = site.send(1, "a", BOLETO).await;
    site.wait_for_blocked_updates(1).await;
    let duplicate = tokio::spawn(site.send(1, "a", BOLETO).await.response());
    // On a busy machine, the duplicate's `wait` can end before this sees it in the queue.
    timing::until_async("the duplicate queues", async || {
        let lock = site.locks.snapshot(lockruntime::raw(&key)).await.unwrap();
        !lock.waiting.is_empty() || duplicate.is_finished()
    })
    .await;
    tx.commit().await.unwrap();
    assert_eq!(first.response().await.unwrap().status, 202);
    assert_eq!(duplicate.await.unwrap().unwrap().status, 202);
    assert!(site.books().lookups.is_empty());
    assert_eq!(site.books().sent, [id]);
}

#[tokio::test]
async fn a_finished_row_gets_its_last_check_after_90_days() {
    for day in [61, 89] {
        let site = Site::start().await;
        let id = site.pay(1, "a", BOLETO).await.unwrap();
        site.report(&id, Status::Failed).await;
        for (days, lookups) in [(day, 1), (90 - day, 1), (1000, 0)] {
            site.books().lookups.clear();
            // The extra hour covers daylight saving time in the server's time zone.
            site.pass_minutes(60).await;
            site.run_job_after_days(days).await;
            assert_eq!(site.books().lookups.len(), lookups, "{day}, {days}");
        }
    }
}
