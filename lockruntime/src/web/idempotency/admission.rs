//! Decides from a request's head whether it passes, is refused, or runs under a lock.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::fingerprint::hash;
use super::problem::Problem;
use super::{IdempotencyKeys, key};
use crate::manager::LockManager;

/// What a layer leaves in a request's extensions, for the extractor and for inner layers.
#[derive(Clone, Default)]
pub(super) struct Admitted {
    pub(super) header: Arc<str>,
    pub(super) key: Option<String>,
    /// The locks that layers take for this request.
    locks: Vec<(LockManager, String)>,
}

impl<U> IdempotencyKeys<U> {
    /// The key of the request's lock, or `None` if it passes. `header` is the value of the layer's
    /// header, and `admitted` comes from outer layers.
    pub(super) fn admit(
        &self,
        method: &str,
        header: Option<&[u8]>,
        user: impl FnOnce(&U) -> String,
        admitted: &mut Admitted,
    ) -> Result<Option<String>, Problem> {
        // An inner layer must not hide an outer one's header from the optional extractor.
        if admitted.header.is_empty() || header.is_some() {
            admitted.header = Arc::clone(&self.settings.header);
        }
        if !self.methods.contains(&method) || header.is_none() && !self.required {
            return Ok(None);
        }
        let key = match header.ok_or(Problem::NoKey).and_then(key::parse) {
            // `user` may panic on a public route, so it is only called if its answer matters.
            Err(problem) if !self.allows_anonymous => return Err(problem),
            key => key,
        };
        let user = user(&self.user);
        if user.is_empty() {
            if self.allows_anonymous {
                return Ok(None);
            }
            self.warn_of_no_user();
            return Err(Problem::NoUser);
        }
        let key = admitted.key.insert(key?);
        // both may have any length, and the user's name any content
        let [user, key] = [&user, key].map(|text| hash([text.as_bytes()]));
        let mut lock = format!("idempotency:{user}:{key}");
        // An inner layer can't take the outer one's lock. Passing the request on instead would
        // silently drop its settings, such as `OnInterrupted::Refuse`.
        let locks = &self.settings.locks;
        for (outer, taken) in &admitted.locks {
            if *taken == lock && outer.watchdog().is(locks.watchdog()) {
                lock.push_str(":inner");
            }
        }
        admitted.locks.push((locks.clone(), lock.clone()));
        Ok(Some(lock))
    }

    /// Only once, because any client can cause this warning.
    fn warn_of_no_user(&self) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            #[cfg(feature = "tracing")]
            crate::telemetry::log_line!(
                warn,
                header = &*self.settings.header,
                "refusing requests that have an idempotency key but no user; check the order of \
                 layers: add authentication after `IdempotencyKeys`, so that it runs first. For \
                 public routes, call `allow_anonymous`"
            );
        }
    }
}
