//! Calls with `within`, without the attribute.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use super::{LockManager, LockRequest, OnceRequest};
use crate::call::CallSpecs;
use crate::call::once::{OnceOutput, Storable};
use crate::error::{ConfigError, LockError};
use crate::options::{AcquireOptions, Mode, OnInterrupted};
use crate::stored::OnceCall;
use crate::telemetry::CallSite;
use crate::within::{Caller, Ending, TransactionClient, WithinCall};

/// The outcome of [`OnceRequest::claim_within`].
#[derive(Debug)]
#[must_use = "store a value in the claim, or remove it"]
pub enum Claimed<T> {
    /// The work has already been done, and this is its stored result.
    Stored(T),
    /// No result is stored, so you should do the work.
    New(Claim<T>),
}

/// A reservation of a key's work in your transaction.
///
/// Finish it with [`store`](Self::store) or [`try_remove`](Self::try_remove). If your transaction
/// commits before that, the key counts as done without a value, and later calls return
/// [`LockError::NoResult`].
#[must_use = "store a value in the claim, or remove it"]
pub struct Claim<T>(Box<WithinCall>, PhantomData<fn(&T)>);

impl<T: Storable> Claim<T> {
    /// Stores the result, which commits with `tx`. That must be the transaction that made the
    /// claim.
    ///
    /// # Errors
    ///
    /// [`LockError::CommitUnknown`] if the claim was rolled back, or belongs to another
    /// transaction. Otherwise [`LockError::Backend`]. Roll back in both cases.
    pub fn store<M, C: TransactionClient<M>>(
        self,
        tx: C,
        value: &T,
    ) -> impl Future<Output = Result<(), LockError>> + use<T, M, C> {
        let json = value.write().and_then(Result::ok);
        self.0.end(Ending::Succeeded(json), tx)
    }

    /// Removes the claim, so that the next call does the work. You only need this if you commit
    /// after a failure. It doesn't undo your writes.
    ///
    /// # Errors
    ///
    /// [`LockError::CommitUnknown`] if the claim's transaction has ended. Your writes may then have
    /// been autocommitted, so this blocks the key. If you have rolled back yourself, just drop the
    /// claim.
    ///
    /// Otherwise [`LockError::Backend`]. Roll back in both cases. It isn't an error if one of your
    /// own statements has already aborted the transaction.
    pub fn try_remove<M, C: TransactionClient<M>>(
        self,
        tx: C,
    ) -> impl Future<Output = Result<(), LockError>> + use<T, M, C> {
        self.0.give_up(tx)
    }
}

impl<T> fmt::Debug for Claim<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Claim")
    }
}

impl LockRequest<'_> {
    /// Waits for the lock inside your transaction. PostgreSQL releases it when that transaction
    /// ends. See the [guide](crate::guide::within).
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, its statement still waits on the server, and so does the next one on
    /// this connection. Use [`wait`](Self::wait) instead of a timeout.
    ///
    /// # Errors
    ///
    /// - [`LockError::WaitTimedOut`]. Your transaction is still usable.
    /// - [`LockError::Backend`] if a statement has failed. Roll back.
    /// - [`LockError::Misuse`] if no transaction is open, or the request has an option that
    ///   needs a backend, such as a lease.
    pub async fn acquire_within<M>(self, tx: impl TransactionClient<M>) -> Result<(), LockError> {
        self.within(Mode::Queue, None)?.enter(tx).await
    }

    /// Like [`acquire_within`](Self::acquire_within), but doesn't wait.
    ///
    /// # Errors
    ///
    /// Same as `acquire_within`, and [`LockError::Busy`], after which your transaction is still
    /// usable.
    pub async fn try_acquire_within<M>(
        self,
        tx: impl TransactionClient<M>,
    ) -> Result<(), LockError> {
        self.within(Mode::Reject, None)?.enter(tx).await
    }

    fn within(&self, mode: Mode, once: Option<OnceCall>) -> Result<WithinCall, LockError> {
        let mut specs = self.specs(mode)?;
        let refuses = |once: &OnceCall| once.options.on_interrupted == Some(OnInterrupted::Refuse);
        let interrupted = once.as_ref().is_some_and(refuses);
        let option = needs_storage(&self.options).or(interrupted.then_some("on_interrupted"));
        if let (Some(option), (Some(spec), _)) = (option, specs.first()) {
            return Err(self.site.report(spec.misused(&format!(
                "a `within` lock is exclusive to its transaction, and is released when that \
                 transaction ends; remove `{option}`"
            ))));
        }
        if let Some(once) = once {
            specs = self.add_once(specs, Arc::new(once))?;
        }
        Ok(self.manager.within(specs, Caller::Request, self.site))
    }
}

