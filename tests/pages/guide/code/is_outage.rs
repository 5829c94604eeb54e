//! The end of the consumer's loop in `services/worker.rs`, which also has a test of its own.

use lockruntime::LockError;

type Failure = Box<dyn std::error::Error + Send + Sync>;

// Begin background.md
pub(crate) fn is_outage(error: &Failure) -> bool {
    use LockError::{Backend, HoldCapReached, NotConfigured, Permission, Unsupported};
    match error.downcast_ref() {
        None | Some(HoldCapReached { .. }) => false,
        Some(NotConfigured { .. } | Unsupported { .. } | LockError::ShuttingDown { .. }) => true,
        Some(error @ (Backend { .. } | Permission { .. })) if !error.is_rolled_back() => true,
        Some(error) => error.is_retryable(),
    }
}
// End background.md
