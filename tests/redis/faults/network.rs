//! The network fails between one process and the server, but not for the others.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockruntime::{BackendErrorKind, LockError, LockManager, distributed_lock};
use tests::calls::{connect, outlast_a_silent_drop_after_a_slow_period, outlast_a_slower_network};
use tests::fault::Proxy;
use tests::history::What;
use tests::process::{Body, Setup};
use tests::register::Register;
use tests::server::manager_builder;
use tests::wire::{Verb, executed};
use tests::{RedisServer, check, logs, tidy, timing, wire};

use super::{event, expiry, holding, last_sign, queued};

/// A holder is cut off for longer than its lease. Its function is stopped before the key expires, and the call returns `Lost`.
async fn cut_off(id: &str, cut: impl FnOnce(&Proxy)) {
    let (server, register) = (RedisServer::start(), Register::start());
    let proxy = Proxy::before(&server.address());
    let (raw, setup) = (server.raw(), Setup::new(&server, &register));
    let far = setup.clone().through(&server, &proxy.address());
    let (mut holder, token) = holding(&far, id, Body::UntilFinish);
    let mut rival = queued(
        &setup,
        &raw,
        id,
        "rival",
        1,
        Body::For(timing::short_body()),
    );
    cut(&proxy);
    let expiry = expiry(&raw, id);
    let error = holder.returned("holder");
    assert!(error.starts_with("Lost: "), "{error}");
    let (_, next) = rival.entered("rival");
    assert_eq!(rival.returned("rival"), "");
    proxy.heal();
    holder.quit();

    let events = register.events();
    check::assert_exclusive(&events);
    let (last, entered) = (
        last_sign(&events, token),
        event(&events, What::Entered, next),
    );
    assert!(
        last.at < expiry,
        "the body ran {:?} past its lease",
        last.at - expiry
    );
    assert!(last.at < entered.at && entered.at + timing::millis(2) >= expiry);
    tidy::end(&server, id, timing::lease(), 0).await;
}

#[tokio::test]
async fn refused_for_longer_than_a_lease() {
    cut_off("refused-for-long", Proxy::refuse).await;
}

#[tokio::test]
async fn black_holed_for_longer_than_a_lease() {
    cut_off("black-holed-for-long", Proxy::black_hole).await;
}

/// The network fails just before the function ends. The call returns its value, and doesn't wait for the end of the lease.
#[tokio::test]
async fn a_value_is_returned_although_the_release_gets_lost() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let manager = server.manager_at(&proxy.address());
    let record = wire::record("boleto:black-holed-end");
    let body = async || {
        proxy.black_hole();
        7
    };
    let call = manager
        .lock("boleto:black-holed-end")
        .lease(timing::long_lease());
    let value = timing::soon("the call returns", call.run(body))
        .await
        .unwrap();
    assert_eq!(value, 7);
    assert!(server.raw().has(&record));
    proxy.heal();
    // the watchdog releases the lock later, long before the lease would end
    tidy::end(&server, "boleto:black-holed-end", timing::lease(), 0).await;
}

#[distributed_lock(key = "boleto:few-trips-<lease_ms>", lease = Duration::from_millis(lease_ms))]
async fn hold_for(lease_ms: u64, length: Duration, inside: &AtomicU64) -> Result<(), LockError> {
    /// Records the exit, however the function ends.
    struct Inside<'a>(&'a AtomicU64);
    impl Drop for Inside<'_> {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }
    assert_eq!(
        inside.fetch_add(1, Ordering::SeqCst),
        0,
        "two bodies at once"
    );
    let _inside = Inside(inside);
    timing::pass(length).await;
    Ok(())
}

/// Two callers with a round trip of 40 ms, and leases of about that length. Each call may be refused because of its lease, time out,
/// succeed, or lose its lock. But two functions never run at the same time, nothing panics, and the watchdog doesn't send too many
/// requests.
#[tokio::test]
async fn functions_never_overlap_with_a_lease_of_few_round_trips() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    // with a `wait`, because a call without one gives up if the machine stalls for as long as its lease
    let managers = [0, 1].map(|_| server.manager_at(&proxy.address()));
    let monitor = server.monitor();
    // both are connected
    for manager in &managers {
        connect(manager).await;
    }
    proxy.delay(Duration::from_millis(20));
    let length = timing::millis(1_000);
    for lease_ms in [10, 50, 120, 400] {
        let inside = AtomicU64::new(0);
        let mark = monitor.mark();
        let start = std::time::Instant::now();
        let call = |manager: &LockManager| manager.scope(hold_for(lease_ms, length, &inside));
        let both = timing::soon("both calls end", async {
            tokio::join!(call(&managers[0]), call(&managers[1]))
        });
        let outcomes = <[_; 2]>::from(both.await);
        let took = start.elapsed();
        let renewals = executed(&monitor.since(mark), Verb::Renew);
        let refused = outcomes
            .iter()
            .filter(|outcome| matches!(outcome, Err(LockError::InvalidLease { .. })))
            .count();
        if lease_ms < 100 {
            assert_eq!((refused, renewals), (2, 0), "{lease_ms} ms: {outcomes:?}");
            continue;
        }
        let failed = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        for error in failed {
            let in_time = matches!(error, LockError::Backend { source, .. } if source.kind() == BackendErrorKind::Timeout);
            assert!(in_time || error.is_lost(), "{lease_ms} ms: {error}");
        }
        assert!(
            renewals as f64 <= 100.0 * took.as_secs_f64(),
            "{lease_ms} ms: {renewals} renewals in {took:?}"
        );
    }
    tidy::gone(&server).await;
    assert_eq!(logs::panics(), Vec::<String>::new());
}

#[tokio::test]
async fn timeouts_follow_a_network_that_becomes_slower() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = server.manager_at(&proxy.address());
    outlast_a_slower_network(&locks, &[proxy]).await;
}

#[tokio::test]
async fn a_lock_survives_a_silent_drop_after_a_slow_period() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = server.manager_at(&proxy.address());
    connect(&locks).await;
    outlast_a_silent_drop_after_a_slow_period(&locks, &[proxy]).await;
}

/// The reservation of a handoff lasts for `presence_timeout`, which is too short to reconnect.
#[tokio::test]
async fn a_lock_survives_a_silent_drop_just_after_a_handoff() {
    const KEY: &str = "boleto:first-lease";
    let reservation = Duration::from_secs(2);
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = manager_builder(&server.url_at(&proxy.address()))
        .lease(timing::long_lease())
        .wait(timing::long_wait())
        .presence_timeout(reservation)
        .build()
        .unwrap();
    let rival = server.manager();
    let held = rival.lock(KEY).acquire().await.unwrap();
    let hand_off = async {
        let is_queued = || server.raw().run::<bool>(&["EXISTS", &wire::queue(KEY)]);
        timing::until("the call waits", timing::timeout(), is_queued).await;
        held.release().await.unwrap();
    };
    let (guard, ()) = tokio::join!(locks.lock(KEY).acquire(), hand_off);
    let guard = guard.unwrap();

    proxy.forget(None);
    timing::pass(reservation).await;

    assert!(guard.is_held(), "the lock is lost");
}
