//! Deletes expired rows in the background, after commits. No call depends on it, because `enter` compares times.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;

use super::statements;
use crate::clock::{self, Moment};
use crate::mutex::lock;

/// The shortest time between two sweeps of a pool.
const INTERVAL: Duration = Duration::from_secs(60);
/// How many rows one statement deletes.
const BATCH: i32 = 1_000;

/// When the next sweep of each pool is due. The clones of a pool share its options, so these identify it.
static DUE: Mutex<Vec<(Weak<PgConnectOptions>, Moment)>> = Mutex::new(Vec::new());

/// Starts a sweep if one is due.
pub(super) fn after_commit(pool: &PgPool) {
    if !take_if_due(&pool.connect_options(), clock::now()) {
        return;
    }
    let pool = pool.clone();
    let sweep = async move {
        // after an error, the next sweep tries again
        while let Ok(BATCH) = statements::sweep(&pool, BATCH).await {}
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "the pool's connections belong to the caller's runtime, not to the watchdog's"
    )]
    drop(tokio::spawn(clock::within(INTERVAL, sweep)));
}

fn take_if_due(pool: &Arc<PgConnectOptions>, now: Moment) -> bool {
    let mut all = lock(&DUE);
    all.retain(|(_, due)| now < *due);
    let pool = Arc::downgrade(pool);
    let is_due = !all.iter().any(|(other, _)| other.ptr_eq(&pool));
    if is_due {
        all.push((pool, now + INTERVAL));
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pool_is_swept_at_first_and_then_once_per_interval() {
        let [one, other] = [(); 2].map(|()| Arc::new(PgConnectOptions::new_without_pgpass()));
        let start = Moment::ZERO;
        assert!(take_if_due(&one, start));
        assert!(!take_if_due(&one, start + INTERVAL / 2));
        assert!(take_if_due(&other, start + INTERVAL / 2));
        assert!(take_if_due(&one, start + INTERVAL));
        assert!(!take_if_due(&other, start + INTERVAL));
    }
}
