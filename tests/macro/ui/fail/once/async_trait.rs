//! `#[async_trait]` hides patterns, and removes the `async` of a declaration.
//! Mistakes: 2.

use async_trait::async_trait;
use lockruntime::{LockError, distributed_lock};

#[async_trait]
trait Payer {
    #[distributed_lock(key = "boleto:<id>")]
    async fn hidden(&self, id: u64, price: (u64, u64)) -> Result<u64, LockError>;
    async fn as_advised(&self, id: u64, price: (u64, u64)) -> Result<u64, LockError>;
    async fn wildcard(&self, id: u64, hint: String) -> Result<u64, LockError>;
}

struct Bank;

#[async_trait]
impl Payer for Bank {
    #[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run")]
    async fn hidden(&self, id: u64, (cents, fee): (u64, u64)) -> Result<u64, LockError> {
        Ok(cents + fee)
    }

    #[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", fingerprint = price)]
    async fn as_advised(&self, id: u64, price: (u64, u64)) -> Result<u64, LockError> {
        let (cents, fee) = price;
        Ok(cents + fee)
    }

    #[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse")]
    async fn wildcard(&self, id: u64, _: String) -> Result<u64, LockError> {
        lockruntime::start_effect();
        tokio::spawn(async {});
        Ok(id)
    }
}

fn main() {
    drop((Bank.hidden(1, (2, 3)), Bank.as_advised(1, (2, 3)), Bank.wildcard(1, String::new())));
}
