//! One locked call: it takes its locks, runs its function under them, and releases them. Start with [`run`].

pub(crate) mod admission;
mod entered;
pub(crate) mod nesting;
pub(crate) mod once;
pub(crate) mod run;
pub(crate) mod run_to_end;
pub(crate) mod several;
mod specs;

pub(crate) use entered::Entered;
pub(crate) use specs::CallSpecs;
