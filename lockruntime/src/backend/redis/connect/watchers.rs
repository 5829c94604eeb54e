//! Waits on a `watch` channel in the order of arrival.
//!
//! The channel wakes its receivers in random order. Calls that wait for a connection would then join a lock's queue in that order. So
//! only the first call waits on the channel, and the others wait for a mutex, which is fair. A call can be dropped at any point.

use tokio::sync::{Mutex, watch};
use tokio::task::coop::unconstrained;

/// The calls that wait for changes of one channel.
#[derive(Default)]
pub(super) struct Watchers(Mutex<()>);

impl Watchers {
    /// Waits until `find` finds something in the channel's value.
    pub(super) async fn find<T, R>(
        &self,
        channel: &watch::Sender<T>,
        find: impl Fn(&T) -> Option<R>,
    ) -> R {
        let mut value = channel.subscribe();
        loop {
            if let Some(found) = find(&value.borrow_and_update()) {
                return found;
            }
            // Held for one change only, because the next call may wait for something else. Unconstrained, because a future that has
            // used up tokio's budget would join the mutex's queue later.
            let _first = unconstrained(self.0.lock()).await;
            // can't fail while the sender is borrowed
            let _ = value.changed().await;
        }
    }
}
