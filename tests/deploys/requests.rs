//! SIGTERM at each stage of a request, with the pages' `main` for each framework.

use examples::Call;
use futures_util::future::join_all;
use tests::timing;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::fleet::{Fleet, Instance, create_ledger, status};

/// A page's second, in scaled milliseconds, for cases that wait for a part of the budget to end.
const FAST: u64 = 200;
/// The same for cases that end within the drain. A shutdown that waits for its quarter fails them.
const SLOW: u64 = 5_000;

const RAN_OUT: &str = "ran out";

async fn a_transfer_that_outlasts_the_drain_gets_its_credit(fleet: Fleet) {
    let (mut instance, call) = start_debit(&fleet).await;
    fleet.signal(&mut instance).await;
    fleet.wait_for(1, "shutdown").await;
    fleet.clear("pause");
    assert_eq!(status(call).await, Some(200));
    assert_clean_exit(&fleet, instance).await;
    assert_eq!(
        [fleet.read("balance-a"), fleet.read("balance-b")],
        ["-10", "10"]
    );
}

async fn a_transfer_finishes_after_its_client_has_closed(fleet: Fleet) {
    let (instance, call) = start_debit(&fleet).await;
    finish_without_client(&fleet, instance, call).await;
}

async fn a_transfer_finishes_after_its_client_has_reset(fleet: Fleet) {
    let (instance, call) = start_debit(&fleet).await;
    call.stream.set_zero_linger().unwrap();
    finish_without_client(&fleet, instance, call).await;
}

async fn a_body_that_arrives_during_the_drain_is_served(fleet: Fleet) {
    let (mut instance, mut call) = send_all_but_one_byte(&fleet).await;
    fleet.signal(&mut instance).await;
    timing::pass(timing::moment()).await;
    call.stream.write_all(b"0").await.unwrap();
    assert_eq!(status(call).await, Some(200));
    assert_clean_exit(&fleet, instance).await;
}

async fn a_half_sent_request_ends_with_the_budget(fleet: Fleet) {
    let (mut instance, _call) = send_all_but_one_byte(&fleet).await;
    fleet.signal(&mut instance).await;
    assert_exit_with_warning(&fleet, instance).await;
    assert_eq!(fleet.count("start"), 0);
}

async fn an_endless_response_ends_with_the_budget(fleet: Fleet) {
    let mut instance = fleet.start().await;
    let call = Call::post(instance.address, "/endless", "").await.unwrap();
    call.stream.peek(&mut [0]).await.unwrap();
    fleet.signal(&mut instance).await;
    assert_exit_with_warning(&fleet, instance).await;
}

async fn a_short_queue_is_served(fleet: Fleet) {
    let statuses = signal_during(&fleet, 10, async |to, _| to.send("transfer a b 5").await).await;
    assert_eq!(statuses, [200; 10]);
}

async fn transfers_to_one_payee_are_served(fleet: Fleet) {
    let send = async |to: &Instance, payer| to.send(&format!("transfer a{payer} b 400")).await;
    assert_eq!(signal_during(&fleet, 15, send).await, [200; 15]);
}

async fn a_slow_bank_has_time_after_the_drain(fleet: Fleet) {
    let send = async |to: &Instance, payer| to.send(&format!("transfer a{payer} b 4000")).await;
    assert_eq!(signal_during(&fleet, 2, send).await, [200; 2]);
}

async fn a_long_queue_is_refused_before_a_transfer_is_cut_off(fleet: Fleet) {
    let send = async |to: &Instance, _| to.send("transfer a b 900").await;
    assert_served_or_refused(&fleet, signal_during(&fleet, 30, send).await);
}

async fn wait_ends_a_long_queue_behind_the_idempotency_layer(fleet: Fleet) {
    let send = async |to: &Instance, key| to.send_with_key(key, "transfer-with-wait a b 900").await;
    assert_served_or_refused(&fleet, signal_during(&fleet, 30, send).await);
}

async fn a_duplicate_keeps_waiting_in_the_idempotency_layer(fleet: Fleet) {
    let send = async |to: &Instance, _| to.send_with_key(1, "transfer a b 50").await;
    assert_eq!(signal_during(&fleet, 2, send).await, [200; 2]);
    assert_eq!(fleet.count("start debit"), 1);
}

