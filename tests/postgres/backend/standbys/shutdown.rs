//! A payment whose mark becomes safe after a shutdown has begun doesn't start.

use std::assert_matches;

use futures_util::FutureExt;
use lockruntime::{LockError, LockManager};
use tests::lookups::Lookups;
use tests::postgres::DATABASE;
use tests::timing;

use super::{Bank, LONG, Site, manager};

/// Waits until a payment asks for its standby. Its mark shows earlier, when a shutdown would still
/// take it for a call that waits for its lock.
async fn await_look(site: &Site) {
    site.await_marks(1).await;
    let mut sql = site.primary.sql(DATABASE);
    let now: String = sql.value("SELECT clock_timestamp()");
    let count = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE pid <> pg_backend_pid()
         AND query LIKE '%AS synchronous_names%' AND query_start > '{now}'"
    );
    let has_looked = || sql.value::<u32>(&count) > 0;
    timing::until("it waits for the standby", timing::timeout(), has_looked).await;
}

/// Runs `handler` under the `serve` of `locks`, and lets the standby catch up after the drain.
async fn run_past_the_drain<T>(
    site: &Site,
    locks: &LockManager,
    handler: impl Future<Output = T> + Send + 'static,
) -> T
where
    T: Send + 'static,
{
    site.hold_link();
    // This server has drained at once, as if the handler's client had disconnected.
    let server = async |stop: lockruntime::ServeStop| {
        stop.await;
        Ok::<_, ()>(())
    };
    let served = locks.serve(await_look(site), LONG, server);
    let catch_up = async {
        locks.shutdown_requested().await;
        let is_closed = || async {
            let probe = locks.lock("probe").try_acquire().await;
            matches!(probe, Err(LockError::ShuttingDown { .. }))
        };
        timing::until_async("the drain ends", is_closed).await;
        site.link.heal();
    };
    let all = async { tokio::join!(served, locks.run_to_end(handler), catch_up) };
    timing::soon("the shutdown ends", all).await.1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payment_whose_mark_is_safe_after_the_drain_is_refused_on_either_manager() {
    let site = Site::start(true);
    for has_second_manager in [false, true] {
        let locks = manager(&site.url());
        let payments = if has_second_manager {
            manager(&site.url())
        } else {
            locks.clone()
        };
        let bank = Bank::default();
        let payer = bank.clone();
        let handler = async move { payer.pay(&payments, "order", LONG).await };
        let outcome = run_past_the_drain(&site, &locks, handler).await;
        assert_matches!(outcome, Err(LockError::ShuttingDown { .. }));
        assert_eq!(bank.charges(), 0);
        assert_eq!(manager(&site.url()).mark_ttl("order").await.unwrap(), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_has_started_still_pays_after_the_drain() {
    let site = Site::start(true);
    for (key, is_joined) in [("after", false), ("joined", true)] {
        let locks = manager(&site.url());
        let bank = Bank::default();
        let payer = bank.clone();
        let own = locks.clone();
        let handler = async move {
            let mut payment = Box::pin(payer.pay(&own, key, LONG));
            // Such a payment doesn't know yet that its handler will start.
            assert!(!is_joined || (&mut payment).now_or_never().is_none());
            own.lock("stock").run(async || {}).await?;
            payment.await
        };
        run_past_the_drain(&site, &locks, handler).await.unwrap();
        assert_eq!(bank.charges(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payment_outside_a_handler_is_refused_if_its_mark_is_safe_after_the_shutdown_began() {
    let site = Site::start(true);
    let locks = manager(&site.url());
    let bank = Bank::default();
    site.hold_link();
    let shut_down = async {
        await_look(&site).await;
        tokio::join!(biased; locks.shutdown(LONG), async { site.link.heal() });
    };
    let (outcome, ()) = tokio::join!(bank.pay(&locks, "order", LONG), shut_down);
    assert_matches!(outcome, Err(LockError::ShuttingDown { .. }));
    assert_eq!(bank.charges(), 0);
}
