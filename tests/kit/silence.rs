//! What every backend does while its connections are silent. Each suite supplies the servers.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use lockruntime::backend::{
    AcquireRequest, Acquired, Backend, Notifier, ProcessId, RenewRequest, Renewed, Replies,
};
use lockruntime::{BackendError, Event, LockManager, LockManagerBuilder, OwnerToken};
use tokio::sync::mpsc;

use crate::fault::{Flow, Proxy};
use crate::timing;

/// Connects to a backend without a manager, and acquires a lock. Returns a renewal of that lock
/// that times out at once.
pub async fn hold(url: &str) -> (Arc<dyn Backend>, RenewRequest) {
    let record = "lib_lock:tests:kit:late-renewal";
    let backend = lockruntime::backend_from_url(url).expect("the URL is valid");
    tokio::spawn(backend.run("channel", Notifier::new(|_| {})));
    let ticket = OwnerToken::new(ProcessId::random());
    let mut request = AcquireRequest::new(record, ticket, "channel");
    request.lease = timing::long_lease();
    request.valid = timing::timeout();
    let is_connected = || async { backend.snapshot(record).await.is_ok() };
    timing::until_async("it has connected", is_connected).await;
    let outcome = backend.acquire(request.clone()).await.outcome;
    let Ok(Acquired::Held { token, .. }) = outcome else {
        panic!("{outcome:?}");
    };
    let mut renewal = RenewRequest::of(&request, token);
    renewal.timeout = Duration::from_millis(50);
    (backend, renewal)
}

/// Sends a renewal, and waits until it has timed out. Returns its further replies.
pub async fn time_out(
    backend: &dyn Backend,
    renewal: &RenewRequest,
) -> mpsc::UnboundedReceiver<Result<Renewed, BackendError>> {
    let (sender, mut replies) = mpsc::unbounded_channel();
    let report = Replies::new(move |_, reply| drop(sender.send(reply)));
    tokio::spawn(backend.renew(vec![renewal.clone()], report));
    let first = timing::soon("the renewal times out", replies.recv()).await;
    assert!(matches!(first, Some(Err(_))), "{first:?}");
    replies
}

/// `proxies` must be in front of a majority of the servers.
pub async fn report_a_late_renewal(
    backend: &dyn Backend,
    renewal: &RenewRequest,
    proxies: &[Proxy],
) {
    for proxy in proxies {
        proxy.flow(Flow::Pass, Flow::Hold);
    }
    let mut replies = time_out(backend, renewal).await;
    for proxy in proxies {
        proxy.heal();
    }
    let is_confirmed = async {
        while let Some(reply) = replies.recv().await {
            if matches!(reply, Ok(Renewed::Renewed)) {
                return true;
            }
        }
        false
    };
    assert!(timing::soon("the reply arrives", is_confirmed).await);
}

/// Stalls the network under a call until the manager reports an outage. Returns how long that took.
///
/// `connect` must leave no request under way, because its silence would begin before the stall.
pub async fn time_to_report_a_stall(
    builder: LockManagerBuilder,
    proxy: &Proxy,
    connect: impl AsyncFnOnce(&LockManager),
) -> Duration {
    let outages = Arc::new(Mutex::new(Vec::new()));
    let reported = Arc::clone(&outages);
    let builder = builder.on_event(move |event| {
        if let Event::Backend { failure, .. } = event {
            let mut reported = reported.lock().expect("no panic");
            reported.extend(failure.map(|_| Instant::now()));
        }
    });
    let locks = builder.build().expect("the settings are valid");
    connect(&locks).await;
    let start = Instant::now();
    let first = || {
        let outages = outages.lock().expect("no panic");
        outages.iter().copied().find(|at| *at > start)
    };
    proxy.flow(Flow::Hold, Flow::Hold);
    let call = locks.lock("boleto:reported").wait(timing::long_wait());
    let (outcome, ()) = tokio::join!(call.run(async || {}), async {
        timing::until("it is reported", timing::timeout(), || first().is_some()).await;
        proxy.heal();
    });
    outcome.expect("the call outlasts the stall");
    first().expect("it was reported") - start
}
