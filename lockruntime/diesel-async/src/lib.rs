//! diesel-async 0.10 support for lockruntime's `within` and `transaction`.
//!
//! `within` takes an `AsyncPgConnection`. For `transaction`, enable your pool's feature, `deadpool`
//! or `bb8`, and `tx` will be a `&mut AsyncPgConnection`. Import this crate once, so that the
//! compiler finds its implementations:
//!
//! ```
//! use lockruntime_diesel_async as _;
//! ```
//!
//! This crate's minor version matches diesel-async's.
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
