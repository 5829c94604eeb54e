//! Compiles the project that a reader of the guide ends up with. Each folder beside this file is a
//! package that shares it, and `build.rs` writes that package's sources from the pages.

#![cfg(test)]
#![allow(
    unused_imports,
    unused_variables,
    reason = "the worker's imports serve its whole page, and the reader fills in the broker's methods"
)]

include!(concat!(env!("OUT_DIR"), "/main.rs"));
