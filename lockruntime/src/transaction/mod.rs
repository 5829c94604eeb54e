//! Transactions in PostgreSQL that a lock fences: the function's writes, its fencing token and its result are one commit. The
//! [guide](crate::guide::transaction) shows how to use them.
//!
//! # Algorithm
//!
//! A call first gets its lock, and only then a connection. Each key has a row in `lockruntime.commits`, and a *gate*: an advisory lock that
//! ends with the transaction. The SQL is in [`schema`](crate::schema).
//!
//! ```text
//!    +-- blocked: roll back, pause, evict --+
//!    v                                      |
//! Entering ---------------------------------+
//!    |  |  run             Ok, finish               no reply
//!    |  +------> Running --------------> Committing ---------> Settling --> committed, rolled back, or unknown
//!    |              |                        |
//!    |              |                        +--> committed, or refused
//!    |              +--> rolled back: Err, a panic, a drop, a lost lock
//!    +--> done: a result is stored; or fenced: a greater token has committed
//! ```
//!
//! `enter` takes the gates without waiting, and reads the rows. If another transaction has blocked a gate for a third of the lease, the call
//! renews its own lock and *evicts* that transaction: it ends its connection. `finish` writes the tokens, the result, and a random id of
//! the attempt. If `COMMIT` has no reply, `settle` looks for that id from another connection.
//!
//! The algorithm names no client library. It sends its requests through a [`Driver`].
//!
//! # Invariants
//!
//! 1. **One transaction per key.** The gate ensures this, whatever the lock does. Only the order of commits depends on tokens.
//! 2. **Writes and result are one commit.** `enter` reads the result after it has the gate. A failover keeps both or loses both.
//! 3. **Committed tokens never go down.** If the clock of the lock's server goes back, new holders are fenced until it has caught up.
//! 4. **An eviction is always safe.** It only decides sooner whether a transaction commits.
//! 5. **A lost lock doesn't stop a `COMMIT` that has begun.** The gate still excludes the next holder, and the caller learns the outcome.
//! 6. **Transactions of one holder take turns**, until they are settled. So they don't evict each other, and an id that `settle` looks for
//!    is only overwritten by a greater token.
//! 7. **Only the function's transaction and the one of `migrate` stay open between two requests.** Settling, evicting and sweeping are one
//!    request each, so a process that pauses there blocks nobody. A driver that needs several gives the transaction a time limit.
//! 8. **Only the server says "rolled back".** The function runs inside a savepoint. If that is gone, the function has ended its
//!    transaction, and writes may have committed without a result. With `once`, the key then gets a result that can't be replayed.
//! 9. **A connection keeps its place in the pool while the server works for it.** So the pool's limit holds, however calls end.
//! 10. **A confirmed commit is durable**, whatever `synchronous_commit` says. This needs migration 3.
//!
//! # Dropping
//!
//! A call can be dropped at any point. A task then cancels its statement, keeps invariants 8 and 9, and closes its connection. If the call
//! is dropped after it has sent `COMMIT`, the transaction may commit, with its result.

mod attempt;
mod call;
mod cleanup;
mod connection;
mod database;
mod driver;
pub mod drivers;
mod failure;
mod gate;
mod guard;
mod migrate;
mod requests;
mod results;
mod settle;
mod shield;
mod statements;
mod turns;
mod upkeep;

pub(crate) use attempt::check;
#[doc(hidden)]
pub use call::Plan;
pub use call::TransactionOutput;
pub use database::{AsDatabase, Database};
pub use driver::{Connection, Driver, DriverError, Reply};
pub use migrate::migrate;
pub(crate) use shield::Shield;
