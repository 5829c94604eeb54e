//! Runs an async function one call at a time per key, across all processes that share a Redis or a PostgreSQL.
//!
#![cfg_attr(feature = "macros", doc = "```")]
#![cfg_attr(not(feature = "macros"), doc = "```ignore")]
//! use lockruntime::{LockError, LockManager, distributed_lock};
//!
//! #[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
//! async fn pay(id: u64) -> Result<String, LockError> {
//!     Ok(format!("boleto {id} is paid"))
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
//! // in production: LockManager::from_env()?, which reads LOCK_URL=redis://host:6379
//! let locks = LockManager::from_url("memory://")?;
//! locks.install()?;
//! assert_eq!(pay(42).await?, "boleto 42 is paid");
//! locks.shutdown(std::time::Duration::from_secs(5)).await;
//! # Ok(()) })
//! # }
//! ```
//!
//! (A boleto is a Brazilian payment slip.)
//!
//! - The function runs under a lock, which is renewed while the function runs, and released however the function ends.
//! - Calls wait in a queue that all processes share, first in, first out. With `mode = "reject"` or `"skip"`, they don't wait.
//! - With `once`, a function that has succeeded doesn't run again. Later calls get its result.
//! - A function that loses its lock is **stopped at its next `.await`**. Each holder gets a [`FencingToken`], so that your database can
//!   reject late writes.
//! - Without the attribute, [`LockManager::lock`] returns a [`LockGuard`]. [`LockRequest::blocking_run`] is for code that isn't async.
//!
//! | to | read |
//! | --- | --- |
//! | keep a payment from happening twice | [`guide::payments`] |
//! | lock inside a transaction that your code has opened | [`guide::within`] |
//! | know what you can rely on | [`guide::guarantees`], [`guide::failures`] |
//! | choose lease, `wait` and a storage | [`guide::choosing`] |
//! | look up a setting, a URL or a Cargo feature | [`guide::settings`] |
//! | run a service | [`guide::shutdown`], [`guide::operating`], [`guide::oncall`] |
//! | write a storage of your own | [`backend`] |
//!
//! The [`guide`] lists all pages.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]
#![cfg_attr(
    not(all(feature = "cli", feature = "testing", feature = "transaction")),
    allow(
        dead_code,
        unused_imports,
        reason = "each storage uses only a part of what they share; the build with all features finds what none uses"
    )
)]

mod acquisition;
mod attribute;
pub mod backend;
mod backoff;
mod blocking;
mod call;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod cli;
mod clock;
mod credentials;
mod deprecated;
mod error;
mod fingerprint;
mod guard;
pub mod guide;
mod health;
mod identity;
mod key;
#[cfg(test)]
mod layers;
mod lock_url;
mod manager;
mod mutex;
mod options;
mod redact;
#[cfg(any(feature = "cli", feature = "dashboard"))]
mod report;
pub mod schema;
#[cfg(any(feature = "actix", feature = "axum", feature = "cli"))]
mod signal;
mod stored;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
mod timing;
#[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
mod tls;
mod token;
#[cfg(feature = "transaction")]
pub mod transaction;
mod watchdog;
#[cfg(any(feature = "actix", feature = "axum"))]
pub mod web;
#[cfg(feature = "transaction")]
pub mod within;

#[cfg(all(fuzzing, feature = "redis"))]
#[doc(hidden)]
pub mod __fuzzing;
#[doc(hidden)]
pub mod __private;

pub use __private::{FingerprintValue, KeyValue};
pub use attribute::argument::{AsManager, OrElse};
pub use attribute::refusal::{FromLockError, FromRefusal, FromSkipped, Unrun};
pub use call::nesting::current;
pub use call::once::{OnceOutput, Storable};
pub use credentials::Credentials;
pub use deprecated::root::*;
pub use error::{BackendError, BackendErrorKind, ConfigError, LockError, LossReason};
pub use fingerprint::fingerprint;
pub use guard::{HeldLock, LockGuard};
pub use health::{Finding, Health};
pub use key::LockKey;
#[cfg(feature = "macros")]
#[doc = concat!(include_str!("docs/links.md"), "\n", include_str!("docs/attribute.md"))]
pub use lockmacro::distributed_lock;
pub use manager::backend_from_url;
#[cfg(feature = "transaction")]
pub use manager::{Claim, Claimed};
pub use manager::{Done, InstallError, LockManager, LockManagerBuilder, LockRequest, OnceRequest};
pub use options::{Mode, OnInterrupted, OnLost, Sharing};
pub use redact::Redact;
pub use telemetry::{Event, Subject};
#[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
pub use tls::TlsSettings;
pub use token::{FencingToken, OwnerToken};
