//! The attribute macro of [`lockruntime`](https://docs.rs/lockruntime). Don't depend on this crate
//! directly: `lockruntime` exports and documents the macro.
//!
//! # What the attribute generates
//!
//! ```text
//! #[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
//! async fn pay(id: u64) -> Result<Receipt, PayError> {
//!     charge(id).await
//! }
//! ```
//!
//! That becomes the function below, except that our names start with `__lockruntime_`.
//!
//! ```text
//! async fn pay(id: u64) -> Result<Receipt, PayError> {
//!     use ::lockruntime::__private as private;
//!     let call = private::Call::new(
//!         private::concat!(private::module_path!(), "::pay"),
//!         "boleto:<id>",
//!     );
//!     let call = private::Call::text(call, "boleto:");
//!     let call = private::KeyValue::fill(&id, call, "id", 0);
//!     let call = private::Call::mode(call, private::Mode::Queue);
//!     let length = private::Duration::from_millis(30000u64);
//!     let call = private::Call::lease(call, length);
//!     let body = private::Box::pin(async move {
//!         // This never runs, but it gives the block the function's return type.
//!         match private::None {
//!             private::Some(never) => return never,
//!             none => { let _ = [none, private::None::<Result<Receipt, PayError>>]; }
//!         }
//!         // The arguments move in, so that they are dropped before the release.
//!         #[allow(clippy::shadow_reuse, clippy::shadow_same, clippy::shadow_unrelated)]
//!         let id = id;
//!         let _ = &id;
//!         match () { () => { charge(id).await } }
//!     });
//!     // This acquires the lock, polls the body, and releases the lock.
//!     #[allow(clippy::implicit_return)]
//!     private::run(
//!         call,
//!         body,
//!         <Result<Receipt, PayError> as private::FromLockError>::from_lock_error
//!     ).await
//! }
//! ```
//!
//! For a parameter that isn't a primitive, the function starts with a probe, which never runs, but
//! only compiles if that parameter holds no transaction.
//!
//! # The stages
//!
//! `expand.rs` runs three stages, each of which has a folder and only uses the earlier ones.
//!
//! | stage | what it does | result |
//! |---|---|---|
//! | `parse` | reads the attribute's arguments and the function | `Args`, `Function` |
//! | `decide` | checks that they fit together, and resolves the key's placeholders | a `Plan` with the call's `Kind` |
//! | `generate` | writes the new function, and can't fail | tokens |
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
mod tokens;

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
