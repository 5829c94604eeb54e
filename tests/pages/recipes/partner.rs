//! "Limit concurrent calls to an API".

use std::time::{Duration, Instant};

use tests::timing;

use super::code::{self, Failure};
use super::state::{AppState, Request};
use super::{Service, end, finish};

/// Shortens the time for which the partner may work after a timeout.
pub(super) fn seconds(count: u32) -> Duration {
    timing::millis(20) * count
}

async fn call(state: AppState) -> Result<(), Failure> {
    code::call_partner(&state, Request, timing::long_wait()).await
}

async fn check_disconnects(service: &Service) {
    service.world.hold_replies();
    let mut impatient = service.start(5, call);
    service.world.until_calls(5).await;
    impatient.shutdown().await;
    let others = service.start(50, call);
    service.until_contended(40).await;
    // A permit that a disconnect had freed would reach a waiter within this time.
    timing::pass(timing::moment()).await;
    service.world.send_replies();
    assert_eq!(finish(others).await, vec![Ok(()); 50]);
    assert_eq!(service.world.get().most_running, 5);
}

#[tokio::test]
async fn the_partner_sees_five_calls_at_once_although_clients_disconnect() {
    let (redis, service) = Service::on_redis().await;
    check_disconnects(&service).await;
    end(&redis).await;
}

#[tokio::test]
async fn the_partner_sees_five_calls_at_once_on_postgres() {
    let (_server, service) = Service::on_postgres().await;
    check_disconnects(&service).await;
}

async fn check_timeouts(service: &Service) {
    service.world.hold_replies();
    service.world.get().fails = true;
    let start = Instant::now();
    let failed = finish(service.start(5, call)).await;
    assert!(failed.iter().all(Result::is_err), "{failed:?}");

    service.world.get().fails = false;
    let others = service.start(5, call);
    service.until_contended(5).await;
    service.world.send_replies();
    assert_eq!(finish(others).await, vec![Ok(()); 5]);
    assert!(start.elapsed() >= seconds(120));
    assert_eq!(service.world.get().most_running, 5);
}

#[tokio::test]
async fn a_permit_outlasts_a_timeout_while_the_partner_may_still_work() {
    let (redis, service) = Service::on_redis().await;
    check_timeouts(&service).await;
    end(&redis).await;
}

#[tokio::test]
async fn a_permit_outlasts_a_timeout_on_postgres() {
    let (_server, service) = Service::on_postgres().await;
    check_timeouts(&service).await;
}

#[tokio::test]
async fn an_overload_fails_the_excess_and_spends_no_call_on_it() {
    let (redis, service) = Service::on_redis().await;
    service.world.hold_replies();
    let served = service.start(5, call);
    service.world.until_calls(5).await;

    let mut disconnecting = service.start(20, call);
    service.until_contended(20).await;
    disconnecting.shutdown().await;
    let hurried = async |state| code::call_partner(&state, Request, timing::millis(50)).await;
    for answer in finish(service.start(100, hurried)).await {
        let error = answer.unwrap_err();
        assert!(error.contains("timed out after"), "{error}");
    }

    service.world.send_replies();
    assert_eq!(finish(served).await, vec![Ok(()); 5]);
    end(&redis).await;
    assert_eq!(service.world.get().calls, 5);
}

#[tokio::test]
async fn a_deploy_waits_for_a_call_whose_client_has_disconnected() {
    let (redis, service) = Service::on_redis().await;
    service.world.hold_replies();
    let mut caller = service.start(1, call);
    service.world.until_calls(1).await;
    caller.shutdown().await;
    service.deploy().await;
    assert_eq!(service.world.get().running, 0);
    end(&redis).await;
}

#[tokio::test]
async fn a_quorum_returns_an_error_and_never_calls_the_partner() {
    let (_masters, service) = Service::on_quorum().await;
    let error = call(service.instances[0].clone()).await.unwrap_err();
    let error = error.downcast_ref().unwrap();
    assert_eq!(tests::calls::variant(error), "Unsupported");
    assert_eq!(service.world.get().calls, 0);
}
