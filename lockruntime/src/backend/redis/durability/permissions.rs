//! The permissions that a payment needs once its master has a replica. They are reported before then.

use std::time::Duration;

use redis::Pipeline;

use crate::backend::redis::connect::SideConnection;
use crate::backend::redis::server_error;

pub(crate) const WAIT_IS_REFUSED: &str = "WAIT is refused, so calls with \
    on_interrupted = \"refuse\" can't start while this master has a replica. On each master and \
    replica, give the user +wait, and let any proxy pass that command on";
pub(crate) const IS_DEAF: &str = "a sentinel refuses the subscription to its \
    failovers, so calls with on_interrupted = \"refuse\" can't start while this master has a \
    replica. On each sentinel, give sentinel_user +subscribe &+switch-master &+selected-slave";
#[cfg(feature = "sentinel")]
pub(crate) const HIDES_REPLICAS: &str = "a sentinel refuses SENTINEL REPLICAS, \
    so calls with on_interrupted = \"refuse\" pause for as long as no replica confirms, even \
    without any. On each sentinel, give sentinel_user +sentinel";

/// Whether the server takes `WAIT`. `None` if there is no answer.
pub(crate) async fn may_wait(side: &mut SideConnection) -> Option<bool> {
    let mut command = Pipeline::new();
    command.cmd("WAIT").arg(0).arg(1);
    let Some(replies) = side.send(&command, Duration::ZERO).await.ok()? else {
        return Some(false);
    };
    // A replica refuses this command too, but with an error that isn't about permissions.
    let error = replies.first().and_then(server_error::in_reply);
    Some(!error.is_some_and(|error| server_error::is_withheld(&error)))
}
