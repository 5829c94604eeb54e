//! A call that refuses needs a server that has its mark on disk before it replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use lockruntime::LockManager;
use tests::fault::Proxy;
use tests::server::manager_builder;
use tests::{RedisServer, calls, logs, timing};

use super::{
    CHARGES, DOCTORS_REFUSAL, assert_refused, doctor, durable, manager, pay, stall_rewrites,
};

const SKIPS_IN_SNAPSHOTS: &str = "no-appendfsync-on-rewrite yes";

fn stating_manager(url: &str) -> LockManager {
    let builder = calls::patient(manager_builder(url));
    builder
        .durability(lockruntime::Durability::AppendfsyncAlways)
        .build()
        .unwrap()
}

/// Runs the program, because the tests of a suite share their environment.
fn doctor_with(url: &str, statement: &str) -> String {
    let ran = std::process::Command::new(env!("CARGO_BIN_EXE_lockctl_program"))
        .args(["--url", url, "doctor"])
        .env("LOCK_APPENDFSYNC", statement)
        .output()
        .unwrap();
    String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap()
}

/// Pays during a snapshot, cuts the power, and retries from a new process. Returns the charges.
async fn pay_across_a_power_failure(setting: &str, is_checked: bool) -> u32 {
    let mut server = RedisServer::with(durable().own_disk().line(setting));
    let raw = server.raw();
    stall_rewrites(&raw);
    raw.run::<()>(&["BGSAVE"]);
    let proxy = Proxy::before(&server.address());
    let urls = [server.url_at(&proxy.address()), server.url()];
    let [first, second] = urls.map(|url| {
        let builder = calls::patient(manager_builder(&url));
        let level = if is_checked {
            lockruntime::Durability::Checked
        } else {
            lockruntime::Durability::Off
        };
        move || builder.durability(level).build().unwrap()
    });
    let payments = async {
        let first = first();
        drop(first.scope(pay(1)).await);
        // This imitates the death of its process, because the manager would store its result again.
        proxy.refuse();
        server.cut_power();
        server.restart();
        drop(second().scope(pay(1)).await);
        CHARGES.with(|charges| charges.load(SeqCst))
    };
    CHARGES.scope(AtomicU32::new(0), payments).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_failure_makes_no_payment_twice() {
    for setting in ["appendfsync no", SKIPS_IN_SNAPSHOTS] {
        assert_eq!(pay_across_a_power_failure(setting, false).await, 2);
        assert_eq!(pay_across_a_power_failure(setting, true).await, 0);
    }
    assert_eq!(
        pay_across_a_power_failure("appendfsync always", true).await,
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_replies_before_its_fsync_is_refused_until_it_is_corrected() {
    for (setting, correction) in [
        ("appendfsync everysec", ["appendfsync", "always"]),
        (SKIPS_IN_SNAPSHOTS, ["no-appendfsync-on-rewrite", "no"]),
    ] {
        let server = RedisServer::with(durable().line(setting));
        // A statement doesn't count against what the server shows.
        let locks = stating_manager(&server.url());
        let command = format!("CONFIG SET {}", correction.join(" "));
        let advice = assert_refused(&locks, 1).await;
        let text = doctor_with(&server.url(), "always");
        for text in [&advice, &text] {
            assert!(text.contains(setting) && text.contains(&command), "{text}");
        }
        assert!(text.contains(DOCTORS_REFUSAL), "{text}");

        server.raw().run::<()>(&Vec::from_iter(command.split(' ')));
        let pays = || async { locks.scope(pay(1)).await.is_ok() };
        timing::until_async("the same manager pays", pays).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_hides_its_settings_needs_a_statement() {
    let server = RedisServer::with(durable().line("user shop on >pw ~* &* +@all -config"));
    let renaming = RedisServer::with(durable().line("rename-command CONFIG \"\""));
    let hiding = Proxy::before(&server.address());
    hiding.replace_in_replies("appendfsync", "xxxxxxxxxxx");
    let closing = Proxy::before(&server.address());
    drop(closing.hang_up_at(|request| request.is("CONFIG")));
    let urls = [
        server.url().replace("//", "//shop:pw@"),
        renaming.url(),
        server.url_at(&hiding.address()),
        server.url_at(&closing.address()),
    ];
    let ways = [
        "+config|get",
        "LOCK_APPENDFSYNC=always",
        "Durability::AppendfsyncAlways",
    ];
    for (id, url) in (1..).zip(urls) {
        let advice = assert_refused(&manager(&url), id).await;
        let text = doctor(&url);
        assert!(text.contains(DOCTORS_REFUSAL), "{text}");
        for text in [advice, text] {
            assert!(ways.iter().all(|way| text.contains(way)), "{text}");
        }
        stating_manager(&url).scope(pay(id)).await.unwrap();
        let text = doctor_with(&url, "always");
        assert!(text.contains("no problems"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_keeps_the_other_checks_on_and_also_applies_to_a_client() {
    let settings = durable().line("user default on nopass ~* &* +@all -config");
    let evicting = RedisServer::with(settings.clone().line("maxmemory-policy allkeys-lru"));
    let advice = assert_refused(&stating_manager(&evicting.url()), 1).await;
    assert!(advice.contains("noeviction"), "{advice}");

    let server = RedisServer::with(settings);
    let client = redis::Client::open(format!("redis://{}", server.address())).unwrap();
    let builder = calls::patient(LockManager::builder().client(&client));
    let builder = builder.app(tests::wire::APP);
    let builder = builder.environment(tests::wire::ENVIRONMENT);
    let locks = builder
        .durability(lockruntime::Durability::AppendfsyncAlways)
        .build()
        .unwrap();
    locks.scope(pay(1)).await.unwrap();
}

#[test]
fn the_variable_only_takes_always() {
    let server = RedisServer::start_durable();
    let text = doctor_with(&server.url(), "everysec");
    assert!(text.contains("can only be `always`"), "{text}");
    for same in ["", "ALWAYS", "\"always\""] {
        assert!(doctor_with(&server.url(), same).contains("no problems"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn config_get_stays_off_the_connection_of_the_locks_and_asks_for_one_name() {
    let server = RedisServer::start_durable();
    let monitor = server.monitor();
    let start = monitor.mark();
    let proxy = Proxy::before(&server.address());
    drop(proxy.hang_up_at(|request| {
        assert!(!request.is("CONFIG") || request.arguments().len() == 2);
        request.is("CONFIG")
    }));
    let locks = stating_manager(&server.url_at(&proxy.address()));
    locks.scope(pay(1)).await.unwrap();
    let commands = monitor.since(start);
    let subscriptions = commands.iter().filter(|it| it.name() == "subscribe");
    assert_eq!(subscriptions.count(), 1, "the manager has connected once");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_is_not_repeated_with_each_look() {
    let server = RedisServer::with(durable().line("user shop on >pw ~* &* +@all -config"));
    let proxy = Proxy::before(&server.address());
    let counts = Arc::new([AtomicU32::new(0), AtomicU32::new(0)]);
    let counted = Arc::clone(&counts);
    drop(proxy.swallow_requests(move |request| {
        for (name, count) in ["INFO", "CONFIG"].iter().zip(&*counted) {
            count.fetch_add(request.is(name).into(), SeqCst);
        }
        false
    }));
    let url = server.url_at(&proxy.address()).replace("//", "//shop:pw@");
    let locks = manager(&url);
    assert_refused(&locks, 1).await;
    let [infos, configs] = &*counts;
    timing::until("it has looked again", timing::timeout(), || {
        infos.load(SeqCst) >= 6
    })
    .await;
    // One question takes two commands.
    assert!(configs.load(SeqCst) / 2 < 4, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_permission_to_wait_is_reported_before_there_is_a_replica() {
    let settings = durable().line("user shop on >pw ~* &* +@all -wait");
    let master = RedisServer::with(settings.line("repl-diskless-sync-delay 0"));
    let url = master.url().replace("//", "//shop:pw@");
    let text = doctor(&url);
    assert!(
        text.contains("+wait") && text.contains("1 problem"),
        "{text}"
    );
    let locks = manager(&url);
    locks.scope(pay(1)).await.unwrap();
    timing::until("the log has it", timing::timeout(), || {
        let warnings = logs::warnings_about(&[&master.address()]);
        warnings.iter().any(|line| line.contains("+wait"))
    })
    .await;

    let _replica = RedisServer::start_replica_of(master.port());
    master.await_replicas(1);
    assert!(assert_refused(&manager(&url), 2).await.contains("+wait"));
}

#[test]
fn doctor_checks_the_settings_and_permissions_of_a_replica() {
    let (master, replica) = RedisServer::start_replicated();
    let text = doctor(&master.url());
    assert!(
        !text.contains("Keep two") && text.contains("no problems"),
        "{text}"
    );
    assert!(!doctor(&replica.url()).contains("refuse"));

    let raw = replica.raw();
    raw.run::<()>(&["CONFIG", "SET", "appendfsync", "everysec"]);
    raw.run::<()>(&["ACL", "SETUSER", "default", "-wait"]);
    let text = doctor(&replica.url());
    assert!(
        text.contains("appendfsync everysec") && text.contains("+wait"),
        "{text}"
    );
}
