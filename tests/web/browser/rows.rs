//! What the page's rows say, their order, and the filter.

use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::OnInterrupted;
use serde_json::{Value, json};
use tests::{RedisServer, wire};

use super::chromium::Chromium;
use super::hosts::interrupt;
use super::{ROW, connect, hold, open_lockctl};

/// The visible text of each visible element that matches.
pub(super) fn list_texts(page: &mut Chromium, selector: &str) -> Value {
    page.evaluate(&format!(
        "[...document.querySelectorAll({selector:?})].filter(it => it.offsetParent).map(it => it.innerText)"
    ))
}

pub(super) fn filter(page: &mut Chromium, text: &str) {
    page.click("#filter");
    page.evaluate("$('filter').select()");
    page.type_text(text);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_second_holder_does_not_hide_a_stuck_one() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let take = || locks.lock("boleto:42").permits(2).acquire();
    let first = take().await.unwrap();
    let _second = take().await.unwrap();
    // A holder's token is the time of its grant, in microseconds.
    let raw = server.raw();
    let records = format!("{}:r", wire::queue("boleto:42"));
    let owner = first.owner_token().to_string();
    let record: String = raw.run(&["HGET", &records, &owner]);
    let token = first.fencing_token().get();
    let older = record.replace(&token.to_string(), &(token - 360_000_000).to_string());
    raw.run::<()>(&["HSET", &records, &owner, &older]);
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text(&format!("{ROW} .warning"), "held for a long time");
    assert!(page.text(ROW).contains("6 min"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn locks_that_were_taken_at_once_keep_their_order_and_the_scrolling() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let keys: Vec<_> = (0..400).map(|id| format!("order:{id}")).collect();
    let take = async |key: &String| locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
    let _guards = join_all(keys.iter().map(take)).await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "400 held");
    page.evaluate("scrollTo(0, 5000)");
    // On a busy machine, the banner "Not live" comes and goes, which changes `scrollY` but not the view.
    let top = "$('locks').getBoundingClientRect().top";
    page.evaluate(&format!("var before = {top}"));
    for _ in 0..2 {
        page.until_updated("#locks");
        assert_eq!(list_texts(&mut page, ".lock button"), json!(keys));
        let has_stayed = format!("scrollY > 4000 && Math.abs({top} - before) <= 1");
        assert_eq!(page.evaluate(&has_stayed), true);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn holders_that_have_gone_obey_the_filter_and_leave_the_table_in_view() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let raw = server.raw();
    let mut guards = Vec::new();
    for key in (0..25).map(|id| format!("order:{id}")) {
        let request = locks
            .lock(lockruntime::raw(&key))
            .lease(Duration::from_secs(3_600));
        guards.push(request.acquire().await.unwrap());
        raw.run::<()>(&["EXPIRE", &wire::record(&key), "600"]);
    }
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until("document.querySelectorAll('.lock .bad').length === 25");
    raw.run::<()>(&["FLUSHALL"]);
    page.until_text("#overduecount", "25");
    let is_in_view = "$('table').getBoundingClientRect().bottom < innerHeight";
    assert_eq!(page.evaluate(is_in_view), true);
    let lines = page.evaluate(
        "$('overdue').parentNode.clientHeight / parseFloat(getComputedStyle($('overdue')).lineHeight)",
    );
    assert!(lines.as_f64().unwrap() >= 8.0, "{lines}");
    filter(&mut page, "order:24");
    assert_eq!(list_texts(&mut page, "#overdue .key"), json!(["order:24"]));
    filter(&mut page, "boleto");
    assert_eq!(page.evaluate("$('overduecard').hidden"), true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_row_and_the_details_say_why_a_foreign_value_blocks_its_key() {
    let server = RedisServer::start();
    let record = wire::record("boleto:42");
    server.raw().run::<()>(&["SET", &record, "theirs"]);
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text(ROW, "calls can't get this lock");
    page.click(&format!("{ROW} button"));
    page.until_text(".detail .bad", "calls can't get this lock");
    assert!(!page.text(".detail").contains("Nobody holds"));
    server.raw().run::<()>(&["DEL", &record]);
    page.until_text(".detail", "Nobody holds");
    server.raw().run::<()>(&["RPUSH", &record, "theirs"]);
    page.until_text(".detail .bad", "calls can't get this lock");
    assert!(!page.text("#table").contains("WRONGTYPE"));
    server.raw().run::<()>(&["DEL", &record]);
    page.until_text(".detail", "Nobody holds");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_filter_takes_patterns_and_no_key_looks_like_another() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let keys = [
        "invoice:1",
        "old-invoice:1",
        "a b",
        "a  b",
        "a\u{202e}cb",
        "q?(x",
    ];
    let take = async |key| locks.lock(key).acquire().await.unwrap();
    let _guards = join_all(keys.map(take)).await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "6 held");
    for (text, shown) in [
        ("invoice:*", json!(["invoice:1"])),
        ("*INVOICE:?", json!(["invoice:1", "old-invoice:1"])),
        ("voice", json!(["invoice:1", "old-invoice:1"])),
        ("?(", json!(["q?(x"])),
        ("a.b", json!([])),
        ("a *b", json!(["a  b", "a b"])),
        ("cb", json!([r"$'a\xe2\x80\xaecb'"])),
    ] {
        filter(&mut page, text);
        assert_eq!(list_texts(&mut page, ".lock button"), shown, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_mark_has_its_values_its_start_and_the_commands_of_the_server() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    for id in ["urn:bank:55", "7"] {
        let key = lockruntime::key!("payout:<id>");
        let (started, has_started) = tokio::sync::oneshot::channel();
        let request = locks.lock(&key).once(Duration::MAX);
        let attempt = request.on_interrupted(OnInterrupted::Run).run(async || {
            started.send(()).unwrap();
            std::future::pending::<Result<u64, ()>>().await
        });
        tokio::select! {
            _ = attempt => panic!("{id} didn't run"),
            _ = has_started => {}
        }
        locks.lock(&key).run(async || {}).await.unwrap();
    }
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.click("#read");
    page.until_text("#markstate", "2 interrupted");
    assert!(page.text("#marks").contains("first write the rows"));
    filter(&mut page, "urn:bank:55");
    let mark = page.evaluate("marks.keys.find(mark => mark.key.includes('urn'))");
    let field = |name| mark.get(name).and_then(Value::as_str).unwrap();
    let resolve = "lockctl --app tests --env kit resolve payout:urn%3Abank%3A55";
    let expires = field("expiresAt");
    assert_eq!(
        list_texts(&mut page, "#markrows td"),
        json!([
            "payout | urn:bank:55\npayout:urn%3Abank%3A55",
            field("startedAt"),
            "never",
            format!("{resolve} --done JSON --expires {expires}"),
            format!("{resolve} --not-done --expires {expires}"),
        ])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn the_filter_finds_a_lock_by_its_value_also_after_a_reload_and_once_it_has_gone() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let key = "payout:urn%3Abank%3A55";
    let take = async |id| {
        let key = lockruntime::key!("payout:<id>");
        let request = locks.lock(&key).lease(Duration::from_secs(3_600));
        request.acquire().await.unwrap()
    };
    let _guards = join_all(["urn:bank:55", "7"].map(take)).await;
    let raw = server.raw();
    raw.run::<()>(&["EXPIRE", &wire::record(key), "600"]);
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "2 held");
    for text in ["payout:urn:*", "urn:bank:55"] {
        filter(&mut page, text);
        assert_eq!(list_texts(&mut page, ".lock button"), json!([key]));
    }
    page.reload();
    page.until_text("#state", "2 held");
    assert_eq!(list_texts(&mut page, ".lock button"), json!([key]));
    page.until_text("#locks", "not renewed");
    raw.run::<()>(&["DEL", &wire::record(key)]);
    page.until_text("#overdue", key);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_filter_with_many_stars_ends_beside_a_long_key() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let key = "w".repeat(150) + "😀";
    let _guard = locks.lock(lockruntime::raw(&key)).acquire().await.unwrap();
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "1 held");
    // A regular expression would try each way to divide the key among the stars.
    for (end, shown) in [
        ("*q", json!([])),
        ("?", json!([key])),
        ("😀**", json!([key])),
    ] {
        filter(&mut page, &("*w".repeat(20) + end));
        assert_eq!(list_texts(&mut page, ".lock button"), shown, "{end}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn an_open_row_keeps_its_place_when_its_dead_holder_is_replaced() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let take = async |key: &str| {
        let request = locks
            .lock(lockruntime::raw(key))
            .lease(Duration::from_hours(1));
        request.acquire().await.unwrap()
    };
    let keys: Vec<_> = (0..500).map(|id| format!("account:{id}")).collect();
    let _guards = join_all(keys.iter().map(|key| take(key))).await;
    let _dead = take("boleto:42").await;
    let raw = server.raw();
    raw.run::<()>(&["EXPIRE", &wire::record("boleto:42"), "600"]);
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text(ROW, "not renewed");
    page.click(&format!("{ROW} button"));
    page.until_text(".holders", "none for");

    // A healthy holder of this key belongs below all the others.
    raw.run::<()>(&["DEL", &wire::record("boleto:42")]);
    let others = connect(&server.url()).await;
    let _next = hold(&others, "pay::next").await;
    page.until_text(ROW, "pay::next");
    page.until_updated("#locks");
    assert_eq!(list_texts(&mut page, ".lock button")[0], "boleto:42");
    page.click(&format!("{ROW} button"));
    assert_eq!(list_texts(&mut page, ".lock button")[500], "boleto:42");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; ./tests/run --rest runs it"]
async fn a_key_with_a_quote_is_shown_as_it_is() {
    let server = RedisServer::start();
    let locks = connect(&server.url()).await;
    let key = "customer:O'Brien & Co";
    interrupt(&locks, key).await;
    let take = async |key| locks.lock(key).acquire().await.unwrap();
    let _guards = join_all([key, "x ", "$'x '", "'x '"].map(take)).await;
    let (_lockctl, mut page) = open_lockctl(&server.url());
    page.until_text("#state", "4 held");
    // A space at the end can't be seen, and no other key may look like its escaped form.
    assert_eq!(
        list_texts(&mut page, ".lock button"),
        json!(["'x '", r"$'$\'x \''", key, "$'x '"])
    );
    page.click("#read");
    page.until_text("#markstate", "1 interrupted");
    assert_eq!(
        list_texts(&mut page, "#markrows .key"),
        json!(["customer | O'Brien & Co", key])
    );
    assert!(page.text("#markrows code").contains(r"O'\''Brien"));
}
