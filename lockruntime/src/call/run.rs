//! One locked call: take the lock, run the function, release.
//!
//! ```text
//!           has the lock            the function returns              reply, or `release_timeout`
//! Entering --------------> Running ----------------------> Releasing -----------------------------> Over
//!    |                        +-- `max_hold`, a lost lock or a shutdown --> Stopped ------------------^
//!    +-- refused              +-- the release runs in the background                                  |
//!    +------------------------+-----------------------------------------------------------------------+
//! ```
//!
//! 1. The function is dropped before its lock is released, however the call ends. So the call can be dropped at any point.
//! 2. The function is dropped inside its own call chain. So a locked call in a destructor is nested, and doesn't wait for its own lock.
//! 3. The callers learn of a stop before the call waits for anything, because they may drop it
//!    during that wait, and those with `once` must still keep their marks.
//!
//! The generic code here is compiled once per annotated function, so it is small: it only handles the function and its value. Everything
//! else is in [`LockedCall`], which is compiled once.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::{FutureExt, join};

use super::admission::{Granted, admit, lock_and_admit};
use super::{CallSpecs, Entered, several};
use crate::call::nesting::{self, ChainEntry, NewEntry};
use crate::error::{LockError, LossReason};
use crate::guard::{KeyHold, LockGuard};
use crate::os::clock;
use crate::telemetry::CallSpan;
use crate::watchdog::Watchdog;

pub(crate) type Entering = Pin<Box<dyn Future<Output = Result<Entered, LockError>> + Send>>;
type BoxedFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// One locked call, without its function.
struct LockedCall {
    stage: Stage,
    span: CallSpan,
    /// Completes when an outer function that holds one of the keys has ended, or its lock has.
    outer_ends: Option<BoxedFuture>,
    release: Release,
    /// Whether the function waits at an `.await`. This stays `false` after a panic in it.
    is_suspended: bool,
}

/// Whether a call waits for the reply to its release.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Release {
    Awaited,
    InBackground,
}

enum Stage {
    Entering(Entering),
    Running(Entered),
    Releasing(BoxedFuture),
    /// The function was stopped. Work that it has left behind may change the error.
    Stopped(Pin<Box<dyn Future<Output = LockError> + Send>>),
    Over,
}

/// The result of one poll of the function.
enum Polled {
    Pending,
    Ended,
    /// The function was not polled, and never will be.
    Refused(LockError),
    /// The function was not polled, because its lock is gone. It must be dropped before anything else happens.
    Stopped(KeyHold, LossReason),
}

impl LockedCall {
    fn new(entering: Entering, release: Release) -> Self {
        Self {
            stage: Stage::Entering(entering),
            span: CallSpan::new(),
            outer_ends: None,
            release,
            is_suspended: false,
        }
    }

