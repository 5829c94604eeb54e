//! The service of the README, unchanged.

#![expect(clippy::unwrap_used, reason = "the README is short")]

include!(concat!(env!("OUT_DIR"), "/readme.rs"));
