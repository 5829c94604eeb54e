//! The kit for tests with PostgreSQL: real servers, a ledger, all drivers, and proxies that break connections.

mod drivers;
mod postgres;
mod proxy;
mod settings;
mod steps;

pub use drivers::{Any, Kind, Pool, Pooled, Tx};
pub use postgres::{ONLY_WITHIN, Postgres, ROLE, STRANGER, book, connect, execute, pool};
pub use proxy::{CommitProxy, Fault};
pub use settings::{SETTINGS, Setting};
pub use steps::{Break, Steps};

/// Import this as `sqlx` beside a page's `#[sqlx::test]`. The macros of sqlx take long to build, so
/// this attribute leaves a plain function, which a test calls with its own database.
pub mod sqlx_without_macros {
    #[doc(no_inline)]
    pub use sqlx::{Connection, Error, PgConnection, PgPool, query, query_scalar};
    #[doc(no_inline)]
    pub use tracing::instrument as test;
}
