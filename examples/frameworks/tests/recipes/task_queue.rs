//! Two apalis workers, with one Redis for their queue and another for the locks.
//!
//! Each task starts on its last attempt, so any error that reaches the queue fails it for good.

use std::collections::HashMap;
use std::time::Duration;

use apalis::prelude::{TaskBuilder, TaskSink};
use apalis_redis::{Config, RedisStorage};
use frameworks::orders::Message;
use tokio::process::{Child, Command};

use crate::processes::{Folder, terminate};
use crate::service::{soon, until};

const ALONE: &str = env!("CARGO_BIN_EXE_with_apalis");
const BESIDE_A_SERVER: &str = env!("CARGO_BIN_EXE_with_apalis_and_axum");
/// apalis-redis gives up after this number.
const ATTEMPTS: usize = 25;
const TASKS: usize = 100;

struct Deployment {
    workers: Vec<Child>,
    queue: RedisStorage<Message>,
    queue_redis: Child,
    lock_redis: Child,
    folder: Folder,
}

impl Deployment {
    async fn create() -> Self {
        let folder = Folder::create();
        let queue_redis = folder.start_redis("queue").await;
        let connection = apalis_redis::connect(folder.redis_url("queue")).await;
        let queue = RedisStorage::new(connection.unwrap());
        Self {
            workers: Vec::new(),
            queue: queue.with_config(Config::default().queue("orders")),
            queue_redis,
            lock_redis: folder.start_redis("locks").await,
            folder,
        }
    }

    /// Returns when both workers are busy with a backlog, in which every other task has account 0.
    async fn start_backlog() -> Self {
        let mut deployment = Self::create().await;
        for id in (0..).take(TASKS) {
            deployment.push(id, id % 2 * id, "200").await;
        }
        deployment.start_workers();
        for worker in &deployment.workers {
            let name = format!("in process {}\n", worker.id().unwrap());
            deployment.wait_for(&name, 5).await;
        }
        deployment
    }

    async fn push(&mut self, id: u32, account: u32, body: &str) {
        let body = body.into();
        let task = TaskBuilder::new(Message { id, account, body }).attempt(ATTEMPTS - 1);
        self.queue.push_task(task.build()).await.unwrap();
    }

    fn start_worker(&mut self, program: &str) {
        let worker = Command::new(program)
            .env("LOCK_URL", self.folder.redis_url("locks") + "?app=recipes")
            .env("QUEUE_URL", self.folder.redis_url("queue"))
            .env("ADDRESS", "127.0.0.1:0")
            .stdout(self.folder.open_log())
            .stderr(self.folder.open_log())
            .kill_on_drop(true)
            .spawn();
        self.workers.push(worker.unwrap());
    }

    fn start_workers(&mut self) {
        self.start_worker(ALONE);
        self.start_worker(BESIDE_A_SERVER);
    }

    async fn terminate_workers(&mut self) -> Vec<i32> {
        for worker in &self.workers {
            terminate(worker).await;
        }
        self.wait_for_exit_codes().await
    }

    async fn wait_for_exit_codes(&mut self) -> Vec<i32> {
        let mut codes = Vec::new();
        for mut worker in self.workers.drain(..) {
            codes.push(soon(worker.wait()).await.unwrap().code().unwrap());
        }
        codes
    }

    fn count(&self, words: &str) -> usize {
        self.folder.log().matches(words).count()
    }

    async fn wait_for(&self, words: &str, count: usize) {
        until(words, async || self.count(words) >= count).await;
    }

    async fn count_tasks(&self, state: &str) -> usize {
        let command = redis::Cmd::scard(format!("orders:{state}"));
        let mut queue = self.queue.clone();
        command.query_async(queue.get_connection()).await.unwrap()
    }

    /// Waits until the queue has settled all tasks, and checks that no two have overlapped.
    async fn assert_outcome(&self, done: usize, dead: usize) {
        until("all tasks are settled", async || {
            self.count_tasks("done").await + self.count_tasks("dead").await >= done + dead
        })
        .await;
        assert_eq!(self.count_tasks("dead").await, dead);
        assert_eq!(self.count_tasks("done").await, done);

        let log = self.folder.log();
        let mut last_started = HashMap::new();
        let mut finished = Vec::new();
        // A line can start with a piece of another process's stderr, which isn't buffered.
        for line in log.lines() {
            if let Some((_, attempt)) = line.split_once("applying ") {
                last_started.insert(attempt.split(' ').nth(3), attempt);
            } else if let Some((_, attempt)) = line.split_once("applied ") {
                let account = attempt.split(' ').nth(3);
                assert_eq!(last_started[&account], attempt, "they have overlapped");
                finished.push(attempt.split(' ').next());
            }
        }
        println!("{done} tasks have finished {} times", finished.len());
        finished.sort();
        finished.dedup();
        assert_eq!(finished.len(), done);
    }
}

