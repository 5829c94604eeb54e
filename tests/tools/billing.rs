//! The service in the README's screenshot, which `tests/tools/screenshot` runs three times. Its
//! locks are real, while sleeps stand for its work.

use std::error::Error;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use tokio::task::JoinSet;
use tokio::time::sleep;

#[distributed_lock(key = "boleto:<id>")]
async fn pay(id: u64, work: Duration) -> Result<(), LockError> {
    sleep(work).await;
    Ok(())
}

#[distributed_lock(key = "boleto:<id>")]
async fn cancel(id: u64, work: Duration) -> Result<(), LockError> {
    sleep(work).await;
    Ok(())
}

#[distributed_lock(key = "import:<id>")]
async fn import(id: u64, work: Duration) -> Result<(), LockError> {
    sleep(work).await;
    Ok(())
}

#[distributed_lock(key = "report:<id>", permits = 3)]
async fn report(id: u64, work: Duration) -> Result<(), LockError> {
    sleep(work).await;
    Ok(())
}

/// Each argument is a call: `FUNCTION,ID,START,DURATION`, with both times in seconds.
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    LockManager::from_env()?.install()?;
    let mut calls = JoinSet::new();
    for argument in std::env::args().skip(1) {
        let [function, id, start, work] = argument.split(',').collect::<Vec<_>>()[..] else {
            return Err(format!("{argument} isn't FUNCTION,ID,START,DURATION").into());
        };
        let id = id.parse()?;
        let start = Duration::try_from_secs_f64(start.parse()?)?;
        let work = Duration::try_from_secs_f64(work.parse()?)?;
        match function {
            "pay" => calls.spawn(run_after(start, pay(id, work))),
            "cancel" => calls.spawn(run_after(start, cancel(id, work))),
            "import" => calls.spawn(run_after(start, import(id, work))),
            "report" => calls.spawn(run_after(start, report(id, work))),
            _ => return Err(format!("there is no function {function}").into()),
        };
    }
    while let Some(outcome) = calls.join_next().await {
        outcome??;
    }
    Ok(())
}

async fn run_after<F: Future>(delay: Duration, call: F) -> F::Output {
    sleep(delay).await;
    call.await
}
