//! Carries a panic from a proxy's thread or task to the test that owns the proxy.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;

/// The first panic of one proxy. Tokio would swallow it, and the test would only see a closed
/// connection, which the lock survives.
#[derive(Clone, Debug, Default)]
pub(super) struct Panics(Arc<Mutex<Option<Box<dyn Any + Send>>>>);

impl Panics {
    /// Runs `work`, and keeps its panic.
    pub(super) async fn catch(self, work: impl Future<Output = ()>) {
        if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
            self.keep(panic);
        }
    }

    pub(super) fn keep(&self, panic: Box<dyn Any + Send>) {
        let mut first = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        first.get_or_insert(panic);
    }

    /// Continues the panic on this thread, unless a second one would abort the process.
    pub(super) fn resume(&self) {
        let first = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(panic) = first
            && !std::thread::panicking()
        {
            resume_unwind(panic);
        }
    }
}
