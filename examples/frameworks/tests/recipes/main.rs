//! Runs each recipe as a process with its own Redis, and calls it over loopback.

mod graphql;
mod processes;
mod service;
mod service_layer;
mod task_queue;
mod websocket;
#[expect(dead_code, reason = "only the program runs its `main`")]
#[path = "../../src/bin/with_graphql.rs"]
mod with_graphql_source;

use std::time::Duration;

use service::{Service, soon, until};
use tokio::io::AsyncReadExt;

macro_rules! for_each_program {
    ($($program:ident)*) => {$(
        mod $program {
            for_each_program! { $program:
                a_retry_after_a_disconnect_writes_no_second_row
                a_second_user_does_not_wait_for_the_first
                sigterm_lets_a_started_handler_respond
                sigterm_lets_a_handler_without_a_client_finish
                an_expired_wait_is_unavailable_and_hides_its_key
                an_outage_fails_closed_and_only_the_log_names_the_backend
            }
        }
    )*};
    ($program:ident: $($test:ident)*) => {$(
        #[tokio::test]
        async fn $test() {
            let path = env!(concat!("CARGO_BIN_EXE_", stringify!($program)));
            crate::$test(crate::Service::start(path).await).await;
        }
    )*};
}

for_each_program!(with_tonic with_axum_0_7 with_rocket with_poem with_graphql);

const ROCKET: &str = env!("CARGO_BIN_EXE_with_rocket");

async fn a_retry_after_a_disconnect_writes_no_second_row(mut service: Service) {
    service.give_up_during_write("ana").await;
    let retry = service.sign_up("ana");
    until("the retry waits or writes", async || {
        let snapshot = service.locks.snapshot("user:ana").await.unwrap();
        !snapshot.waiting.is_empty() || service.count("inserting ana") == 2
    })
    .await;
    service.finish_writes();
    assert_eq!(retry.await.unwrap().0, 200);
    assert_eq!(service.count("inserting ana"), 1);
}

async fn a_second_user_does_not_wait_for_the_first(mut service: Service) {
    let calls = [service.sign_up("ana"), service.sign_up("bia")];
    service.wait_for("inserting ana").await;
    service.wait_for("inserting bia").await;
    service.finish_writes();
    for call in calls {
        assert_eq!(call.await.unwrap().0, 200);
    }
}

/// Outlasts the drain of `serve` (5 s), and the time after which Rocket gives up by default (6 s).
async fn finish_write_long_after_sigterm(service: &mut Service) {
    service.terminate().await;
    tokio::time::sleep(Duration::from_secs(7)).await;
    service.finish_writes();
    assert_eq!(service.exit_code().await, Some(0));
    assert_eq!(service.count("inserted ana"), 1);
    let snapshot = service.locks.snapshot("user:ana").await.unwrap();
    assert!(snapshot.held.is_none());
}

async fn sigterm_lets_a_started_handler_respond(mut service: Service) {
    let call = service.sign_up("ana");
    service.wait_for("inserting ana").await;
    finish_write_long_after_sigterm(&mut service).await;
    assert_eq!(call.await.unwrap().0, 200);
    assert_eq!(service.count("ran out"), 0);
}

async fn sigterm_lets_a_handler_without_a_client_finish(mut service: Service) {
    service.give_up_during_write("ana").await;
    finish_write_long_after_sigterm(&mut service).await;
    assert_eq!(service.count("ran out"), 0);
}

async fn an_expired_wait_is_unavailable_and_hides_its_key(service: Service) {
    let _guard = service.locks.lock("user:secret").acquire().await.unwrap();
    let (status, response) = service.sign_up("secret").await.unwrap();
    assert_eq!(status, 503);
    assert!(response.contains("timed out waiting"), "{response}");
    assert!(!response.contains("secret"), "{response}");
    assert_eq!(service.count("inserting"), 0);
}

async fn an_outage_fails_closed_and_only_the_log_names_the_backend(mut service: Service) {
    service.redis.kill().await.unwrap();
    let (status, response) = service.sign_up("secret").await.unwrap();
    assert_eq!(status, 503);
    for private in ["secret", "redis.sock"] {
        assert!(!response.contains(private), "{response}");
    }
    assert_eq!(service.count("inserting"), 0);
    let is_ours = |line: &str| line.contains("redis.sock") && !line.contains("the request failed");
    until("the library logs", async || {
        service.log().lines().any(is_ours)
    })
    .await;
}

#[tokio::test]
async fn rocket_exits_with_0_and_only_an_endless_stream_uses_up_the_budget() {
    for endless in [false, true] {
        let mut service = Service::start(ROCKET).await;
        let mut events = service
            .send(&format!("GET /events?endless={endless}"))
            .await;
        let mut status = [0; 12];
        soon(events.read_exact(&mut status)).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        let call = service.sign_up("ana");
        service.wait_for("inserting ana").await;
        let signalled = std::time::Instant::now();
        finish_write_long_after_sigterm(&mut service).await;
        assert_eq!(call.await.unwrap().0, 200);
        if endless {
            // Rocket's grace ends together with the budget, so either of them may end the stream.
            assert!(signalled.elapsed() >= Duration::from_secs(20));
        } else {
            assert_eq!(service.count("ran out"), 0);
        }
    }
}
