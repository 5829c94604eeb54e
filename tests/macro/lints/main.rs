//! No lint comes from generated code: clippy reads a small crate of annotated functions that denies every warning. That crate has the
//! feature `transaction`, so it also has the mistakes that `macro_ui` can't show.

#[path = "../ui/compiler.rs"]
mod compiler;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

#[test]
fn a_crate_that_denies_every_warning_has_none() {
    // Each compiler brings new lints, which must not fail the tests of somebody who has just cloned
    // the repository. The weekly long run looks for them.
    let is_strict = compiler::is_pinned() || env::var_os("LOCK_TEST_LONG").is_some();
    let flags: &[&str] = if is_strict {
        &[]
    } else {
        &["--cap-lints=allow"]
    };
    let (is_fine, printed) = clippy("lib", flags);
    assert!(is_fine && (printed.is_empty() || !is_strict), "{printed}");
}

#[test]
fn a_misuse_of_a_transaction_is_reported_at_the_users_code() {
    let (_, printed) = clippy("misuses", &[]);
    let is_pinned = compiler::is_pinned();
    let mut reported = 0;
    for (number, line) in (1..).zip(include_str!("crate/src/misuses.rs").lines()) {
        if let Some((_, words)) = line.split_once(" //~ ") {
            let place = format!("src/lib.rs:{number}:");
            let is_it = |error: &str| {
                let is_from_rustc = error.contains("error[")
                    && !error.contains("[E0277]")
                    && !error.contains("[E0599]");
                error.starts_with(&place) && (error.contains(words) || is_from_rustc && !is_pinned)
            };
            assert!(printed.lines().any(is_it), "{line}\n{printed}");
            reported += 1;
        }
    }
    if is_pinned {
        // rustc may reject both borrows of one expression
        let errors = printed
            .lines()
            .filter(|line| line.starts_with("src/lib.rs:"));
        let places: BTreeSet<_> = errors.map(|error| error.split(' ').next()).collect();
        assert_eq!(places.len(), reported, "{printed}");
    }
    assert!(!printed.contains("__lockruntime"), "{printed}");
}

/// Whether clippy accepts the crate with this file as its root, and what it prints.
fn clippy(file: &str, flags: &[&str]) -> (bool, String) {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let crate_here = here.join("macro/lints/crate");
    // where and as `macro_ui` builds, so that the two share the procedural macros and their parser
    let target = here.join("../target/tests/trybuild");
    // a copy: the lockfile and what cargo writes don't belong into the sources
    let copy = here.join("../target/tests/lints").join(file);
    fs::create_dir_all(copy.join("src")).expect("a folder");
    let manifest = fs::read_to_string(crate_here.join("Cargo.toml")).expect("a manifest");
    let runtime = here
        .join("../lockruntime")
        .canonicalize()
        .expect("a folder");
    let manifest = manifest.replace(
        "../../../../lockruntime",
        runtime.to_str().expect("a path in UTF-8"),
    );
    // cargo would take two packages of one name for the same
    let manifest = manifest.replace("lint_free", &format!("lints_{file}"));
    fs::write(copy.join("Cargo.toml"), manifest).expect("a copy");
    fs::copy(
        crate_here.join(format!("src/{file}.rs")),
        copy.join("src/lib.rs"),
    )
    .expect("a copy");
    fs::copy(here.join("../Cargo.lock"), copy.join("Cargo.lock")).expect("a copy");

    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let clippy = Command::new(cargo)
        .args([
            "clippy",
            "--offline",
            "--target=host-tuple",
            "--quiet",
            "--color=never",
            "--message-format",
            "short",
            "--target-dir",
        ])
        .arg(&target)
        .arg("--manifest-path")
        .arg(copy.join("Cargo.toml"))
        .arg("--")
        .args(flags)
        .env("CARGO_INCREMENTAL", "0")
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .output()
        .expect("cargo runs");
    let printed = String::from_utf8_lossy(&clippy.stderr);
    assert!(
        !printed.contains("no such command"),
        "clippy is missing; install it: rustup component add clippy"
    );
    (clippy.status.success(), printed.into_owned())
}
