//! lockruntime's `within` and `transaction` for diesel-async 0.10. `within` takes an `AsyncPgConnection`. For `transaction`, enable the
//! feature of your pool, `deadpool` or `bb8`; `tx` is then a `&mut AsyncPgConnection`. Name this crate once, so that the compiler sees it:
//!
//! ```
//! use lockruntime_diesel_async as _;
//! ```
//!
//! This crate's minor version is that of diesel-async.
#![forbid(unsafe_code)]

mod client;
#[cfg(any(feature = "bb8", feature = "deadpool"))]
mod connection;
mod errors;
#[cfg(any(feature = "bb8", feature = "deadpool"))]
mod pools;

pub use client::DieselAsync;
#[cfg(feature = "bb8")]
pub use pools::bb8::Bb8;
#[cfg(feature = "deadpool")]
pub use pools::deadpool::Deadpool;
