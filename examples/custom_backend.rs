//! A backend of your own. This one wraps another backend and records who got which lock.
//!
//! ```text
//! cargo run -p examples --example custom_backend
//! ```
//!
//! A storage of your own implements the same trait. `lockruntime::backend` describes its contract, and the suite in `tests/conformance`
//! checks it: a new backend adds one file there.

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};

use lockruntime::backend::memory::MemoryBackend;
use lockruntime::backend::{
    AcquireReply, AcquireRequest, Acquired, Backend, BackendError, BoxFuture, Capabilities,
    HeartbeatReply, HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest, Renewed,
    Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use lockruntime::{LockError, LockManager, distributed_lock};

type Acquisitions = Arc<Mutex<Vec<String>>>;

/// Wraps another backend, and records the locks that it gave out.
#[derive(Debug)]
struct Audited<B> {
    inner: B,
    acquisitions: Acquisitions,
}

/// Each method returns a future that owns its data: the watchdog's thread polls the future after the call.
impl<B: Backend> Backend for Audited<B> {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.inner.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let (record, function) = (Arc::clone(&request.record), request.holder.name_of.clone());
        let (reply, acquisitions) = (self.inner.acquire(request), Arc::clone(&self.acquisitions));
        Box::pin(async move {
            let reply = reply.await;
            if let Ok(Acquired::Held { token, .. }) = &reply.outcome {
                let mut acquisitions = acquisitions.lock().unwrap_or_else(PoisonError::into_inner);
                acquisitions.push(format!("{function} got {record} with token {token}"));
            }
            reply
        })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        self.inner.heartbeat(batch, replies)
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        self.inner.renew(batch, replies)
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        self.inner.release(request)
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.inner.withdraw(request)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        self.inner.snapshot(record)
    }
}

#[distributed_lock(key = "boleto:<id>")]
async fn pay(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[tokio::main]
#[expect(clippy::print_stdout, reason = "the program shows what happens")]
async fn main() -> Result<(), Box<dyn Error>> {
    let acquisitions = Acquisitions::default();
    let backend = Audited {
        inner: MemoryBackend::new(),
        acquisitions: Arc::clone(&acquisitions),
    };
    let locks = LockManager::builder().backend(backend).build()?;
    let work = async {
        for id in [7, 42] {
            pay(id).await?;
        }
        Ok::<_, LockError>(())
    };
    locks.scope(work).await?;
    let acquisitions = acquisitions.lock().unwrap_or_else(PoisonError::into_inner);
    for acquired in &*acquisitions {
        println!("{acquired}");
    }
    if acquisitions.len() == 2 {
        Ok(())
    } else {
        Err("there must be two locks".into())
    }
}
