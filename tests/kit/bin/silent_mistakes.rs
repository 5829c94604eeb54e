//! Makes calls that return no error, without a subscriber. Its arguments are a scene and a lock
//! URL. A process only writes each line to stderr once, so tests can't do this themselves.

use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock, key};
use tests::{RedisServer, timing};

const HOUR: Duration = Duration::from_secs(3_600);

#[distributed_lock(key = "report", mode = "skip")]
async fn unit() {}

#[distributed_lock(key = "report", mode = "skip", release = "background")]
async fn option() -> Option<()> {
    Some(())
}

#[distributed_lock(key = "report", mode = "skip")]
async fn result() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "report", mode = "skip", or_else = |_| false)]
async fn or_else() -> bool {
    true
}

#[distributed_lock(key = "private:<id>")]
async fn pay(id: &str) -> Result<(), LockError> {
    Ok(())
}

async fn work() -> Result<(), LockError> {
    Ok(())
}

/// The test closes stdin when it has read a line.
async fn run_until_closed(task: impl Future) {
    let closed = tokio::task::spawn_blocking(|| std::io::stdin().lines().count());
    tokio::select! {
        _ = task => panic!("the loop has ended"),
        _ = closed => {}
    }
}

/// Loses servers that it has reached without locking anything.
async fn skip_in_outage(scheme: &str, count: usize) {
    let servers = Vec::from_iter((0..count).map(|_| RedisServer::start()));
    let hosts = Vec::from_iter(servers.iter().map(RedisServer::address));
    let url = format!("{scheme}://{}", hosts.join(","));
    let first = LockManager::from_url(&tests::server::named(&url)).unwrap();
    timing::until_async("it connects", || async { first.health().await.is_ok() }).await;
    drop(servers);
    for locks in [
        first,
        LockManager::from_url(&tests::server::named(&url)).unwrap(),
    ] {
        assert_eq!(locks.scope(option()).await, None);
    }
}

async fn play(scene: &str, locks: &LockManager) {
    match scene {
        "lock" => {
            let once = locks.lock("boleto:<id>").once(HOUR);
            let once = once.on_interrupted(lockruntime::OnInterrupted::Run);
            once.run(async || Ok::<_, ()>(())).await.unwrap_err();
        }
        "lock_all" => drop(
            locks
                .lock_all(["a", "boleto:{id}"])
                .acquire()
                .await
                .unwrap_err(),
        ),
        "forget" => drop(locks.forget_result("boleto:<id>").await.unwrap_err()),
        "data" => {
            for id in ["<id>", "{id}", "a:<id>"] {
                pay(id).await.unwrap();
                locks
                    .lock(key!("private:<id>"))
                    .run(async || {})
                    .await
                    .unwrap();
            }
            locks
                .lock("mail:<a.b@example.com>")
                .run(async || {})
                .await
                .unwrap();
            locks
                .snapshot(lockruntime::raw("listed:<id>"))
                .await
                .unwrap();
        }
        "unit" => unit().await,
        "option" => assert_eq!(option().await, None),
        "beside-memory" => {
            assert_eq!(LockManager::memory().scope(option()).await, Some(()));
            unit().await;
        }
        "job" => run_until_closed(locks.every("job", HOUR).until_success().run(|_| work())).await,
        "leader" => run_until_closed(locks.leader("leader").run(|_| work())).await,
        "returned" => {
            result().await.unwrap_err();
            assert!(!or_else().await);
            locks
                .lock("report")
                .run_or_skip(async || {})
                .await
                .unwrap_err();
        }
        "busy" => {
            let guard = locks.lock("report").acquire().await.unwrap();
            assert_eq!(option().await, None);
            guard.release().await.unwrap();
        }
        "shutdown" => {
            locks.shutdown(HOUR).await;
            assert_eq!(option().await, None);
        }
        "outage" => skip_in_outage("redis", 1).await,
        "quorum-outage" => skip_in_outage("redlock", 3).await,
        _ => panic!("unknown scene {scene}"),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let [_, scene, url] = &Vec::from_iter(std::env::args())[..] else {
        panic!("pass a scene and a URL")
    };
    let locks = LockManager::from_url(&tests::server::named(url)).unwrap();
    for _ in 0..2 {
        locks.scope(play(scene, &locks)).await;
    }
}
