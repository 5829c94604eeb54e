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
