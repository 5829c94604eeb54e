//! The types that a placeholder can have.

use std::fmt::Display;

use super::Call;
use super::json_probe::{KeyKind, NotJson};
use crate::key::KeyText;

/// The value of a placeholder in a key: any type that implements [`Display`], apart from
/// `serde_json::Value`, which is `null` for a missing field.
///
/// The trait only exists so that the compiler can show a helpful error that names the value.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be part of a lock key because it doesn't implement `Display`",
    label = "a placeholder in this key has type `{Self}`",
    note = "use one of its fields, as in `<req.id>`, implement `std::fmt::Display` for it, or \
            compute a value: `with(id = order.id())`. For a wrapper such as `Extension<u64>` or \
            `ReqData<u64>`, write `with(user = *user)`. For an `Option`, reject `None` first, in \
            an extractor or an unlocked caller: with a default value, unrelated calls would share \
            a key and its result. To lock each item of a collection, use `LockManager::lock_all`"
)]
pub trait KeyValue {
    #[doc(hidden)]
    fn fill<K: NotJson>(&self, call: Call, name: &str, json_probe: K) -> Call
    where
        Self: KeyKind<K>;
    #[doc(hidden)]
    fn add_to<K: NotJson>(&self, key: &mut KeyText, name: &str, json_probe: K)
    where
        Self: KeyKind<K>;
}

#[diagnostic::do_not_recommend]
impl<V: Display + ?Sized> KeyValue for V {
    fn fill<K>(&self, call: Call, name: &str, _: K) -> Call {
        call.value(name, &self)
    }

    fn add_to<K>(&self, key: &mut KeyText, name: &str, _: K) {
        key.value(name, &self);
    }
}
