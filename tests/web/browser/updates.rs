//! What an update does to the page: its cost in layouts, the order, and what the reader was doing.

use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::{LockGuard, LockManager};
use serde_json::json;
use tests::{RedisServer, wire};

use super::chromium::Chromium;
use super::rows::{filter, list_texts};
use super::{connect, open_lockctl};

const HOUR: Duration = Duration::from_secs(3_600);

fn key(id: usize) -> String {
    format!("order:{id}")
}

fn row(id: usize) -> String {
    format!("[data-key='order:{id}']")
}

async fn hold_orders(locks: &LockManager, count: usize) -> Vec<LockGuard> {
    let take = async |id| {
        locks
            .lock(lockruntime::raw(key(id)))
            .lease(HOUR)
            .acquire()
            .await
            .unwrap()
    };
    join_all((0..count).map(take)).await
}

/// Makes exactly these locks overdue, all at once, and checks that the page lists them first. An
/// open row stays at the place of its id.
fn expect_first(page: &mut Chromium, server: &RedisServer, count: usize, overdue: &[usize]) {
    let script = "for i = 1, #ARGV, 2 do redis.call('EXPIRE', ARGV[i], ARGV[i + 1]) end return 0";
    let mut command = ["EVAL", script, "0"].map(str::to_owned).to_vec();
    for id in 0..count {
        let seconds = if overdue.contains(&id) { "600" } else { "3600" };
        command.extend([wire::record(&key(id)), seconds.to_owned()]);
    }
    let command: Vec<_> = command.iter().map(String::as_str).collect();
    server.raw().run::<u32>(&command);
    let mut sorted: Vec<_> = overdue.iter().copied().map(key).collect();
    sorted.sort();
    page.until(&format!(
        "[...document.querySelectorAll('.lock:has(.bad)')].map(it => it.dataset.key).sort().join() === {:?}",
        sorted.join(",")
    ));
    let healthy = (0..count).filter(|id| !overdue.contains(id));
    let mut order: Vec<_> = overdue.iter().copied().chain(healthy).map(key).collect();
    let open = list_texts(page, ".open .lock button");
    let is_open = |key: &String| open.as_array().unwrap().contains(&json!(key));
    order.retain(|key| !is_open(key));
    for id in (0..count).filter(|id| is_open(&key(*id))) {
        order.insert(id, key(id));
    }
    assert_eq!(list_texts(page, ".lock button"), json!(order));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn rows_that_pass_hundreds_of_others_take_a_few_layouts() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let _guards = hold_orders(&locks, 500).await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    // A new lock can't be overdue yet, and the wait for that must not be counted.
    expect_first(&mut page, &server, 500, &[0]);
    let every_other: Vec<_> = (0..500).step_by(2).collect();
    let select_key = format!(
        "getSelection().selectAllChildren(document.querySelector({:?}))",
        row(499) + " button"
    );
    for (select, overdue) in [
        ("", &[499][..]),
        ("", &every_other),
        (&select_key, &[499]),
        ("getSelection().selectAllChildren(document.body)", &[498]),
    ] {
        page.evaluate(select);
        let before = page.count_layouts();
        expect_first(&mut page, &server, 500, overdue);
        // The ages take a layout each too, while the test waits for the update.
        let layouts = page.count_layouts() - before;
        assert!(layouts < 50, "{layouts} layouts after {select:?}");
        if select == select_key {
            assert_eq!(page.evaluate("getSelection().toString()"), key(499));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn open_rows_keep_their_places_the_focus_the_selection_and_the_scrolling_while_others_pass() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let guards = hold_orders(&locks, 8).await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    for id in [1, 3, 6] {
        page.click(&format!("{} button", row(id)));
        // The details push the next row down when they arrive.
        page.until_text(&format!("{} + .detail", row(id)), "Force release");
    }
    page.evaluate(&format!(
        "var [scrolled, selected, focused] = [{:?}, {:?}, {:?}].map(it => document.querySelector(it));
         var box = scrolled.parentNode.querySelector('.scrolls');
         box.style.maxHeight = '20px';
         box.scrollTop = 15;
         focused.querySelector('button').focus();
         getSelection().selectAllChildren(selected.parentNode.querySelector('.holders td.faint'))",
        row(1),
        row(3),
        row(6)
    ));
    let owner = guards[3].owner_token().to_string();
    for overdue in [&[6, 7][..], &[3], &[2, 6], &[]] {
        expect_first(&mut page, &server, 8, overdue);
        assert_eq!(
            page.evaluate(
                "[box.scrollTop, getSelection().toString().trim(), document.activeElement.innerText]"
            ),
            json!([15, owner, key(6)]),
            "{overdue:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn dead_holders_of_a_shared_lock_are_listed_once_they_have_gone() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let take = async |function| {
        let request = locks.lock("order:0").permits(3).name_of(function);
        request.lease(HOUR).acquire().await.unwrap()
    };
    let guards = join_all(["pay::dead", "pay::dead", "pay::alive"].map(take)).await;
    let raw = server.raw();
    let holders = format!("{}:h", wire::queue("order:0"));
    let end_leases = |millis: u128| {
        let ends = (raw.time().as_millis() + millis).to_string();
        for guard in &guards[..2] {
            raw.run::<()>(&["ZADD", &holders, &ends, &guard.owner_token().to_string()]);
        }
    };
    end_leases(600_000);
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text(&row(0), "2 of 3 not renewed");
    assert_eq!(page.evaluate("$('overduecard').hidden"), true);
    end_leases(0);
    page.until_text("#overduecount", "2");
    assert_eq!(
        list_texts(&mut page, "#overdue .key"),
        json!(["order:0", "order:0"])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn open_rows_keep_their_places_among_those_that_the_filter_shows() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let _guards = hold_orders(&locks, 60).await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "60 held");
    filter(&mut page, "order:5?");
    for id in [50, 51] {
        page.click(&format!("{} button", row(id)));
        page.until_text(&format!("{} + .detail", row(id)), "on time");
    }
    let before = list_texts(&mut page, ".lock button");
    // The closed ones now belong above the fifty rows that the filter hides.
    for id in 50..60 {
        let record = wire::record(&key(id));
        server.raw().run::<()>(&["EXPIRE", &record, "600"]);
    }
    page.until_text("#faults", "10 not renewed");
    assert_eq!(list_texts(&mut page, ".lock button"), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_header_counts_a_fault_that_an_open_row_keeps_at_the_end() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let _guards = hold_orders(&locks, 3).await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.click(&format!("{} button", row(2)));
    assert_eq!(page.text("#faults"), "");
    let raw = server.raw();
    raw.run::<()>(&["EXPIRE", &wire::record(&key(2)), "600"]);
    raw.run::<()>(&["SET", &wire::record("foreign"), "text"]);
    page.until_text("header", "1 not renewed, 1 broken");
}
