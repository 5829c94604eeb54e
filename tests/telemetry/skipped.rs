//! What a function in skip mode logs if its return type can't hold an error.

use std::future::{pending, ready};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockManager, distributed_lock};
use tests::logs::ThreadLog;
use tests::server::{Settings, lock_url};
use tests::{RedisServer, wire};

const HOUR: Duration = Duration::from_secs(3_600);
const SKIPPED: &str = "call skipped because";
const MISTAKE: &str = "fails until this is fixed";

fn count(log: &ThreadLog, words: [&str; 2]) -> usize {
    let has_words = |line: &&String| words.iter().all(|word| line.contains(word));
    log.lines().iter().filter(has_words).count()
}

/// Makes the call for 20 ids, and expects a line with the cause for each.
async fn assert_each_logged(locks: &LockManager, cause: &str, call: impl AsyncFn(&str)) {
    let log = ThreadLog::start();
    for id in 0..20 {
        locks.scope(call(&format!("{cause}-{id}"))).await;
    }
    assert_eq!(count(&log, [SKIPPED, cause]), 20, "{:#?}", log.lines());
}

#[distributed_lock(key = "<key>", mode = "skip", reentrant = false)]
async fn plain(key: &str) -> Option<()> {
    Some(())
}

#[tokio::test]
async fn an_error_from_one_calls_key_or_arguments_is_logged_each_time() {
    #[distributed_lock(key = "<key>", mode = "skip", once = "1h", on_interrupted = "refuse", fingerprint = cents, allow(effect_in_helper, expiring_mark))]
    async fn bill(key: &str, cents: u64) {
        if cents == 0 {
            pending::<()>().await;
        }
    }
    #[distributed_lock(key = "<key>", mode = "skip", once = "1h", on_interrupted = "run")]
    async fn once(key: &str) {}
    #[distributed_lock(key = "<key>", mode = "skip", permits = quota)]
    async fn export(key: &str, quota: u32) {}

    let locks = &LockManager::memory();
    assert_each_logged(locks, "empty", async |_| assert_eq!(plain("").await, None)).await;
    assert_each_logged(locks, "fingerprint", async |key| {
        bill(key, 1).await;
        bill(key, 2).await;
    })
    .await;
    assert_each_logged(locks, "interrupted", async |key| {
        let attempt = locks
            .lock(lockruntime::raw(key))
            .max_hold(Duration::from_millis(20))
            .once(HOUR)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        attempt.run(pending::<Result<(), ()>>).await.unwrap_err();
        bill(key, 1).await;
    })
    .await;
    assert_each_logged(locks, "returned", async |key| {
        let other_type = locks
            .lock(lockruntime::raw(key))
            .once(HOUR)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| ready(Ok::<u8, ()>(1)));
        other_type.await.unwrap().unwrap();
        once(key).await;
    })
    .await;
    assert_each_logged(locks, "permit", async |key| export(key, 0).await).await;
    assert_each_logged(locks, "setting", async |key| {
        let _guard = locks
            .lock(lockruntime::raw(key))
            .permits(2)
            .acquire()
            .await
            .unwrap();
        export(key, 3).await;
    })
    .await;
    assert_each_logged(locks, "deadlock", async |key| {
        assert_eq!(
            locks
                .lock(lockruntime::raw(key))
                .run(|| plain(key))
                .await
                .unwrap(),
            None
        );
    })
    .await;
}

#[tokio::test]
async fn each_key_that_holds_foreign_data_is_logged() {
    let redis = RedisServer::start();
    let builder = tests::calls::patient(redis.manager_builder());
    assert_each_logged(&builder.build().unwrap(), "foreign", async |key| {
        redis
            .raw()
            .run::<()>(&["LPUSH", &wire::record(key), "data"]);
        assert_eq!(plain(key).await, None);
    })
    .await;
}

macro_rules! jobs_with_one_template {
    ($($name:ident),*) => {$(
        #[distributed_lock(key = "job:<name>", with(name = stringify!($name)), mode = "skip")]
        async fn $name() {}
    )*};
}

macro_rules! jobs_with_one_path {
    ($($name:ident $key:literal),*) => {$(
        struct $name;

        impl $name {
            #[distributed_lock(key = $key, mode = "skip")]
            async fn run() -> Option<()> {
                Some(())
            }
        }
    )*};
}

#[tokio::test(start_paused = true)]
async fn each_function_from_one_macro_call_logs_an_outage_once() {
    jobs_with_one_template!(backup, cleanup, report);
    jobs_with_one_path!(Import "job:import", Export "job:export");
    let process = TestLocks::new();
    let log = ThreadLog::start();
    process.cut();
    for _ in 0..3 {
        let jobs =
            async { tokio::join!(backup(), cleanup(), report(), Import::run(), Export::run()) };
        process.manager().scope(jobs).await;
    }
    for key in [
        "job:backup",
        "job:cleanup",
        "job:report",
        "job:import",
        "job:export",
    ] {
        assert_eq!(count(&log, [SKIPPED, key]), 1, "{key}");
    }
}

#[tokio::test]
async fn each_function_from_one_macro_call_logs_a_wrong_password_once() {
    jobs_with_one_template!(backup, cleanup);
    let redis = RedisServer::with(Settings::default().password("right"));
    let builder = LockManager::builder().url(&lock_url(":wrong@", &redis.address()));
    let locks = tests::calls::patient(builder).build().unwrap();
    let log = ThreadLog::start();
    for _ in 0..3 {
        locks
            .scope(async { tokio::join!(backup(), cleanup()) })
            .await;
    }
    for key in ["job:backup", "job:cleanup"] {
        assert_eq!(count(&log, [MISTAKE, key]), 1, "{key}");
        assert_eq!(count(&log, [SKIPPED, key]), 0, "{key}");
    }
}
