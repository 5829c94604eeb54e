//! Return types that can't be stored.

use lockruntime::{LockError, distributed_lock};

struct Receipt;

#[distributed_lock(key = "a", once = "24h", on_interrupted = "run")]
async fn not_serializable() -> Result<Receipt, LockError> {
    Ok(Receipt)
}

#[distributed_lock(key = "a", once = "24h", on_interrupted = "run", or_else = |_| 0)]
async fn no_error() -> u8 {
    1
}

#[distributed_lock(key = "a", once = "24h", on_interrupted = "run", mode = "skip")]
async fn skipped_option() -> Option<u8> {
    None
}

fn main() {
    drop((not_serializable(), no_error(), skipped_option()));
}
