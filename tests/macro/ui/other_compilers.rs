//! Checks the cases on a compiler whose wording may differ from the `.stderr` files. Each case must
//! still fail, and each message that we wrote must still appear on its line.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use crate::cases::{cases, errors};

/// The beginnings of rustc's own messages that have no code, or that share E0277 with ours.
const FROM_RUSTC: [&str; 5] = [
    "`?` couldn't convert",
    "expected `;`",
    "expected expression",
    "future cannot be sent",
    "unexpected token",
];

/// `features` are lockruntime's, and `dependencies` are the manifest's lines for other crates.
pub(crate) fn check_all_cases(features: &[&str], dependencies: &str) {
    let cases = cases();
    let printed = compile(
        cases.iter().map(|(file, ..)| file.as_path()),
        features,
        dependencies,
    );
    for (file, _, expected) in &cases {
        let prefix = format!("{}:", file.display());
        let actual: Vec<_> = printed
            .lines()
            .filter_map(|line| line.strip_prefix(&prefix))
            .collect();
        for error in errors(expected) {
            assert!(
                actual.iter().any(|line| is_same_error(error, line)),
                "expected:\n{error}\n\nactual:\n{}",
                if actual.is_empty() {
                    printed.clone()
                } else {
                    actual.join("\n")
                }
            );
        }
    }
}

/// `expected` is an error of a `.stderr` file, and `actual` is `LINE:COLUMN: error: MESSAGE`.
fn is_same_error(expected: &str, actual: &str) -> bool {
    let headline = expected.trim_start().lines().next().expect("a headline");
    let words = our_words(headline);
    let (_, place) = expected.split_once(".rs:").expect("a place");
    let is_same_line = place.split(':').next() == actual.split(':').next();
    actual.contains(": error")
        && words
            .iter()
            .all(|words| is_same_line && actual.contains(words))
}

/// The parts of an error's first line that don't depend on the compiler.
fn our_words(headline: &str) -> Vec<&str> {
    let (level, message) = headline.split_once(": ").expect("a message");
    match level {
        _ if FROM_RUSTC.iter().any(|start| message.starts_with(start)) => Vec::new(),
        "error" => vec![message],
        // rustc fills in the names of types
        "error[E0277]" => message.split('`').step_by(2).collect(),
        _ => Vec::new(),
    }
}

/// Checks each file as a program, and returns what cargo prints, with one line for each error.
fn compile<'a>(
    files: impl Iterator<Item = &'a Path>,
    features: &[&str],
    dependencies: &str,
) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .find(|folder| folder.join("Cargo.lock").exists())
        .expect("a workspace");
    let runtime = root.join("lockruntime");
    let mut manifest = format!(
        r#"package = {{ name = "cases", edition = "2024" }}
        [workspace]
        [dependencies]
        lockruntime = {{ path = {runtime:?}, default-features = false, features = {features:?} }}
        {dependencies}
        "#
    );
    for (number, file) in files.enumerate() {
        manifest += &format!("[[bin]]\nname = \"case{number}\"\npath = {file:?}\n");
    }
    let project = Path::new(env!("CARGO_TARGET_TMPDIR")).join(env!("CARGO_CRATE_NAME"));
    fs::create_dir_all(&project).expect("a folder");
    fs::write(project.join("Cargo.toml"), manifest).expect("a manifest");
    fs::copy(root.join("Cargo.lock"), project.join("Cargo.lock")).expect("a copy");
    let output = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["check", "--offline", "--quiet", "--bins", "--keep-going"])
        .args([
            "--message-format=short",
            "--color=never",
            "--target-dir=target",
        ])
        .current_dir(project)
        .env("CARGO_INCREMENTAL", "0")
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .output()
        .expect("cargo runs");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn only_the_words_of_rustc_may_differ() {
    let ours = "error: the key is empty\n --> a.rs:6:9";
    let of_trait = "error[E0277]: `Order` can't be a fingerprint\n --> a.rs:6:9";
    let of_rustc = "error[E0308]: mismatched types\n --> a.rs:6:9";
    for (expected, actual, is_same) in [
        (ours, "6:1: error: the key is empty", true),
        (ours, "7:9: error: the key is empty", false),
        (ours, "6:9: error: custom attribute panicked", false),
        (
            of_trait,
            "6:9: error[E0277]: `a::Order` can't be a fingerprint",
            true,
        ),
        (
            of_trait,
            "6:9: error[E0277]: the trait bound is not satisfied",
            false,
        ),
        (of_rustc, "6:9: error[E0308]: the types differ", true),
        (of_rustc, "6:9: warning: mismatched types", false),
    ] {
        assert_eq!(is_same_error(expected, actual), is_same, "{actual}");
    }
}
