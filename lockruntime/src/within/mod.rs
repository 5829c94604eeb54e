//! A lock inside a PostgreSQL transaction that your code has opened.
//!
//! The lock is released when that transaction ends, and a `once` result commits with your writes.
//! The [guide](crate::guide::within) shows how to use it.
//!
#![cfg_attr(
    any(not(doctest), all(feature = "axum", feature = "sqlx-0_9")),
    doc = concat!(include_str!("../docs/links.md"), "\n", include_str!("../docs/within_module.md"))
)]
//!
//! # Algorithm
//!
//! A call sends its statements through the caller's [`TransactionClient`], and nothing to the
//! manager's backend. Each key has a row in `lockruntime.commits`, and a *gate*: an advisory lock
//! that PostgreSQL releases when the transaction ends. The SQL is in `sql.rs`.
//!
//! ```text
//!              free                       no result                      success
//! the gate ----------> the key's row -----------------> the function -------------> the result replaces the claim
//!    | busy     ^           | a result    (claim)            | failure
//!    v          |           v                                v
//! PostgreSQL's queue    it is returned                  the claim is removed
//!    |
//!    +--> `wait` is over, or the mode doesn't wait
//! ```
//!
//! One statement takes a free gate and writes the key's row. With `once`, that statement returns
//! the stored result, or else writes a *claim*: a result without a value, which names the
//! transaction and the call. After the function, a second statement stores its value.
//!
//! # Invariants
//!
//! 1. **One transaction per key**, from the call until that transaction ends.
//!    [`transaction`](crate::transaction) takes the same gate, so the two exclude each other.
//! 2. **With `once`, the function's writes commit with a claim or a result.** The claim is written
//!    first, in the same transaction. The exceptions are a function that reports a failure, which
//!    loses its claim, and one that ends the transaction (invariant 7).
//! 3. **A result only replaces this call's own claim, in the same transaction.** Otherwise the
//!    function has rolled back past its claim, or has ended the transaction, and another call may
//!    have run since. Storing then fails, so that the open transaction can't commit.
//! 4. **Every call writes its key's row.** At `repeatable read` and `serializable`, the caller's
//!    snapshot may be older than the last holder's commit. A read wouldn't notice that. The write
//!    fails with a serialization failure, before the function runs.
//! 5. **A call that finds a key busy leaves the transaction as it was**: usable, with its settings,
//!    and without any of the gates. A deadlock or a `statement_timeout` aborts the transaction.
//! 6. **A call inserts token 0, never changes a row's `token` or `attempt`, and never deletes a
//!    row.** `transaction` needs those two columns to fence old holders, and to find out whether a
//!    `COMMIT` without a reply has succeeded.
//! 7. **A function that ends its transaction makes the call fail**, after `Ok` and after `Err`. Its
//!    later writes have committed one by one, so with `once` the claim is written again. The
//!    function can run a second time if it panics or is dropped instead, or if another call takes
//!    the key first. Without `once` the call sends nothing, and only knows what the client reports.
//! 8. **Annotated calls that share a transaction and a key take turns.** A nested call never waits
//!    for its caller. See `turns/`. The call that has the turn also gets the claim; see
//!    `tentative.rs`.
//! 9. **The lock never hides an aborted transaction** from a caller that awaits it. PostgreSQL
//!    answers the `COMMIT` of an aborted transaction with a rollback, which clients report as `Ok`.
//!    So a call returns each error that it receives and that has aborted the transaction. A call
//!    that can't return an error sends its statements in a savepoint, and panics if the transaction
//!    is lost anyway.
//!
//! The [reference](crate::within#limits-of-within) lists the limits of these invariants.
//!
//! # Dropping
//!
//! A call can be dropped at any point, and dropping it sends nothing. If the caller rolls back,
//! nothing of the call is left in that transaction. If the caller commits, the claim commits with
//! the partial writes, and later calls return [`NoResult`](crate::LockError::NoResult). The wait in
//! PostgreSQL's queue is a separate statement, so a call that is dropped there leaves no claim.

mod call;
mod client;
mod clients;
#[cfg(feature = "deadpool-postgres-0_15")]
mod deadpool;
mod ending;
mod entering;
mod errors;
mod savepoint;
mod sending;
mod sql;
mod tentative;
mod turns;
mod upkeep;

pub(crate) use call::Caller;
pub use call::{ErrorRoute, WithinCall};
pub use client::{LockStatement, TransactionClient};
pub use ending::Ending;
pub use upkeep::{migrate, sweep};

pub use crate::transaction::{DriverError, Reply};
