//! Two apalis workers, with one Redis for their queue and another for the locks.
//!
//! Each task starts on its last attempt, so any error that reaches the queue fails it for good.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use apalis::prelude::{TaskBuilder, TaskSink};
use apalis_redis::{Config, RedisStorage};
use lockruntime::LockManager;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::processes::{Folder, send_signal, terminate};
use crate::service::{soon, until};

/// The address of a worker's web server.
const ALONE: Option<&str> = None;
const BESIDE_A_SERVER: Option<&str> = Some("127.0.0.1:0");
/// apalis-redis gives up after this number.
const ATTEMPTS: usize = 25;
const TASKS: usize = 100;
/// How many tasks both workers together run at a time.
const RUNNING: usize = 6;

struct Deployment {
    workers: Vec<Child>,
    queue: RedisStorage<Value>,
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
        let message = json!({ "id": id, "account": account, "body": body });
        self.push_json(message).await;
    }

    async fn push_json(&mut self, message: Value) {
        let task = TaskBuilder::new(message).attempt(ATTEMPTS - 1);
        self.queue.push_task(task.build()).await.unwrap();
    }

    fn start_worker(&mut self, address: Option<&str>) {
        let worker = Command::new(env!("CARGO_BIN_EXE_with_apalis"))
            .env(
                "LOCK_URL",
                self.folder.redis_url("locks") + "?app=recipes&env=test",
            )
            .env("QUEUE_URL", self.folder.redis_url("queue"))
            .env_remove("ADDRESS")
            .envs(address.map(|address| ("ADDRESS", address)))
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

    fn connect_locks(&self) -> LockManager {
        LockManager::from_url(&(self.folder.redis_url("locks") + "?app=recipes&env=test")).unwrap()
    }

    async fn ask_queue<T: redis::FromRedisValue>(&self, command: redis::Cmd) -> T {
        let mut queue = self.queue.clone();
        command.query_async(queue.get_connection()).await.unwrap()
    }

    async fn count_tasks(&self, state: &str) -> usize {
        let command = redis::Cmd::zcard(format!("orders:{state}"));
        self.ask_queue(command).await
    }

    /// Waits for this many restarts of the only worker, and checks that its server still answers.
    async fn assert_server_outlives(&mut self, restarts: usize) {
        let mut worker = self.workers.pop().unwrap();
        tokio::select! {
            () = self.wait_for("the worker restarts", restarts) => {}
            status = worker.wait() => panic!("the process has ended with {status:?}"),
        }
        self.workers.push(worker);
        self.assert_server_answers().await;
    }

    async fn assert_server_answers(&self) {
        self.wait_for("listening on ", 1).await;
        let log = self.folder.log();
        let (_, rest) = log.split_once("listening on ").unwrap();
        let address = rest.lines().next().unwrap();
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = b"GET /health HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut response = String::new();
        soon(stream.read_to_string(&mut response)).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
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
async fn a_task_that_is_being_fetched_at_sigterm_is_redelivered() {
    let mut deployment = Deployment::create().await;
    let mut ids = 0..;
    // With tasks this short, the signal often finds a worker in the middle of a fetch.
    for _ in 0..10 {
        for id in ids.by_ref().take(TASKS) {
            deployment.push(id, id, "0").await;
        }
        deployment.start_worker(ALONE);
        let name = format!("in process {}\n", deployment.workers[0].id().unwrap());
        deployment.wait_for(&name, 1).await;
        assert_eq!(deployment.terminate_workers().await, [0]);
    }
    deployment.start_worker(ALONE);
    deployment.assert_outcome(10 * TASKS, 0).await;
    assert_eq!(deployment.count("applying"), 10 * TASKS);
}

/// If the worker were unlisted for a moment, a kill or an outage could strand its fetched task.
#[tokio::test]
async fn a_stopping_worker_is_never_unlisted_and_the_next_one_removes_it() {
    let mut deployment = Deployment::create().await;
    let workers = deployment.queue.get_config().workers_set();
    deployment.start_worker(ALONE);
    until("the worker is listed", async || {
        deployment.ask_queue(redis::Cmd::exists(&workers)).await
    })
    .await;
    assert_eq!(deployment.terminate_workers().await, [0]);
    // Without tasks, apalis has no other reason for this command.
    let statistics = redis::cmd("INFO").arg("commandstats").take();
    let statistics: String = deployment.ask_queue(statistics).await;
    assert!(!statistics.contains("cmdstat_zrem:"), "{statistics}");
    let silent = redis::Cmd::zcount(&workers, 0, 0);
    assert_eq!(deployment.ask_queue::<usize>(silent.clone()).await, 1);

    deployment.start_worker(ALONE);
    until("the silent worker is removed", async || {
        deployment.ask_queue::<usize>(silent.clone()).await == 0
    })
    .await;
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
    deployment.wait_for(" waits: ", RUNNING).await;
    assert_eq!(deployment.terminate_workers().await, [1, 1]);
    assert_eq!(deployment.count("didn't stop in time"), 2);
    // The new workers start without their locks.
    let failures = deployment.count(" waits: ");
    deployment.start_workers();
    deployment.wait_for(" waits: ", failures + RUNNING).await;
    deployment.lock_redis = deployment.folder.start_redis("locks").await;
    deployment.assert_outcome(TASKS, 0).await;
}

#[tokio::test]
async fn a_task_that_is_running_at_the_workers_limit_finishes_and_is_not_repeated() {
    let run = async |address| {
        let mut deployment = Deployment::create().await;
        // At the limit of 10 s, one has finished, one is running, and one is waiting.
        for id in 0..3 {
            deployment.push(id, 0, "8000").await;
        }
        deployment.start_worker(address);
        let locks = deployment.connect_locks();
        until("two tasks wait", async || {
            locks.snapshot("account:0").await.unwrap().waiting.len() == 2
        })
        .await;
        assert_eq!(deployment.terminate_workers().await, [1]);
        deployment.start_worker(address);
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
async fn a_busy_inner_lock_uses_up_an_attempt_and_blocks_no_other_task() {
    let mut deployment = Deployment::create().await;
    let locks = deployment.connect_locks();
    let _ledger = locks.lock("ledger").acquire().await.unwrap();
    // These fill the worker.
    for id in 0..3 {
        deployment.push(id, id, "book").await;
    }
    deployment.push(3, 3, "1").await;
    deployment.start_worker(ALONE);
    deployment.wait_for("applying", 4).await;
    deployment.assert_outcome(1, 3).await;
    assert_eq!(deployment.count("applying"), 4);
    assert_eq!(deployment.count(" failed: "), 3);
}

#[tokio::test]
async fn a_task_of_another_version_uses_up_an_attempt_and_ends_no_worker() {
    let run = async |address| {
        let mut deployment = Deployment::create().await;
        deployment.push_json(json!({ "id": "a text" })).await;
        deployment.push(1, 1, "1").await;
        deployment.start_worker(address);
        deployment.assert_outcome(1, 1).await;
        assert_eq!(deployment.terminate_workers().await, [0]);
        assert_eq!(deployment.count("the worker restarts"), 0);
    };
    tokio::join!(run(ALONE), run(BESIDE_A_SERVER));
}

#[tokio::test]
async fn a_lone_workers_error_reaches_main_after_started_tasks_have_finished() {
    let mut deployment = Deployment::create().await;
    for id in (0..).take(TASKS) {
        deployment.push(id, id % 2 * id, "200").await;
    }
    deployment.start_worker(ALONE);
    deployment.wait_for("applying", 5).await;
    deployment.queue_redis.kill().await.unwrap();
    assert_eq!(deployment.wait_for_exit_codes().await, [1]);
    assert_eq!(deployment.count("applying"), deployment.count("applied"));
}

#[tokio::test]
async fn a_stall_of_the_queue_stops_no_server_and_repeats_no_task() {
    let mut deployment = Deployment::create().await;
    deployment.push(0, 0, "2000").await;
    deployment.start_worker(BESIDE_A_SERVER);
    deployment.wait_for("applying", 1).await;
    send_signal(&deployment.queue_redis, "STOP").await;
    deployment.assert_server_outlives(1).await;
    send_signal(&deployment.queue_redis, "CONT").await;
    deployment.push(1, 0, "1").await;
    deployment.assert_outcome(2, 0).await;
    assert_eq!(deployment.count("applying"), 2);
    assert_eq!(deployment.terminate_workers().await, [0]);
}

#[tokio::test]
async fn a_worker_that_ends_at_once_restarts_after_pauses_and_stops_at_sigterm() {
    let mut deployment = Deployment::create().await;
    // A worker can't register while this key has the wrong type.
    let workers = deployment.queue.get_config().workers_set();
    let () = deployment.ask_queue(redis::Cmd::set(workers, "")).await;
    let start = Instant::now();
    deployment.start_worker(BESIDE_A_SERVER);
    deployment.assert_server_outlives(4).await;
    assert!(start.elapsed() >= Duration::from_secs(3));
    // The exit code depends on whether the signal finds a worker or a pause.
    deployment.terminate_workers().await;
    assert_eq!(deployment.count("didn't stop in time"), 0);
}

#[tokio::test]
async fn the_server_starts_and_stops_while_the_queue_is_down() {
    let mut deployment = Deployment::create().await;
    deployment.queue_redis.kill().await.unwrap();
    deployment.start_worker(BESIDE_A_SERVER);
    deployment.assert_server_answers().await;
    assert_eq!(deployment.terminate_workers().await, [0]);
}
