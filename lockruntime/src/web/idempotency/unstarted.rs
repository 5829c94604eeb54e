//! Recognizes our own refusals that ask for a retry because nothing has started.
//!
//! The layer must never store one, or a lock that was busy once would fail every retry. The
//! response alone doesn't tell: a `LockError` may have become a bare `StatusCode`, or be wrapped in
//! the service's own error. So each conversion notes its status in the handler's task.

use std::cell::Cell;

use crate::web::refusal::{REFUSED_WITH, Refusal, note};
use crate::web::response::Recordable;

/// Runs a handler. Returns its response, and whether that is such a refusal.
pub(super) async fn watch<R: Recordable, E>(
    handler: impl Future<Output = Result<R, E>>,
) -> Result<(R, bool), E> {
    let handler = async { (handler.await, REFUSED_WITH.with(Cell::get)) };
    let (response, noted) = REFUSED_WITH.scope(Cell::new(None), handler).await;
    let response = response?;
    // An outer layer has to know too.
    if let Some(status) = noted {
        note(status);
    }
    // A response that was made in another task has left no note, but may carry its error.
    let carried = response.lock_error().map(Refusal::of);
    let carried = carried
        .filter(Refusal::invites_a_retry)
        .map(|refusal| refusal.status);
    // A handler that answers with another status, such as 202, may have done its work.
    let is_refusal = [noted, carried]
        .into_iter()
        .flatten()
        .any(|status| status == response.head().status);
    Ok((response, is_refusal))
}
