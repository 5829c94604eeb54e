//! The parts that the web examples share.

#![cfg(feature = "web")]

mod bank;
mod client;
mod demo;
#[cfg(feature = "boletos")]
#[path = "../boletos/fake_bank.rs"]
mod fake_bank;
#[cfg(all(unix, feature = "postgres"))]
mod servers;
mod start;

pub use bank::{Bank, Charge};
pub use client::{Call, Response};
#[cfg(feature = "boletos")]
pub use fake_bank::{Behavior, Charged, FakeBank};
#[cfg(all(unix, feature = "postgres"))]
pub use servers::Server;
pub use start::{Start, budget, charge_time, locks};
