//! Notices that this process was frozen, as AWS Lambda does between invocations.

use std::time::Duration;

use crate::os::clock;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A busy machine delays a check too, but rarely for this long.
const SHORTEST_FREEZE: Duration = Duration::from_secs(1);

/// Returns the future's output, and whether the process was frozen meanwhile. The total time can't
/// show that, because a server that stalls takes just as long.
pub(super) async fn watch_for_freeze<F: Future + Unpin>(mut future: F) -> (F::Output, bool) {
    let mut was_frozen = false;
    let mut checked = clock::now();
    loop {
        let output = clock::within(CHECK_INTERVAL, &mut future).await;
        let now = clock::now();
        was_frozen |= now.since(checked) >= SHORTEST_FREEZE;
        checked = now;
        if let Some(output) = output {
            return (output, was_frozen);
        }
    }
}
