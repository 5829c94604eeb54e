//! Masters are killed, paused, replaced by hand, or lose their slots, while locks are in use.
//!
//! Each test prints for how long no lock could be acquired, and for how long the servers accepted no writes.

mod announced;
mod cluster;
mod confirmed;
mod connecting;
mod credentials;
mod demoted;
mod examples;
mod far;
mod forgotten;
mod frozen;
mod killed;
mod lagging;
mod load;
mod marks;
mod outages;
mod redeployed;
mod resharding;
mod rights;
mod unattended;

use std::time::Duration;

use tests::timing;

/// A lease that is longer than a failover.
fn lease() -> Duration {
    timing::millis(10_000)
}
