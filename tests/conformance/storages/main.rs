//! The conformance suite on each backend that needs a server. `../in_memory` has the others.

#![expect(
    clippy::unwrap_used,
    reason = "a test that panics has failed, as it should"
)]

mod cluster;
mod postgres;
mod processes;
mod quorum;
mod redis;
mod sentinel;
mod servers;
