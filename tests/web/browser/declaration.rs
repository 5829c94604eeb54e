//! What the page says about a Redis that isn't declared, or that has lost its data.

use serde_json::json;
use tests::RedisServer;

use super::hosts::interrupt;
use super::layout::{PHONE, is_in_view};
use super::rows::list_texts;
use super::{IS_LIVE, IS_OLD, connect, open_lockctl};

const LOST_KEYS: &str = "#markrows tr:has(.bad) .key.faint";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_lost_declaration_gets_a_banner_and_the_marks_from_before_stay() {
    let server = RedisServer::start_durable();
    let locks = connect(&server.url()).await;
    interrupt(&locks, "payout:7").await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.resize(PHONE);
    page.until_text("#table", "No locks are held");
    page.click("#read");
    page.until_text("#markstate", "1 interrupted");
    assert!(!page.text("body").contains("declar"));

    server.raw().run::<()>(&["FLUSHALL"]);
    page.until_text("#loss", "lost its declaration between 2");
    page.evaluate("scrollTo(0, 0)");
    assert!(is_in_view(&mut page, "#loss"));
    let banner = page.text("#loss");
    page.click("#read");
    page.until_text("#markstate", "0 interrupted on this undeclared server");
    assert_eq!(list_texts(&mut page, LOST_KEYS), json!(["payout:7"]));
    assert!(page.text("#lostmarks").contains("last copy"));

    // The server remembers the loss for other pages.
    let seen =
        page.evaluate("fetch('locks').then(it => it.json()).then(it => it.list.declaration)");
    let times = ["declaredAt", "missingSince"].map(|name| seen[name].as_str().unwrap());
    assert!(banner.contains(&times.join(" and ")), "{banner}");

    server.raw().declare();
    page.until("$('loss').hidden");
    page.click("#read");
    page.until_text("#markstate", "0 interrupted, read");
    assert_eq!(list_texts(&mut page, LOST_KEYS), json!(["payout:7"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_marks_outlast_a_failed_read_and_one_that_comes_before_the_banner() {
    let mut server = RedisServer::start_durable();
    let locks = connect(&server.url()).await;
    interrupt(&locks, "payout:7").await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#table", "No locks are held");
    page.click("#read");
    page.until_text("#markstate", "1 interrupted");
    // From now on, the page gets no list of locks, so only the marks can tell it of the loss.
    page.evaluate(
        "var realFetch = fetch;
         fetch = (url, options) => url.endsWith('locks') ? new Promise(() => {}) : realFetch(url, options)",
    );

    server.kill();
    page.click("#read");
    page.until_text("#markstate", "failed to read the list");
    assert!(page.text("#markrows").contains("payout:7"));
    server.restart();
    server.raw().run::<()>(&["FLUSHALL"]);
    page.until("(readMarks(), marks.undeclared)");
    assert_eq!(list_texts(&mut page, LOST_KEYS), json!(["payout:7"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_new_server_only_gets_a_line_that_opens_and_is_dimmed_in_an_outage() {
    let mut server = RedisServer::start_durable();
    server.raw().run::<()>(&["FLUSHALL"]);
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.resize(PHONE);
    page.until_text("#interrupted", "isn't declared");
    assert_eq!(page.evaluate("$('loss').hidden"), true);
    assert_eq!(page.evaluate("$('undeclared').offsetHeight < 30"), true);
    page.click("#undeclared summary");
    page.until_text("#note code", "lockctl init --help");
    assert!(!page.text("#note").contains('`'));

    // The page's server keeps its last list, so a new page gets that note during the outage.
    server.kill();
    page.until(IS_OLD);
    page.reload();
    page.until_text("#undeclared.old", "isn't declared");
    server.restart();
    server.raw().declare();
    page.until(IS_LIVE);
    page.until("$('undeclared').hidden");
}
