//! The options of a call, and a manager's defaults.

use std::fmt;
use std::time::Duration;

use crate::timing::Timing;

/// What a call does if another caller holds the lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Mode {
    /// Wait for the lock. Callers get it in [FIFO order](crate::guide::guarantees), across all
    /// processes.
    #[default]
    Queue,
    /// Return [`LockError::Busy`](crate::LockError::Busy) immediately.
    Reject,
    /// Don't run the function, and return no error. Use this mode if many processes start a job at the same time, but only one process
    /// should run the job. A call that arrives during a run is dropped, so work that must follow
    /// the last change needs [`Queue`](Self::Queue).
    Skip,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Queue => "queue",
            Self::Reject => "reject",
            Self::Skip => "skip",
        })
    }
}

/// What a call with `once` does if an earlier attempt was interrupted: its function started but
/// didn't finish, or failed after [`start_effect`](crate::start_effect).
///
/// | You set up | To run again | To refuse |
/// |---|---|---|
/// | [A request](crate::OnceRequest::on_interrupted) | `Run` | `RefuseAfter(`[`EffectStart`]`)` |
/// | The layer `web::IdempotencyKeys` | `Run` | [`Refuse`](Self::Refuse) |
///
/// A request must say where its effect starts, because nothing can check that its closure calls
/// `start_effect`. That is what `Start` is for, which the compiler infers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnInterrupted<Start = ()> {
    /// Run the function. It can call
    /// [`HeldLock::was_interrupted`](crate::HeldLock::was_interrupted), and check what the earlier
    /// attempt did. If it finds nothing, that work may still be on its way, so don't charge again.
    Run,
    /// Return [`LockError::Interrupted`](crate::LockError::Interrupted). Use this for work that
    /// must not be repeated while its outcome is unknown. The refusal lasts for the TTL of `once`,
    /// if the backend keeps its data.
    RefuseAfter(Start),
}

impl OnInterrupted {
    /// Refuses the retry of an interrupted request, in the layer `web::IdempotencyKeys`. The layer
    /// needs no [`EffectStart`], because it judges a handler by its response.
    #[expect(non_upper_case_globals, reason = "it is used like a variant")]
    pub const Refuse: Self = Self::RefuseAfter(());
}

/// From where on a function may have done work that must never repeat, so that an `Err` leaves a
/// mark. A crash or a cancellation leaves one wherever it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EffectStart {
    /// With the function, so **every `Err` leaves a mark**, even one from a check of its input, or a
    /// clear decline. This is safe for any function.
    WithFunction,
    /// Where the function calls [`start_effect`](crate::start_effect). An `Err` before that call,
    /// or after [`did_not_happen`](crate::StartedEffect::did_not_happen), permits a retry. **If the
    /// function charges without that call, a retry after a timeout charges again.**
    AtStartEffect,
}

/// What a call without `once` does while its key has the
/// [mark](crate::guide::once#after-an-interrupted-attempt) of an interrupted attempt.
///
/// A payment that times out releases its lock, although it may have charged. So every other
/// function with its key should say whether it can run while that outcome is unknown. Without
/// `on_mark`, a call runs and doesn't look for the mark.
/// [Pay, cancel and expire](crate::guide::orders) has a whole recipe.
///
/// The call looks once it has its lock, which takes one more request for each key, and counts
/// towards its `wait`. Once its last key is locked, the lookups get at least a second, and half a
/// second more for each further 64 keys of a list. If it can't read the mark, it fails, and its
/// function doesn't run. It leaves no mark of its own, so it checks no durability, and waits for no
/// replica. On a quorum, which has no marks, it returns
/// [`LockError::Unsupported`](crate::LockError::Unsupported).
///
/// **A mark only says that the outcome is unknown.** A key whose payment has succeeded, or was
/// resolved as done, has none, so your function must still check whether the order is paid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnMark {
    /// Run the function, in which [`HeldLock::was_interrupted`](crate::HeldLock::was_interrupted)
    /// says whether there is a mark. Use this for work that is right whatever the outcome is, such
    /// as saving what a webhook reports. Inside the key's own payment, that method only reports
    /// earlier attempts.
    Run,
    /// Return [`LockError::Interrupted`](crate::LockError::Interrupted), or skip the call in skip
    /// mode. Use this for work that assumes that nothing was paid, such as cancelling an order or
    /// freeing its seat.
    ///
    /// A call that is nested in the key's payment is also refused while that payment has an
    /// [effect](crate::start_effect) that it hasn't taken back, or would leave a mark for an inner
    /// call. So a payment can't cancel its own order after a timeout, but it can after
    /// [`did_not_happen`](crate::StartedEffect::did_not_happen). If it needs the function after a
    /// charge that has succeeded, move the body into a function without the attribute, and call
    /// that from both. **Never change `on_mark` for this**, because it protects the other callers.
    ///
    /// The call also fails on a Redis that [isn't declared](crate::guide::redis#declaring-a-server),
    /// because its marks may be gone. On one Redis and on Sentinel, that takes a further request.
    Refuse,
}

