//! A program that is built against a release and against today's crates. It reads one command a line, and answers each with a line of JSON.
//!
//! It takes its storage from `LOCK_URL`, and the database of its transactions from `DATABASE_URL`. At the end of its input it exits without
//! releasing its locks, like a process that crashes.

mod api;
mod declarations;
mod http;
mod invoices;
mod jobs;
mod keys;
mod lasting;
mod locks;
mod marks;
mod once;
mod restoring;
mod transaction;
mod within;

use std::time::Duration;

use lockruntime::LockManager;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::once::DAY;

#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stdout, reason = "the answers are the program's output")]
async fn main() {
    let manager = LockManager::from_env().expect("LOCK_URL");
    manager.install().expect("the first manager");
    let mut calls = locks::Calls::new(manager.clone());
    let mut attempts = marks::Attempts::new(manager.clone());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await.expect("text") {
        let answer = match *line.split(' ').collect::<Vec<_>>() {
            ["queue", call, api, id] => calls.queue(call, api, id).await,
            ["hold", call, api, id] => calls.hold(call, api, id).await,
            ["entered", call] => calls.entered(call).await,
            ["release", call] => calls.release(call).await,
            ["try", id] => calls.try_lock(id).await,
            ["compete", apis, id, times, file] => calls.compete(apis, id, times, file).await,
            ["once", api, id, amount] => once::pay(&manager, api, id, amount).await,
            ["http", framework, path, key, content] => {
                http::post(&manager, framework, path, key, content).await
            }
            ["invoice", user, id, cents] => invoices::pay(&manager, user, id, cents).await,
            ["record", id, option] => restoring::record(id, option),
            ["resolve", id] => restoring::resolve(id),
            ["begin", api, id] => attempts.begin(api, id).await,
            ["drop", id] => attempts.interrupt(id).await,
            ["retry", api, id, on_interrupted] => attempts.retry(api, id, on_interrupted).await,
            ["time-out", id, amount] => marks::time_out(&manager, id, amount, DAY).await,
            ["time-out", id, amount, "forever"] => {
                marks::time_out(&manager, id, amount, Duration::MAX).await
            }
            ["marked"] => marks::list(&manager).await,
            ["forget", id] => marks::forget(&manager, id).await,
            ["pay-in", environment, id] => declarations::pay(environment, id).await,
            ["init", environment] => declarations::init(environment),
            ["pay-by", way, id] => keys::pay(&manager, way, id).await,
            ["hold-by", way, id] => keys::hold(&manager, way, id).await,
            ["erase", id] => lasting::erase(&manager, id).await,
            ["undo", id] => lasting::undo(&manager, id).await,
            ["migrate", url] => transaction::migrate(url).await,
            ["try-within", id] => within::try_lock(&manager, id).await,
            ["claim", id, ending] => within::claim(&manager, id, ending).await,
            ["job", key, schedule, work, journal] => {
                jobs::start(&manager, key, schedule, work, journal)
            }
            ["many-jobs", count, journal] => jobs::start_many(&manager, count, journal),
            #[cfg(feature = "unreleased")]
            ["job-until", key, schedule, work, state] => {
                jobs::run_until(&manager, key, schedule, work, state).await
            }
            #[cfg(feature = "unreleased")]
            ["request-job", key] => jobs::request(&manager, key).await,
            ["shut-down"] => {
                manager.shutdown(Duration::from_secs(20)).await;
                "stopped".into()
            }
            _ => panic!("unknown command: {line}"),
        };
        println!("{answer}");
    }
    std::process::exit(0);
}
