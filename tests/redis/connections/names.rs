//! Names of keys on the server, and users who may only use some of them.

use std::collections::BTreeSet;

use lockruntime::LockManager;
use tests::server::{Settings, documented_rights};
use tests::{RedisServer, logs, tidy, timing};
use tokio::task::JoinSet;

const ENVIRONMENT: &str = "x";

fn rule(user: &str, app: &str) -> String {
    let rights = documented_rights(app, ENVIRONMENT).join(" ");
    format!("user {user} on >word {rights}")
}

fn manager(server: &RedisServer, user: &str, app: &str) -> LockManager {
    logs::listen();
    let url = format!(
        "redis://{user}:word@{}?app={app}&env={ENVIRONMENT}",
        server.address()
    );
    LockManager::builder()
        .url(&url)
        .lease(timing::lease())
        .wait(timing::long_wait())
        .heartbeat(timing::heartbeat())
        .presence_timeout(timing::presence())
        .claim_timeout(timing::presence())
        .build()
        .unwrap()
}

/// Several callers of one key, which all get the lock.
async fn contend(managers: &[LockManager], key: &'static str) {
    let mut callers = JoinSet::new();
    for locks in managers.iter().cycle().take(8) {
        let locks = locks.clone();
        callers.spawn(async move {
            for _ in 0..5 {
                let body = timing::pass(timing::micros(500));
                locks.lock(key).run(|| body).await.unwrap();
            }
        });
    }
    timing::soon("all had their turns", callers.join_all()).await;
}

/// Two applications with the same keys, where one application's name is a prefix of the other's. Each user has rights to only one of them.
#[tokio::test(flavor = "multi_thread")]
async fn every_name_on_the_server_has_the_application_once() {
    let settings = Settings::default()
        .line(&rule("short", "a"))
        .line(&rule("long", "ab"));
    let server = RedisServer::with(settings);
    let (raw, monitor) = (server.raw(), server.monitor());
    let mark = monitor.mark();
    let short = [(); 2].map(|()| manager(&server, "short", "a"));
    let long = [(); 2].map(|()| manager(&server, "long", "ab"));
    let key = "boleto:two-apps";
    tokio::join!(contend(&short, key), contend(&long, key));
    // the applications don't exclude each other
    let one = short[0].lock(key).try_acquire().await.unwrap();
    let other = long[0].lock(key).try_acquire().await.unwrap();
    other.release().await.unwrap();
    one.release().await.unwrap();
    let mut names = BTreeSet::new();
    for command in monitor.since(mark) {
        for word in &command.words {
            if word.starts_with("lib_") {
                names.insert(word.clone());
            }
        }
    }
    let mut kinds = BTreeSet::new();
    for name in &names {
        let app = ["a", "ab"].into_iter().find(|app| {
            let record = format!("lib_lock:{app}:{ENVIRONMENT}:");
            let side = format!("lib_mutex_queue:{{{record}");
            let wake = format!("lib_lock_wake:{app}:{ENVIRONMENT}:");
            [(record, 'r'), (side, 's'), (wake, 'w')]
                .into_iter()
                .any(|(prefix, kind)| {
                    let fits = name.starts_with(&prefix)
                        && !name[prefix.len()..].contains("lib_")
                        && !name[prefix.len()..].contains(ENVIRONMENT);
                    if fits {
                        kinds.insert((*app, kind));
                    }
                    fits
                })
        });
        assert!(app.is_some(), "{name} isn't named once by its application");
    }
    assert_eq!(kinds.len(), 6, "{kinds:?} of {names:?}");
    for key in raw.keys("*") {
        assert!(key.starts_with("lib_"), "{key}");
    }
    assert_eq!(
        raw.run::<Vec<Vec<String>>>(&["ACL", "LOG"])
            .iter()
            .flatten()
            .filter(|word| word.contains("lib_"))
            .count(),
        0
    );
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// With the documented rights everything works. With rights to another application's names, no lock is acquired. The tests in `connections`
/// remove single rights, and `conformance` runs its whole suite with the documented rights.
#[tokio::test(flavor = "multi_thread")]
async fn rights_to_one_application_are_none_to_another() {
    let server = RedisServer::with(Settings::default().line(&rule("locks", "a")));
    let own = [(); 2].map(|()| manager(&server, "locks", "a"));
    contend(&own, "boleto:other-app").await;
    let other = manager(&server, "locks", "b");
    let error = other
        .lock("boleto:other-app")
        .try_acquire()
        .await
        .unwrap_err();
    assert!(
        matches!(&error, lockruntime::LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission),
        "{error:?}"
    );
    assert!(
        format!("{error:#}").contains("~lib_lock:b:x:*"),
        "the pattern isn't named: {error}"
    );
    // one warning: the missing right
    tidy::end(&server, "boleto:other-app", timing::lease(), 1).await;
}
