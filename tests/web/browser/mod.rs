//! The dashboard in real Chromium, which `./tests/run --rest` provides.

mod chromium;
mod declaration;
mod hosts;
mod jobs;
mod layout;
mod lists;
mod rows;
mod updates;

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse};
use lockruntime::web::Dashboard;
use lockruntime::{LockGuard, LockManager};
use tests::postgres::{self, PostgresServer};
use tests::{Child, RedisServer, calls, timing, wire};
use tokio::task::{JoinHandle, JoinSet};

use crate::dashboard::serve;
use chromium::Chromium;

const ROW: &str = "[data-key='boleto:42']";
const IS_OLD: &str = "document.querySelector('#table.old')";
const IS_LIVE: &str = "!document.querySelector('#table.old')";

/// Starts `lockctl serve`, and opens its page.
fn open_lockctl(url: &str) -> (Child, Chromium) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lockctl_with_page"));
    command.stdout(Stdio::piped()).env("LOCK_URL", url);
    command.args(["serve", "--listen", "127.0.0.1:0", "--allow-release"]);
    let mut lockctl = Child::start(command).unwrap();
    let mut lines = BufReader::new(lockctl.pipes().stdout.take().unwrap()).lines();
    let line = lines.next().unwrap().unwrap();
    let page = Chromium::open(line.split_once(' ').unwrap().0);
    (lockctl, page)
}

/// A manager whose locks and waiters outlast a stall.
async fn connect(url: &str) -> LockManager {
    let locks = calls::patient(tests::server::manager_builder(url))
        .build()
        .unwrap();
    calls::connect(&locks).await;
    locks
}

async fn hold(locks: &LockManager, function: &'static str) -> LockGuard {
    let request = locks.lock("boleto:42").name_of(function);
    request.acquire().await.unwrap()
}

async fn wait(locks: &LockManager, function: &'static str) -> JoinHandle<LockGuard> {
    let waiting = locks.clone();
    let waiter = tokio::spawn(async move { hold(&waiting, function).await });
    let is_queued = async || {
        !locks
            .snapshot("boleto:42")
            .await
            .unwrap()
            .waiting
            .is_empty()
    };
    timing::until_async("it waits", is_queued).await;
    waiter
}

