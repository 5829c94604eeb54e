//! Graceful shutdown: running functions can finish, waiting calls get an error, and all locks are released.
//!
//! ```text
//! cargo run -p examples --example graceful_shutdown
//! LOCK_URL='redis://127.0.0.1:6379?app=examples&env=dev' cargo run -p examples --example graceful_shutdown
//! ```
//!
//! Call `shutdown` when your service has to stop, for example upon SIGTERM as in the web examples. Give it less time than your supervisor gives
//! the process. If a process ends without it, other callers wait until the leases end.
//!
//! Without `LOCK_URL`, this example runs in virtual time.

use std::error::Error;
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock};
use tokio::time::{Instant, sleep};

#[distributed_lock(key = "boleto:<boleto>", wait = "5s")]
async fn pay(boleto: u64, takes: Duration) -> Result<(), LockError> {
    sleep(takes).await;
    Ok(())
}

/// A running job still gets its inner locks during a shutdown, so it has to stop by itself.
#[distributed_lock(key = "job:payout", mode = "skip")]
async fn pay_all(locks: &LockManager) -> Result<(), Box<dyn Error>> {
    for boleto in 100..200 {
        if locks.is_shutting_down() {
            return Err(format!("stopped before boleto {boleto}").into());
        }
        pay(boleto, Duration::from_millis(70)).await?;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = match std::env::var_os("LOCK_URL").filter(|url| !url.is_empty()) {
        Some(_) => LockManager::from_env()?,
        None => {
            tokio::time::pause();
            TestLocks::new().manager().clone()
        }
    };
    let stop = async {
        sleep(Duration::from_millis(100)).await;
        let start = Instant::now();
        locks.shutdown(Duration::from_secs(1)).await;
        start.elapsed()
    };
    // `biased` starts the calls in this order; spawned tasks may start in any order
    let (quick, waiting, endless, job, taken) = tokio::join!(
        biased;
        locks.scope(pay(1, Duration::from_millis(300))),
        locks.scope(pay(1, Duration::ZERO)),
        locks.scope(pay(2, Duration::from_hours(1))),
        locks.scope(pay_all(&locks)),
        stop,
    );
    say(&format!("shut down after {} ms", taken.as_millis()));
    quick?;
    say("the function that was nearly done has finished");
    match waiting {
        Err(error @ LockError::ShuttingDown { .. }) => say(&format!("the waiting call: {error}")),
        other => return Err(format!("a waiting call must return an error, but: {other:?}").into()),
    }
    match job {
        Err(error) if !error.is::<LockError>() => say(&format!("the job: {error}")),
        other => return Err(format!("a job must stop by itself, but: {other:?}").into()),
    }
    match endless {
        Err(error) if error.is_lost() => say(&format!("the endless function: {error}")),
        other => return Err(format!("an endless function must be stopped, but: {other:?}").into()),
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
