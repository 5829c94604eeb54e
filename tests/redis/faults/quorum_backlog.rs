//! A master of a quorum with a backlog of unanswered requests only gets renewals.

use futures_util::future::join_all;
use lockruntime::OwnerToken;
use lockruntime::backend::{AcquireRequest, Acquired, Notifier, ProcessId, RenewRequest, Replies};
use tests::fault::Flow;
use tests::masters::Masters;
use tests::{timing, wire};

/// The silent master still executes what it gets, so its TTLs show which renewals were sent.
#[tokio::test(flavor = "multi_thread")]
async fn a_master_with_a_backlog_gets_single_and_batched_renewals() {
    let masters = Masters::start(3);
    masters.connect(&masters.manager()).await;
    // Without a manager, the test decides which renewals form a batch.
    let backend = lockruntime::backend_from_url(&masters.proxied_url()).unwrap();
    tokio::spawn(backend.run("backlog", Notifier::new(|_| {})));
    let raw = masters.servers[0].raw();
    let mut renewals = Vec::new();
    for number in 0..3 {
        let record = wire::record(&format!("boleto:backlog-{number}"));
        let ticket = OwnerToken::new(ProcessId::random());
        let mut request = AcquireRequest::new(&record, ticket, "backlog");
        request.lease = timing::long_lease();
        request.presence_timeout = timing::long_lease();
        request.valid = timing::timeout();
        let outcome = backend.acquire(request.clone()).await.outcome;
        let Ok(Acquired::Held { token, .. }) = outcome else {
            panic!("{outcome:?}");
        };
        timing::until("it has the lock", timing::timeout(), || raw.has(&record)).await;
        renewals.push(RenewRequest::of(&request, token));
    }

    masters.proxies[0].flow(Flow::Pass, Flow::Hold);
    let other = wire::record("boleto:backlog-other");
    timing::until_async("other requests are held back", async || {
        join_all((0..400).map(|_| backend.snapshot(&other))).await;
        let health = backend.health().await;
        format!("{health:?}").contains("isn't sent until")
    })
    .await;

    let shortened = timing::long_lease() * 3 / 4;
    for batch in [&renewals[..1], &renewals[1..]] {
        for renewal in batch {
            let millis = shortened.as_millis().to_string();
            raw.run::<()>(&["PEXPIRE", &renewal.record, &millis]);
        }
        tokio::spawn(backend.renew(batch.to_vec(), Replies::new(|_, _| {})));
        let is_renewed = |renewal: &RenewRequest| raw.left(&renewal.record) > Some(shortened);
        let are_renewed = || batch.iter().all(is_renewed);
        timing::until("the master renews them", timing::timeout(), are_renewed).await;
    }
}
