//! Makes transfers at once, logs to stdout, and exits with the number of those that failed.
//!
//! Its arguments are `nested` or `list`, a count, and two accounts. The first transfer keeps its
//! lock until stdin ends, so that a test can line up another process. SIGTERM shuts it down.

use std::process::ExitCode;

use futures_util::future::join_all;
use lockruntime::{LockError, LockManager, distributed_lock};
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{SignalKind, signal};

async fn await_end_of_input() {
    let mut input = Vec::new();
    tokio::io::stdin()
        .read_to_end(&mut input)
        .await
        .expect("stdin is a pipe");
}

#[distributed_lock(key = "account:<from>")]
async fn transfer_nested(from: &str, to: &str) -> Result<(), LockError> {
    await_end_of_input().await;
    credit(to).await
}

#[distributed_lock(key = ["account:<from>", "account:<to>"])]
async fn transfer_with_list(from: &str, to: &str) -> Result<(), LockError> {
    await_end_of_input().await;
    credit(to).await
}

#[distributed_lock(key = "account:<to>")]
async fn credit(to: &str) -> Result<(), LockError> {
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, form, count, from, to] = &arguments[..] else {
        return Err("usage: transfers nested|list COUNT FROM TO".into());
    };
    tracing_subscriber::fmt().with_ansi(false).init();
    let locks = LockManager::from_env()?;
    tests::calls::connect(&locks).await;
    let mut terminate = signal(SignalKind::terminate())?;
    let stopping = locks.clone();
    tokio::spawn(async move {
        terminate.recv().await;
        stopping.shutdown(tests::timing::millis(1_000)).await;
    });
    let transfers = (0..count.parse::<u8>()?).map(async |_| {
        if form == "list" {
            transfer_with_list(from, to).await
        } else {
            transfer_nested(from, to).await
        }
    });
    let outcomes = locks.scope(join_all(transfers)).await;
    locks.shutdown(tests::timing::timeout()).await;
    let failures = outcomes.iter().filter(|outcome| outcome.is_err()).count();
    Ok(u8::try_from(failures)?.into())
}
