//! `run` and `try_run` need `on_interrupted`, wherever the fingerprint is set.
//! Mistakes: 2.

use std::time::Duration;

use lockruntime::{LockManager, OnInterrupted, OnceRequest};

fn stated(locks: &LockManager) -> OnceRequest<'_> {
    let once = locks.lock("a").once(Duration::from_secs(1)).fingerprint("a");
    once.on_interrupted(OnInterrupted::Run).fingerprint("b")
}

fn main() {
    let locks = LockManager::memory();
    let pay = || async { Ok::<u8, ()>(1) };
    let once = locks.lock("a").once(Duration::from_secs(1));
    let _queued = once.clone().run(pay);
    let _rejected = once.fingerprint("a").try_run(pay);
    let _stated = stated(&locks).run(pay);
}
