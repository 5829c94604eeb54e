//! Gives the handlers of an application their manager.

use crate::manager::LockManager;

/// An axum layer and actix-web middleware that gives handlers their lock manager.
///
/// When a handler calls an annotated function, the function uses this manager, as in
/// [`LockManager::scope`]. The manager doesn't apply to tasks that a handler spawns, or to a
/// response that is streamed after the handler has returned.
#[cfg_attr(feature = "axum", doc = "```")]
#[cfg_attr(not(feature = "axum"), doc = "```ignore")]
/// use axum::{Router, routing::post};
/// use lockruntime::web::WithManager;
/// use lockruntime::{LockError, LockManager, distributed_lock};
///
/// #[distributed_lock(key = "close", mode = "reject")]
/// async fn close() -> Result<&'static str, LockError> {
///     Ok("closed")
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::from_url("memory://")?;
/// let router: Router = Router::new().route("/close", post(close)).layer(WithManager::new(locks));
/// # Ok(()) }
/// ```
#[cfg_attr(feature = "actix", doc = "```")]
#[cfg_attr(not(feature = "actix"), doc = "```ignore")]
/// use actix_web::App;
/// use lockruntime::LockManager;
/// use lockruntime::web::WithManager;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let locks = LockManager::from_url("memory://")?;
/// let app = App::new().wrap(WithManager::new(locks));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct WithManager {
    locks: LockManager,
}

impl WithManager {
    /// Uses `locks` for every request.
    #[must_use]
    pub fn new(locks: LockManager) -> Self {
        Self { locks }
    }

    pub(super) fn around<S>(&self, inner: S) -> ScopedService<S> {
        let locks = self.locks.clone();
        ScopedService { inner, locks }
    }
}

/// The service that [`WithManager`] wraps handlers in.
#[derive(Clone, Debug)]
pub struct ScopedService<S> {
    pub(super) inner: S,
    pub(super) locks: LockManager,
}
