//! The operating system: time, threads, signals, name lookups and randomness.

pub(crate) mod backoff;
pub(crate) mod blocking;
pub(crate) mod clock;
pub(crate) mod identity;
#[cfg(any(feature = "postgres-no-provider", feature = "redis"))]
pub(crate) mod io_thread;
pub(crate) mod mutex;
#[cfg(any(feature = "postgres-no-provider", feature = "redis"))]
pub(crate) mod resolver;
#[cfg(any(feature = "cli", feature = "web"))]
pub(crate) mod signal;
