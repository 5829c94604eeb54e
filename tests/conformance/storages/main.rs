//! The conformance suite on each backend that needs a server. `../in_memory` has the others.

mod cluster;
mod postgres;
mod processes;
mod quorum;
mod redis;
mod sentinel;
mod servers;
