//! The commands that interrupt a payment with `once`, and retry it.

use std::collections::HashMap;
use std::time::Duration;

use lockruntime::{Done, LockError, LockManager, OnInterrupted};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::api;
use crate::locks::LEASE;
use crate::once::DAY;
use crate::transaction::DB;

/// The attempts whose functions run, by their ids.
pub(crate) struct Attempts {
    manager: LockManager,
    running: HashMap<String, JoinHandle<Result<Done<bool>, LockError>>>,
}

/// Its result says whether it was told of an interrupted attempt.
async fn attempt(
    manager: &LockManager,
    (api, id): (&str, &str),
    on_interrupted: api::Choice,
    body: impl Future<Output = ()>,
) -> Result<Done<bool>, LockError> {
    let key = format!("order:{id}");
    let once = manager.lock(api::raw(&key)).lease(LEASE).once(DAY);
    let once = once.on_interrupted(on_interrupted);
    let function = async {
        body.await;
        let lock = lockruntime::current().expect("a locked function");
        Ok(lock.was_interrupted())
    };
    match api {
        "guard" => once.run(api::work(function)).await?,
        "transaction" => once.transaction(&*DB, async |_| function.await).await?,
        _ => panic!("unknown API: {api}"),
    }
}

impl Attempts {
    pub(crate) fn new(manager: LockManager) -> Self {
        let running = HashMap::new();
        Self { manager, running }
    }

    /// Starts a function that never ends, and answers when it runs.
    pub(crate) async fn begin(&mut self, api: &str, id: &str) -> Value {
        let (enter, entered) = oneshot::channel();
        let body = async move {
            enter.send(()).expect("the command waits");
            std::future::pending().await
        };
        let (manager, api, own) = (self.manager.clone(), api.to_owned(), id.to_owned());
        let call = async move { attempt(&manager, (&api, &own), OnInterrupted::Run, body).await };
        self.running.insert(id.to_owned(), tokio::spawn(call));
        entered.await.expect("the function runs");
        json!("begun")
    }

    /// Drops the call, and answers when its lock is free.
    pub(crate) async fn interrupt(&mut self, id: &str) -> Value {
        self.running.remove(id).expect("a known call").abort();
        let key = format!("order:{id}");
        let snapshot = async || {
            self.manager
                .snapshot(api::raw(&key))
                .await
                .expect("a reply")
        };
        while snapshot().await.held.is_some() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        json!("dropped")
    }

    /// Answers with "interrupted", or with the result and whether the function ran.
    pub(crate) async fn retry(&self, api: &str, id: &str, on_interrupted: &str) -> Value {
        let on_interrupted = match on_interrupted {
            "refuse" => api::REFUSE,
            "run" => OnInterrupted::Run,
            _ => panic!("neither refuse nor run: {on_interrupted}"),
        };
        match attempt(&self.manager, (api, id), on_interrupted, async {}).await {
            Ok(done) => json!({ "ran": !done.replayed, "told": done.value }),
            Err(LockError::Interrupted { .. }) => json!("interrupted"),
            Err(error) => panic!("{error}"),
        }
    }
}

/// Makes an attempt whose bank doesn't answer. `once guard ID AMOUNT` retries it.
pub(crate) async fn time_out(
    manager: &LockManager,
    id: &str,
    amount: &str,
    ttl: Duration,
) -> Value {
    let key = format!("order:{id}");
    let once = manager.lock(api::raw(&key)).once(ttl).fingerprint(amount);
    let charge = async {
        lockruntime::start_effect();
        Err::<bool, _>("timed out")
    };
    let outcome = once
        .on_interrupted(OnInterrupted::Run)
        .run(api::work(charge))
        .await;
    json!(outcome.expect("the function runs").err())
}

/// Answers with the keys of interrupted attempts.
pub(crate) async fn list(manager: &LockManager) -> Value {
    let list = manager.list_interrupted("*").await.expect("a reply");
    list.keys.into_iter().map(|entry| entry.key).collect()
}

pub(crate) async fn forget(manager: &LockManager, id: &str) -> Value {
    let key = format!("order:{id}");
    json!(api::is_deleted(
        manager
            .forget_result(api::raw(&key))
            .await
            .expect("a reply")
    ))
}
