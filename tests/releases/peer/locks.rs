//! The commands that take the lock `boleto:<id>`.

use std::collections::HashMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::api;

pub(crate) const LEASE: Duration = Duration::from_secs(600);

#[distributed_lock(key = "boleto:<id>", lease = "10m")]
async fn function(id: &str, body: impl Future<Output = ()>) -> Result<(), LockError> {
    body.await;
    Ok(())
}

struct Service;

impl Service {
    #[distributed_lock(key = "boleto:<id>", lease = "10m")]
    async fn method(&self, id: &str, body: impl Future<Output = ()>) -> Result<(), LockError> {
        body.await;
        Ok(())
    }
}

pub(crate) fn current_token() -> u64 {
    let lock = lockruntime::current().expect("a locked function");
    lock.fencing_token().get()
}

/// Runs `body` with the fencing token, under a lock that is taken through `api`.
async fn locked<F: Future<Output = ()>>(
    manager: &LockManager,
    api: &str,
    id: &str,
    body: impl FnOnce(u64) -> F,
) -> Result<(), LockError> {
    let key = format!("boleto:{id}");
    let request = manager.lock(api::raw(&key)).lease(LEASE);
    let request = match api {
        "function" => return function(id, async { body(current_token()).await }).await,
        "method" => {
            return Service
                .method(id, async { body(current_token()).await })
                .await;
        }
        "transaction" => return crate::transaction::hold(id, LEASE, body).await,
        // it ends the transaction of an earlier holder after a third of this lease
        "evicting" => return crate::transaction::hold(id, Duration::from_secs(6), body).await,
        "late" => return crate::transaction::write_late(request.acquire().await?, id, body).await,
        "within" => return crate::within::hold(manager, id, body).await,
        "guard" => request,
        "read" => request.read(),
        "permit" => request.permits(2),
        _ => panic!("unknown API: {api}"),
    };
    let guard = request.acquire().await?;
    body(guard.fencing_token().get()).await;
    guard.release().await
}

struct Call {
    entered: oneshot::Receiver<u64>,
    release: oneshot::Sender<()>,
    task: JoinHandle<Result<(), LockError>>,
}

/// The calls that wait for a lock or hold it, by their names.
pub(crate) struct Calls {
    manager: LockManager,
    calls: HashMap<String, Call>,
}

impl Calls {
    pub(crate) fn new(manager: LockManager) -> Self {
        let calls = HashMap::new();
        Self { manager, calls }
    }

    fn start(&mut self, name: &str, api: &str, id: &str) {
        let (enter, entered) = oneshot::channel();
        let (release, released) = oneshot::channel();
        let body = move |token| async move {
            enter.send(token).expect("the call is known");
            released.await.expect("the call is known");
        };
        let (manager, api, id) = (self.manager.clone(), api.to_owned(), id.to_owned());
        let task = tokio::spawn(async move { locked(&manager, &api, &id, body).await });
        let call = Call {
            entered,
            release,
            task,
        };
        self.calls.insert(name.to_owned(), call);
    }

    /// Starts a call, and answers when the queue has grown.
    pub(crate) async fn queue(&mut self, name: &str, api: &str, id: &str) -> Value {
        let (manager, key) = (self.manager.clone(), format!("boleto:{id}"));
        let waiting = async || {
            manager
                .snapshot(api::raw(&key))
                .await
                .expect("a reply")
                .waiting
                .len()
        };
        let before = waiting().await;
        self.start(name, api, id);
        while waiting().await <= before {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        json!("queued")
    }

    /// Starts a call, and answers with its fencing token.
    pub(crate) async fn hold(&mut self, name: &str, api: &str, id: &str) -> Value {
        self.start(name, api, id);
        self.entered(name).await
    }

    /// Answers with the call's fencing token, when it has the lock.
    pub(crate) async fn entered(&mut self, name: &str) -> Value {
        let call = self.calls.get_mut(name).expect("a known call");
        json!((&mut call.entered).await.expect("the call gets the lock"))
    }

    pub(crate) async fn release(&mut self, name: &str) -> Value {
        let call = self.calls.remove(name).expect("a known call");
        call.release.send(()).expect("the call still runs");
        match call.task.await.expect("no panic") {
            Ok(()) => json!("released"),
            Err(error) if error.is_lost() => json!("lost"),
            Err(error) => json!({ "failed": error.to_string() }),
        }
    }

    /// Answers with a fencing token, or with "busy".
    pub(crate) async fn try_lock(&self, id: &str) -> Value {
        let key = format!("boleto:{id}");
        match self.manager.lock(api::raw(&key)).try_acquire().await {
            Ok(guard) => {
                let token = guard.fencing_token().get();
                guard.release().await.expect("a release");
                json!(token)
            }
            Err(error) if error.is_busy() => json!("busy"),
            Err(error) => panic!("{error}"),
        }
    }

    /// Takes the lock `times` times through each of three APIs. Each call appends its fencing token to `file` when it enters and when it
    /// leaves.
    pub(crate) async fn compete(&self, apis: &str, id: &str, times: &str, file: &str) -> Value {
        let file = OpenOptions::new().append(true).create(true).open(file);
        let file = &file.expect("a writable file");
        let note = |token| {
            let (mut file, line) = (file, format!("{token}\n"));
            file.write_all(line.as_bytes()).expect("space on the disk");
        };
        let calls = async |api| {
            for _ in 0..times.parse().expect("a number") {
                let body = |token| async move {
                    note(token);
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    note(token);
                };
                locked(&self.manager, api, id, body).await.expect("a lock");
            }
        };
        let [first, second, third] = apis.split(',').collect::<Vec<_>>()[..] else {
            panic!("not three APIs: {apis}")
        };
        tokio::join!(calls(first), calls(second), calls(third));
        json!("done")
    }
}