    /// Polls the function while the lock is held.
    fn poll_function(
        &mut self,
        context: &mut Context<'_>,
        function: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Polled {
        let Self { stage, span, .. } = self;
        if let Stage::Entering(entering) = stage {
            match span.run(|| entering.as_mut().poll(context)) {
                Poll::Ready(Ok(entered)) => {
                    span.entered(entered.chain.as_ref().map(|chain| chain.token()));
                    *stage = Stage::Running(entered);
                }
                Poll::Ready(Err(error)) => {
                    span.refused(&error);
                    return Polled::Refused(error);
                }
                Poll::Pending => return Polled::Pending,
            }
        }
        let Stage::Running(Entered { chain, .. }) = stage else {
            return Polled::Pending;
        };
        // `chain` has the keys that the function holds. With `when = false`, it takes no lock.
        let Some(chain) = chain else {
            return match span.run(|| function(context)) {
                Poll::Ready(()) => Polled::Ended,
                Poll::Pending => Polled::Pending,
            };
        };
        // We check the deadline before each poll, because after a pause somebody else may have the
        // lock ("Stopped before replaced" in `acquisition`).
        let now = clock::now();
        for key in chain.keys() {
            if let Some(reason) = key.stops(now)
                && chain.may_stop()
            {
                chain.note_logged();
                if !self.is_suspended {
                    chain.note_never_polled();
                }
                return Polled::Stopped(key.clone(), reason);
            }
        }
        self.is_suspended = false;
        if let Poll::Ready(()) = span.run(|| chain.poll(context, function)) {
            return Polled::Ended;
        }
        self.is_suspended = true;
        if chain.may_stop() {
            let chain = Arc::clone(chain);
            self.wake_at_end(&chain, context);
        }
        Polled::Pending
    }

    /// Registers the task, which is woken when the lock ends.
    fn wake_at_end(&mut self, chain: &Arc<ChainEntry>, context: &mut Context<'_>) {
        let now = clock::now();
        for key in chain.keys().filter(|key| !key.is_nested()) {
            key.acquisition.wake_at_end(context.waker(), now);
        }
        if chain.keys().any(KeyHold::is_nested) {
            let ends = self.outer_ends.get_or_insert_with(|| {
                let outer: Vec<_> = chain
                    .keys()
                    .filter(|key| key.is_nested())
                    .cloned()
                    .collect();
                Box::pin(async move {
                    let ends = outer.iter().map(|key| Box::pin(key.lost()));
                    futures_util::future::select_all(ends).await;
                })
            });
            if ends.as_mut().poll(context).is_ready() {
                self.outer_ends = None;
                context.waker().wake_by_ref();
            }
        }
    }

    /// Polls the function until it has ended, and drops it.
    fn poll_to_end<T>(
        &mut self,
        context: &mut Context<'_>,
        function: &mut dyn Function<T>,
    ) -> Poll<Result<T, LockError>> {
        if let Stage::Stopped(error) = &mut self.stage {
            let error = ready!(error.as_mut().poll(context));
            self.stage = Stage::Over;
            return Poll::Ready(Err(nesting::failed(error)));
        }
        let mut value = None;
        let polled = self.poll_function(context, &mut |context| {
            function.poll(context).map(|ended| value = Some(ended))
        });
        let outcome = match &polled {
            Polled::Pending => return Poll::Pending,
            Polled::Ended | Polled::Refused(_) => "released",
            Polled::Stopped(_, LossReason::CapReached) => "cap reached",
            Polled::Stopped(..) => "lost",
        };
        self.drop_function(|| function.end());
        self.span.left(outcome);
        let error = match polled {
            Polled::Refused(error) => error,
            Polled::Stopped(key, reason) => {
                self.stop(&key, reason);
                return self.poll_to_end(context, function);
            }
            Polled::Ended | Polled::Pending => {
                return Poll::Ready(Ok(value.expect("a function that ended has a value")));
            }
        };
        self.stage = Stage::Over;
        Poll::Ready(Err(nesting::failed(error)))
    }

    /// Releases the lock of a function that was dropped because `key` has ended.
    #[cold]
    fn stop(&mut self, key: &KeyHold, reason: LossReason) {
        let Stage::Running(Entered {
            chain: Some(chain),
            guard,
            ..
        }) = &mut self.stage
        else {
            unreachable!("only a function with a lock is stopped")
        };
        nesting::interrupted(); // Invariant 3.
        let error = chain.explain(key.ended(reason));
        // After `max_hold` the key is still locked. A host such as AWS Lambda freezes the process
        // once its handler has returned, so a release in the background might never be sent.
        let waits = self.release == Release::Awaited
            && reason == LossReason::CapReached
            && !key.acquisition.is_unrenewed_lease_over(clock::now());
        self.stage = Stage::Stopped(match guard.take_if(|_| waits) {
            Some(guard) => Box::pin(join(guard.release(), error).map(|(_, error)| error)),
            None => error,
        });
    }

    /// Drops the function inside its own call chain (invariant 2).
    fn drop_function(&self, drop: impl FnOnce()) {
        match &self.stage {
            Stage::Running(Entered {
                chain: Some(chain), ..
            }) => {
                chain.warn_if_at_limit();
                chain.run(drop);
            }
            Stage::Entering(_)
            | Stage::Running(_)
            | Stage::Releasing(_)
            | Stage::Stopped(_)
            | Stage::Over => drop(),
        }
    }

    /// Drops the function of a call that is dropped, and then releases its lock (invariant 1).
    fn cancel(&mut self, drop: &mut dyn FnMut()) {
        if let Stage::Running(entered) = &self.stage
            && let Some(chain) = &entered.chain
            && self.is_suspended
            && !std::thread::panicking()
        {
            // A `select!` can drop the call before the poll that would have stopped it.
            if chain.is_due_to_stop() {
                nesting::interrupted();
            }
            chain.log_drop(entered.nested_spec.as_deref());
        }
        self.drop_function(drop);
        if let Stage::Running(Entered {
            chain: Some(chain),
            guard,
            ..
        }) = &mut self.stage
            && let Some(guard) = guard.take()
        {
            chain.release(guard);
        }
    }

    /// Releases the lock and waits for the reply. A release that fails never replaces the function's own value.
    fn poll_release(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Stage::Running(_) = self.stage
            && let Stage::Running(entered) = std::mem::replace(&mut self.stage, Stage::Over)
        {
            let Entered { guard, .. } = entered;
            if let Some(guard) = guard.filter(LockGuard::needs_release) {
                self.stage = Stage::Releasing(Box::pin(async move { drop(guard.release().await) }));
            }
        }
        if let Stage::Releasing(releasing) = &mut self.stage {
            ready!(self.span.run(|| releasing.as_mut().poll(context)));
            self.stage = Stage::Over;
        }
        Poll::Ready(())
    }
}

/// The function of a call, without its type.
trait Function<T> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<T>;

