//! Doors for the fuzz targets in `tests/deep/fuzz`. Only built with `--cfg fuzzing`, never part of the library.

use crate::manager::LockManager;

pub use crate::backend::redis::fuzzing::{handoff_message, record, reply};

/// Never a part of our own words, whatever happens to its letters' case.
const SECRET: &str = "zqxsecretw";

/// A URL is read or refused, and no message contains its password, which is planted here.
pub fn url(text: &str) {
    let Some((scheme, rest)) = text.split_once("://") else {
        return url_with(text);
    };
    let (user, rest) = rest.split_once(':').unwrap_or((rest, "@localhost"));
    url_with(text);
    url_with(&format!("{scheme}://{user}:{SECRET}{rest}"));
}

fn url_with(text: &str) {
    if let Err(error) = LockManager::builder().url(text).open_storage() {
        let message = error.to_string().to_lowercase();
        assert!(!message.contains(SECRET), "{error}");
    }
}
