//! Checks that a process leaks no memory, tasks, connections or Redis keys when it locks for a long time or uses many keys.
//!
//! The tests are short by default. With `LOCK_TEST_LONG=1`, they cover ten minutes and a million keys. They run one at a time, because they
//! measure the memory of the whole process.

mod keys;
mod load;

use lockruntime::LockManager;
use tests::server::Raw;
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, timing};
use tokio::sync::{Mutex, MutexGuard};

/// Held while a test measures the memory of the process.
async fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::const_new(());
    ALONE.lock().await
}

/// A manager without the test kit's log listener, whose list of warnings would keep growing. Its leases and waits are long enough to
/// survive a stall of the machine.
fn quiet(server: &RedisServer, protocol: u32) -> LockManager {
    let names = format!("app={APP}&env={ENVIRONMENT}");
    let url = format!("redis://{}?{names}&protocol={protocol}", server.address());
    LockManager::builder()
        .url(&url)
        .lease(timing::long_lease())
        .wait(timing::timeout())
        .heartbeat(timing::heartbeat())
        .presence_timeout(timing::presence())
        .claim_timeout(timing::presence())
        .build()
        .unwrap()
}

/// Returns the number of connections, excluding `raw`, and the number of channels with a subscriber.
fn clients(raw: &Raw) -> (usize, usize) {
    let list: String = raw.run(&["CLIENT", "LIST"]);
    let channels: Vec<String> = raw.run(&["PUBSUB", "CHANNELS"]);
    (list.lines().count() - 1, channels.len())
}

/// Waits until this runtime has at most two tasks per manager, which drive the direct connection. The test itself is not a task. The wait
/// is needed because a joined task may still be shutting down.
async fn no_tasks(managers: usize) {
    let metrics = tokio::runtime::Handle::current().metrics();
    timing::until("no task is left", timing::timeout(), || {
        metrics.num_alive_tasks() <= 2 * managers
    })
    .await;
}
