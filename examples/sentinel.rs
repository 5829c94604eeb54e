//! Locks on the master that Sentinel names. A held lock survives a failover, because a replica has it.
//!
//! ```text
//! LOCK_URL='redis+sentinel://127.0.0.1:26379,127.0.0.1:26380,127.0.0.1:26381/mymaster?app=examples&env=dev' \
//!     cargo run -p examples --features topologies --example sentinel
//! ```
//!
//! With `-- --hold 20`, it holds the lock for 20 seconds and prints its state. Start a failover during that time.

use std::error::Error;
use std::time::Duration;

use lockruntime::LockManager;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::var("LOCK_URL").map_err(
        |_missing| "set LOCK_URL='redis+sentinel://host:26379,host:26379/mymaster?app=examples&env=dev' and start again",
    )?;
    // without this, a failover can lose a lock that was acquired in the last moment before it
    let locks = LockManager::builder()
        .url(&url)
        .confirm_replicas(1)
        .build()?;
    let guard = locks
        .lock("boleto:42")
        .wait(Duration::from_secs(10))
        .acquire()
        .await?;
    say(&format!(
        "held with token {}, and one replica has it",
        guard.fencing_token()
    ));
    for _ in 0..seconds() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let left = guard.remaining().as_secs();
        say(&format!(
            "held: {}, {left} s of its lease are left",
            guard.is_held()
        ));
    }
    guard.release().await?;
    say("released");
    locks.shutdown(Duration::from_secs(2)).await;
    Ok(())
}

/// How long to hold the lock.
fn seconds() -> u32 {
    let mut arguments = std::env::args().skip_while(|argument| argument != "--hold");
    arguments
        .nth(1)
        .and_then(|seconds| seconds.parse().ok())
        .unwrap_or(1)
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
