//! A queue: callers get the lock in the order of their arrival. The wait and the length of the queue have a limit.
//!
//! ```text
//! cargo run -p examples --example queue
//! LOCK_URL='redis://127.0.0.1:6379?app=examples&env=dev' cargo run -p examples --example queue
//! ```

use std::error::Error;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use tokio::time::sleep;

/// At most five callers wait, each for at most 8 s.
#[distributed_lock(key = "counter:<name>", lease = "5s", wait = "8s", max_waiters = 5)]
async fn serve(name: &str, caller: u32) -> Result<(), LockError> {
    say(&format!("caller {caller} is served"));
    sleep(Duration::from_millis(120)).await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = match std::env::var_os("LOCK_URL").filter(|url| !url.is_empty()) {
        Some(_) => LockManager::from_env()?,
        None => LockManager::memory(),
    };
    locks.install()?;
    let call = async |caller| match serve("post", caller).await {
        Ok(()) => Ok(true),
        Err(error) if error.is_busy() => {
            say(&format!("caller {caller} is refused: {error}"));
            Ok(false)
        }
        Err(error) => Err(error),
    };
    // `biased` starts the calls in this order
    let served =
        tokio::try_join!(biased; call(1), call(2), call(3), call(4), call(5), call(6), call(7))?;
    locks.shutdown(Duration::from_secs(2)).await;
    if served != (true, true, true, true, true, true, false) {
        return Err("one runs and five wait, so only the seventh must be refused".into());
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
