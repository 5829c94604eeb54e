//! A process is paused for longer than its lease.

use std::time::Instant;

use tests::history::What;
use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::{RedisServer, check, tidy, timing, wire};

use super::{HOLDER, event, holding, last_sign};

/// When the process continues, somebody else has the lock. Its function runs no further statement, and its release changes nothing.
#[tokio::test]
async fn a_stopped_holder_does_nothing_when_it_wakes_up() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, setup) = (server.raw(), Setup::new(&server, &register));
    let record = wire::record("boleto:paused");
    let mut next = Holder::start(HOLDER, &setup);
    // its await ends during the pause
    let (mut holder, token) = holding(&setup, "paused", Body::Quiet(timing::lease() * 2));
    holder.waits("holder");
    holder.process().stop();
    let stopped = Instant::now();
    next.call("next", "paused", Api::Queue, Body::UntilFinish);
    let (owner, later) = next.entered("next");
    timing::pass(
        (timing::lease() * 3)
            .saturating_sub(stopped.elapsed())
            .max(timing::lease()),
    )
    .await;
    holder.process().resume();
    let error = holder.returned("holder");
    assert!(error.starts_with("Lost: "), "{error}");
    // all reports from before the call returned have been read by now
    assert!(
        !holder.went_on("holder"),
        "the stopped body ran a statement while the next holder ran"
    );
    // before it ends, its manager releases everything, so the release has been executed by now
    holder.quit();
    assert_eq!(
        wire::owner_of(&raw.run::<String>(&["GET", &record])),
        (owner, later)
    );
    next.finish("next");
    assert_eq!(next.returned("next"), "");

    let events = register.events();
    check::assert_exclusive(&events);
    assert_eq!(last_sign(&events, token).what, What::Entered);
    let held = event(&events, What::Left, later).at - event(&events, What::Entered, later).at;
    assert!(
        held >= timing::lease(),
        "the next holder kept its lock throughout"
    );
    tidy::end(&server, "boleto:paused", timing::lease(), 0).await;
}
