//! The second stage: checks that the arguments fit each other and the function.

pub(crate) mod key;
pub(crate) mod validate;
pub(crate) mod warnings;
