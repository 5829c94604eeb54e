//! Reads the package's cases in `fail/`, and their expected errors.

use std::fs;
use std::path::{Path, PathBuf};

/// The cases and what they say.
pub(crate) fn cases() -> Vec<(PathBuf, String, String)> {
    let mut cases = Vec::new();
    for theme in folder(&Path::new(env!("CARGO_MANIFEST_DIR")).join("fail")) {
        for file in folder(&theme) {
            if file.extension().is_some_and(|ending| ending == "rs") {
                let code = fs::read_to_string(&file).expect("a case");
                let messages =
                    fs::read_to_string(file.with_extension("stderr")).expect("its messages");
                cases.push((file, code, messages));
            }
        }
    }
    cases
}

fn folder(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).expect("a folder");
    entries
        .map(|entry| entry.expect("readable").path())
        .collect()
}

/// One error each: the lines from its `error` to the next blank one.
pub(crate) fn errors(messages: &str) -> impl Iterator<Item = &str> {
    messages
        .split("\n\n")
        .filter(|part| part.trim_start().starts_with("error"))
}
