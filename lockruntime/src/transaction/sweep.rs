//! Deletes expired rows in the background, after a commit. No call depends on this, because `lockruntime.enter` compares times.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use super::driver::Driver;
use super::request;
use super::sql::{self, SessionInfo};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// The shortest time between two sweeps of a database.
const INTERVAL: Duration = Duration::from_secs(60);
/// How many rows one statement deletes.
pub(super) const BATCH: u32 = 1_000;

/// When the next sweep of each database is due.
static DUE: Mutex<BTreeMap<String, Moment>> = Mutex::new(BTreeMap::new());

/// A name for the pool's database.
pub(super) fn server<D: Driver>(pool: &D::Pool, session: Option<&SessionInfo>) -> String {
    session.map_or_else(
        || D::address(pool).unwrap_or_default(),
        |session| session.server.clone(),
    )
}

/// Starts a sweep if one is due.
pub(super) fn start_if_due<D: Driver>(pool: &D::Pool, session: Option<&SessionInfo>) {
    if !take_if_due(&server::<D>(pool, session), clock::now()) {
        return;
    }
    let pool = pool.clone();
    let sweep = async move {
        // after an error, the next sweep tries again
        while let Ok(Some(BATCH)) = request::send::<D, u32>(&pool, sql::sweep(BATCH)).await {}
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "the pool's connections belong to the caller's runtime, not to the watchdog's"
    )]
    drop(tokio::spawn(clock::within(INTERVAL, sweep)));
}

fn take_if_due(server: &str, now: Moment) -> bool {
    let mut all = lock(&DUE);
    all.retain(|_, due| now < *due);
    !all.contains_key(server) && all.insert(server.to_owned(), now + INTERVAL).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_database_is_swept_at_first_and_then_once_per_interval() {
        let start = Moment::ZERO;
        assert!(take_if_due("one", start));
        assert!(!take_if_due("one", start + INTERVAL / 2));
        assert!(take_if_due("other", start + INTERVAL / 2));
        assert!(take_if_due("one", start + INTERVAL));
        assert!(!take_if_due("other", start + INTERVAL));
    }
}
