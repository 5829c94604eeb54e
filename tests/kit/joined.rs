//! Counts the calls that have joined a queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use lockruntime::{Event, LockManagerBuilder};

use crate::timing;

/// How many calls know that they are in a queue.
///
/// The length of the queue on the server doesn't show that. If a reply comes late, its call is in the queue, but sends another request.
#[derive(Clone, Debug, Default)]
pub struct Joined(Arc<AtomicUsize>);

impl Joined {
    /// Counts the calls of this manager too.
    pub fn watch(&self, builder: LockManagerBuilder) -> LockManagerBuilder {
        let count = Arc::clone(&self.0);
        builder.on_event(move |event| {
            if let Event::Waiting { joined: true, .. } = event {
                count.fetch_add(1, Ordering::Relaxed);
            }
        })
    }

    /// Waits until this many calls have joined a queue.
    pub async fn until(&self, count: usize) {
        let all = || self.0.load(Ordering::Relaxed) >= count;
        timing::until("all calls are in a queue", timing::timeout(), all).await;
    }
}
