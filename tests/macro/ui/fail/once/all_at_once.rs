//! One compilation reports all of a function's mistakes, also beside a wrong argument.
//! Mistakes: 5.

use lockruntime::{LockError, distributed_lock};

struct PgConnection;

#[distributed_lock(key = "boleto:#id", once = "24h", wait = 5)]
async fn pay(_db: &mut PgConnection, id: u64, cents: u64) -> Result<u64, LockError> {
    Ok(id + cents)
}

fn main() {
    drop(pay(&mut PgConnection, 1, 2));
}
