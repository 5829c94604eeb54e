//! What an empty list says about its limits, and what the page reads for lists that aren't in view.

use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::middleware::{self, Next};
use futures_util::future::join_all;
use lockruntime::LockManager;
use lockruntime::web::Dashboard;
use tests::postgres::{self, PostgresServer};
use tests::{RedisServer, timing};
use tokio::sync::Semaphore;
use tower_service::Service;

use super::chromium::Chromium;
use super::hosts::interrupt;
use super::rows::filter;
use super::{ROW, connect, hold, open_lockctl};
use crate::dashboard::serve;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_page_without_gone_holders_says_since_when_it_has_watched() {
    let (_lockctl, mut page) = open_lockctl("memory://");
    page.until_text("#gone", "0 gone");
    let watched = page.text("#watched");
    let is_since_opening = page.evaluate(
        "Date.parse($('watched').innerText.match(/since (\\S+Z)/)[1]) > performance.timeOrigin - 2000",
    );
    assert_eq!(is_since_opening, true, "{watched}");
    page.reload();
    page.until_text("#watched", &watched);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn lockctls_page_with_a_wrong_env_names_the_system_that_has_locks_or_marks() {
    let redis = RedisServer::start();
    let postgres = PostgresServer::start(&[]);
    for server in [
        format!("redis://{}?", redis.address()),
        postgres::driver_url(&postgres.address(), postgres::DATABASE) + "&",
    ] {
        let locks = connect(&format!("{server}app=shop&env=prod")).await;
        interrupt(&locks, "payout:7").await;
        let _guard = hold(&locks, "pay::first").await;
        let url = format!("{server}app=shop&env=production");
        let (_lockctl, mut page) = open_lockctl(&url);
        page.until_text("#elsewhere", "--app shop --env prod");
        page.click("#read");
        page.until_text("#markselsewhere", "--app shop --env prod");

        let own = connect(&url).await;
        let _own = hold(&own, "pay::first").await;
        page.until_text("#state", "1 held");
        assert_eq!(page.text("#elsewhere"), "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn open_rows_are_not_polled_while_the_filter_hides_them() {
    let locks = LockManager::memory();
    let keys = ["a", "b", "c"];
    let _guards = join_all(keys.map(async |key| locks.lock(key).acquire().await.unwrap())).await;
    let queries = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&queries);
    let log = middleware::from_fn(move |request: Request, next: Next| {
        let query = request.uri().query().map(str::to_owned);
        seen.lock().unwrap().extend(query);
        next.run(request)
    });
    let address = serve(Dashboard::new(locks.clone()).into_router().layer(log)).await;
    let mut page = Chromium::open(&format!("http://{address}/"));
    for key in keys {
        page.click(&format!("[data-key={key}] button"));
        page.until_text(&format!("[data-key={key}] + .detail"), "on time");
    }
    let read_next = async |count| {
        queries.lock().unwrap().clear();
        let is_read = || queries.lock().unwrap().len() >= count;
        timing::until("details are read", timing::timeout(), is_read).await;
        queries.lock().unwrap().clone()
    };
    filter(&mut page, "c");
    // A request that has started before the filter may still arrive.
    read_next(1).await;
    let read = read_next(2).await;
    assert!(read.iter().all(|query| query == "key=c"), "{read:?}");
    filter(&mut page, "a");
    read_next(1).await;
    let read = read_next(1).await;
    assert!(read.iter().all(|query| query == "key=a"), "{read:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_list_of_marks_closes_and_a_late_reply_does_not_open_it() {
    let locks = LockManager::memory();
    interrupt(&locks, "payout:7").await;
    let replies = Arc::new(Semaphore::new(1));
    let allowed = Arc::clone(&replies);
    let delay = middleware::from_fn(move |request: Request, next: Next| {
        let allowed = Arc::clone(&allowed);
        async move {
            if request.uri().path() == "/interrupted" {
                allowed.acquire().await.unwrap().forget();
            }
            next.run(request).await
        }
    });
    let address = serve(Dashboard::new(locks).into_router().layer(delay)).await;
    let mut page = Chromium::open(&format!("http://{address}/"));
    let closed = page.text("#interrupted");
    page.click("#read");
    page.until_text("#marks", "payout:7");
    page.click("#close");
    assert_eq!(page.text("#interrupted"), closed);
    assert_eq!(page.evaluate("document.activeElement.id"), "read");

    page.evaluate("var reading = readMarks()");
    page.click("#close");
    replies.add_permits(1);
    page.evaluate("reading");
    assert_eq!(page.text("#interrupted"), closed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn what_was_read_from_other_settings_is_cleared() {
    let server = RedisServer::start();
    let url = |rest| format!("redis://{}{rest}", server.address());
    let first = url("?app=shop&env=staging");
    for (second, name) in [
        (url("?app=shop&env=prod"), "env prod"),
        (url("/1?app=shop&env=staging"), "database 1"),
    ] {
        restart_with_other_settings(&first, &second, name).await;
    }
}

/// `name` is what the header shows for the second URL.
async fn restart_with_other_settings(first: &str, second: &str, name: &str) {
    let staging = connect(first).await;
    let production = connect(second).await;
    let _guards = [
        hold(&staging, "pay::test").await,
        hold(&production, "pay::real").await,
    ];
    // Replacing the router looks like a restart at the same address.
    let current = Arc::new(Mutex::new(Dashboard::new(staging.clone()).into_router()));
    let restart = |dashboard: Dashboard| *current.lock().unwrap() = dashboard.into_router();
    let served = Arc::clone(&current);
    let forward = move |request: Request| served.lock().unwrap().call(request);
    let address = serve(axum::Router::new().fallback(forward)).await;
    let mut page = Chromium::open(&format!("http://{address}/"));
    page.click(&format!("{ROW} button"));
    page.until_text(".holders", "pay::test");
    page.click("#read");
    page.until_text("#markstate", "0 interrupted");

    restart(Dashboard::new(staging).allow_release());
    page.until_text(".holders", "Force release");

    restart(Dashboard::new(production));
    page.until_text("#system", name);
    assert_eq!(page.text("#markstate"), "");
    assert!(!page.text("#table").contains("pay::test"));
    page.until_text(ROW, "pay::real");
}
