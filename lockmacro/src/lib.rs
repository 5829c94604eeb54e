//! The attribute macro of [`lockruntime`](https://docs.rs/lockruntime). Don't depend on this crate
//! directly: `lockruntime` exports and documents the macro.
//!
//! | module | what it does |
//! |---|---|
//! | `expand` | runs the steps below |
//! | `args` | parses the attribute's arguments |
//! | `value`, `duration`, `template` | parse the values of the attribute's arguments |
//! | `words`, `spelling` | suggest the right name for a wrong one |
//! | `signature`, `boxed` | parse the function |
//! | `parameter`, `pattern` | move the function's arguments into its new body |
//! | `key`, `computed` | connect the key's placeholders with the function's arguments, and with expressions |
//! | `key_macro` | fills a template outside the attribute |
//! | `validate` | checks that the arguments fit the function |
//! | `generate`, `call`, `output`, `response` | generate the new function |
//! | `within`, `lending` | generate a call with `within`, and its check after the body |
//! | `warnings` | warns about arguments that are probably a mistake |
#![forbid(unsafe_code)]
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "syntax trees have dozens of variants, and new ones are added"
)]

mod decide;
mod expand;
mod generate;
mod key_macro;
mod parse;

use proc_macro::TokenStream;

///
/// Runs an async function under a distributed lock: `#[distributed_lock(key = "boleto:<id>", lease = "30s")]`.
#[proc_macro_attribute]
pub fn distributed_lock(attribute: TokenStream, item: TokenStream) -> TokenStream {
    expand::expand(attribute.into(), item.into()).into()
}

/// The implementation of `lockruntime::key!`.
#[doc(hidden)]
#[proc_macro]
pub fn fill_key(input: TokenStream) -> TokenStream {
    key_macro::expand(input.into()).into()
}
