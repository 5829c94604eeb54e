//! The service of the README, unchanged.

include!(concat!(env!("OUT_DIR"), "/readme.rs"));
