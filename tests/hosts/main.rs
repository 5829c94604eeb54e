//! Processes that exit, or are cloned, frozen, or short of threads and files.

#![cfg_attr(
    target_os = "linux",
    expect(
        clippy::unwrap_used,
        reason = "a test that panics has failed, as it should"
    )
)]

#[cfg(target_os = "linux")]
mod clones;
#[cfg(target_os = "linux")]
mod exits;
#[cfg(target_os = "linux")]
mod frozen;
#[cfg(target_os = "linux")]
mod guest;
#[cfg(target_os = "linux")]
mod program;
mod releasing;
#[cfg(target_os = "linux")]
mod script;
#[cfg(target_os = "linux")]
mod shortages;
