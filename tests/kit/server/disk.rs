//! Imitates a power failure, by cutting the append-only file at its last finished `fsync`. Needs
//! Linux, and a C compiler.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Builds the library that notes each `fsync` of a process which preloads it.
pub(super) fn build_library(folder: &Path) -> PathBuf {
    let source = folder.join("disk.c");
    let library = folder.join("disk.so");
    fs::write(&source, include_str!("disk.c")).expect("the server's own folder is writable");
    let built = Command::new("cc")
        .args(["-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .status();
    assert!(
        built.is_ok_and(|status| status.success()),
        "a server's own disk is built with cc, the C compiler that Rust links with: install gcc"
    );
    library
}

/// Removes what only the page cache had.
pub(super) fn lose_unsynced_writes(folder: &Path) {
    // Redis 6.2 has its one file in the folder itself.
    let folders = [folder.join("appendonlydir"), folder.to_owned()];
    for entry in folders.iter().flat_map(fs::read_dir).flatten().flatten() {
        let path = entry.path();
        if path.extension().is_some_and(|extension| extension == "aof") {
            let synced = fs::metadata(path.with_extension("aof.synced"));
            let file = fs::File::options().write(true).open(path);
            file.and_then(|file| file.set_len(synced.map_or(0, |note| note.len())))
                .expect("the server's own folder is writable");
        }
    }
}
