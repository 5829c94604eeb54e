//! Locks in a Redis Cluster. Each lock is on the master of its slot.
//!
//! ```text
//! LOCK_URL='redis+cluster://127.0.0.1:7000,127.0.0.1:7001?app=examples&env=dev' cargo run -p examples --features topologies --example cluster
//! ```

use std::error::Error;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};

#[distributed_lock(key = "boleto:<boleto>", wait = "13s")]
async fn pay(boleto: u64) -> Result<u64, LockError> {
    tokio::time::sleep(Duration::from_millis(20)).await;
    Ok(boleto)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = LockManager::from_env().map_err(|error| {
        format!("{error}; for a cluster: redis+cluster://host:6379,host:6379?app=examples&env=dev")
    })?;
    locks.install()?;
    // thirty boletos, each twice, on all masters
    let payments = (0..60).map(|number| tokio::spawn(pay(number % 30)));
    for payment in payments.collect::<Vec<_>>() {
        payment.await??;
    }
    say("60 payments of 30 boletos");
    // the keys of one call can be in different slots
    let guard = locks
        .lock_all(["account:anna", "account:bruno"])
        .acquire()
        .await?;
    for lock in guard.each() {
        say(&format!(
            "{} with token {}",
            lock.key(),
            lock.fencing_token()
        ));
    }
    guard.release().await?;
    locks.shutdown(Duration::from_secs(2)).await;
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
