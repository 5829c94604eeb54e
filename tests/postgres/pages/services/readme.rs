//! The service of the README, unchanged.

#![expect(clippy::print_stdout, reason = "the README shows who charges")]

include!(concat!(env!("OUT_DIR"), "/readme.rs"));
