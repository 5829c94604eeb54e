//! A queue: callers get the lock in the order of their arrival. The wait and the length of the queue have a limit.
//!
//! ```text
//! cargo run -p examples --example queue
//! LOCK_URL=redis://127.0.0.1:6379 cargo run -p examples --example queue
//! ```

use std::error::Error;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use tokio::time::sleep;

/// At most five callers wait, each for at most 8 s.
#[distributed_lock(key = "counter:<name>", lease = "5s", wait = "8s", max_waiters = 5)]
async fn serve(name: &str, caller: u32) -> Result<u32, LockError> {
    sleep(Duration::from_millis(120)).await;
    Ok(caller)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = match std::env::var_os("LOCK_URL").filter(|url| !url.is_empty()) {
        Some(_) => LockManager::from_env()?,
        None => LockManager::memory(),
    };
    locks.install()?;
    let callers = (1..=8).map(|caller| {
        tokio::spawn(async move {
            // one after the other, for a known order
            sleep(Duration::from_millis(10) * caller).await;
            (caller, serve("post", caller).await)
        })
    });
    let (mut served, mut refused) = (Vec::new(), Vec::new());
    for call in callers.collect::<Vec<_>>() {
        match call.await? {
            (caller, Ok(_)) => served.push(caller),
            (caller, Err(error)) if error.is_busy() => {
                say(&format!("caller {caller}: {error}"));
                refused.push(caller);
            }
            (_, Err(error)) => return Err(error.into()),
        }
    }
    locks.shutdown(Duration::from_secs(2)).await;
    say(&format!(
        "served in their order: {served:?}; the queue was full for {refused:?}"
    ));
    if served.len() != 6 {
        return Err("one running and five waiting: six must be served".into());
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
