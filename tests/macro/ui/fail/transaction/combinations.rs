//! What excludes `transaction`, and bad values of it.

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "a", transaction = tx, allow(unused_transaction))]
async fn no_pool() -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", pool = db)]
async fn only_a_pool(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

#[distributed_lock(key = "a", transaction = tx, pool = db, permits = 3, allow(unused_transaction))]
async fn with_permits(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

#[distributed_lock(key = "a", transaction = tx, pool = db, access = "read", allow(unused_transaction))]
async fn as_reader(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

#[distributed_lock(key = "a", transaction = tx, pool = db, on_lost = "continue", allow(unused_transaction))]
async fn runs_on(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

#[distributed_lock(key = "a", transaction = true, pool = db)]
async fn not_a_name(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

#[distributed_lock(key = "a", transaction = tx, pool = "db", allow(unused_transaction))]
async fn quoted(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

#[distributed_lock(key = "a", transaction = db, pool = db)]
async fn hides_an_argument(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

#[distributed_lock(key = "a", transaction = tx, pool = db, guard = tx, allow(unused_transaction))]
async fn hides_the_guard(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

#[distributed_lock(key = "a", once = "1h", fingerprint = false, transaction = tx, pool = db, allow(unused_transaction))]
async fn hides_its_error(db: u8) -> impl axum::response::IntoResponse {
    Err::<(), _>(db.to_string())
}

fn main() {
    drop(hides_its_error(1));
    drop((not_a_name(1), quoted(1), hides_an_argument(1), hides_the_guard(1)));
    drop((no_pool(), only_a_pool(1), with_permits(1), as_reader(1), runs_on(1)));
}
