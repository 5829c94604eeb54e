//! A custom backend that grants less than the requested lease, as the contract allows.

use std::sync::Arc;

use lockconformance::cases::whole_lease;
use lockconformance::{Storage, Time};
use lockruntime::BackendError;
use lockruntime::backend::memory::MemoryBackend;
use lockruntime::backend::{
    AcquireReply, AcquireRequest, Acquired, Backend, BoxFuture, Capabilities, Entry,
    HeartbeatReply, HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest, Renewed,
    Replaced, Replacement, Replies, Snapshot, WithdrawRequest, Withdrawn,
};

/// Its replies to acquire requests promise a quarter of the lease.
#[derive(Clone, Debug, Default)]
struct ShortGrants(MemoryBackend);

impl Backend for ShortGrants {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.0.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let reply = self.0.acquire(request);
        Box::pin(async move {
            let mut reply = reply.await;
            if let Ok(Acquired::Held { lease, .. }) = &mut reply.outcome {
                *lease /= 4;
            }
            reply
        })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        self.0.heartbeat(batch, replies)
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        self.0.renew(batch, replies)
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        self.0.release(request)
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.0.withdraw(request)
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        self.0.read_result(record)
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        self.0.replace_result(record, replacement)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        self.0.snapshot(record)
    }
}

impl Storage for ShortGrants {
    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(self.clone())
    }
}

#[test]
fn a_function_outlasts_a_stall_of_half_the_granted_lease() {
    lockconformance::run(Time::Virtual, async { ShortGrants::default() }, |scene| {
        Box::pin(whole_lease::a_function_outlasts_a_stall_of_half_its_lease(
            scene,
        ))
    });
}

#[test]
fn without_a_watchdog_a_function_outlasts_a_stall_of_half_the_granted_lease() {
    let case = |scene| -> std::pin::Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(
            whole_lease::without_a_watchdog_a_function_outlasts_a_stall_of_half_its_lease(scene),
        )
    };
    lockconformance::run(Time::Virtual, async { ShortGrants::default() }, case);
}
