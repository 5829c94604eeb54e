//! Runs an async function one call at a time per key, across all processes that share a Redis.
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
//! - The function runs under a lock in Redis. The lock is renewed while the function runs, and released however the function ends.
//! - `mode = "queue"` waits in a queue that all processes share, first in, first out. `mode = "reject"` returns an error at once if the
//!   lock is held. `mode = "skip"` skips the function if the lock is held. Use `skip` for jobs that many processes start.
//! - `permits = 3` and `access = "read"` let several calls share a lock.
//! - A function that loses its lock is **stopped at its next `.await`**.
//! - Each holder gets a [`FencingToken`], so that your database can reject late writes. A function gets its token from [`current`].
//! - Without the attribute, [`LockManager::lock`] returns a [`LockGuard`]. [`LockRequest::blocking_run`] is for code that isn't async.
//!
//! The [`guide`] says how to [choose lease and `wait`](guide::choosing), how to [shut down a service](guide::shutdown), and what to do [on
//! call](guide::oncall).
//!
//! # Storage
//!
//! | URL | storage | order of waiters |
//! | --- | --- | --- |
//! | `memory://` | this process, for tests and single programs | first in, first out |
//! | `redis://`, `rediss://`, `redis+unix://` | one Redis, 6.2 or later; `rediss://` uses TLS, and `redis+unix://` uses a Unix socket | first in, first out |
//! | `redis+sentinel://` | the master that the sentinels name, also after a failover | first in, first out |
//! | `redis+cluster://` | a Redis Cluster; each lock is on the master of its slot | first in, first out |
//! | `redlock://` | a majority of independent masters | roughly first in, first out |
//!
//! A URL can have these parts:
//!
//! - `redis://user:password@host:6379/2` names user, password and database. With a Unix socket, write all three as parameters:
//!   `redis+unix:///run/redis.sock?user=u&pass=p&db=2`.
//! - `?password_file=/run/secrets/redis` reads the password from a file, and again when it changes. For tokens that expire, see
//!   [`LockManagerBuilder::credentials`].
//! - `?app=payments&env=staging` separates systems that share a Redis. Without these parameters, all programs on a Redis share their locks.
//! - `rediss://host:6380?tls_ca=ca.pem&tls_cert=client.pem&tls_key=client.key` trusts only the certificate authority in `ca.pem`, and
//!   presents the certificate in `client.pem`. Without these parameters, the machine's trusted authorities apply.
//! - `?protocol=2` uses RESP2, for proxies that don't support RESP3.
//! - `?subscribe=no` is for proxies that close the connection upon `SUBSCRIBE`. Waiting calls then take up to 500 ms to notice a free lock.
//!
//! In a user, a password or a parameter, write `#` as `%23`, `/` as `%2F`, `?` as `%3F` and `@` as `%40`. Otherwise the manager refuses the
//! URL. Only a file path in a parameter can keep its `/`. A parameter without a value counts as not given. Quotes around
//! the URL are ignored, and each scheme can have `valkey` in place of `redis`.
//!
//! # Features
//!
//! | feature | default | what it adds |
//! | --- | --- | --- |
//! | `macros` | yes | the attribute |
//! | `redis` | yes | `redis://` and `redis+unix://` |
//! | `tls` | | `rediss://`, with rustls |
//! | `sentinel` | | `redis+sentinel://` |
//! | `cluster` | | `redis+cluster://` |
//! | `quorum` | | `redlock://` |
//! | `axum` | | errors as axum responses, and a layer that gives handlers their manager |
//! | `actix` | | errors as actix-web responses, and a middleware that gives handlers their manager |
//! | `sqlx-0_9` | | [`transaction`](guide::transaction): writes in PostgreSQL that happen exactly once, on your pool of sqlx 0.9. Needs Rust 1.94 |
//! | `serde` | | [`FencingToken`] in JSON and other formats |
//! | `tracing` | | a span for each locked call, and log events |
//! | `metrics` | | counters, histograms and a gauge for the crate `metrics` 0.24; your program installs the exporter |
//! | `cli` | | the program `lockctl`, which shows who holds a lock and who waits |
//! | `dashboard` | | an axum router for a live web page that shows holders and waiters; with `cli` also `lockctl serve` |
//! | `testing` | | the module `testing`: locks in memory for your tests, with virtual time and faults |
//!
#![doc = include_str!("docs/guarantees.md")]
//!
#![doc = include_str!("docs/sharing.md")]
//!
#![doc = include_str!("docs/wire.md")]
//!
#![doc = include_str!("docs/rights.md")]
//!
#![cfg_attr(feature = "redis", doc = include_str!("docs/errors.md"))]
#![doc = include_str!("docs/operating.md")]
#![doc = include_str!("docs/quorum.md")]
#![doc = include_str!("docs/topologies.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]
#![cfg_attr(
    not(all(feature = "cli", feature = "testing")),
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
mod stored;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
mod timing;
#[cfg(feature = "tls")]
mod tls;
mod token;
#[cfg(feature = "sqlx-0_9")]
pub mod transaction;
mod watchdog;
#[cfg(any(feature = "actix", feature = "axum"))]
pub mod web;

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
#[doc = include_str!("docs/attribute.md")]
pub use lockmacro::distributed_lock;
pub use manager::{Done, InstallError, LockManager, LockManagerBuilder, LockRequest, OnceRequest};
pub use options::{Mode, OnInterrupted, OnLost, Sharing};
pub use redact::Redact;
pub use telemetry::{Event, Subject};
#[cfg(feature = "tls")]
pub use tls::TlsSettings;
pub use token::{FencingToken, OwnerToken};
