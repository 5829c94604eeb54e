//! Reject: the second caller gets an error at once.
//!
//! ```text
//! cargo run -p examples --example reject
//! LOCK_URL='redis://127.0.0.1:6379?app=examples&env=dev' cargo run -p examples --example reject
//! ```

use std::error::Error;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};

#[distributed_lock(key = "day:<day>", mode = "reject")]
async fn close_day(day: &str, clerk: &str) -> Result<(), LockError> {
    say(&format!("{clerk} closes {day}"));
    tokio::time::sleep(Duration::from_millis(100)).await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = match std::env::var_os("LOCK_URL").filter(|url| !url.is_empty()) {
        Some(_) => LockManager::from_env()?,
        None => LockManager::memory(),
    };
    locks.install()?;
    // `biased` starts the calls in this order
    let (first, second) = tokio::join!(
        biased;
        close_day("2026-12-01", "Anna"),
        close_day("2026-12-01", "Bruno"),
    );
    first?;
    match second {
        // use the methods of the error instead of matching: new variants may be added
        Err(error) if error.is_busy() => say(&format!("Bruno gets: {error}")),
        other => return Err(format!("Bruno must be refused, but: {other:?}").into()),
    }
    close_day("2026-12-01", "Bruno").await?;
    locks.shutdown(Duration::from_secs(2)).await;
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
