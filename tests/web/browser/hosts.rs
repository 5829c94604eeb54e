//! The whole page on each backend, served by `lockctl` and nested in an application.

use std::time::Duration;

use lockruntime::web::Dashboard;
use lockruntime::{LockManager, OnInterrupted};
use serde_json::json;
use tests::postgres::{self, PostgresServer};
use tests::{RedisServer, timing};

use super::chromium::Chromium;
use super::rows::list_texts;
use super::{ROW, connect, hold, list_holders, open_lockctl, wait};
use crate::dashboard::serve;

const MARKUP: &str = "<img src=x>";

/// Leaves the mark of an interrupted attempt on `key`, and returns when the lock is free.
pub(super) async fn interrupt(locks: &LockManager, key: &str) {
    let (started, has_started) = tokio::sync::oneshot::channel();
    let request = locks
        .lock(lockruntime::raw(key))
        .once(Duration::from_hours(1));
    let attempt = request.on_interrupted(OnInterrupted::Run).run(async || {
        started.send(()).unwrap();
        std::future::pending::<Result<u64, ()>>().await
    });
    tokio::select! {
        _ = attempt => panic!("{key} didn't run"),
        _ = has_started => {}
    }
    locks
        .lock(lockruntime::raw(key))
        .run(async || {})
        .await
        .unwrap();
}

/// Opens `path` of an application that has the dashboard at `/admin/locks`.
async fn open_nested(locks: &LockManager, path: &str) -> Chromium {
    let dashboard = Dashboard::new(locks.clone()).allow_release().into_router();
    let admin = axum::Router::new().nest("/locks", dashboard);
    let address = serve(axum::Router::new().nest("/admin", admin)).await;
    Chromium::open(&format!("http://{address}{path}"))
}

/// Uses each request of the page: the list, the details, a release and the marks.
async fn operate(page: &mut Chromium, locks: &LockManager) {
    interrupt(locks, MARKUP).await;
    let _first = hold(locks, MARKUP).await;
    let second = wait(locks, "pay::second").await;
    page.until_text("#state", "1 held, 1 waiting");
    page.click(&format!("{ROW} button"));
    page.until_text(".holders", MARKUP);
    page.until_text(".queue", "pay::second");
    page.click(".act");
    assert!(page.question().contains(MARKUP));
    page.confirm();
    page.until_text(".outcome", &format!("Released from {MARKUP}"));
    let _second = timing::soon("the waiter gets the lock", second).await;
    assert_eq!(list_holders(locks).await, ["pay::second"]);
    page.until_text(ROW, "pay::second");

    page.click("#read");
    page.until_text("#markstate", "1 interrupted");
    assert!(page.text("#markrows").contains(MARKUP));
    assert_eq!(page.evaluate("document.images.length"), 0);

    let take = async |id: &str| {
        let key = lockruntime::key!("id:<id>");
        locks.lock(&key).acquire().await.unwrap()
    };
    let _guards = [take("a:b").await, take("a%3Ab").await];
    let row = "[data-key='id:a%3Ab']";
    page.until_text("#state", "3 held, 0 waiting");
    page.click(&format!("{row} button"));
    page.click(&format!("{row} + .detail .act"));
    assert!(page.question().contains("Take id:a%3Ab from"));
    page.confirm();
    page.until_text(&format!("{row} + .detail .outcome"), "Released from");
    page.until_text("#state", "2 held");
    assert_eq!(
        list_texts(page, ".lock:has(.good) button"),
        json!(["boleto:42", "id:a%253Ab"])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn lockctls_page_lists_releases_and_reads_marks_on_postgres() {
    let server = PostgresServer::start(&[]);
    let url = postgres::url(&server.address(), postgres::DATABASE);
    let locks = connect(&url).await;
    let (_lockctl, mut page) = open_lockctl(&url);
    operate(&mut page, &locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_nested_page_lists_releases_and_reads_marks_on_postgres() {
    let server = PostgresServer::start(&[]);
    let locks = connect(&postgres::url(&server.address(), postgres::DATABASE)).await;
    let mut page = open_nested(&locks, "/admin/locks").await;
    operate(&mut page, &locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_nested_page_lists_releases_and_reads_marks_on_redis() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let mut page = open_nested(&locks, "/admin/locks?from=menu#top").await;
    operate(&mut page, &locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_holder_that_stops_renewing_on_postgres_is_listed_once_it_has_gone() {
    let server = PostgresServer::start(&[]);
    let locks = connect(&postgres::url(&server.address(), postgres::DATABASE)).await;
    let request = locks.lock("boleto:42").lease(Duration::from_hours(1));
    let _guard = request.acquire().await.unwrap();
    let mut sql = server.sql(postgres::DATABASE);
    sql.run("UPDATE lockruntime.holders SET until = lockruntime.clock() + 600000000");
    let mut page = open_nested(&locks, "/admin/locks").await;
    page.until_text(ROW, "not renewed");
    sql.run("UPDATE lockruntime.holders SET until = 0");
    page.until_text("#gone", "1 gone");
    assert_eq!(list_texts(&mut page, "#overdue .key"), json!(["boleto:42"]));
}
