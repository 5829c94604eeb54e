#![doc = include_str!("../README.md")]
// `cargo test --lib` would compile all cases again, although this crate has no unit tests
#![cfg(not(test))]

#[doc(hidden)]
pub mod cases;
mod obstacles;
mod process;
mod scene;
mod storage;
mod suite;
mod timing;

pub use scene::{APP, Case, Scene, Time, run};
pub use storage::{Connection, Storage};
