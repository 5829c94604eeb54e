//! PostgreSQL transactions fenced by a lock, which commit a function's writes, fencing token and
//! result atomically.
//!
//! The [guide](crate::guide::within#letting-the-library-open-the-transaction) shows how to use them. If your code opens the transaction
//! itself, see [`within`](crate::within).
//!
#![cfg_attr(
    any(not(doctest), feature = "sqlx-0_9"),
    doc = concat!(include_str!("../docs/links.md"), "\n", include_str!("../docs/transaction_module.md"))
)]
//!
//! # Algorithm
//!
//! Each key has a row in `lockruntime.commits`, and a *gate*: an advisory lock that is released
//! when the transaction ends. A call first gets its lock from the manager, and only then a
//! connection from the pool. `fenced.rs` implements these steps:
//!
//! 1. **Enter.** The call takes the gates without waiting, and reads the rows. It returns here if a
//!    result is stored, or if a greater token has committed. If another transaction holds a gate,
//!    the call rolls back and retries. After a third of the lease it *evicts* that transaction by
//!    terminating its connection (`gate.rs`).
//! 2. **Write first.** The same request writes the call's tokens into the rows, with a random UUID.
//!    With `once`, it also writes a *claim*: a result without a value. So if this transaction
//!    commits in any way, it commits the token and blocks a second run.
//! 3. **Run** the function, at the top level of the transaction.
//! 4. **End** the transaction (`borrowed.rs`). After `Ok`, the call replaces the claim with the
//!    result, and sends `COMMIT`. After `Err`, it sends `ROLLBACK`. Before either, it uses the
//!    transaction ID to check that the function hasn't ended the transaction itself.
//! 5. **Settle**, if `COMMIT` gets no reply: the call looks for the UUID from another connection
//!    (`settle.rs`).
//!
//! `TxOutcome` in `outcome.rs` records what is known after each step. All SQL is in `sql.rs`, and
//! goes through a [`Driver`].
//!
//! # Invariants
//!
//! 1. **One transaction per key.** The gate ensures this, whatever the lock does. Only the order of
//!    commits depends on tokens.
//! 2. **Writes and result commit atomically**, unless the function ends the transaction (invariant
//!    8). The call reads the result after it has the gate. A failover keeps both or loses both.
//! 3. **Committed tokens never decrease.** If the lock server's clock goes back, new holders are
//!    fenced until it has caught up.
//! 4. **An eviction is always safe.** It only decides sooner whether a transaction commits.
//! 5. **A lost lock doesn't stop a `COMMIT` that has started.** The gate still excludes the next
//!    holder, and the caller learns the outcome.
//! 6. **One holder's transactions run one at a time**, until they are settled. So they don't evict
//!    each other, and a UUID that step 5 looks for is only overwritten by a greater token.
//! 7. **A process that pauses outside the function's transaction blocks nobody.** Settling,
//!    evicting and sweeping take one request each. Work that needs several requests gives its
//!    transaction a timeout. Only `migrate` has none.
//! 8. **With `once`, a function that ends its own transaction leaves a claim.** Its `COMMIT`
//!    commits the claim. Its `ROLLBACK` removes the claim, and its later writes commit one by one,
//!    so the cleanup writes the claim again. Until then the function can run a second time, in
//!    the cases that `RARE_CASES.md` lists.
//! 9. **A connection only returns to the pool if nothing unexpected has happened on it.** Any other
//!    connection keeps its pool slot while the server is still running its statement, and is then
//!    closed. So the pool's limit holds, however calls end.
//! 10. **A confirmed commit is durable**, whatever `synchronous_commit` says. This needs
//!     migration 3.
//!
//! # Dropping
//!
//! A call can be dropped at any point. Its connection then goes to a task (`cleanup.rs`), which
//! cancels the running statement and maintains invariants 8 and 9. If the call is dropped after it
//! has sent `COMMIT`, the transaction may commit, with its result.

mod borrowed;
mod cleanup;
mod commit_lookup;
mod database;
mod driver;
pub mod drivers;
mod errors;
mod fenced;
mod gate;
mod limits;
mod lock_methods;
mod migrate;
#[cfg(all(feature = "cli", feature = "sqlx-0_9"))]
mod operator;
mod outcome;
mod plain;
mod plan;
mod request;
mod results;
mod settle;
mod sql;
mod sweep;
mod turns;
mod warnings;

pub use database::{AsDatabase, Database};
pub use driver::{Connection, Driver, DriverError, Reply};
pub(crate) use errors::is_conflict;
pub(crate) use fenced::check;
pub use migrate::migrate;
pub(crate) use outcome::{Progress, ended_by_function};
pub(crate) use plain::run_plain;
#[doc(hidden)]
pub use plan::Plan;
pub use plan::TransactionOutput;
