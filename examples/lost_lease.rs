//! A lost lock: the function is stopped before the next call starts. Runs in virtual time.
//!
//! ```text
//! cargo run -p examples --example lost_lease
//! ```
//!
//! Each `testing::TestLocks` stands for a process; the two share a storage. The first process loses its network while its function runs.
//! The lease of 30 s takes no real time.

use std::error::Error;
use std::mem::DropGuard;
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, distributed_lock};
use tokio::time::{Instant, sleep};

#[distributed_lock(key = "boleto:<boleto>", lease = "30s", guard = lock)]
async fn pay(boleto: u64, payer: &str, start: Instant, takes: Duration) -> Result<(), LockError> {
    let token = lock.fencing_token();
    say(
        start,
        &format!("{payer} pays boleto {boleto}, token {token}"),
    );
    // A cancelled function drops its locals too.
    let _end = DropGuard::new(payer, |payer| {
        say(start, &format!("{payer}'s function has ended"));
    });
    sleep(takes).await;
    Ok(())
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let ours = TestLocks::new();
    let theirs = ours.another_process();
    let start = Instant::now();
    let anna = ours
        .manager()
        .scope(pay(42, "Anna", start, Duration::from_hours(1)));
    let bruno = async {
        sleep(Duration::from_secs(1)).await;
        say(start, "Anna's network is cut");
        ours.cut();
        theirs
            .manager()
            .scope(pay(42, "Bruno", start, Duration::from_secs(1)))
            .await
    };
    let (anna, bruno) = tokio::join!(anna, bruno);
    match anna {
        Err(error) if error.is_lost() => say(start, &format!("Anna gets: {error}")),
        other => return Err(format!("Anna must lose the lock, but: {other:?}").into()),
    }
    Ok(bruno?)
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(start: Instant, line: &str) {
    println!("{:>7.3} s  {line}", start.elapsed().as_secs_f64());
}
