//! The service of the README, after its last step.

#![expect(clippy::print_stdout, reason = "the README shows who charges")]

include!(concat!(env!("OUT_DIR"), "/readme.rs"));
