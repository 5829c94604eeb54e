//! A function that runs for many leases.

use std::time::Instant;

use tests::history::What;
use tests::process::{Body, Setup};
use tests::register::Register;
use tests::{RedisServer, check, tidy, timing, wire};

use super::{event, holding, queued};

/// A lock is held for several leases while another caller waits. It has one token, and at most three renewals a lease.
#[tokio::test]
async fn a_body_of_many_leases_keeps_its_lock() {
    let (server, register) = (RedisServer::start(), Register::start());
    let lease = timing::lease();
    let (raw, setup) = (server.raw(), Setup::new(&server, &register).lease(lease));
    let monitor = server.monitor();
    let (start, begun) = (monitor.mark(), Instant::now());
    let leases = if timing::is_long() { 10 } else { 3 };
    let (mut holder, token) = holding(&setup, "long-body", Body::For(lease * leases));
    let mut rival = queued(
        &setup,
        &raw,
        "long-body",
        "rival",
        1,
        Body::For(timing::short_body()),
    );
    assert_eq!(holder.returned("holder"), "");
    let seen = monitor.since(start);
    let (_, next) = rival.entered("rival");
    assert_eq!(rival.returned("rival"), "");

    let events = register.events();
    check::assert_exclusive(&events);
    assert!(next > token);
    let held = event(&events, What::Left, token).at - event(&events, What::Entered, token).at;
    assert!(held >= lease * leases);
    let renewals = wire::renewals(&seen, "boleto:long-body");
    let due = begun.elapsed().as_millis() / (lease / 3).as_millis();
    assert!(
        renewals > 0 && renewals as u128 <= due + 2,
        "{renewals} renewals in {held:?}"
    );
    tidy::end(&server, "boleto:long-body", timing::lease(), 0).await;
}