    /// Drops the function with its locals.
    fn end(&mut self);
}

impl<F: Future> Function<F::Output> for Option<Pin<Box<F>>> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<F::Output> {
        match self {
            Some(function) => function.as_mut().poll(context),
            None => Poll::Pending,
        }
    }

    fn end(&mut self) {
        *self = None;
    }
}

/// A call that waits for its release.
pub(crate) struct Run<F: Future, E> {
    function: Option<Pin<Box<F>>>,
    call: Box<AwaitedCall<F::Output, E>>,
}

/// The part without the function's type: compiled once for all functions with the same output.
pub(crate) struct AwaitedCall<T, E> {
    value: Option<T>,
    locked: LockedCall,
    end: Option<E>,
}

impl<F: Future, E> Run<F, E> {
    pub(crate) fn new(call: Box<AwaitedCall<F::Output, E>>, function: Pin<Box<F>>) -> Self {
        let function = Some(function);
        Self { function, call }
    }
}

// nothing is pinned here, because the function has its own box
impl<F: Future, E> Unpin for Run<F, E> {}

impl<F: Future, E> Drop for Run<F, E> {
    /// Always drops the function's locals before its lock (invariant 1).
    fn drop(&mut self) {
        let function = &mut self.function;
        if function.is_some() {
            self.call.locked.cancel(&mut || *function = None);
        }
    }
}

impl<F: Future, E, R> Future for Run<F, E>
where
    E: FnOnce(Result<F::Output, LockError>) -> R,
{
    type Output = R;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<R> {
        let Self { function, call } = self.get_mut();
        call.poll(context, function)
    }
}

impl<T, E> AwaitedCall<T, E> {
    pub(crate) fn new(entering: Entering, end: E) -> Box<Self> {
        Box::new(Self {
            value: None,
            locked: LockedCall::new(entering, Release::Awaited),
            end: Some(end),
        })
    }

