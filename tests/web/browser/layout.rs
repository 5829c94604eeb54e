//! What stays in view on a laptop and on a phone.

use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::LockGuard;
use serde_json::json;
use tests::{RedisServer, wire};

use super::chromium::Chromium;
use super::hosts::interrupt;
use super::rows::list_texts;
use super::{ROW, connect, hold, open_lockctl, wait};

pub(super) const PHONE: u32 = 375;
const LONG_NAME: &str = "payments::settlement::reconciliation::settle_pending_boletos";

pub(super) fn is_in_view(page: &mut Chromium, selector: &str) -> bool {
    let is_inside = page.evaluate(&format!(
        "{{ const box = document.querySelector({selector:?}).getBoundingClientRect();
            box.height > 0 && box.top >= 0 && box.bottom <= innerHeight && box.right <= innerWidth }}"
    ));
    is_inside == true
}

/// Makes a lock six minutes older. A holder's token is the time of its grant, in microseconds.
fn make_older(server: &RedisServer, key: &str, guard: &LockGuard) {
    let raw = server.raw();
    let record: String = raw.run(&["GET", &wire::record(key)]);
    let token = guard.fencing_token().get();
    let older = record.replace(&token.to_string(), &(token - 360_000_000).to_string());
    raw.run::<()>(&["SET", &wire::record(key), &older, "KEEPTTL"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn long_names_wrap_so_that_nothing_scrolls_sideways() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    interrupt(&locks, &format!("payout:{}", "7".repeat(60))).await;
    let _holder = hold(&locks, LONG_NAME).await;
    let _waiter = wait(&locks, LONG_NAME).await;
    // This row has a long state, and the longest text about renewals.
    let request = locks.lock("report:monthly:2027-01").permits(2);
    let request = request.name_of(LONG_NAME).lease(Duration::from_hours(1));
    let shared = request.acquire().await.unwrap();
    let raw = server.raw();
    let holders = format!("{}:h", wire::queue("report:monthly:2027-01"));
    let ends = (raw.time().as_millis() + 600_000).to_string();
    raw.run::<()>(&["ZADD", &holders, &ends, &shared.owner_token().to_string()]);
    let request = locks.lock("settlement:9001").name_of(LONG_NAME);
    let _settlement = request.acquire().await.unwrap();
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#locks", "1 of 1 not renewed");
    page.click(&format!("{ROW} button"));
    page.until_text(".queue", LONG_NAME);
    page.click(".lock button");
    page.until_text(".holders", "none for");
    page.click("#read");
    page.until_text("#markstate", "1 interrupted");
    for width in [1_280, 1_024, 980, 768, PHONE] {
        page.resize(width);
        let too_wide = page.evaluate(
            "[...document.querySelectorAll('html, #table, .scrolls')]
                .filter(box => box.scrollWidth > box.clientWidth).map(box => box.innerText)",
        );
        assert_eq!(too_wide, json!([]), "at {width} px");
        let key = "document.querySelector(`[data-key='settlement:9001'] button`)";
        let is_one_line = page.evaluate(&format!("{key}.offsetHeight < 30"));
        assert_eq!(is_one_line, true, "at {width} px");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_lock_with_waiters_leads_the_others_in_its_state() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let keys = ["a:1", "a:2", "boleto:42"];
    let take = async |key| {
        let request = locks.lock(key).lease(Duration::from_hours(1));
        request.acquire().await.unwrap()
    };
    let guards = join_all(keys.map(take)).await;
    let _waiter = wait(&locks, "pay::waits").await;
    let raw = server.raw();
    for (key, guard) in keys.into_iter().zip(&guards) {
        make_older(&server, key, guard);
    }
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "3 held, 1 waiting");
    for state in ["held for a long time", "not renewed"] {
        page.until(&format!(
            "[...document.querySelectorAll('.lock .state')].every(it => it.innerText === {state:?})"
        ));
        assert_eq!(
            list_texts(&mut page, ".lock button"),
            json!(["boleto:42", "a:1", "a:2"]),
            "{state}"
        );
        for key in keys {
            raw.run::<()>(&["EXPIRE", &wire::record(key), "600"]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_top_of_a_phones_page_counts_the_holders_that_have_gone_and_leads_to_them() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let keys: Vec<_> = (0..75).map(|id| format!("order:{id}")).collect();
    let take = async |key: &String| {
        let request = locks
            .lock(lockruntime::raw(key))
            .lease(Duration::from_hours(1));
        request.acquire().await.unwrap()
    };
    let _guards = join_all(keys.iter().map(take)).await;
    let dead: Vec<_> = keys.iter().take(25).map(|key| wire::record(key)).collect();
    let raw = server.raw();
    for record in &dead {
        raw.run::<()>(&["EXPIRE", record, "600"]);
    }
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.resize(PHONE);
    page.until("document.querySelectorAll('.lock .bad').length === 25");
    for record in &dead {
        raw.run::<()>(&["DEL", record]);
    }
    page.until_text("#gone", "25 gone");
    assert!(is_in_view(&mut page, "#gone"));
    assert!(!is_in_view(&mut page, "#overduecard"));
    page.click("#gone");
    assert!(is_in_view(&mut page, "#overdue li"));
    assert!(is_in_view(&mut page, "#overduecard p"));
    assert!(page.text("#overduecard > p").contains("min_hold"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_row_with_the_outcome_of_a_release_stays_where_it_is() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let keys: Vec<_> = (0..60).map(|id| format!("account:{id}")).collect();
    let _guards = join_all(
        keys.iter()
            .map(async |key| locks.lock(lockruntime::raw(key)).acquire().await.unwrap()),
    )
    .await;
    let _stuck = hold(&locks, "pay::first").await;
    let next = wait(&locks, "pay::second").await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "61 held, 1 waiting");
    page.click(&format!("{ROW} button"));
    page.click(".act");
    assert!(page.question().contains("from pay::first"));
    page.confirm();
    let _next = next.await.unwrap();

    // Without its waiter, this row belongs after all others.
    page.until_text(".outcome", "Released from pay::first");
    page.until_text(ROW, "pay::second");
    assert_eq!(page.text(".lock button"), "boleto:42");
    assert!(is_in_view(&mut page, ".outcome"));

    page.click(&format!("{ROW} button"));
    page.until_text(".lock button", "account:0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_lock_with_waiters_leads_those_that_are_only_old_but_follows_a_fault() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let take = async |key| {
        let request = locks.lock(key).lease(Duration::from_hours(1));
        request.acquire().await.unwrap()
    };
    let guards = join_all(["a:1", "boleto:42", "c:1"].map(take)).await;
    let _waiter = wait(&locks, "pay::waits").await;
    make_older(&server, "a:1", &guards[0]);
    let raw = server.raw();
    raw.run::<()>(&["EXPIRE", &wire::record("c:1"), "600"]);
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#locks", "held for a long time");
    page.until_text("#locks", "not renewed");
    assert_eq!(
        list_texts(&mut page, ".lock button"),
        json!(["c:1", "boleto:42", "a:1"])
    );
}
