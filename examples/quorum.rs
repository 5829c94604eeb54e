//! Locks on a majority of independent masters. They work while a minority fails.
//!
//! ```text
//! LOCK_URL='redlock://127.0.0.1:6379,127.0.0.1:6380,127.0.0.1:6381?app=examples&env=dev' \
//!     cargo run -p examples --features topologies --example quorum
//! ```
//!
//! If you stop one of the three servers, it still works. If you stop two, the error says which servers failed, and why.

use std::error::Error;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};

#[distributed_lock(key = "boleto:<boleto>", wait = "13s")]
async fn pay(boleto: u64) -> Result<u64, LockError> {
    let lock = lockruntime::current().expect("this function runs under a lock");
    Ok(lock.fencing_token().get())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = LockManager::from_env().map_err(|error| {
        format!(
            "{error}; for a quorum: redlock://host:6379,host:6379,host:6379?app=examples&env=dev"
        )
    })?;
    locks.install()?;
    let mut last = 0;
    for _ in 0..5 {
        let token = match pay(42).await {
            Err(error @ LockError::Backend { .. }) => {
                say(&format!("not paid: {error}"));
                return Err(error.into());
            }
            outcome => outcome?,
        };
        if token <= last {
            return Err("a token that doesn't grow".into());
        }
        say(&format!("paid with token {token}"));
        last = token;
    }
    for finding in locks.health().await?.findings {
        say(&format!("found: {finding}"));
    }
    locks.shutdown(Duration::from_secs(2)).await;
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