async fn list_holders(locks: &LockManager) -> Vec<String> {
    let snapshot = locks.snapshot("boleto:42").await.unwrap();
    let holders = snapshot.held.into_iter().chain(snapshot.other_holders);
    let mut names: Vec<_> = holders
        .map(|it| it.holder.unwrap().name_of.into())
        .collect();
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_stall_of_redis_is_shown_while_it_lasts_and_no_longer() {
    let mut server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let first = hold(&locks, "pay::first").await;
    let second = wait(&locks, "pay::second").await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text(ROW, "pay::first");

    server.pause();
    page.until(IS_OLD);
    page.until("/These locks were read ([4-9]|\\d\\d) s ago/.test(document.body.innerText)");
    server.resume();
    first.release().await.unwrap();
    let _second = second.await.unwrap();
    page.until_text(ROW, "pay::second");
    page.until(IS_LIVE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn repeated_stalls_and_clicks_during_them_leave_no_long_pause() {
    let mut server = RedisServer::start();
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#table", "No locks are held");
    for clicks in [0, 0, 2] {
        server.pause();
        page.until(IS_OLD);
        for _ in 0..clicks {
            page.click("#read");
            page.until_text("#markstate", "failed");
        }
        server.resume();
        page.until(IS_LIVE);
        assert_eq!(page.evaluate("about.pauseMs <= 5000"), true);
    }
    page.click("#read");
    page.until_text("#markstate", "0 interrupted");
    assert!(page.text("#markstate").contains("still has its lease"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_stall_of_the_pages_server_dims_the_locks_of_postgres() {
    let server = PostgresServer::start(&[]);
    let url = postgres::url(&server.address(), postgres::DATABASE);
    let locks = connect(&url).await;
    let guard = hold(&locks, "pay::first").await;
    let (mut lockctl, mut page) = open_lockctl(&url);
    page.until_text(ROW, "pay::first");
    page.until(IS_LIVE);

    lockctl.stop();
    guard.release().await.unwrap();
    page.until(IS_OLD);
    page.until_text("#problem", "no reply from the page's server");
    lockctl.resume();
    page.until_text("#table", "No locks are held");
    page.until(IS_LIVE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_nested_page_recovers_from_a_proxys_502() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let is_failing = Arc::new(AtomicBool::new(true));
    let fails = Arc::clone(&is_failing);
    let proxy = middleware::from_fn(move |request: Request, next: Next| {
        let fails = fails.load(Ordering::Relaxed) && request.uri().path() != "/admin/locks";
        async move {
            if fails {
                return (StatusCode::BAD_GATEWAY, Html("<h1>Bad Gateway</h1>")).into_response();
            }
            next.run(request).await
        }
    });
    let dashboard = Dashboard::new(server.manager()).into_router();
    let router = axum::Router::new().nest("/admin/locks", dashboard);
    let address = serve(router.layer(proxy)).await;
    let mut page = Chromium::open(&format!("http://{address}/admin/locks"));
    page.until("/502|no connection/.test(document.body.innerText)");
    for function in ["pay::first", "pay::second"] {
        let guard = hold(&locks, function).await;
        is_failing.store(false, Ordering::Relaxed);
        page.until_text(ROW, function);
        page.until(IS_LIVE);
        is_failing.store(true, Ordering::Relaxed);
        page.until_text("#problem", "status 502");
        page.until(IS_OLD);
        guard.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_keyboard_releases_the_holder_that_had_the_focus_before_an_update() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let mut guards = Vec::new();
    for function in ["pay::a", "pay::b", "pay::c"] {
        let request = locks.lock("boleto:42").permits(3).name_of(function);
        guards.push(
            request
                .lease(Duration::from_secs(3_600))
                .acquire()
                .await
                .unwrap(),
        );
    }
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.click(&format!("{ROW} button"));
    page.until("document.querySelectorAll('.act').length === 3");
    page.evaluate("document.querySelectorAll('.act')[1].focus()");

    // A renewal moves the second holder to the end of the backend's order.
    let raw = server.raw();
    let ends = (raw.time().as_millis() + 3_600_000).to_string();
    let holders = format!("{}:h", wire::queue("boleto:42"));
    let owner = guards[1].owner_token().to_string();
    assert_eq!(
        raw.run::<u32>(&["ZADD", &holders, "XX", "CH", &ends, &owner]),
        1
    );
    page.until_updated(ROW);
    page.press_enter();
    let question = page.question();
    page.confirm();
    timing::until_async("one is released", async || {
        list_holders(&locks).await.len() == 2
    })
    .await;
    assert_eq!(list_holders(&locks).await, ["pay::a", "pay::c"]);
    for part in ["pay::b in ", &format!("({}) on ", std::process::id())] {
        assert!(question.contains(part), "{question}");
    }

    // Its button has gone, and no other one has inherited the focus.
    page.until_text(".outcome", "Released from pay::b");
    page.until("document.querySelectorAll('.act').length === 2");
    assert_eq!(page.evaluate("document.activeElement.tagName"), "TD");

    let ends = (raw.time().as_millis() + 600_000).to_string();
    let owner = guards[2].owner_token().to_string();
    raw.run::<()>(&["ZADD", &holders, &ends, &owner]);
    page.until_text(ROW, "1 of 2 not renewed");
    page.until_text(".holders tbody tr:last-child", "none for 50 min");
    assert!(page.text(".holders tbody tr").contains("on time"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_release_spares_the_next_holder_and_its_outcome_stays_beside_the_row() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let first = hold(&locks, "pay::first").await;
    let second = wait(&locks, "pay::second").await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.click(&format!("{ROW} button"));
    page.click(".act");
    assert!(page.question().contains("from pay::first"));
    first.release().await.unwrap();
    let second = second.await.unwrap();
    page.confirm();
    page.until_text(".outcome", "Not released from pay::first");
    assert_eq!(list_holders(&locks).await, ["pay::second"]);

    second.release().await.unwrap();
    page.until_text(ROW, "free");
    assert!(page.text(".detail").contains("it no longer holds the lock"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_locks_are_unknown_until_the_backend_has_answered() {
    let mut server = RedisServer::start();
    server.kill();
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#problem", "can't be reached");
    assert!(page.text("#table").contains("Unknown"));
    assert!(page.text("#holds").ends_with('?'));
    server.restart();
    page.until_text("#table", "No locks are held");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_crowded_page_hides_nothing_and_keeps_the_selection_and_the_scrolling() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let mut guards = vec![hold(&locks, "pay::first").await];
    for key in (0..100)
        .map(|id| format!("order:{id}"))
        .chain(["x".repeat(500)])
    {
        guards.push(locks.lock(lockruntime::raw(&key)).acquire().await.unwrap());
    }
    let mut waiters = JoinSet::new();
    for _ in 0..150 {
        let locks = locks.clone();
        waiters.spawn(async move { hold(&locks, "pay::waits").await });
    }
    let raw = server.raw();
    let ends = (raw.time().as_millis() + 3_600_000).to_string();
    raw.run::<()>(&[
        "ZADD",
        &format!("{}:m", wire::queue("it's")),
        &ends,
        "ticket!",
    ]);
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "102 held, 150 waiting");
    assert_eq!(
        page.evaluate("$('read').getBoundingClientRect().bottom < innerHeight"),
        true
    );
    assert_eq!(
        page.evaluate("$('table').scrollWidth <= $('table').clientWidth"),
        true
    );
    page.click("#read");
    page.until_text(
        "#marks",
        r"--app tests --env kit resolve 'it'\''s' --not-done --expires 2",
    );

    page.click(&format!("{ROW} button"));
    page.until("document.querySelectorAll('.queue tbody tr').length === 150");
    page.evaluate(
        "getSelection().selectAllChildren(document.querySelector('.holders td.faint'));
         document.querySelector('.queue').parentNode.scrollTop = 700",
    );
    // This row overtakes all but the open one.
    raw.run::<()>(&["SET", &wire::record("broken"), "text"]);
    page.until_text("#locks > tbody:nth-of-type(2)", "broken");
    page.until_updated(".queue");
    let owner = guards[0].owner_token().to_string();
    assert_eq!(page.evaluate("getSelection().toString().trim()"), owner);
    assert_eq!(
        page.evaluate("document.querySelector('.queue').parentNode.scrollTop"),
        700
    );

    page.click("#filter");
    page.type_text("boleto:42 ");
    page.until("document.querySelectorAll('#locks > tbody:not([hidden])').length === 1");
}
