//! A clock, a broker and work for the recipes in `worker.rs`.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use lockruntime::{LockManager, distributed_lock};

use crate::ledger::Failure;
use crate::steps::{perform, read_millis, record, record_shutdown, seconds, wait_while_set};
use crate::worker::{consume, lead_in_steps, lead_in_terms, schedule};

/// Starts the test's recipe, if it has one, beside a server.
pub(crate) fn spawn_recipe(locks: &LockManager) {
    if std::env::var_os("RECIPE").is_some() {
        tokio::spawn(run_recipe(locks.clone()));
    }
}

/// Runs the recipe that the test has chosen.
pub(crate) async fn run_recipe(locks: LockManager) {
    tokio::spawn(record_shutdown(locks.clone()));
    record("ready");
    wait_while_set("gate").await;
    match &*std::env::var("RECIPE").unwrap() {
        "job" => schedule(locks).await,
        "consumer" => consume(locks).await.unwrap(),
        "leader" => lead_in_steps(locks).await,
        "term" => lead_in_terms(locks, Db).await,
        "watched_term" => crate::elections::lead_in_terms(locks).await,
        "watched_flag" => crate::elections::lead_by_flag(locks).await,
        other => assert_eq!(other, "none"),
    }
}

pub(crate) fn period() -> Duration {
    seconds(50)
}

/// The offset with which a period starts at the test's epoch.
pub(crate) fn read_offset() -> Duration {
    let millis = read_millis("EPOCH_MS").as_millis() % period().as_millis();
    Duration::from_millis(millis.try_into().unwrap())
}

/// The journal counts periods from the test's epoch.
pub(crate) async fn write_period(number: u64) -> Result<(), Failure> {
    let first = read_millis("EPOCH_MS").as_millis() / period().as_millis();
    work_in_two_steps(&(u128::from(number) - first).to_string(), "report").await
}

pub(crate) async fn apply(message: &Message) -> Result<(), Failure> {
    work_in_two_steps(&message.id, &message.id).await
}

pub(crate) async fn poll_feed(token: lockruntime::FencingToken) -> Result<(), Failure> {
    work_in_two_steps(&token.to_string(), "feed").await
}

/// A subscription, which locks a file for as long as it is open.
pub(crate) struct Feed {
    _file: File,
}

impl Feed {
    pub(crate) async fn subscribe() -> Result<Self, Failure> {
        let file = File::create("subscription")?;
        if file.try_lock().is_err() {
            record("overlap subscription");
        }
        Ok(Self { _file: file })
    }

    pub(crate) async fn next(&mut self) -> Result<&'static str, Failure> {
        Ok("event")
    }
}

#[derive(Clone)]
pub(crate) struct Db;

impl Db {
    pub(crate) async fn store(
        &self,
        _event: &str,
        token: lockruntime::FencingToken,
    ) -> Result<(), Failure> {
        poll_feed(token).await
    }
}

/// The effect needs a further lock, which a shutdown must still grant.
async fn work_in_two_steps(name: &str, resource: &str) -> Result<(), Failure> {
    perform(name, resource, seconds(1) / 2).await?;
    record_effect(name).await
}

#[distributed_lock(key = "effect:<name>", lease = seconds(10))]
async fn record_effect(name: &str) -> Result<(), Failure> {
    record(&format!("effect {name}"));
    Ok(())
}

/// Each file `queue/ID.COPY` is a message. A delivery locks its file, so the kernel redelivers the
/// messages of a consumer that is killed.
pub(crate) struct Queue;

pub(crate) struct Message {
    pub(crate) id: String,
    pub(crate) body: String,
    path: PathBuf,
    _delivery: File,
}

impl Queue {
    pub(crate) async fn connect() -> Result<Self, Failure> {
        Ok(Self)
    }

    pub(crate) async fn receive(&mut self) -> Result<Message, Failure> {
        loop {
            for entry in fs::read_dir("queue")? {
                let path = entry?.path();
                if let Ok(file) = File::open(&path)
                    && file.try_lock().is_ok()
                    && path.exists()
                {
                    let id = path.file_stem().unwrap().display().to_string();
                    record(&format!("deliver {id}"));
                    return Ok(Message {
                        body: format!("order {id}"),
                        id,
                        path,
                        _delivery: file,
                    });
                }
            }
            tests::timing::pass(seconds(1) / 4).await;
        }
    }
}

impl Message {
    pub(crate) async fn extend(&self) -> Result<(), Failure> {
        Ok(())
    }

    /// Dropping the message then unlocks its file.
    pub(crate) async fn reject(&self) -> Result<(), Failure> {
        record(&format!("reject {}", self.id));
        Ok(())
    }

    pub(crate) async fn acknowledge(&self) -> Result<(), Failure> {
        // This stands for the round trip, during which no lock is held.
        tests::timing::pass(seconds(1) / 2).await;
        fs::remove_file(&self.path)?;
        record(&format!("acknowledge {}", self.id));
        Ok(())
    }
}
