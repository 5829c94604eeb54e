//! What happens to a service in production, and what must hold afterwards. See `table.rs`.

use std::collections::HashSet;

use examples::Call;
use futures_util::future::join_all;
use tests::timing;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::deployment::Deployment;
use super::instance::response;
use super::table::{LAYER_AND_WITHIN, Service, WITHIN};

pub(super) async fn concurrent_duplicates_never_overlap(mut site: Deployment) {
    let first = site.start_work().await;
    let duplicates = vec![
        site.send(&site.first, 1, 1).await,
        site.retry().await,
        site.retry().await,
    ];
    let bodies = finish_beside(&mut site, duplicates).await;
    let body = success(first).await;
    assert!(bodies.iter().all(|other| *other == body), "{bodies:?}");
    assert_eq!(success(site.retry().await).await, body);
    assert_effects_of_duplicates(&site, 5).await;
}

pub(super) async fn other_requests_and_other_users_get_their_own_results(mut site: Deployment) {
    let calls = [
        site.start_work().await,
        site.send(&site.second, 1, 2).await,
        site.send(&site.second, 2, 1).await,
    ];
    site.until_blocked(3 * site.service.batch).await;
    site.resume().await;
    let bodies: HashSet<_> = join_all(calls.map(success)).await.into_iter().collect();
    assert_eq!(bodies.len(), 3, "{bodies:?}");
    assert_eq!(site.effects().await, 3 * site.service.payments);
}

pub(super) async fn a_disconnect_and_a_retry_lose_no_update(mut site: Deployment) {
    disconnect(site.start_work().await).await;
    let retry = site.retry().await;
    finish_beside(&mut site, vec![retry]).await;
    timing::until_async("the work finishes", || site.are_keys_free()).await;
    success(site.retry().await).await;
    assert_effects_of_duplicates(&site, 3).await;
}

pub(super) async fn sigterm_lets_started_work_finish(mut site: Deployment) {
    let call = site.start_work().await;
    site.terminate().await;
    site.resume().await;
    let (status, body) = response(call).await;
    // a job that stops early must not report success
    assert_eq!(
        status == 200,
        site.service.batch == site.service.payments,
        "{status} {body}"
    );
    assert_clean_exit(site).await;
}

pub(super) async fn sigterm_lets_started_work_finish_without_its_client(mut site: Deployment) {
    disconnect(site.start_work().await).await;
    site.terminate().await;
    assert!(site.first.process.runs(), "it has exited during the work");
    site.resume().await;
    assert_clean_exit(site).await;
}

pub(super) async fn a_retry_after_a_kill_does_what_the_page_says(mut site: Deployment) {
    let _call = site.start_work().await;
    site.first.process.kill();
    assert_eq!(site.expire_leases(), site.service.has_lease);
    site.resume().await;
    let (status, body) = response(site.retry().await).await;
    assert_eq!(
        (status, site.effects().await),
        site.service.after_kill,
        "{body}"
    );
}

#[tokio::test]
async fn within_covers_a_kill_between_the_commit_and_the_layer_storing_its_response() {
    let mut site = Deployment::start(LAYER_AND_WITHIN).await;
    let _call = site.start_work().await;
    site.redis
        .raw()
        .run::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    site.resume().await;
    timing::until_async("it commits", async || site.effects().await == 1).await;
    site.first.process.kill();
    site.redis.raw().run::<()>(&["CLIENT", "UNPAUSE"]);
    assert!(site.expire_leases(), "the layer has stored its response");
    assert_eq!(success(site.retry().await).await, "payment 1\n");
    assert_eq!(site.effects().await, 1);
}

#[tokio::test]
async fn sigterm_closes_the_listener_so_that_no_new_transaction_starts() {
    let service = Service {
        program: "within_after_readme",
        ..WITHIN
    };
    let mut site = Deployment::start(service).await;
    disconnect(site.start_work().await).await;
    site.terminate().await;
    let is_closed = async || TcpStream::connect(site.first.address).await.is_err();
    timing::until_async("the listener closes", is_closed).await;
    assert!(site.first.process.runs());
    site.resume().await;
    assert_clean_exit(site).await;
}

/// Checks that no duplicate starts beside the paused work, and resumes it. Returns the responses
/// of the duplicates that have waited.
async fn finish_beside(site: &mut Deployment, mut duplicates: Vec<Call>) -> Vec<String> {
    if let Some(status) = site.service.while_busy {
        for call in duplicates.drain(..) {
            assert_eq!(response(call).await.0, status);
        }
    }
    let waiting = i64::try_from(duplicates.len()).unwrap();
    site.until_blocked(site.service.batch + waiting).await;
    assert_eq!(site.paused().await, site.service.batch, "calls overlap");
    site.resume().await;
    join_all(duplicates.into_iter().map(success)).await
}

/// The first instance finishes what it has started and nothing more, and the second does the rest.
async fn assert_clean_exit(mut site: Deployment) {
    timing::until("it exits", timing::timeout(), || !site.first.process.runs()).await;
    assert!(site.first.process.wait().success());
    assert!(site.are_keys_free().await);
    assert_eq!(site.effects().await, site.service.batch);
    success(site.retry().await).await;
    assert_effects_of_duplicates(&site, 2).await;
}

async fn assert_effects_of_duplicates(site: &Deployment, requests: i64) {
    let runs = if site.service.has_once { 1 } else { requests };
    assert_eq!(site.effects().await, runs * site.service.payments);
}

/// Returns when the server has noticed, and has closed its side without a response.
async fn disconnect(mut call: Call) {
    call.stream.shutdown().await.unwrap();
    timing::soon("the server hangs up", call.response())
        .await
        .unwrap_err();
}

async fn success(call: Call) -> String {
    let (status, body) = response(call).await;
    assert_eq!(status, 200, "{body}");
    body
}
