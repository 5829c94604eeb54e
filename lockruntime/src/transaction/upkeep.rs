//! What happens beside the transactions: warnings about the set-up, and the sweep of expired rows. No call depends on the sweep, because
//! `enter` compares times.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use super::driver::Driver;
use super::requests;
use super::statements::Session;
use crate::acquisition::CallSpec;
use crate::clock::{self, Moment};
use crate::mutex::lock;
use crate::schema::sqlstate::APPLY;
use crate::telemetry;

/// The shortest time between two sweeps of a database.
const INTERVAL: Duration = Duration::from_secs(60);
/// How many rows one statement deletes.
const BATCH: i32 = 1_000;
/// How the full name of a lock begins if its manager has neither `app` nor `env`.
const UNNAMED: &str = "lib_lock:app:prod:";

/// When the next sweep of each database is due.
static DUE: Mutex<BTreeMap<String, Moment>> = Mutex::new(BTreeMap::new());
/// The schemas and the databases that this process has warned of.
static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// A name for the pool's database.
pub(super) fn server<D: Driver>(pool: &D::Pool, session: Option<&Session>) -> String {
    session.map_or_else(
        || D::address(pool).unwrap_or_default(),
        |session| session.server.clone(),
    )
}

/// Warns once if migration 3 is missing, or if environments seem to be told apart by their schemas alone.
pub(super) fn check(spec: &CallSpec, session: Option<&Session>, server: &str) {
    let Some(session) = session else {
        if lock(&WARNED).insert(server.to_owned()) {
            let at = if server.is_empty() { "" } else { " at " };
            telemetry::advise(&format!(
                "the database of `transaction`{at}{server} lacks migration 3, which makes commits durable whatever `synchronous_commit` says; run \
                 `{APPLY}`, or call `transaction::migrate`. If an older migration was applied after it, apply `lockctl schema 3` again"
            ));
        }
        return;
    };
    if let Some(schema) = session.schema.as_ref().filter(|schema| *schema != "public")
        && spec.record.starts_with(UNNAMED)
        && lock(&WARNED).insert(schema.clone())
    {
        telemetry::advise(&format!(
            "transactions use the schema {schema:?} with the default `app` and `env`. Schemas don't separate results: another \
             environment in this database would get this one's. Name `app` and `env` in the lock's URL; a change forgets all stored results"
        ));
    }
}

/// Starts a sweep if one is due.
pub(super) fn after_commit<D: Driver>(pool: &D::Pool, session: Option<&Session>) {
    if !take_if_due(&server::<D>(pool, session), clock::now()) {
        return;
    }
    let pool = pool.clone();
    let sweep = async move {
        // after an error, the next sweep tries again
        while let Ok(Some(BATCH)) = requests::sweep::<D>(&pool, BATCH).await {}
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
