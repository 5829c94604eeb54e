//! `ls`, `show` and `watch`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lockruntime::LockManager;
use lockruntime::backend::LockState;
use lockruntime::cli::{NO_REPLY, NOT_HELD, SUCCESS, Screen, run};
use tests::lockctl::lockctl;
use tests::masters::Masters;
use tests::server::{Port, Raw};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, tidy, timing, wire};

use super::{advised, waiter};

#[tokio::test]
async fn ls_and_show_say_who_holds_who_waits_and_why() {
    let server = RedisServer::start();
    server.raw().declare();
    let locks = server.manager();
    let guard = locks
        .lock("boleto:42")
        .name_of("tests::pay")
        .acquire()
        .await
        .unwrap();
    let next = waiter(&locks, "boleto:42").await;

    let output = lockctl(&server.url(), &["ls"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    let row = output
        .out
        .lines()
        .find(|line| line.starts_with("boleto:42 "))
        .unwrap();
    let process = format!("({})", std::process::id());
    for word in [
        "tests::pay",
        &process,
        &guard.owner_token().to_string(),
        &guard.fencing_token().to_string(),
    ] {
        assert!(row.contains(word), "{word} in {row}");
    }
    assert!(output.out.ends_with("1 held, 1 waiting\n"), "{output:?}");

    let output = lockctl(&server.url(), &["show", "boleto:42"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    for words in [
        "boleto:42  held",
        "ago; renewals are on time",
        "tests::pay",
        "tests::wait",
        "is waiting for the holder, which is renewing on time",
    ] {
        assert!(output.out.contains(words), "{words} in {}", output.out);
    }

    let json = lockctl(&server.url(), &["ls", "boleto:*", "--json"]).json();
    let lock = &json["locks"][0];
    assert_eq!(lock["state"], "held");
    assert_eq!(lock["held"]["fencingToken"], guard.fencing_token().get());
    assert_eq!(lock["held"]["holder"]["pid"], std::process::id());
    assert_eq!(lock["waiting"], 1);
    assert!(
        lock["held"]["since"].as_str().unwrap().ends_with('Z'),
        "{lock}"
    );
    let json = lockctl(&server.url(), &["show", "boleto:42", "--json"]).json();
    assert_eq!(json["waiting"][0]["alive"], true);
    assert_eq!(json["waiting"][0]["waiter"]["function"], "tests::wait");

    assert!(
        lockctl(&server.url(), &["ls", "pix:*"])
            .out
            .starts_with("no locks are held")
    );
    guard.release().await.unwrap();
    timing::soon("the next enters", next)
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    let output = lockctl(&server.url(), &["show", "boleto:42"]);
    assert_eq!(
        (output.code, output.out.as_str()),
        (NOT_HELD, "boleto:42  free, with no waiters\n")
    );
}

/// What `ls` names can be shown and released under that name, whatever was escaped in it.
#[tokio::test]
async fn a_key_is_found_as_it_is_listed() {
    let server = RedisServer::start();
    let locks = server.manager();
    for key in ["50%", "{east} side", "50%25"] {
        let guard = locks.lock(key).acquire().await.unwrap();
        let json = lockctl(&server.url(), &["ls", "--json"]).json();
        let listed = json["locks"][0]["key"].as_str().unwrap();
        for name in [key, listed] {
            let output = lockctl(&server.url(), &["show", name]);
            assert_eq!(output.code, SUCCESS, "{name}: {output:?}");
        }
        let owner = guard.owner_token().to_string();
        let output = lockctl(&server.url(), &["release", listed, "--owner", &owner]);
        assert_eq!(output.code, SUCCESS, "{listed}: {output:?}");
        drop(guard);
        assert_eq!(locks.list("*").await.unwrap().locks, []);
    }
}

/// Without the service's `app` and `env` nothing of it is found; that is no reason to believe that the lock is free.
#[tokio::test]
async fn locks_of_another_system_are_hinted_at() {
    let server = RedisServer::start();
    let url = format!("redis://{}?app=payments&env=eu", server.address());
    let builder = server.manager_builder().url(&url);
    let locks = builder.build().unwrap();
    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let hint = |verb, key| format!(": {} {verb} {key}\n", advised(&server, "payments", "eu"));
    let output = lockctl(&server.url(), &["show", "boleto:42"]);
    assert_eq!(output.code, NOT_HELD, "{output:?}");
    assert!(
        output.out.ends_with(&hint("show", "boleto:42")),
        "{output:?}"
    );
    let output = lockctl(&server.url(), &["ls", "boleto:*"]);
    assert!(
        output.out.ends_with(&hint("ls", "'boleto:*'")),
        "{output:?}"
    );
    for other in ["boleto:4", "42"] {
        let output = lockctl(&server.url(), &["show", other]);
        assert!(!output.out.contains("payments"), "{output:?}");
    }
    guard.release().await.unwrap();
}

#[tokio::test]
async fn a_holder_that_no_longer_renews_is_reported() {
    let server = RedisServer::start();
    let locks = server.manager();
    let lease = std::time::Duration::from_secs(800);
    let guard = locks
        .lock("boleto:42")
        .lease(lease)
        .watchdog(false)
        .acquire()
        .await
        .unwrap();
    assert!(
        lockctl(&server.url(), &["show", "boleto:42"])
            .out
            .contains("renewals are on time")
    );
    // as if five eighths of the lease had passed; a token is the server's time in microseconds
    let (raw, key, token) = (
        server.raw(),
        wire::record("boleto:42"),
        guard.fencing_token().get(),
    );
    let record: String = raw.run(&["GET", &key]);
    let record = record.replace(&token.to_string(), &(token - 500_000_000).to_string());
    raw.run::<()>(&["SET", &key, &record, "EX", "300"]);
    let output = lockctl(&server.url(), &["show", "boleto:42"]);
    assert!(output.out.contains("no renewal for"), "{}", output.out);
    let fix = format!(
        ": {} release boleto:42 --owner {}\n",
        advised(&server, APP, ENVIRONMENT),
        guard.owner_token()
    );
    assert!(output.out.contains(&fix), "{}", output.out);
    assert!(lockctl(&server.url(), &["ls"]).out.contains("overdue"));
    guard.release().await.unwrap();
}

#[tokio::test]
async fn what_is_broken_or_newer_is_shown_as_such() {
    let server = RedisServer::start();
    let raw = server.raw();
    let set =
        |key: &str, value: &str| raw.run::<()>(&["SET", &wire::record(key), value, "PX", "60000"]);
    set("broken", "{\"owner\":");
    let newer = format!(
        "{{\"owner\":\"{:032x}\",\"fencingToken\":1796000000000000,\"hostName\":\"later\",\"version\":9,\"more\":[]}}",
        7
    );
    set("newer", &newer);
    raw.run::<()>(&["RPUSH", &wire::record("list"), "a"]);
    raw.run::<()>(&["SET", &wire::record("endless"), &newer]);
    let json = lockctl(&server.url(), &["ls", "--json"]).json();
    let states: Vec<_> = json["locks"]
        .as_array()
        .unwrap()
        .iter()
        .map(|lock| {
            (
                lock["key"].as_str().unwrap(),
                lock["state"].as_str().unwrap(),
            )
        })
        .collect();
    assert_eq!(
        states,
        [
            ("broken", "broken"),
            ("endless", "broken"),
            ("list", "broken"),
            ("newer", "held")
        ]
    );
    let output = lockctl(&server.url(), &["ls"]);
    assert!(
        output.out.contains("newer record version 9"),
        "{}",
        output.out
    );
    let output = lockctl(&server.url(), &["show", "broken"]);
    assert!(output.out.contains("broken: "), "{output:?}");
    // nothing was changed
    assert_eq!(raw.run::<String>(&["GET", &wire::record("newer")]), newer);
    assert_eq!(raw.keys("*").len(), 4);
}

#[test]
fn a_queue_without_a_holder_is_shown_as_such() {
    let server = RedisServer::start();
    let raw = server.raw();
    // a waiter whose process is gone, after its holder
    let member = format!("pod:1:2:{:032x}", 3);
    raw.run::<()>(&["ZADD", &wire::queue("left"), "1796000000000000", &member]);
    let waiters = format!("{}:w", wire::queue("left"));
    raw.run::<()>(&["HSET", &waiters, &format!("d{member}"), "1"]);
    let json = lockctl(&server.url(), &["ls", "--json"]).json();
    assert_eq!(
        (&json["locks"][0]["state"], &json["locks"][0]["waiting"]),
        (&"free".into(), &1.into())
    );
    let output = lockctl(&server.url(), &["show", "left"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    for words in ["free, but has waiters", "dead", "The first waiter is dead"] {
        assert!(output.out.contains(words), "{words} in {}", output.out);
    }
}

/// Fails after some writes, like a closed pager or a full disk.
struct Pager(u32, io::ErrorKind);

impl io::Write for Pager {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(1).ok_or(self.1)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn watch_refreshes_and_ends_when_nobody_reads() {
    let server = RedisServer::start();
    let output = lockctl(&server.url(), &["watch", "--every", "50ms", "--times", "3"]);
    assert_eq!(
        (output.code, output.out.lines().count()),
        (SUCCESS, 3),
        "{output:?}"
    );
    let url = server.url();
    let ends = |kind| {
        let line = ["lockctl", "--url", &url, "watch", "--every", "50ms"];
        let (mut out, mut complaints) = (Pager(3, kind), Vec::new());
        let code = run(line.map(Into::into), Screen::new(&mut out, &mut complaints));
        (code, String::from_utf8(complaints).unwrap())
    };
    assert_eq!(ends(io::ErrorKind::BrokenPipe), (SUCCESS, String::new()));
    let (code, complaints) = ends(io::ErrorKind::StorageFull);
    assert_eq!(code, NO_REPLY, "{complaints}");
    assert!(complaints.contains("to write the output"), "{complaints}");
}

/// `watch` fails if the storage is unreachable at every refresh. Its JSON output stays valid.
#[test]
fn watch_fails_when_no_refresh_had_a_reply() {
    let nobody = Port::claim();
    let url = format!("redis://127.0.0.1:{}?app=a&env=b", nobody.number());
    let output = lockctl(&url, &["watch", "--times", "1", "--json"]);
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    let error = output.json()["error"].as_str().unwrap().to_owned();
    assert!(error.contains("can't be reached"), "{error}");
}

#[tokio::test]
async fn a_quorum_and_memory_list_their_locks_too() {
    let masters = Masters::start(3);
    for locks in [masters.manager(), LockManager::memory()] {
        let guard = locks.lock("pix:7").acquire().await.unwrap();
        let listed = locks.list("pix:*").await.unwrap().locks;
        assert_eq!(listed.len(), 1, "{listed:?}");
        let LockState::Held(held) = &listed[0].state else {
            panic!("{listed:?}");
        };
        assert_eq!(
            (held.owner, held.token),
            (guard.owner_token(), guard.fencing_token())
        );
        assert!(held.age < timing::timeout(), "{held:?}");
        guard.release().await.unwrap();
        assert_eq!(locks.list("*").await.unwrap().locks, []);
    }
    let guard = masters.manager().lock("pix:7").acquire().await.unwrap();
    let output = lockctl(&masters.url(), &["show", "pix:7"]);
    assert!(
        output.out.contains(&guard.owner_token().to_string()),
        "{output:?}"
    );
    // a quorum keeps no more of a waiter than its ticket, which names host and process
    let next = waiter(&masters.manager(), "pix:7").await;
    let json = lockctl(&masters.url(), &["show", "pix:7", "--json"]).json();
    assert_eq!(
        json["waiting"][0]["waiter"]["pid"],
        std::process::id(),
        "{json}"
    );
    guard.release().await.unwrap();
    let next = timing::soon("the next enters", next).await.unwrap();
    next.release().await.unwrap();
}

/// Calls of each command so far.
fn calls(raw: &Raw) -> Vec<(String, u64)> {
    let stats: String = raw.run(&["INFO", "commandstats"]);
    let of = |line: &str| {
        let (name, numbers) = line
            .trim()
            .strip_prefix("cmdstat_")?
            .split_once(":calls=")?;
        Some((name.to_owned(), numbers.split(',').next()?.parse().ok()?))
    };
    stats.lines().filter_map(of).collect()
}

/// With 20,000 other keys on the server: inspection only reads, in small steps, and reports broken records as such.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inspection_only_reads_and_in_small_steps() {
    let server = RedisServer::start();
    let raw = server.raw();
    raw.run::<()>(&[
        "EVAL",
        "for i = 1, 20000 do redis.call('SET', 'other:' .. i, i) end",
        "0",
    ]);
    let (plain, newer) = (993, 2);
    let write = "for i = 1, tonumber(ARGV[1]) do \
                 redis.call('SET', ARGV[2] .. i, '{\"owner\":\"' .. string.format('%032x', i) .. '\",\"fencingToken\":' .. string.format('%.0f', 1796000000000000 + i) \
                 .. ',\"hostName\":\"pod\",\"version\":' .. ARGV[3] .. '}', 'PX', 600000) end";
    let record = wire::record("among-many:plain:");
    raw.run::<()>(&["EVAL", write, "0", &plain.to_string(), &record, "1"]);
    raw.run::<()>(&[
        "EVAL",
        write,
        "0",
        &newer.to_string(),
        &wire::record("among-many:newer:"),
        "7",
    ]);
    for broken in 0..5 {
        raw.run::<()>(&[
            "SET",
            &wire::record(&format!("among-many:broken:{broken}")),
            "{\"owner\":",
            "PX",
            "60000",
        ]);
    }
    let expired = wire::record("among-many:expired");
    let text: String = raw.run(&["GET", &format!("{record}1")]);
    raw.run::<()>(&["SET", &expired, &text, "PX", "1"]);
    timing::pass(timing::millis(5)).await;

    let before = calls(&raw);
    let list = lockctl(&server.url(), &["ls", "among-many:*", "--json"]).json();
    let shown = lockctl(&server.url(), &["show", "among-many:plain:7"]);
    let watched = lockctl(&server.url(), &["watch", "among-many:*", "--times", "1"]);
    assert_eq!((shown.code, watched.code), (SUCCESS, SUCCESS));
    let after = calls(&raw);
    let grown = |name: &str| {
        let count = |list: &[(String, u64)]| {
            list.iter()
                .find(|(found, _)| found == name)
                .map_or(0, |(_, count)| *count)
        };
        count(&after) - count(&before)
    };
    for (name, _) in &after {
        let writes = [
            "set", "del", "zadd", "zrem", "hset", "hdel", "pexpire", "keys",
        ]
        .contains(&name.as_str());
        // each connection checks its rights by trying other commands, on keys that no lock has
        let tried = if name == "keys" { 0 } else { 3 * 2 };
        assert!(!writes || grown(name) <= tried, "{name}: {}", grown(name));
    }
    assert!(grown("scan") > 40, "in small steps");

    let locks = list["locks"].as_array().unwrap();
    let count = |state: &str| locks.iter().filter(|lock| lock["state"] == state).count();
    assert_eq!(
        (count("held"), count("broken"), count("free")),
        (plain + newer, 5, 0)
    );
    let later = locks
        .iter()
        .filter(|lock| lock["held"]["recordVersion"] == 7)
        .count();
    assert_eq!(later, newer);

    // during the inspection, other callers still get their locks
    let (busy, over) = (server.manager(), Arc::new(AtomicBool::new(false)));
    let load = tokio::spawn({
        let over = Arc::clone(&over);
        async move {
            let mut taken = 0;
            while taken == 0 || !over.load(Ordering::SeqCst) {
                busy.lock("among-many:load")
                    .acquire()
                    .await
                    .unwrap()
                    .release()
                    .await
                    .unwrap();
                taken += 1;
            }
        }
    });
    let others = lockctl(&server.url(), &["ls", "among-many:*", "--json"]);
    assert_eq!(others.code, SUCCESS, "{others:?}");
    over.store(true, Ordering::SeqCst);
    timing::soon("the load ends", load).await.unwrap();
    for key in raw.keys(&wire::record("among-many:*")) {
        raw.run::<()>(&["DEL", &key]);
    }
    tidy::end(&server, "among-many", timing::lease(), 0).await;
}