/// How a lock is shared, as set by the `permits` and `access` arguments.
///
/// [`permits`](crate::LockRequest::permits) says which of these can use the same key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Sharing {
    /// Exclusive. This is the default without `permits` or `access`.
    #[default]
    Alone,
    /// Exclusive, like `Alone`: `access = "write"`. Unlike `Alone`, a quorum refuses it.
    Write,
    /// Any number of readers: `access = "read"`.
    Read,
    /// Up to this many callers: `permits`.
    Permits(u32),
}

impl Sharing {
    /// Whether the lock is exclusive.
    #[must_use]
    pub fn is_alone(self) -> bool {
        match self {
            Self::Alone | Self::Write => true,
            Self::Read | Self::Permits(_) => false,
        }
    }

    /// Whether two callers with these options may share a lock, if there is a permit left.
    #[must_use]
    pub fn shares_with(self, other: Self) -> bool {
        !self.is_alone() && self == other
    }

    /// How many callers may hold the lock at the same time.
    #[must_use]
    pub fn most(self) -> usize {
        match self {
            Self::Alone | Self::Write => 1,
            Self::Read => usize::MAX,
            Self::Permits(permits) => usize::try_from(permits).unwrap_or(usize::MAX),
        }
    }
}

impl fmt::Display for Sharing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Alone => f.write_str("nobody"),
            Self::Write => f.write_str("access = \"write\""),
            Self::Read => f.write_str("access = \"read\""),
            Self::Permits(permits) => write!(f, "permits = {permits}"),
        }
    }
}

/// What happens to a function if its lock is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnLost {
    /// Once the process notices the loss, the function is dropped at its next `.await`, and the
    /// call returns [`LockError::Lost`](crate::LockError::Lost). It can
    /// [notice late](crate::guide::guarantees#what-is-not-guaranteed).
    #[default]
    Cancel,
    /// The function keeps running without the lock, and the call returns the function's value.
    /// Another caller may have the lock by then, so have your database compare fencing tokens. Use
    /// this if unfinished work is worse than duplicate work. The function can check
    /// [`HeldLock::is_held`](crate::HeldLock::is_held). `max_hold` and a shutdown of the manager
    /// still cancel the function. You can't combine this with `once` or `transaction`.
    Continue,
}

/// The options of one call. `None` means the manager's default.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcquireOptions {
    pub(crate) mode: Mode,
    pub(crate) sharing: Sharing,
    pub(crate) lease: Option<Duration>,
    pub(crate) wait: Option<Duration>,
    pub(crate) max_hold: Option<Duration>,
    pub(crate) min_hold: Option<Duration>,
    pub(crate) max_waiters: Option<u32>,
    /// Whether the manager's `wait` and `max_waiters` apply.
    pub(crate) has_queue_limits: bool,
    pub(crate) on_lost: OnLost,
    /// `None` if the call doesn't look for a mark.
    pub(crate) on_mark: Option<OnMark>,
    /// The lease is renewed.
    pub(crate) watchdog: bool,
    /// A nested call may run under a lock that its call chain holds. `None` if the caller has said nothing.
    pub(crate) reentrant: Option<bool>,
    /// A long hold or wait is normal.
    pub(crate) endless: bool,
    /// A call counts as stuck after this time, or after `warn_after` if that is longer, even if it
    /// is `endless`.
    pub(crate) stuck_after: Option<Duration>,
    /// The call doesn't wait for its release.
    pub(crate) in_background: bool,
    /// The caller logs the backend's errors itself.
    pub(crate) has_own_log: bool,
}

impl Default for AcquireOptions {
    fn default() -> Self {
        Self {
            mode: Mode::Queue,
            sharing: Sharing::Alone,
            lease: None,
            wait: None,
            max_hold: None,
            min_hold: None,
            max_waiters: None,
            has_queue_limits: true,
            on_lost: OnLost::Cancel,
            on_mark: None,
            watchdog: true,
            reentrant: None,
            endless: false,
            stuck_after: None,
            in_background: false,
            has_own_log: false,
        }
    }
}

/// The shortest lease that can be renewed in time.
pub(crate) const SHORTEST_LEASE: Duration = Duration::from_millis(100);
/// The longest lease: a crashed holder keeps its key this long.
pub(crate) const LONGEST_LEASE: Duration = Duration::from_hours(24);

/// A manager's settings for calls that don't set their own.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Defaults {
    pub(crate) lease: Duration,
    pub(crate) wait: Option<Duration>,
    pub(crate) max_waiters: Option<u32>,
    pub(crate) timing: Timing,
    pub(crate) key_limit: usize,
    pub(crate) warn_after: Duration,
    pub(crate) warn_queue: Option<u32>,
    pub(crate) cache_statements: Option<bool>,
}

impl Defaults {
    /// Like `==`, but an unset `cache_statements` matches `true`, because programs install both.
    pub(crate) fn matches(&self, other: &Self) -> bool {
        let normalize = |defaults: &Self| Self {
            cache_statements: defaults.cache_statements.or(Some(true)),
            ..defaults.clone()
        };
        normalize(self) == normalize(other)
    }
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(30),
            wait: None,
            max_waiters: None,
            timing: Timing::default(),
            key_limit: crate::key::DEFAULT_LIMIT,
            warn_after: Duration::from_mins(5),
            warn_queue: None,
            cache_statements: None,
        }
    }
}
