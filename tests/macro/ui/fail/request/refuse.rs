//! A request that refuses says where its effect starts.
//! Mistakes: 1.

use std::time::Duration;

use lockruntime::{EffectStart, LockManager, OnInterrupted};

fn main() {
    let locks = LockManager::memory();
    let once = || locks.lock("a").once(Duration::MAX);
    let _unstated = once().on_interrupted(OnInterrupted::Refuse);
    let _stated = once().on_interrupted(OnInterrupted::RefuseAfter(EffectStart::WithFunction));
}
