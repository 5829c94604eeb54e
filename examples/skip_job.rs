//! A job that every replica starts, and only one runs.
//!
//! ```text
//! cargo run -p examples --example skip_job
//! LOCK_URL=redis://127.0.0.1:6379 cargo run -p examples --example skip_job
//! ```
//!
//! Three replicas start the same job once a second. Their clocks differ by up to 400 ms. With `mode = "skip"`, a call does nothing if the
//! lock is held, and with `once` it does nothing if the job was done in the last 600 ms. So late replicas don't run it again. If your replicas
//! run on different machines, set `LOCK_URL`. Without it, this example runs in virtual time.

use std::error::Error;
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockManager, distributed_lock};
use tokio::time::{Instant, sleep, sleep_until};

const TICKS: u32 = 3;
const EVERY: Duration = Duration::from_secs(1);

/// Does nothing if another replica runs the job of this tick, or has run it.
#[distributed_lock(key = "job:<name>", mode = "skip", once = "600ms")]
async fn report(
    locks: &LockManager,
    name: &str,
    replica: &str,
    tick: u32,
    ran: &mut Vec<u32>,
) -> Result<(), Box<dyn Error>> {
    say(&format!("tick {tick}: {replica} runs {name}"));
    for _page in 0..5 {
        // Stop between two steps, and with an `Err`: `once` would store an `Ok` as a finished job.
        if locks.is_shutting_down() {
            return Err("stopped by a shutdown".into());
        }
        sleep(Duration::from_millis(10)).await;
    }
    ran.push(tick);
    Ok(())
}

/// The scheduler of one replica. Returns the ticks whose job it ran.
async fn replica(name: &str, locks: LockManager, midnight: Instant) -> Vec<u32> {
    let job = async {
        let mut ran = Vec::new();
        for tick in 1..=TICKS {
            sleep_until(midnight + EVERY * tick).await;
            if let Err(error) = report(&locks, "report", name, tick, &mut ran).await {
                say(&format!("tick {tick}: {name} failed: {error}"));
            }
        }
        ran
    };
    locks.scope(job).await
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
    let now = Instant::now();
    let late = |millis| now + Duration::from_millis(millis);
    let (a, b, c) = tokio::join!(
        replica("replica A", locks.clone(), late(200)),
        replica("replica B", locks.clone(), late(0)),
        replica("replica C", locks.clone(), late(400)),
    );
    let mut ran = [a, b, c].concat();
    ran.sort_unstable();
    if ran != (1..=TICKS).collect::<Vec<_>>() {
        return Err(format!("each tick must be run once, but these were: {ran:?}").into());
    }
    locks.shutdown(Duration::from_secs(2)).await;
    say("each tick was run once");
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
