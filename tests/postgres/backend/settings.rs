//! Settings of the role or the database keep every promise, or end in an honest error.

use futures_util::future::join_all;
use lockruntime::LockManager;
use lockruntime::backend::postgres::migrate;
use tests::postgres::{ROLE, Sql, url};
use tests::{logs, timing};
use tests_postgres::{SETTINGS, Setting};

use super::{LONG, SERVER, assert_works, builder, database, manager, refusal, waiter};

const KEY: &str = "payout:Łukasz \\x00 'a'";
const RECEIPT: &str = "支払い \\ '\0";

/// The lock URL of the row's role.
async fn set_up(setting: &Setting) -> String {
    let role = format!("set_{}", setting.name);
    let name = setting.database.map_or("settings", |_| &role);
    if let Some(options) = setting.database {
        (SERVER.sql("postgres")).run(&format!("CREATE DATABASE {name} {options}"));
        let owner = format!("{}&user=postgres", url(&SERVER.address(), name));
        migrate(&owner).await.unwrap();
        SERVER.sql(name).run(
            "GRANT USAGE ON SCHEMA lockruntime TO app;
             GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockruntime TO app",
        );
    }
    SERVER.sql(name).run(&setting.statements(&role));
    let url = url(&SERVER.address(), name);
    format!("{url}&user={role}&env={role}&connections=1")
}

async fn hand_off(one: &LockManager, other: &LockManager, name: &str) {
    let guard = one.lock(KEY).acquire().await.unwrap();
    let next = waiter(other, KEY).await;
    guard.extend(LONG * 2).await.unwrap();
    assert!(!next.is_finished(), "{name}: two hold the key");
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let next = timing::soon(name, next).await.unwrap();
    assert!(next.fencing_token() > token, "{name}");
    let refused = one.lock(KEY).try_acquire().await.unwrap_err();
    assert!(refused.is_busy(), "{name}: {refused}");
    next.release().await.unwrap();
    for (locks, value) in [(one, RECEIPT), (other, "another")] {
        let call = locks
            .lock(KEY)
            .once(LONG * 10)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        let done = call.run(async || Ok::<_, ()>(value.to_owned())).await;
        assert_eq!(done.unwrap().unwrap().value, RECEIPT, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_each_setting_a_lock_is_handed_off_or_the_error_says_why_not() {
    database("settings");
    for setting in SETTINGS {
        let (url, name) = (set_up(setting).await, setting.name);
        if let Some(words) = setting.refusal {
            let (_, message) = refusal(builder(&url)).await;
            let is_right = message.contains(words) && !message.contains("GRANT");
            assert!(is_right, "{name}: {message}");
        } else {
            hand_off(&manager(&url), &manager(&url), name).await;
        }
    }
}

/// A network that fails before the last bytes of a request leaves such a transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_login_that_works_as_another_role_ends_a_stuck_request() {
    let (url, mut sql) = database("vault");
    sql.run(&format!(
        "REVOKE SELECT ON pg_stat_activity FROM PUBLIC;
         CREATE ROLE leased LOGIN NOINHERIT IN ROLE {ROLE}; ALTER ROLE leased SET role = {ROLE};
         CREATE ROLE warden IN ROLE {ROLE}, pg_signal_backend, pg_read_all_stats;
         CREATE ROLE relief LOGIN NOINHERIT IN ROLE warden; ALTER ROLE relief SET role = warden"
    ));
    // the same login needs no right, and another one has those of the role that it works as
    let each = ["leased", "relief"].map(async |login| {
        let mut stuck = Sql::connect(SERVER.port(), "leased", "vault").unwrap();
        stuck.run(&format!(
            "BEGIN; SELECT lockruntime.open_key(sha256('lib_lock:app:prod:{login}'), 0)"
        ));
        let locks = manager(&format!("{url}&user={login}"));
        let call = locks.lock(login).run(async || {});
        timing::soon("the key is free", call).await.unwrap();
        assert!(stuck.attempt("COMMIT").is_err());
    });
    join_all(each).await;
}

#[tokio::test]
async fn a_manager_that_only_its_schema_tells_apart_warns_once() {
    let (url, mut sql) = database("stages");
    let cases = [
        ("stage_named", "env=test&options=-csearch_path%3D", 0),
        ("stage_session", "options=-csearch_path%3D", 1),
        ("stage_of_sqlx", "options[search_path]=", 1),
    ];
    let warnings = |schema| logs::warnings_about(&[schema]).len();
    let mut managers = Vec::new();
    for (schema, parameters, expected) in cases {
        sql.run(&format!("CREATE SCHEMA {schema} AUTHORIZATION {ROLE}"));
        let locks = manager(&format!("{url}&{parameters}{schema}"));
        assert_works(&locks).await;
        let has_warned = || warnings(schema) >= expected;
        timing::until("it warns", timing::timeout(), has_warned).await;
        assert_works(&locks).await;
        managers.push(locks);
    }
    for (schema, _, expected) in cases {
        assert_eq!(warnings(schema), expected, "{schema}");
    }
}

/// Guides for hardening a server revoke it.
#[tokio::test]
async fn a_role_that_may_not_ask_for_the_version_takes_locks() {
    let (url, mut sql) = database("versionless");
    sql.run("REVOKE EXECUTE ON FUNCTION version FROM PUBLIC");
    assert_works(&manager(&url)).await;
}
