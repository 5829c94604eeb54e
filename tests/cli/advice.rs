//! A command that `lockctl` advises, pasted into a shell, acts on the same lock.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lockruntime::LockManager;
use tests::lookups::Lookups;
use tests::{RedisServer, timing};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Runs a line in bash, in which `lockctl` is the program. Returns its exit code, and all that it printed.
pub(crate) fn shell(line: &str, url: Option<&str>) -> (i32, String) {
    let program = Path::new(env!("CARGO_BIN_EXE_lockctl_program"));
    let mut command = Command::new("bash");
    command
        .arg("-c")
        .arg(format!("lockctl() {{ \"$0\" \"$@\"; }}; {line}"))
        .arg(program);
    for variable in ["LOCK_URL", "LOCK_DATABASE_URL"] {
        command.env_remove(variable);
    }
    // The advice must not rely on these.
    command.env("LOCK_APP", "app").env("LOCK_ENV", "prod");
    let output = command
        .envs(url.map(|url| ("LOCK_URL", url)))
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

fn advised(printed: &str) -> &str {
    let at = printed
        .rfind(": lockctl ")
        .unwrap_or_else(|| panic!("no advice in {printed}"));
    printed[at + 2..].lines().next().unwrap()
}

fn manager(url: &str, app: &str) -> LockManager {
    LockManager::builder()
        .url(&tests::server::unnamed(url))
        .app(app)
        .environment("prod")
        .build()
        .unwrap()
}

async fn pay(locks: &LockManager, key: &str) -> u64 {
    let paid = locks
        .lock(lockruntime::raw(key))
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || Ok::<_, ()>(1))
        .await;
    paid.unwrap().unwrap().value
}

#[tokio::test]
async fn an_advised_command_acts_on_the_same_lock() {
    let (server, other_server) = (RedisServer::start(), RedisServer::start());
    let [url, other_url] =
        [&server, &other_server].map(|server| format!("redis://{}", server.address()));
    let (own, others) = (
        manager(&url, "payments"),
        [manager(&url, "app"), manager(&other_url, "payments")],
    );
    for (key, typed) in [
        ("k", "k"),
        ("-k", "-- -k"),
        ("it's $HOME", "\"it's \\$HOME\""),
        ("it's \\n $HOME!\u{a0}", r"$'it\x27s \\n $HOME!\xc2\xa0'"),
        ("a\u{202e}b", "$'a\\xe2\\x80\\xaeb'"),
    ] {
        for locks in others.iter().chain([&own]) {
            pay(locks, key).await;
        }
        let (_, shown) = shell(
            &format!("lockctl --url {url} --app payments show {typed}"),
            Some(&other_url),
        );
        assert!(!shown.contains('\u{202e}'), "{shown}");
        let (code, printed) = shell(&advised(&shown).replace("JSON", "2"), Some(&other_url));
        assert_eq!((code, pay(&own, key).await), (0, 2), "{shown}{printed}");
        for locks in &others {
            assert_eq!(pay(locks, key).await, 1, "{shown}");
        }
    }
}

#[tokio::test]
async fn advice_has_no_password_and_fails_until_its_url_is_filled_in() {
    let server = RedisServer::start();
    let url = format!("redis://{}", server.address());
    server.raw().run::<()>(&[
        "ACL", "SETUSER", "ops", "on", ">secret", "~*", "&*", "+@all",
    ]);
    let locks = manager(&url, "app");
    pay(&locks, "k").await;
    let (_, shown) = shell(
        &format!(
            "lockctl --url redis://ops:secret@{} show k",
            server.address()
        ),
        Some(&url),
    );
    assert!(!shown.contains("secret"), "{shown}");
    let replace = advised(&shown).replace("JSON", "2");
    assert_eq!(shell(&replace, Some(&url)).0, 2);
    assert_eq!(pay(&locks, "k").await, 1);
}

#[tokio::test]
async fn a_pasted_key_gets_a_hint_that_finds_its_lock() {
    let server = RedisServer::start();
    let url = format!("redis://{}", server.address());
    let _guard = manager(&url, "payments")
        .lock("boleto:42")
        .acquire()
        .await
        .unwrap();
    for typed in [
        "--app payments show '\"boleto:42\"'",
        "--app payments show $'boleto:42\\r'",
        "--app payments --json show ' “boleto:42”'",
        "--app payments ls \"'boleto:*'\"",
        "show lib_lock:payments:prod:boleto:42",
        "show 'lib_mutex_queue:{lib_lock:payments:prod:boleto:42}:n'",
    ] {
        let (_, shown) = shell(&format!("lockctl {typed}"), Some(&url));
        let (code, printed) = shell(advised(&shown), Some(&url));
        assert!(
            code == 0 && printed.contains("held") && printed.contains("boleto:42"),
            "{typed}: {shown}{printed}"
        );
    }
}

