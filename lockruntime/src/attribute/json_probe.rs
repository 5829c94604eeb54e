//! Keeps a `serde_json::Value` out of keys, although it implements `Display`. Indexing one gives
//! `null` for a missing field, so after a typo, every call would have the same key.
//!
//! Rust has no negative bounds, so the compiler answers by the type that it infers for a plain `0`,
//! which the macro passes with each value. Most values only have `KeyKind<u8>`, which makes it a
//! `u8`. JSON has `KeyKind<i32>` too, so it stays undecided, falls back to `i32`, and fails
//! [`NotJson`].
//!
//! A probe by method resolution would have to answer at once, and so would refuse a value whose
//! type is inferred later, as in `|id| key!("order:<id>")`.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use serde_json::Value;

/// `K` is `i32` for JSON, and `u8` for any type.
pub trait KeyKind<K> {}

impl<V: ?Sized> KeyKind<u8> for V {}
impl<V: Json + ?Sized> KeyKind<i32> for V {}

/// A type that is displayed as JSON. A program's own wrapper isn't, because it has its own
/// `Display`.
pub trait Json {}

impl Json for Value {}
impl Json for Cow<'_, Value> {}
impl<V: Json + ?Sized> Json for &V {}
impl<V: Json + ?Sized> Json for &mut V {}
impl<V: Json + ?Sized> Json for Box<V> {}
impl<V: Json + ?Sized> Json for Arc<V> {}
impl<V: Json + ?Sized> Json for Rc<V> {}
#[cfg(feature = "actix")]
impl<V: Json> Json for actix_web::web::Json<V> {}

/// The kind of a value that can be in a key.
#[diagnostic::on_unimplemented(
    message = "a `serde_json::Value` can't be part of a lock key, because a missing field is \
               `null`, so unrelated calls would share a key and its result",
    label = "a placeholder in this key is a JSON value",
    note = "a running service keeps its key with `.to_string()`, as in \
            `id = event[\"id\"].to_string()` or `<event.id.to_string()>`. Check for `null` first, \
            in an extractor or an unlocked caller, and reject that request",
    note = "a JSON string is displayed with its quotes, so `as_str()` or a struct with a `String` \
            gives another key, and retries would run again. Only use those in new code, or follow \
            the steps in `lockruntime::guide::key_changes`"
)]
pub trait NotJson {}

#[diagnostic::do_not_recommend]
impl NotJson for u8 {}
// With a single implementation, the compiler would infer `u8` from this trait.
#[diagnostic::do_not_recommend]
impl NotJson for u16 {}
