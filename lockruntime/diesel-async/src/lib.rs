//! lockruntime's `transaction` for the pools of diesel-async 0.10. Enable the feature `deadpool` or `bb8`, and name this crate once, so that
//! the compiler sees it. `tx` is then a `&mut AsyncPgConnection`:
//!
//! ```
//! use lockruntime_diesel_async as _;
//! ```
//!
//! This crate's minor version is that of diesel-async.
#![forbid(unsafe_code)]

#[cfg(any(feature = "bb8", feature = "deadpool"))]
mod connection;
mod errors;
#[cfg(any(feature = "bb8", feature = "deadpool"))]
mod pools;

#[cfg(feature = "bb8")]
pub use pools::bb8::Bb8;
#[cfg(feature = "deadpool")]
pub use pools::deadpool::Deadpool;
