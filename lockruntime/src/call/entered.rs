//! What a call has once its function may start.

use std::sync::Arc;

use super::nesting::{ChainEntry, NestedPermit};
use crate::acquisition::CallSpec;
use crate::guard::LockGuard;

/// The lock under which a function runs.
pub(crate) struct Entered {
    /// `None` without a lock.
    pub(crate) chain: Option<Arc<ChainEntry>>,
    /// The lock that the call releases; `None` if an outer function releases it.
    pub(crate) guard: Option<LockGuard>,
    /// The turns of keys that the call chain holds already. Dropped after the function.
    #[expect(dead_code, reason = "they are there to be dropped")]
    pub(crate) permits: Vec<NestedPermit>,
    /// For the log. The acquisition of a shared key only has the outer function's spec.
    pub(crate) nested_spec: Option<Box<CallSpec>>,
}
