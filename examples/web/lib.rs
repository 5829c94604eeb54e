//! The parts that the web examples share.

#![cfg(feature = "web")]

mod bank;
mod client;
mod demo;
mod start;

pub use bank::{Bank, Charge};
pub use client::{Call, Response};
pub use start::{Start, budget, charge_time, locks};
