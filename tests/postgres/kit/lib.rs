//! The kit for tests with PostgreSQL: real servers, a ledger, and a proxy that breaks connections around `COMMIT`.

mod postgres;
mod proxy;
mod settings;

pub use postgres::{Postgres, ROLE, STRANGER, book, connect, execute, pool};
pub use proxy::{CommitProxy, Fault};
pub use settings::{SETTINGS, Setting};
