//! Effects: work outside the process that a function with `once` may have done, such as a charge.
//!
//! The backend sets an attempt's mark together with its lock, before the function runs. So an
//! effect needs no request: it only keeps the release of a failed attempt from removing that mark.

use std::collections::BTreeSet;
use std::panic::Location;
use std::sync::{Arc, Mutex};

use crate::call::nesting;
use crate::options::OnInterrupted;
use crate::os::mutex::lock;
use crate::stored::OnceCall;
use crate::telemetry;

/// Declares that your function is about to do something that it can't undo, such as a charge.
///
/// An `Err` from a function with `once` normally permits a retry. That is wrong if the bank has
/// charged and only its reply timed out. After `start_effect`, an `Err` or a response that isn't
/// stored leaves a mark, as a crash does. A retry with `on_interrupted = "refuse"` is then refused
/// until you [`resolve`](crate::LockManager::resolve) the mark or its TTL ends, and one with `"run"`
/// sees [`was_interrupted`](crate::HeldLock::was_interrupted).
///
/// **Start one effect for each request that you send**, right before you send it. If you retry a
/// request under the same effect, a refusal of the second request would also take back the first,
/// which may have charged. This function itself sends nothing.
///
/// The effect belongs to the innermost running function that has a mark, so you can call this in a
/// helper, under a plain lock, or in a handler behind `web::IdempotencyKeys`. Wrap a spawned task
/// in [`scope`](crate::LockManager::scope), with `allow(effect_in_helper)` if the function has
/// `"refuse"`, or start the effect before you spawn it. Without such a function, as in
/// `spawn_blocking`, this only logs a warning. The attribute has [the rules for nested
/// calls](crate::distributed_lock#interrupted-attempts).
///
/// # Examples
///
#[cfg_attr(feature = "macros", doc = "```")]
#[cfg_attr(not(feature = "macros"), doc = "```ignore")]
/// use lockruntime::{LockError, distributed_lock};
///
/// type PayError = Box<dyn std::error::Error + Send + Sync>;
///
/// #[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse")]
/// async fn pay(id: u64) -> Result<u64, PayError> {
///     let effect = lockruntime::start_effect();
///     match charge(id).await? {
///         Some(receipt) => Ok(receipt),
///         None => {
///             effect.did_not_happen();
///             Err("the bank declined the payment".into())
///         }
///     }
/// }
///
/// async fn charge(_id: u64) -> Result<Option<u64>, PayError> {
///     Err("the bank didn't answer".into())
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), PayError> {
/// # lockruntime::LockManager::memory().install()?;
/// assert!(pay(42).await.is_err());
/// let retry = pay(42).await.unwrap_err();
/// assert!(matches!(retry.downcast_ref(), Some(LockError::Interrupted { .. })));
/// # Ok(()) }
/// ```
#[track_caller]
#[expect(
    clippy::must_use_candidate,
    reason = "dropping the value keeps the effect"
)]
pub fn start_effect() -> StartedEffect {
    #[cfg(feature = "testing")]
    super::probe::forbid("the sample has reached `start_effect` outside a function with `once`");
    let mut calls = nesting::marked_calls();
    let Some(owner) = calls.find(|call| call.effects.try_start()) else {
        warn_once(Location::caller());
        return StartedEffect {
            call: None,
            outer_calls: Vec::new(),
            layers: Vec::new(),
        };
    };
    // A scope inside the owner lists it a second time.
    let outer_calls: Vec<_> = calls.filter(|call| !Arc::ptr_eq(call, &owner)).collect();
    for outer in &outer_calls {
        outer.effects.count_inner();
        // Unless the owner refuses its retry, a retry of the outer function would repeat the effect.
        if owner.options.on_interrupted != Some(OnInterrupted::Refuse) {
            outer.effects.note_inner(&owner);
        }
    }
    let layers: Vec<_> = nesting::marked_layers().collect();
    for layer in &layers {
        layer.effects.handler.note_effect();
    }
    StartedEffect {
        call: Some(owner),
        outer_calls,
        layers,
    }
}

/// An effect that may have happened, returned by [`start_effect`].
///
/// Dropping this value keeps the effect, so an early return with `?` leaves the mark.
#[derive(Debug)]
pub struct StartedEffect {
    call: Option<Arc<OnceCall>>,
    /// The calls with a mark around `call`.
    outer_calls: Vec<Arc<OnceCall>>,
    /// The calls of the `IdempotencyKeys` layers around the effect.
    layers: Vec<Arc<OnceCall>>,
}

impl StartedEffect {
    /// Takes this effect back, so that an `Err` permits a retry again. So does a handler's `Ok`
    /// with [a status of 400 or more](crate::distributed_lock#handlers).
    ///
    /// Only call this after a clear refusal, such as a declined card. A timeout, a broken
    /// connection or a status of 500 doesn't show that nothing happened.
    ///
    /// A failure to connect, which reqwest reports as `error.is_connect()`, also shows that nothing
    /// happened. That only holds for the charge's own request, without redirects, HTTP/3 or a retry
    /// policy of your own, because reqwest only reports its last attempt's error. Its default
    /// retries are safe, because they only resend a request that an HTTP/2 server says it hasn't
    /// processed.
    ///
    /// The function's other effects stay, and so does the mark of an earlier attempt. Once the
    /// function has returned, this does nothing.
    pub fn did_not_happen(self) {
        if let Some(call) = self.call {
            if !call.effects.take_back() {
                return;
            }
            for outer in self.outer_calls {
                outer.effects.take_inner_back();
            }
            for layer in self.layers {
                layer.effects.handler.note_taken_back();
            }
        }
    }
}

#[cold]
fn warn_once(site: &'static Location<'static>) {
    static WARNED: Mutex<BTreeSet<&Location<'_>>> = Mutex::new(BTreeSet::new());
    let is_first = lock(&WARNED).insert(site);
    if is_first {
        telemetry::advise(&format!(
            "`start_effect` at {site} protects nothing, because no running function around it has \
             a mark. Call it in a function with `once` and without `within`, on a backend with \
             marks, and wrap a spawned task in `LockManager::scope`; see `guide::once`"
        ));
    }
}
