//! The storage `postgres://`, beyond the conformance suite. Tests share one server, and each has a database or a role of its own.

mod batches;
mod connections;
mod crashes;
mod crowds;
mod doctor;
mod errors;
mod idempotency;
mod lineage;
mod logins;
mod marks;
mod names;
mod operating;
mod outages;
mod prepared;
mod proxies;
mod repair;
mod settings;
mod silent_connections;
mod standbys;
mod state;
mod tables;
mod upgrade;

use std::sync::LazyLock;
use std::time::Duration;

use lockruntime::{BackendError, BackendErrorKind, LockGuard, LockManager, LockManagerBuilder};
use tests::postgres::{Pooler, PostgresServer, ROLE, Sql, url};
use tests::{logs, timing};
use tokio::task::JoinHandle;

/// Longer than any test.
const LONG: Duration = Duration::from_secs(60);

/// They stop when this process ends.
static SERVER: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start(&[]));
static POOLER: LazyLock<Pooler> = LazyLock::new(|| SERVER.pooler(&[ROLE, "postgres", "strict"]));

/// Creates a database with the schema. Returns its lock URL, and a connection of the superuser.
fn database(name: &str) -> (String, Sql) {
    SERVER.create(name);
    (url(&SERVER.address(), name), SERVER.sql(name))
}

/// Creates a database in which the functions that `sql` creates hide the server's own. Returns its lock URL.
fn imitate(name: &str, sql: &str) -> String {
    let (url, mut owner) = database(name);
    owner.run(&format!(
        "{sql}; ALTER DATABASE {name} SET search_path = public, pg_catalog"
    ));
    url
}

/// None of its times runs out on a slow machine.
fn builder(url: &str) -> LockManagerBuilder {
    logs::listen();
    let builder = tests::server::named_builder(url).lease(LONG).wait(LONG);
    (builder.presence_timeout(LONG).claim_timeout(LONG)).release_timeout(LONG)
}

fn manager(url: &str) -> LockManager {
    builder(url).build().unwrap()
}

async fn assert_works(locks: &LockManager) {
    let key = format!("works:{}", rand::random::<u64>());
    let guard = locks.lock(lockruntime::raw(&key)).acquire().await.unwrap();
    guard.release().await.unwrap();
}

/// Starts a call, and waits until it is in the queue.
async fn waiter(locks: &LockManager, key: &'static str) -> JoinHandle<LockGuard> {
    let own = locks.clone();
    // it may have to outlast many steps of a test, each of which has its own time
    let call = async move { own.lock(key).wait(LONG * 10).acquire().await.unwrap() };
    let waiter = tokio::spawn(call);
    let waits = || async {
        locks
            .snapshot(key)
            .await
            .is_ok_and(|seen| !seen.waiting.is_empty())
    };
    timing::until_async("it waits", waits).await;
    waiter
}

/// The kind and the text of the error that calls get. It has the server's address.
async fn refusal(builder: LockManagerBuilder) -> (BackendErrorKind, String) {
    let locks = builder
        .release_timeout(Duration::from_secs(1))
        .build()
        .unwrap();
    let ask = async {
        loop {
            let error = locks.lock("refused").try_acquire().await.unwrap_err();
            let cause = std::error::Error::source(&error)
                .and_then(|cause| cause.downcast_ref::<BackendError>());
            let kind = cause.unwrap_or_else(|| panic!("{error:?}")).kind();
            // on a slow machine, a call or an attempt to connect can end before the server has refused
            if kind != BackendErrorKind::Timeout
                && !format!("{error:#}").contains("connect_timeout")
            {
                assert!(format!("{error:#}").contains("PostgreSQL at "), "{error}");
                assert!(
                    !format!("{error:?} {locks:?}").contains("secret"),
                    "{error:?}"
                );
                return (kind, format!("{error:#}"));
            }
        }
    };
    timing::soon("the server refuses", ask).await
}

#[track_caller]
fn assert_says(
    (kind, message): &(BackendErrorKind, String),
    expected: BackendErrorKind,
    words: &str,
) {
    assert!(
        *kind == expected && message.contains(words),
        "{kind:?}: {message}"
    );
}
