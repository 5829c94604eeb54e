//! `release`: only the owner's, and the next waiter enters.

use lockruntime::LockError;
use lockruntime::cli::{NOT_HELD, SUCCESS, USAGE_ERROR};
use tests::lockctl::lockctl;
use tests::lookups::Lookups;
use tests::masters::Masters;
use tests::{RedisServer, tidy, timing, wire};

use super::{on_redis_and_postgres, waiter};

#[tokio::test]
async fn a_wrong_owner_changes_nothing() {
    let server = RedisServer::start();
    let locks = server.manager();
    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let stranger = "0".repeat(32);
    let output = lockctl(
        &server.url(),
        &["release", "boleto:42", "--owner", &stranger],
    );
    assert_eq!(output.code, NOT_HELD);
    assert!(
        output.complaints.contains("this owner no longer holds"),
        "{output:?}"
    );
    assert!(guard.is_held());
    guard.release().await.unwrap();
    let output = lockctl(&server.url(), &["release", "boleto:42", "--owner", "me"]);
    assert_eq!(output.code, USAGE_ERROR);
    assert!(
        output.complaints.contains("32 hexadecimal digits"),
        "{output:?}"
    );
}

#[tokio::test]
async fn the_holder_is_lost_and_the_next_enters() {
    let server = RedisServer::start();
    let masters = Masters::start(3);
    for (url, locks) in [
        (server.url(), server.manager()),
        (masters.url(), masters.manager()),
    ] {
        let guard = locks.lock("boleto:42").acquire().await.unwrap();
        let next = waiter(&locks, "boleto:42").await;
        let owner = guard.owner_token().to_string();
        let output = lockctl(&url, &["release", "boleto:42", "--owner", &owner]);
        assert_eq!(output.code, SUCCESS, "{output:?}");
        let next = timing::soon("the next enters", next).await.unwrap();
        assert!(next.fencing_token() > guard.fencing_token());
        timing::soon("the holder is notified", guard.lost()).await;
        assert!(matches!(guard.release().await, Err(LockError::Lost { .. })));
        next.release().await.unwrap();
    }
}

/// Only the named holder of a shared lock loses it. The owner token that stands for all holders is refused.
#[tokio::test]
async fn one_of_several_holders_is_taken_out() {
    let server = RedisServer::start();
    let (locks, url) = (server.manager(), server.url());
    let read = || locks.lock("report:7").read().acquire();
    let (first, second) = (read().await.unwrap(), read().await.unwrap());
    let shown = lockctl(&url, &["show", "report:7"]);
    for guard in [&first, &second] {
        let owner = guard.owner_token().to_string();
        assert!(shown.out.contains(&owner), "{shown:?}");
    }
    // the list has one entry for all holders, without an owner token or a renewal state
    let listed = lockctl(&url, &["ls"]);
    assert!(
        listed.out.contains("several holders (access = \"read\""),
        "{listed:?}"
    );
    assert!(!listed.out.contains(&"0".repeat(32)), "{listed:?}");
    let listed = lockctl(&url, &["ls", "--json"]).json();
    let held = &listed["locks"][0]["held"];
    assert_eq!(held["sharing"], "access = \"read\"");
    assert!(
        held["owner"].is_null() && held["renewed"].is_null(),
        "{held}"
    );
    let release = |owner: &str| lockctl(&url, &["release", "report:7", "--owner", owner]);
    assert_eq!(release(&"0".repeat(32)).code, NOT_HELD);
    let output = release(&second.owner_token().to_string());
    assert_eq!(output.code, SUCCESS, "{output:?}");
    timing::soon("the holder is notified", second.lost()).await;
    assert!(first.is_held());
    first.release().await.unwrap();
}