/// The name of an option that only a storage can provide.
fn needs_storage(options: &AcquireOptions) -> Option<&'static str> {
    let all = [
        ("lease", options.lease.is_some()),
        ("max_hold", options.max_hold.is_some()),
        ("min_hold", options.min_hold.is_some()),
        ("max_waiters", options.max_waiters.is_some()),
        ("watchdog", !options.watchdog),
        ("reentrant", options.reentrant == Some(false)),
        ("permits` or `read", !options.sharing.is_alone()),
    ];
    all.into_iter()
        .find_map(|(name, is_set)| is_set.then_some(name))
}

impl<Choice> OnceRequest<'_, Choice> {
    /// Waits for the lock inside your transaction, like [`LockRequest::acquire_within`]. Then it
    /// returns the stored value, or else a [`Claim`], in which you store the value of your work.
    /// See the [guide](crate::within#without-the-attribute).
    ///
    /// # Cancel safety
    ///
    /// Same as `acquire_within`. Roll back after you have dropped the future, because it may have
    /// written a claim.
    ///
    /// # Errors
    ///
    /// Same as `acquire_within`. Also [`LockError::OtherRequest`], and [`LockError::NoResult`] if
    /// the stored value can't be read.
    pub async fn claim_within<T: Storable, M>(
        self,
        tx: impl TransactionClient<M>,
    ) -> Result<Claimed<T>, LockError> {
        self.claim(Mode::Queue, tx).await
    }

    /// Like [`claim_within`](Self::claim_within), but doesn't wait.
    ///
    /// # Errors
    ///
    /// Same as `claim_within`, and [`LockError::Busy`], after which your transaction is still
    /// usable.
    pub async fn try_claim_within<T: Storable, M>(
        self,
        tx: impl TransactionClient<M>,
    ) -> Result<Claimed<T>, LockError> {
        self.claim(Mode::Reject, tx).await
    }

    async fn claim<T: Storable, M>(
        mut self,
        mode: Mode,
        tx: impl TransactionClient<M>,
    ) -> Result<Claimed<T>, LockError> {
        self.options.stores_with_lock = false;
        let once = OnceCall::new(self.options);
        self.set_fingerprint(&once, mode)?;
        let mut call = Box::new(self.request.within(mode, Some(once))?);
        match call.enter(tx).await {
            Ok(()) => Ok(Claimed::New(Claim(call, PhantomData))),
            Err(error) => {
                let (format, _) = <Result<T, LockError> as OnceOutput>::format();
                self.replay(format, error).flatten().map(Claimed::Stored)
            }
        }
    }
}

impl LockManager {
    /// Creates a manager without a backend, for a service that only uses
    /// [`within`](crate::guide::within). Other calls return an error.
    ///
    /// `app` and `environment` separate its keys from those of other services in the database. This
    /// is like the URL `none://?app=…&env=…`, but ignores `LOCK_APP` and `LOCK_ENV`.
    ///
    /// The manager opens no connections and needs no runtime, so you can keep it in a `static`. It
    /// only starts a thread if a call needs one, for example to time out while waiting for another
    /// call in the same transaction.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a name contains anything but letters, digits, `.`, `_` and `-`.
    pub fn without_storage(app: &str, environment: &str) -> Result<Self, ConfigError> {
        let builder = Self::builder().url("none://").override_names();
        builder.app(app).environment(environment).build()
    }

    pub(crate) fn within(&self, specs: CallSpecs, caller: Caller, site: CallSite) -> WithinCall {
        let may_cache = self.inner.defaults.cache_statements;
        WithinCall::new(specs, self.watchdog().clone(), may_cache, caller, site)
    }
}
