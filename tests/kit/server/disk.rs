//! Replaces a server's `fsync`: to skip it, or to imitate a power failure by cutting the append-only
//! file at the last one that has finished. Needs Linux, and a C compiler.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

const SKIPPING: &str = "int fsync(int fd) { return 0; } int fdatasync(int fd) { return 0; }";

/// Builds the library that notes each `fsync` of a process which preloads it.
pub(super) fn build_library(folder: &Path) -> PathBuf {
    compile(folder, include_str!("disk.c"))
}

/// Writes the library whose `fsync` does nothing. Most tests need it, so it is only compiled once.
pub(super) fn write_skipping_library(folder: &Path) -> PathBuf {
    static BYTES: OnceLock<Vec<u8>> = OnceLock::new();
    let bytes =
        BYTES.get_or_init(|| fs::read(compile(folder, SKIPPING)).expect("cc has written it"));
    let library = folder.join("disk.so");
    fs::write(&library, bytes).expect("the server's own folder is writable");
    library
}

fn compile(folder: &Path, code: &str) -> PathBuf {
    let source = folder.join("disk.c");
    let library = folder.join("disk.so");
    fs::write(&source, code).expect("the server's own folder is writable");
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
