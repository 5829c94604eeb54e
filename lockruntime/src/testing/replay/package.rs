//! Finds the folder of a test's package, from which the path of its file counts.
//!
//! Cargo runs a test in that folder, but a debugger or a script needn't. Another folder would seem
//! to have no recording, and a new one there would hide every break.

use std::env;
use std::path::{Path, PathBuf};

/// `source` is the test's own file, which the compiler names from the workspace's root.
pub(super) fn find_folder(source: &Path) -> Option<PathBuf> {
    let current = env::current_dir().ok();
    let of_cargo = env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    if of_cargo.is_some() && of_cargo == current {
        return of_cargo;
    }
    // The variable can also come from another package, whose program has started this test.
    let starts = [env::current_exe().ok(), current];
    let roots = starts.iter().flatten().flat_map(|start| start.ancestors());
    let source = roots.map(|root| root.join(source)).find(|it| it.is_file());
    let mut folders = source.iter().flat_map(|source| source.ancestors());
    let of_source = folders.find(|folder| folder.join("Cargo.toml").is_file());
    of_source.map(Path::to_owned).or(of_cargo)
}
