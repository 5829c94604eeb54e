//! One WebSocket for each user, across all instances, in axum 0.8.
//!
//! Copy this file as your `main.rs`, and put your work into `answer`. It needs:
//!
//! ```text
//! cargo add lockruntime --git URL --features axum    # URL is the address of its repository
//! cargo add axum tokio tracing tracing-subscriber --features axum/ws,tokio/full
//!
//! export LOCK_URL='redis://127.0.0.1:6379?app=shop&env=dev'
//! ```
//!
//! A second connection gets a 503. The socket closes when its lock is lost, which also cancels
//! `answer` midway. It also closes after a failed message, at a shutdown, and after 20 seconds of
//! silence, so let your client reconnect with a backoff. A browser can't see the 503, so it reports
//! a refusal, a deploy and an outage alike, as close code 1006.
//!
//! - `endless` keeps the long hold from being reported as stuck.
//! - After `kill -9`, the user gets a 503 until the lease expires, for up to 30 seconds by default.
//! - A locked call for the session's key would deadlock, because a guard isn't reentrant.
//! - If you split the socket, keep its tasks in a `JoinSet` inside `talk`, or they keep it open
//!   after a lost lock.

use std::time::Duration;

use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, State};
use axum::response::Response;
use lockruntime::{LockError, LockManager, distributed_lock, key};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(10);

async fn connect(
    State(locks): State<LockManager>,
    Path(user): Path<u64>, // In a real service, this comes from your authentication.
    upgrade: WebSocketUpgrade,
) -> Result<Response, LockError> {
    let key = key!("session:<user>");
    let request = locks.lock(&key).endless();
    // After a page reload, the last connection may still be releasing the key.
    let guard = request.wait(Duration::from_secs(2)).acquire().await?;
    Ok(upgrade.on_upgrade(async move |socket| {
        tokio::select! {
            biased;
            _ = guard.lost() => {}
            () = locks.scope(talk(socket, user, &locks)) => {}
        }
    }))
}

#[distributed_lock(key = "account:<user>", wait = "5s", max_hold = "10s")]
async fn answer(user: u64, text: &str) -> Result<String, LockError> {
    Ok(text.into()) // your work
}

async fn talk(mut socket: WebSocket, user: u64, locks: &LockManager) {
    let mut awaits_pong = false;
    loop {
        let received = tokio::select! {
            biased;
            () = locks.shutdown_requested() => return,
            received = timeout(TIMEOUT, socket.recv()) => received,
        };
        let was_pinged = std::mem::replace(&mut awaits_pong, received.is_err());
        let reply = match received {
            Ok(Some(Ok(Message::Text(text)))) => match answer(user, &text).await {
                Ok(text) => Message::text(text),
                Err(error) => return tracing::warn!("a message failed: {error:#}"),
            },
            Ok(Some(Ok(_))) => continue,
            Err(_) if !was_pinged => Message::Ping("".into()),
            _ => return, // The client has disconnected, or is silent.
        };
        // A client that stops reading would otherwise block this forever.
        let Ok(Ok(())) = timeout(TIMEOUT, socket.send(reply)).await else {
            return;
        };
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);

    let locks = LockManager::from_env()?;
    let app = axum::Router::new()
        .route("/sessions/{user}", axum::routing::any(connect))
        .layer(lockruntime::web::RunToEnd::new(locks.clone()))
        .with_state(locks.clone());
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    let signal = lockruntime::web::shutdown_signal();
    locks.serve(signal, Duration::from_secs(20), server).await?;
    Ok(())
}