/// A record of a newer version is marked as newer, and can still be released.
#[tokio::test]
async fn a_lock_of_a_newer_version_is_shown_and_released() {
    let server = RedisServer::start();
    let (raw, url) = (server.raw(), server.url());
    let owner = "5f0c3f9a2c7e4f0fa0d1b1c6f3a2d4e5";
    for words in [
        "\"access\":\"intent\"",
        "\"access\":{\"kind\":\"read\"}",
        "\"permits\":\"all\"",
        "\"permits\":99999999999",
        "\"processId\":\"a-b-c\",\"tempoExpiracao\":\"30s\",\"version\":2",
        "\"hostName\":null,\"version\":\"2.1\",\"access\":\"upgrade\"",
    ] {
        let record = format!("{{\"owner\":\"{owner}\",\"fencingToken\":1796000000000000,{words}}}");
        raw.run::<()>(&["SET", &wire::record("boleto:42"), &record, "PX", "60000"]);
        let shown = lockctl(&url, &["show", "boleto:42"]);
        assert_eq!(shown.code, SUCCESS, "{shown:?}");
        assert!(
            shown.out.contains(owner) && shown.out.contains("newer version"),
            "{shown:?}"
        );
        let listed = lockctl(&url, &["ls"]);
        assert!(
            listed.out.contains("boleto:42") && !listed.out.contains("broken"),
            "{listed:?}"
        );
        let released = lockctl(&url, &["release", "boleto:42", "--owner", owner]);
        assert_eq!(released.code, SUCCESS, "{released:?}");
        assert!(!raw.has(&wire::record("boleto:42")));
    }
}

/// A stored result is shown, and deleted on request. Then the function runs again.
#[tokio::test]
async fn a_stored_result_is_forgotten() {
    let server = RedisServer::start();
    let (locks, url, day) = (server.manager(), server.url(), timing::lease() * 1_000);
    let pay = || {
        locks
            .lock("boleto:42")
            .once(day)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(async || Ok::<_, String>(1))
    };
    assert!(!pay().await.unwrap().unwrap().replayed);
    let shown = lockctl(&url, &["show", "boleto:42"]);
    assert!(shown.out.contains("has succeeded"), "{shown:?}");
    // Whoever pasted that command would let the next retry pay again.
    assert!(!format!("{shown:?}").contains("forget"), "{shown:?}");
    let shown = lockctl(&url, &["--json", "show", "boleto:42"]);
    let shown: serde_json::Value = serde_json::from_str(&shown.out).unwrap();
    assert!(shown["resultKeptMs"].as_u64().unwrap() > 0, "{shown}");
    assert!(pay().await.unwrap().unwrap().replayed);
    for (code, words) in [
        (SUCCESS, "will run the function"),
        (NOT_HELD, "no stored result"),
    ] {
        let forgotten = lockctl(&url, &["forget", "boleto:42"]);
        assert_eq!(forgotten.code, code, "{forgotten:?}");
        assert!(format!("{forgotten:?}").contains(words), "{forgotten:?}");
    }
    assert!(!pay().await.unwrap().unwrap().replayed);
}

#[tokio::test]
async fn the_mark_of_an_interrupted_attempt_is_shown() {
    let server = RedisServer::start();
    let (locks, url) = (server.manager(), server.url());
    let request = locks
        .lock("boleto:42")
        .max_hold(timing::millis(300))
        .once(timing::timeout())
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let stopped = request.run(std::future::pending::<Result<(), ()>>);
    stopped.await.unwrap_err();
    locks.shutdown(timing::timeout()).await;
    let shown = lockctl(&url, &["show", "boleto:42"]);
    assert!(
        shown.out.contains("was interrupted") && shown.out.contains("resolve boleto:42"),
        "{shown:?}"
    );
    let shown = lockctl(&url, &["--json", "show", "boleto:42"]);
    let shown: serde_json::Value = serde_json::from_str(&shown.out).unwrap();
    assert!(shown["interruptedMarkMs"].as_u64().unwrap() > 0, "{shown}");
}

