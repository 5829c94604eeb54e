//! The managers that are compared.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lockruntime::LockManager;
use tracing::Dispatch;

pub(crate) fn off(url: &str) -> LockManager {
    let builder = LockManager::builder().url(url);
    builder.build().expect("the kit's URL is valid")
}

/// A manager with a hook that counts events.
pub(crate) fn on(url: &str, events: &Arc<AtomicU64>) -> LockManager {
    let events = Arc::clone(events);
    let builder = LockManager::builder().url(url).on_event(move |_| {
        events.fetch_add(1, Ordering::Relaxed);
    });
    builder.build().expect("the kit's URL is valid")
}

/// The same subscriber as with `tracing_subscriber::fmt().init()`, but without output.
pub(crate) fn subscriber() -> Dispatch {
    Dispatch::new(
        tracing_subscriber::fmt()
            .with_writer(std::io::sink)
            .finish(),
    )
}

/// Makes the same calls as an empty annotated function.
pub(crate) async fn cycles(locks: &LockManager, count: u32) {
    for _ in 0..count {
        let run = locks.lock("overhead").run(async {}).await;
        run.expect("it is free");
    }
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let builder = builder.worker_threads(2).enable_all();
    builder.build().expect("a runtime can be made")
}
