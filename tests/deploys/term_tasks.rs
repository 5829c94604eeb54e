//! The guide's leader with spawned tasks and cleanup, in virtual time.

use std::future::ready;
use std::time::Duration;

use lockruntime::LeaderTerm;
use lockruntime::testing::TestLocks;
use tokio::time::sleep;

use crate::jobs::{Failure, Journal};
use crate::serve::idle_server;

// Begin background.md
async fn fill_cache(cache: Cache, term: LeaderTerm) -> Result<(), Failure> {
    let _cleanup = std::mem::DropGuard::new(cache.clone(), |cache| cache.clear());
    let mut tasks = tokio::task::JoinSet::new(); // dropping it aborts the tasks
    for shard in 0..4 {
        tasks.spawn(follow_shard(shard, cache.clone(), term.clone())); // returns at `stop_requested`
    }
    while let Some(joined) = tasks.join_next().await {
        if let Err(error) = joined.unwrap_or_else(|panic| Err(panic.into())) {
            tasks.shutdown().await; // ends the others before the next leader starts
            return Err(error);
        }
    }
    Ok(())
}
// End background.md

const SECOND: Duration = Duration::from_secs(1);
const SHARDS: usize = 4;

#[derive(Clone)]
struct Cache {
    journal: Journal,
    /// This shard's task fails after 10 s.
    failing_shard: Option<u32>,
}

impl Cache {
    fn clear(&self) {
        self.journal.add("clear");
    }
}

/// Records when its task ends, even if it is aborted.
struct RunningTask(Journal);

impl Drop for RunningTask {
    fn drop(&mut self) {
        self.0.add("gone");
    }
}

/// When it is asked to stop, it needs two more seconds.
async fn follow_shard(shard: u32, cache: Cache, term: LeaderTerm) -> Result<(), Failure> {
    cache.journal.add("start");
    let _task = RunningTask(cache.journal.clone());
    if cache.failing_shard == Some(shard) {
        sleep(SECOND * 10).await;
        return Err("the shard is closed".into());
    }
    term.stop_requested().await;
    sleep(SECOND * 2).await;
    cache.journal.add("finish");
    Ok(())
}

async fn join_election(
    process: &TestLocks,
    key: &'static str,
    failing_shard: Option<u32>,
) -> Journal {
    let journal = Journal::new();
    let cache = Cache {
        journal: journal.clone(),
        failing_shard,
    };
    let leader = process.manager().leader(key);
    tokio::spawn(leader.run_term(move |term| fill_cache(cache.clone(), term)));
    sleep(SECOND / 100).await;
    journal
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_ends_the_tasks_and_cleans_up_before_the_next_leader_starts() {
    let first = TestLocks::new();
    let ours = join_election(&first, "tasks:cut", None).await;
    let theirs = join_election(&first.another_process(), "tasks:cut", None).await;
    first.cut();
    sleep(SECOND * 299 / 10).await;
    assert_eq!(ours.seconds_of("gone"), [30; SHARDS]);
    assert_eq!(ours.seconds_of("clear"), [30]);
    assert_eq!(theirs.seconds_of("start"), [0; 0]);
    sleep(SECOND * 5).await;
    assert_eq!(ours.seconds_of("finish"), [0; 0]);
    assert_eq!(theirs.seconds_of("start").len(), SHARDS);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_lets_the_tasks_finish_before_the_next_leader_starts() {
    let first = TestLocks::new();
    let ours = join_election(&first, "tasks:deployed", None).await;
    let theirs = join_election(&first.another_process(), "tasks:deployed", None).await;
    sleep(SECOND * 5).await;
    let serving = first.manager().serve(ready(()), SECOND * 20, idle_server);
    serving.await.unwrap();
    sleep(SECOND).await;
    assert_eq!(ours.seconds_of("finish"), [7; SHARDS]);
    assert_eq!(ours.seconds_of("clear"), [7]);
    assert_eq!(theirs.seconds_of("start"), [7; SHARDS]);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_fails_ends_the_others_and_the_term() {
    let first = TestLocks::new();
    let ours = join_election(&first, "tasks:failed", Some(2)).await;
    let theirs = join_election(&first.another_process(), "tasks:failed", None).await;
    sleep(SECOND * 15).await;
    assert_eq!(ours.seconds_of("gone"), [10; SHARDS]);
    assert_eq!(ours.seconds_of("clear"), [10]);
    assert_eq!(theirs.seconds_of("start"), [10; SHARDS]);
}