#[tokio::test]
async fn a_command_for_one_key_says_that_it_takes_no_pattern() {
    let server = RedisServer::start();
    let url = format!("redis://{}", server.address());
    let locks = manager(&url, "app");
    pay(&locks, "order:1").await;
    let _guard = locks.lock("order:2").acquire().await.unwrap();
    for (verb, listed) in [("forget", "order:1"), ("show", "order:2")] {
        let (_, printed) = shell(&format!("lockctl {verb} 'order:*'"), Some(&url));
        let (_, rest) = printed
            .split_once("not a pattern; this lists the keys: ")
            .unwrap();
        let (code, list) = shell(rest.lines().next().unwrap(), Some(&url));
        assert!(code == 0 && list.contains(listed), "{printed}{list}");
    }
    assert!(locks.result_ttl("order:1").await.unwrap().is_some());
}

#[tokio::test]
async fn json_has_no_character_that_deceives_a_terminal() {
    let server = RedisServer::start();
    let (url, key, name) = (
        format!("redis://{}", server.address()),
        "a\u{202e}\u{2028}b",
        "c\u{9b}d",
    );
    let _guard = manager(&url, "app")
        .lock(lockruntime::raw(key))
        .name_of(name)
        .acquire()
        .await
        .unwrap();
    for line in [
        "ls",
        "watch --times 1",
        "show $'a\\xe2\\x80\\xae\\xe2\\x80\\xa8b'",
    ] {
        let (_, printed) = shell(&format!("lockctl --json {line}"), Some(&url));
        assert!(printed.is_ascii(), "{printed}");
        let value = serde_json::from_str::<serde_json::Value>(&printed)
            .unwrap()
            .to_string();
        assert!(value.contains(key) && value.contains(name), "{value}");
    }
}

#[tokio::test]
async fn an_empty_list_advises_the_command_that_finds_a_mark() {
    let server = RedisServer::start();
    let url = format!("redis://{}", server.address());
    let locks = manager(&url, "payments");
    let request = locks.lock("boleto:42").max_hold(timing::millis(300));
    let stopped = request
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(std::future::pending::<Result<(), ()>>);
    stopped.await.unwrap_err();
    locks.shutdown(timing::timeout()).await;

    let (code, listed) = shell("lockctl --app payments ls", Some(&url));
    assert!(
        code == 0 && listed.starts_with("no locks are held"),
        "{listed}"
    );
    let (_, shown) = shell(&advised(&listed).replace("KEY", "boleto:42"), Some(&url));
    assert!(shown.contains("was interrupted"), "{shown}");
    let (_, json) = shell("lockctl --app payments ls --json", Some(&url));
    serde_json::from_str::<serde_json::Value>(&json).expect("scripts get no hint");
}

#[tokio::test]
async fn a_mark_is_shown_with_the_commands_that_resolve_it() {
    let server = RedisServer::start();
    let url = format!("redis://{}", server.address());
    let locks = manager(&url, "payments");
    crate::interrupt(&locks, "-it's").await;
    let (_, shown) = shell("lockctl --app payments show -- \"-it's\"", Some(&url));
    assert!(
        shown.contains(" --done")
            && shown.contains(" --not-done --expires 2")
            && !shown.contains("forget"),
        "{shown}"
    );
    let (code, printed) = shell(advised(&shown), Some(&url));
    assert!(code == 0 && printed.contains("as not done"), "{printed}");
    assert_eq!(locks.mark_ttl("-it's").await.unwrap(), None);
}

#[tokio::test]
async fn each_listed_mark_has_the_command_that_clears_it_and_no_later_one() {
    let server = RedisServer::start();
    let url = format!("redis://{}", server.address());
    let locks = manager(&url, "payments");
    crate::interrupt(&locks, "-it's").await;
    let (_, listed) = shell("lockctl --app payments ls --interrupted", Some(&url));
    let command = advised(&listed);
    assert_eq!(shell(command, Some(&url)).0, 0, "{listed}");
    crate::interrupt_with_ttl(&locks, "-it's", DAY * 2).await;
    assert_eq!(shell(command, Some(&url)).0, 3);
    assert!(locks.mark_ttl("-it's").await.unwrap().is_some());
}
