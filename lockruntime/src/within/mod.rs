//! A lock inside a PostgreSQL transaction that your code has opened. The lock ends with that transaction, and a result of `once` commits
//! with your writes. The [guide](crate::guide::within) shows how to use it.
//!
//! # Algorithm
//!
//! A call sends its statements through the caller's [`TransactionClient`], and nothing to the manager's storage. Each key has a row in
//! `lockruntime.commits`, and a *gate*: an advisory lock that PostgreSQL releases when the transaction ends. The SQL is in `sql.rs`.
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
//! One statement takes a free gate and writes the key's row. With `once`, that statement returns the stored result, or else writes a *claim*:
//! a result without a value, which names the transaction and the call. After the function, a second statement stores its value.
//!
//! # Invariants
//!
//! 1. **One transaction per key**, from the call until the caller commits or rolls back. [`transaction`](crate::transaction) takes the same
//!    gate, so the two exclude each other.
//! 2. **The function's writes never commit without a claim or a result.** The claim is written first, in the same transaction. Only a
//!    function that reports a failure loses its claim.
//! 3. **A result only replaces this call's own claim, in the same transaction.** Otherwise the function has rolled back past its claim, or
//!    has ended the transaction, and another call may have run since. Storing then fails, so that what is open can't commit.
//! 4. **Every call writes its key's row.** At `repeatable read` and `serializable`, the caller's snapshot may be older than the last holder's
//!    commit. A read wouldn't notice that. The write fails with a serialization failure, before the function runs.
//! 5. **A call that doesn't get its keys leaves the transaction as it was**: usable, with its settings, and without any of the gates.
//! 6. **A call inserts token 0, never changes a row's `token` or `attempt`, and never deletes a row.** `transaction` needs those two columns
//!    to fence old holders, and to find out whether a `COMMIT` without a reply has succeeded.
//!
//! # Dropping
//!
//! A call can be dropped at any point, and sends nothing then. If the caller rolls back, nothing of the call is left. If the caller commits,
//! the claim commits with the half-done writes, and later calls return [`NoResult`](crate::LockError::NoResult). The wait in PostgreSQL's
//! queue is a statement of its own, so a call that is dropped there leaves no claim.

mod call;
mod client;
mod clients;
mod errors;
mod sql;
mod upkeep;

pub use call::WithinCall;
pub use client::{LockStatement, TransactionClient};
pub use upkeep::{migrate, sweep};

pub use crate::transaction::{DriverError, Reply};
