//! Annotated functions that count their runs, and the names of errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lockruntime::{LockError, distributed_lock};

/// Counts how often the function ran.
#[distributed_lock(key = "boleto:<id>", mode = "queue", wait = "300ms")]
pub async fn count_in_turn(id: &str, count: Arc<AtomicU64>) -> Result<(), LockError> {
    count.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

/// The same in reject mode.
#[distributed_lock(key = "boleto:<id>", mode = "reject")]
pub async fn count_or_not(id: &str, count: Arc<AtomicU64>) -> Result<(), LockError> {
    count.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

/// The variant's name.
#[must_use]
pub fn variant(error: &LockError) -> String {
    format!("{error:?}")
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect()
}
