//! Calls two locked functions 100 times, and logs to stdout. Its arguments choose the logger, and
//! whether there is a manager. A process can only set either once, so tests can't do this.

#![expect(clippy::print_stdout, reason = "the test reads the log")]

use lockruntime::{LockError, LockManager, Redact, distributed_lock};
use tests::timing;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        println!("{}", record.args());
    }

    fn flush(&self) {}
}

#[distributed_lock(key = "boleto:<id>")]
async fn pay(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "refund:<id>", once = "1h", on_interrupted = "run")]
async fn refund(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(
    key = "charge:<id>",
    once = "1h",
    on_interrupted = "refuse",
    allow(expiring_mark)
)]
async fn charge(id: u64) -> Result<(), LockError> {
    lockruntime::start_effect();
    Ok(())
}

/// Makes the call or runs the loop that the first argument names, with a URL that can't work.
async fn fail_with(url: &str) {
    let builder = tests::server::named_builder(url).redact(Redact::VALUES);
    let locks = builder.build().expect("the URL is valid");
    async fn work() -> Result<(), LockError> {
        Ok(())
    }
    let fails = async {
        match std::env::args().nth(1).as_deref() {
            Some("job") => drop(
                locks
                    .every("job", timing::lease())
                    .until_success()
                    .run(|_| work())
                    .await,
            ),
            Some("leader") => drop(locks.leader("leader").run(|_| work()).await),
            _ => assert!(locks.scope(pay(4_711)).await.is_err()),
        }
    };
    // The test closes stdin when it has read the first line.
    let closed = tokio::task::spawn_blocking(|| std::io::stdin().lines().count());
    let fails = async {
        fails.await;
        std::future::pending().await
    };
    tokio::select! {
        () = fails => {}
        _ = closed => {}
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    if let Some(url) = std::env::args().find(|argument| argument.contains("://")) {
        return fail_with(&url).await;
    }
    let has_manager = std::env::args().any(|argument| argument == "installed");
    if has_manager {
        LockManager::memory().install().expect("it is the first");
    }
    match std::env::args().nth(1).as_deref() {
        Some("tracing") => tracing_subscriber::fmt().init(),
        // The examples of axum only show the program's own crate.
        Some(logger @ ("filtered" | "exported")) => {
            let own_crate = Targets::new().with_target("first_try", tracing::Level::DEBUG);
            let layer = tracing_subscriber::fmt::layer().with_filter(own_crate);
            // An exporter of traces takes every event, but nobody reads it as a log.
            let exporter = tracing_subscriber::fmt::layer().with_writer(std::io::sink);
            let exporter = (logger == "exported").then_some(exporter);
            tracing_subscriber::registry()
                .with(exporter)
                .with(layer)
                .init();
        }
        Some("log") => {
            log::set_logger(&Logger).expect("it is the first");
            log::set_max_level(log::LevelFilter::Info);
        }
        _ => {}
    }
    if std::env::args().any(|argument| argument == "from-env") {
        let from_env = LockManager::from_env().expect("LOCK_URL is set");
        from_env.scope(refund(0)).await.expect("it is free");
        LockManager::memory()
            .scope(charge(0))
            .await
            .expect("it is free");
        println!("charging");
        for id in 0..100 {
            from_env.scope(charge(id)).await.expect("it is free");
        }
        return;
    }
    assert_eq!(LockManager::current().is_some(), has_manager);
    if std::env::args().any(|argument| argument == "no-calls") {
        return;
    }
    for id in 0..100 {
        assert_eq!(pay(id).await.is_ok(), has_manager);
        assert_eq!(refund(id).await.is_ok(), has_manager);
    }
}