async fn a_request_whose_key_is_held_elsewhere_is_refused(fleet: Fleet) {
    let other = fleet.manager();
    let guard = other.lock("account:a").acquire().await.unwrap();
    let mut instance = fleet.start().await;
    let call = instance.send("transfer a b 0").await;
    fleet.wait_for(1, "enter").await;
    fleet.signal(&mut instance).await;
    assert_eq!(status(call).await, Some(503));
    guard.release().await.unwrap();
    assert_clean_exit(&fleet, instance).await;
    assert_eq!(fleet.count("start"), 0);
}

async fn late_arrivals_neither_prolong_the_drain_nor_are_cut_off(fleet: Fleet) {
    let (mut instance, call) = start_debit(&fleet).await;
    fleet.signal(&mut instance).await;
    let mut late = Vec::new();
    let traffic = async {
        for number in 0.. {
            let body = format!("transfer c{number} d{number} 30");
            late.push(Call::post(instance.address, "/", &body).await);
            if number == 5 {
                fleet.clear("pause");
            }
            timing::pass(timing::millis(25)).await;
            if !instance.process.runs() {
                break;
            }
        }
    };
    timing::soon("it exits under traffic", traffic).await;
    assert_eq!(status(call).await, Some(200));
    assert_clean_exit(&fleet, instance).await;
}

async fn within_commits_if_its_connection_comes_during_the_drain(mut fleet: Fleet) {
    let outcome = free_the_pool_after(&mut fleet, "signal").await;
    assert_eq!(outcome, (Some(200), 1));
}

async fn within_is_refused_if_its_connection_comes_after_the_drain(mut fleet: Fleet) {
    let outcome = free_the_pool_after(&mut fleet, "shutdown").await;
    assert_eq!(outcome, (Some(503), 0));
}

/// actix-web's workers take turns, so the first request opens the pool's only connection on a
/// worker that is idle at the signal. That connection breaks when its worker exits.
async fn a_started_handler_keeps_a_connection_that_an_idle_worker_opened(mut fleet: Fleet) {
    fleet.database_url = create_ledger().await;
    fleet.set("pause");
    let mut instance = fleet.start().await;
    assert_eq!(status(instance.send("occupy").await).await, Some(200));
    let call = instance.send("book").await;
    fleet.wait_for(1, "booked").await;
    fleet.signal(&mut instance).await;
    fleet.wait_for(1, "shutdown").await;
    // A worker that stops too early gets time to exit.
    timing::pass(fleet.second * 3).await;
    fleet.clear("pause");
    assert_eq!(status(call).await, Some(200));
    assert_clean_exit(&fleet, instance).await;
    assert_eq!(count_bookings(&fleet).await, 1);
}

async fn a_backend_that_is_down_delays_the_exit_by_the_budget_at_most(mut fleet: Fleet) {
    let (mut instance, call) = start_debit(&fleet).await;
    fleet.redis.kill();
    fleet.signal(&mut instance).await;
    fleet.clear("pause");
    assert_eq!(status(call).await, Some(503));
    assert_exit_with_warning(&fleet, instance).await;
}

macro_rules! on_both_frameworks {
    ($($case:ident: $second:ident,)*) => {
        on_both_frameworks!(@axum $($case: $second,)*);
        on_both_frameworks!(@actix $($case: $second,)*);
    };
    (@$host:ident $($case:ident: $second:ident,)*) => {
        mod $host {$(
            #[tokio::test]
            async fn $case() {
                let second = tests::timing::millis(super::$second);
                super::$case(super::Fleet::new(stringify!($host), second)).await;
            }
        )*}
    };
}

on_both_frameworks! {
    a_transfer_that_outlasts_the_drain_gets_its_credit: FAST,
    a_transfer_finishes_after_its_client_has_closed: FAST,
    a_transfer_finishes_after_its_client_has_reset: FAST,
    a_body_that_arrives_during_the_drain_is_served: SLOW,
    a_half_sent_request_ends_with_the_budget: FAST,
    an_endless_response_ends_with_the_budget: FAST,
    a_short_queue_is_served: SLOW,
    transfers_to_one_payee_are_served: FAST,
    a_slow_bank_has_time_after_the_drain: FAST,
    a_long_queue_is_refused_before_a_transfer_is_cut_off: FAST,
    wait_ends_a_long_queue_behind_the_idempotency_layer: FAST,
    a_duplicate_keeps_waiting_in_the_idempotency_layer: SLOW,
    a_request_whose_key_is_held_elsewhere_is_refused: FAST,
    late_arrivals_neither_prolong_the_drain_nor_are_cut_off: SLOW,
    within_commits_if_its_connection_comes_during_the_drain: SLOW,
    within_is_refused_if_its_connection_comes_after_the_drain: FAST,
    a_started_handler_keeps_a_connection_that_an_idle_worker_opened: FAST,
    a_backend_that_is_down_delays_the_exit_by_the_budget_at_most: FAST,
}