    fn poll<R>(&mut self, context: &mut Context<'_>, function: &mut dyn Function<T>) -> Poll<R>
    where
        E: FnOnce(Result<T, LockError>) -> R,
    {
        let mut outcome = self.value.take().map(Ok);
        if outcome.is_none() {
            outcome = Some(ready!(self.locked.poll_to_end(context, function)));
        }
        // the value is only kept while the call waits for the release
        if let Some(Ok(value)) = outcome {
            if self.locked.poll_release(context).is_pending() {
                self.value = Some(value);
                return Poll::Pending;
            }
            outcome = Some(Ok(value));
        }
        let end = self.end.take();
        let (end, outcome) = end.zip(outcome).expect("future polled after completion");
        Poll::Ready(end(outcome))
    }
}

/// A call that releases in the background. It returns the function's value at once, so the value needn't be `Send`.
pub(crate) struct RunInBackground<F, E> {
    function: Option<Pin<Box<F>>>,
    call: Box<BackgroundCall<E>>,
}

pub(crate) struct BackgroundCall<E> {
    locked: LockedCall,
    end: Option<E>,
}

impl<E> BackgroundCall<E> {
    pub(crate) fn new(entering: Entering, end: E) -> Box<Self> {
        Box::new(Self {
            locked: LockedCall::new(entering, Release::InBackground),
            end: Some(end),
        })
    }
}

impl<F, E> RunInBackground<F, E> {
    pub(crate) fn new(call: Box<BackgroundCall<E>>, function: Pin<Box<F>>) -> Self {
        let function = Some(function);
        Self { function, call }
    }
}

impl<F, E> Unpin for RunInBackground<F, E> {}

impl<F, E> Drop for RunInBackground<F, E> {
    fn drop(&mut self) {
        let function = &mut self.function;
        if function.is_some() {
            self.call.locked.cancel(&mut || *function = None);
        }
    }
}

impl<F: Future, E, R> Future for RunInBackground<F, E>
where
    E: FnOnce(Result<F::Output, LockError>) -> R,
{
    type Output = R;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<R> {
        let Self { function, call } = self.get_mut();
        let outcome = ready!(call.locked.poll_to_end(context, function));
        // dropping the guard releases the lock
        call.locked.stage = Stage::Over;
        let end = call.end.take().expect("future polled after completion");
        Poll::Ready(end(outcome))
    }
}

/// Runs a function under these locks, and waits for the release unless `in_background`.
pub(crate) async fn run_under<F: Future>(
    watchdog: Watchdog,
    specs: CallSpecs,
    function: Pin<Box<F>>,
    in_background: bool,
) -> Result<F::Output, LockError> {
    let entering: Entering = Box::pin(async move { enter(&watchdog, specs).await });
    if in_background {
        let call = BackgroundCall::new(entering, std::convert::identity);
        RunInBackground::new(call, function).await
    } else {
        Run::new(AwaitedCall::new(entering, std::convert::identity), function).await
    }
}

/// Acquires the locks. Keys that this call chain already holds are used again. Dropping the future releases what was acquired.
pub(crate) async fn enter(watchdog: &Watchdog, specs: CallSpecs) -> Result<Entered, LockError> {
    specs.describe();
    let mut spec = match specs {
        CallSpecs::One(spec) => spec,
        // boxed, so that calls of one key stay small
        CallSpecs::Several(several) => return Box::pin(several::enter(watchdog, several)).await,
    };
    #[cfg(feature = "testing")]
    super::once::probe::answer(&spec)?;
    let sharing = spec.sharing;
    let (lock, guard, permits, nested_spec) = match nesting::holder(watchdog, &spec.record) {
        Some(outer) => {
            let since = spec.on_mark.is_some().then(clock::now);
            let (permit, key) = outer.enter(&spec, &[]).await?;
            let lock = crate::guard::HeldLock::new(key, watchdog.downgrade());
            let granted = Granted::Nested {
                lock: &lock,
                spec: &spec,
                since,
            };
            admit(watchdog, &mut None, granted).await?;
            (lock, None, vec![permit], Some(spec))
        }
        None => {
            spec.stoppable = true;
            let guard = lock_and_admit(watchdog, spec).await?;
            (guard.held_lock(), Some(guard), Vec::new(), None)
        }
    };
    let entry = NewEntry {
        key: lock.first().clone(),
        permit: permits.first().map(|permit| permit.id),
    };
    Ok(Entered {
        chain: ChainEntry::begin(&lock, [entry], watchdog, sharing),
        guard,
        permits,
        nested_spec,
    })
}
