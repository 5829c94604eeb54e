//! A text is no key, and a key is no text.
//! Mistakes: 3.

use lockruntime::{LockManager, key, raw};

fn main() {
    let locks = LockManager::memory();
    let id = "urn:ord:7";
    let _formatted = locks.lock(&format!("order:{id}"));
    let _listed = locks.lock_all([format!("order:{id}")]);
    let _escaped_again = raw(key!("order:<id>"));
}
