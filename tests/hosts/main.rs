//! Processes that exit, or are cloned, frozen, or short of threads and files.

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