#[tokio::test]
async fn sigterm_fails_and_repeats_no_task() {
    let mut deployment = Deployment::start_backlog().await;
    assert_eq!(deployment.terminate_workers().await, [0, 0]);
    assert!(deployment.count("applying") < TASKS);
    deployment.start_workers();
    deployment.assert_outcome(TASKS, 0).await;
    assert_eq!(deployment.count("applying"), TASKS);
    assert_eq!(deployment.count("WARN"), 0);
}

#[tokio::test]
async fn the_tasks_of_a_killed_worker_go_to_the_other() {
    let mut deployment = Deployment::start_backlog().await;
    deployment.workers.remove(0).kill().await.unwrap();
    deployment.assert_outcome(TASKS, 0).await;
}

#[tokio::test]
async fn a_long_outage_of_the_locks_uses_up_no_attempt() {
    let mut deployment = Deployment::start_backlog().await;
    deployment.lock_redis.kill().await.unwrap();
    // This outlasts the lease, after which calls fail, and the queue's limit for a silent worker.
    tokio::time::sleep(Duration::from_secs(45)).await;
    deployment.wait_for(" waits: ", 1).await;
    deployment.lock_redis = deployment.folder.start_redis("locks").await;
    deployment.assert_outcome(TASKS, 0).await;
    assert_eq!(deployment.terminate_workers().await, [0, 0]);
}

#[tokio::test]
async fn sigterm_during_an_outage_ends_the_workers_and_leaves_their_tasks_queued() {
    let mut deployment = Deployment::start_backlog().await;
    deployment.lock_redis.kill().await.unwrap();
    deployment.wait_for(" waits: ", 8).await;
    assert_eq!(deployment.terminate_workers().await, [1, 1]);
    assert_eq!(deployment.count("didn't stop in time"), 2);
    // The new workers start without their locks.
    let failures = deployment.count(" waits: ");
    deployment.start_workers();
    deployment.wait_for(" waits: ", failures + 8).await;
    deployment.lock_redis = deployment.folder.start_redis("locks").await;
    deployment.assert_outcome(TASKS, 0).await;
}

#[tokio::test]
async fn a_task_that_is_running_at_the_workers_limit_finishes_and_is_not_repeated() {
    let run = async |program| {
        let mut deployment = Deployment::create().await;
        // At the limit of 10 s, one has finished, one is running, and one is waiting.
        for id in 0..3 {
            deployment.push(id, 0, "8000").await;
        }
        deployment.start_worker(program);
        let url = deployment.folder.redis_url("locks") + "?app=recipes";
        let locks = lockruntime::LockManager::from_url(&url).unwrap();
        until("two tasks wait", async || {
            locks.snapshot("account:0").await.unwrap().waiting.len() == 2
        })
        .await;
        assert_eq!(deployment.terminate_workers().await, [1]);
        deployment.start_worker(program);
        deployment.assert_outcome(3, 0).await;
        assert_eq!(deployment.count("applying"), 3);
    };
    tokio::join!(run(ALONE), run(BESIDE_A_SERVER));
}

#[tokio::test]
async fn a_task_that_fails_panics_or_hangs_ends_as_failed_and_frees_its_key() {
    let mut deployment = Deployment::create().await;
    for (id, body) in (0..).zip(["invalid", "panic", "3600000", "1"]) {
        deployment.push(id, 0, body).await;
    }
    deployment.start_workers();
    deployment.assert_outcome(1, 3).await;
    assert_eq!(deployment.count("applying"), 4);
}

#[tokio::test]
async fn the_workers_error_reaches_main_after_started_tasks_have_finished() {
    let mut deployment = Deployment::start_backlog().await;
    deployment.queue_redis.kill().await.unwrap();
    assert_eq!(deployment.wait_for_exit_codes().await, [1, 1]);
    assert_eq!(deployment.count("applying"), deployment.count("applied"));
}