/// A key means what it does in logs, even if the same text without escapes has a result too.
#[tokio::test]
async fn a_result_is_forgotten_by_its_escaped_key() {
    let server = RedisServer::start();
    let locks = server.manager();
    for key in ["discount:5%", "discount:5%25"] {
        let call = locks
            .lock(key)
            .once(timing::timeout())
            .on_interrupted(lockruntime::OnInterrupted::Run);
        call.run(async || Ok::<_, ()>(1)).await.unwrap().unwrap();
    }
    for code in [SUCCESS, NOT_HELD] {
        assert_eq!(
            lockctl(&server.url(), &["forget", "discount:5%25"]).code,
            code
        );
    }
    assert!(locks.result_ttl("discount:5%").await.unwrap().is_none());
    assert!(locks.result_ttl("discount:5%25").await.unwrap().is_some());
}

/// An eviction with the tokens of an earlier holder does nothing. With the right tokens the next waiter gets the lock, and the holder's
/// function is stopped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_releases_the_holder_that_was_shown_and_no_later_one() {
    let server = RedisServer::start();
    let (first, second) = (server.manager(), server.manager());
    let key = "boleto:as-shown";
    let seen = first.lock(key).acquire().await.unwrap();
    let owner = seen.owner_token().to_string();
    seen.release().await.unwrap();

    let body = timing::timeout();
    let holder = {
        let locks = second.clone();
        tokio::spawn(async move { locks.lock(key).run(|| timing::pass(body)).await })
    };
    let held = timing::soon("the second holds it", async {
        loop {
            if let Some(held) = first.snapshot(key).await.unwrap().held {
                break held;
            }
        }
    })
    .await;
    let output = lockctl(&server.url(), &["release", key, "--owner", &owner]);
    assert_eq!(output.code, NOT_HELD, "{output:?}");
    assert_eq!(
        first.snapshot(key).await.unwrap().held.unwrap().owner,
        held.owner
    );

    let head = {
        let locks = first.clone();
        tokio::spawn(async move { locks.lock(key).acquire().await })
    };
    while first.snapshot(key).await.unwrap().waiting.is_empty() {
        timing::pass(timing::millis(2)).await;
    }
    let owner = held.owner.to_string();
    let output = lockctl(&server.url(), &["release", key, "--owner", &owner]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    let guard = timing::soon("the head enters", head)
        .await
        .unwrap()
        .unwrap();
    assert!(guard.fencing_token() > held.token);
    let lost = timing::soon("the holder is stopped", holder).await.unwrap();
    assert!(matches!(lost, Err(LockError::Lost { .. })), "{lost:?}");
    guard.release().await.unwrap();
    tidy::end(&server, "as-shown", timing::lease(), 1).await;
}

/// The key of `a:b` is listed as `id:a%3Ab`, and that text is also how `lock` names the other key.
#[tokio::test]
async fn a_listed_key_is_shown_and_released_while_its_other_reading_is_held() {
    on_redis_and_postgres(async |url, locks| {
        let take = async |id: &str| {
            let key = lockruntime::key!("id:<id>");
            locks.lock(&key).acquire().await.unwrap()
        };
        let guards = [take("a:b").await, take("a%3Ab").await];
        let [first, second] = guards.each_ref().map(|it| it.owner_token().to_string());
        let shown = lockctl(url, &["show", "id:a%3Ab", "--json"]).json();
        assert_eq!(shown["held"]["owner"], first);

        let output = lockctl(url, &["release", "id:a%3Ab", "--owner", &first]);
        assert_eq!(output.code, SUCCESS, "{output:?}");
        let left = locks.list("*").await.unwrap().locks;
        let keys: Vec<_> = left.iter().map(|lock| &lock.key).collect();
        assert_eq!(keys, ["id:a%253Ab"]);

        let _again = take("a:b").await;
        let output = lockctl(url, &["release", "id:a%3Ab", "--owner", &second]);
        assert_eq!(output.code, SUCCESS, "{output:?}");
        let left = locks.list("*").await.unwrap().locks;
        let keys: Vec<_> = left.iter().map(|lock| &lock.key).collect();
        assert_eq!(keys, ["id:a%3Ab"]);
    })
    .await;
}
