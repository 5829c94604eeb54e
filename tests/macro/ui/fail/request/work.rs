//! Work is a closure, because some futures start when they are created.
//! Mistakes: 2.

use lockruntime::{LockManager, SingleFlight};

fn main() {
    let locks = LockManager::memory();
    let _spawned = locks.lock("a").run(tokio::task::spawn_blocking(|| 1));
    let _shared = SingleFlight::<u8, u8>::new().run(1, std::future::ready(1));
}
