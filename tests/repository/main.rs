//! Checks the repository's own files: what the modules import, and what the manual links and names.

#![cfg(test)]

mod layers;
mod manual;

use std::path::{Path, PathBuf};

/// `path` starts at the folder `lockruntime`.
fn in_crate(path: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.unwrap().join("lockruntime").join(path)
}
