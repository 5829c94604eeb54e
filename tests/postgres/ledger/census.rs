//! Samples how many connections the workers have on the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tests::timing;
use tests_postgres::{ROLE, pool};
use tokio::task::JoinSet;

/// It samples until it is dropped.
pub(crate) struct Census {
    most: Arc<AtomicU32>,
    _task: JoinSet<()>,
}

impl Census {
    pub(crate) fn start(superuser: &str) -> Self {
        let (most, admin) = (Arc::new(AtomicU32::new(0)), pool(superuser, 1));
        let (mut task, seen) = (JoinSet::new(), Arc::clone(&most));
        task.spawn(async move {
            loop {
                let sql = "SELECT count(*)::integer FROM pg_stat_activity WHERE usename = $1";
                let count = sqlx::query_scalar::<_, i32>(sql).bind(ROLE);
                // it fails while the server restarts
                if let Ok(count) = count.fetch_one(&admin).await {
                    seen.fetch_max(count.unsigned_abs(), Ordering::Relaxed);
                }
                timing::pass(Duration::from_millis(50)).await;
            }
        });
        Self { most, _task: task }
    }

    /// The largest sample so far.
    pub(crate) fn most(&self) -> u32 {
        self.most.load(Ordering::Relaxed)
    }
}
