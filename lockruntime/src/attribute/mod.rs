//! What the code of `#[distributed_lock]` calls. That code reaches it through `__private`.

pub(crate) mod argument;
mod call;
pub(crate) mod error_hint;
mod json_probe;
#[cfg(feature = "macros")]
mod key_macro;
pub(crate) mod key_value;
pub(crate) mod parameter_probe;
#[cfg(feature = "transaction")]
pub(crate) mod probe;
pub(crate) mod refusal;
mod templates;
#[cfg(feature = "transaction")]
pub(crate) mod transaction;
pub(crate) mod web_feature;
#[cfg(feature = "transaction")]
pub(crate) mod within;

pub use call::Call;
