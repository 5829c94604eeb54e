//! The drivers that come with this crate. You only name them in types, as in `Database<Sqlx0_8>`.

#[cfg(feature = "deadpool-postgres-0_15")]
mod deadpool;
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
pub(crate) mod sqlx;
#[cfg(feature = "tokio-postgres-0_7")]
pub(crate) mod tokio_postgres;

#[cfg(feature = "deadpool-postgres-0_15")]
pub use self::deadpool::DeadpoolPostgres0_15;
#[cfg(feature = "sqlx-0_8")]
pub use self::sqlx::v0_8::Sqlx0_8;
#[cfg(feature = "sqlx-0_9")]
pub use self::sqlx::v0_9::Sqlx0_9;
