//! Distributed locks and idempotency for async Rust, backed by Redis or PostgreSQL.
//!
//! Add one attribute, and calls with the same key run one at a time across all instances of your
//! service. Here the key is a boleto, a Brazilian payment slip:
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
//! // a service runs its server in `locks.serve(…)` instead, which drains requests first
//! locks.shutdown(std::time::Duration::from_secs(5)).await;
//! # Ok(()) })
//! # }
//! ```
//!
//! Callers wait in a FIFO queue that all processes share, unless you choose `mode = "reject"` or
//! `"skip"`. The lock's lease is renewed while your function runs, and the lock is released however
//! the function exits. If the lock is lost, the function is **cancelled at its next `.await`**, and
//! its [`FencingToken`] lets your database reject late writes.
//!
//! A lock alone doesn't stop a retry from paying again. Add `once` to store and replay the result,
//! and `within` to commit that result atomically with your writes in PostgreSQL.
//!
//! You can also lock without the attribute: [`LockManager::lock`] gets you a [`LockGuard`], and
//! [`LockRequest::blocking_run`] works in synchronous code. See [`guide::guards`].
//!
//! # Where to go next
//!
//! | To | Read |
//! | --- | --- |
//! | Prevent a double payment | [`guide::payments`] |
//! | Write exactly once in your own transaction | [`guide::within`] |
//! | Handle the `Idempotency-Key` header | [`guide::idempotency`] |
//! | Learn what you can rely on | [`guide::guarantees`], [`guide::failures`] |
//! | Choose a lease, a timeout and a backend | [`guide::choosing`] |
//! | Look up a setting, URL or Cargo feature | [`guide::settings`] |
//! | Run scheduled jobs, consumers and leaders | [`guide::background`] |
//! | Run a service in production | [`guide::shutdown`], [`guide::operating`] |
//! | Write your own backend | [`backend`] |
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
mod background;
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
pub use background::{JobRequest, JobRun, LeaderRequest, LeaderTerm, Leadership};
pub use call::nesting::current;
pub use call::once::{OnceOutput, StartedEffect, Storable, start_effect};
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
#[cfg(feature = "transaction")]
pub use manager::{Claim, Claimed};
pub use manager::{Done, InstallError, LockManager, LockManagerBuilder, LockRequest, OnceRequest};
pub use manager::{Resolution, ResolveKey, Resolved, ServeStop, backend_from_url};
pub use options::{Mode, OnInterrupted, OnLost, Sharing};
pub use redact::Redact;
pub use telemetry::{Event, Subject};
#[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
pub use tls::TlsSettings;
pub use token::{FencingToken, OwnerToken};

#[cfg(all(doctest, feature = "macros"))]
#[doc = include_str!("../README.md")]
struct Readme;
