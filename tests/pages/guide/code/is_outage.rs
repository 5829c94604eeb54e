//! The end of the consumer's loop in `services/worker.rs`, which also has a test of its own.

use lockruntime::LockError;

type Failure = Box<dyn std::error::Error + Send + Sync>;

// Begin background.md
pub(crate) fn is_outage(error: &Failure) -> bool {
    use LockError::{Backend, Lost, NotConfigured, ShuttingDown, Unsupported};
    match error.downcast_ref() {
        None => false,
        Some(Lost { .. } | NotConfigured { .. } | ShuttingDown { .. } | Unsupported { .. }) => true,
        Some(error @ Backend { .. }) if !error.is_rolled_back() => true,
        Some(error) => error.is_busy() || error.is_safe_to_retry(),
    }
}
// End background.md