/// Returns while a transfer is paused in its debit.
async fn start_debit(fleet: &Fleet) -> (Instance, Call) {
    fleet.set("pause");
    let instance = fleet.start().await;
    let call = instance.send("transfer a b 0").await;
    fleet.wait_for(1, "start debit").await;
    (instance, call)
}

async fn finish_without_client(fleet: &Fleet, mut instance: Instance, call: Call) {
    drop(call);
    fleet.signal(&mut instance).await;
    fleet.wait_for(1, "shutdown").await;
    // A server that stops too early gets time to drop the handler.
    timing::pass(fleet.second * 3).await;
    fleet.clear("pause");
    assert_clean_exit(fleet, instance).await;
}

async fn send_all_but_one_byte(fleet: &Fleet) -> (Instance, Call) {
    let instance = fleet.start().await;
    let mut stream = TcpStream::connect(instance.address).await.unwrap();
    let head = "POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 14";
    let request = format!("{head}\r\n\r\ntransfer a b ");
    stream.write_all(request.as_bytes()).await.unwrap();
    fleet.wait_for(1, "arrive").await;
    (instance, Call { stream })
}

/// Sends the signal when all requests have arrived and none has finished. Returns their statuses.
async fn signal_during(
    fleet: &Fleet,
    count: usize,
    send: impl AsyncFn(&Instance, usize) -> Call,
) -> Vec<u16> {
    fleet.set("pause");
    let mut instance = fleet.start().await;
    let calls = join_all((0..count).map(|number| send(&instance, number))).await;
    fleet.wait_for(count, "arrive").await;
    fleet.wait_for(1, "start debit").await;
    fleet.signal(&mut instance).await;
    fleet.clear("pause");
    let statuses = join_all(calls.into_iter().map(status)).await;
    assert_clean_exit(fleet, instance).await;
    statuses.into_iter().map(Option::unwrap).collect()
}

/// Returns the status of a request that waits for the pool at the signal, and the committed rows.
async fn free_the_pool_after(fleet: &mut Fleet, event: &str) -> (Option<u16>, i64) {
    fleet.database_url = create_ledger().await;
    fleet.set("occupy");
    // The occupier keeps its worker alive. No handler has started, so actix-web stops after the
    // drain, and that worker's exit could break the connection before it has reached `within`.
    fleet.set("linger");
    let mut instance = fleet.start().await;
    let occupier = instance.send("occupy").await;
    fleet.wait_for(1, "occupy").await;
    let call = instance.send("book").await;
    fleet.wait_for(1, "enter book").await;
    fleet.signal(&mut instance).await;
    fleet.wait_for(1, event).await;
    timing::pass(timing::moment()).await;
    fleet.clear("occupy");
    let booking = status(call).await;
    fleet.clear("linger");
    assert_eq!(status(occupier).await, Some(200));
    assert_clean_exit(fleet, instance).await;
    (booking, count_bookings(fleet).await)
}

async fn count_bookings(fleet: &Fleet) -> i64 {
    let mut db = tests_postgres::connect(&fleet.database_url).await;
    let rows = sqlx::query_scalar("SELECT count(*) FROM bookings").fetch_one(&mut db);
    rows.await.unwrap()
}

fn assert_served_or_refused(fleet: &Fleet, mut statuses: Vec<u16>) {
    let served = statuses.iter().filter(|status| **status == 200).count();
    assert_eq!(served, fleet.count("start debit"), "{statuses:?}");
    statuses.sort_unstable();
    statuses.dedup();
    assert_eq!(statuses, [200, 503]);
}

async fn assert_clean_exit(fleet: &Fleet, mut instance: Instance) {
    instance.wait_for_clean_exit().await;
    fleet.assert_no_transfer_was_cut_off();
    assert!(!fleet.read("log").contains(RAN_OUT));
    let left = fleet.manager().list("*").await.unwrap().locks;
    assert!(left.is_empty(), "{left:?}");
}

async fn assert_exit_with_warning(fleet: &Fleet, mut instance: Instance) {
    instance.wait_for_clean_exit().await;
    assert_eq!(fleet.read("log").matches(RAN_OUT).count(), 1);
}
