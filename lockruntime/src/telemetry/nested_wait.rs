//! The facts of the warning about a possible deadlock.

use crate::key::LockKey;
use crate::token::OwnerToken;

/// A call that has been queued for a long time, while the functions around it hold other locks.
#[cfg_attr(
    not(feature = "tracing"),
    expect(dead_code, reason = "only the log shows it")
)]
pub(crate) struct NestedWait<'a> {
    pub(crate) ticket: OwnerToken,
    pub(crate) key: &'a LockKey,
    pub(crate) function: &'a str,
    /// The keys of the innermost function come first.
    pub(crate) held: Vec<&'a LockKey>,
    pub(crate) held_by: &'a str,
    /// The code that waits and the code that holds. Each such pair has its own limit, so that a
    /// function that is often slow doesn't hide another one's deadlock.
    pub(crate) place: [&'static str; 2],
}
