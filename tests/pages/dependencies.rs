//! The packages that compile a reader's files have only the dependencies that their pages name.

use std::fs;
use std::path::Path;

/// Our manifests turn default features off to build less, so they list those that they need.
const DEFAULT_FEATURES: [&str; 5] = [
    "axum/http1",
    "axum/json",
    "axum/tokio",
    "futures-util/std",
    "tracing-subscriber/fmt",
];

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    fs::read_to_string(root.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns each crate that the text's `cargo add` commands add, and each `crate/feature`.
fn list_added(text: &str) -> Vec<String> {
    let mut added = Vec::new();
    for command in text.lines().flat_map(|it| it.split("cargo add ").skip(1)) {
        let words = command.split_whitespace();
        let crates: Vec<&str> = words
            .take_while(|word| word.starts_with(char::is_alphabetic))
            .map(|word| word.split_once('@').map_or(word, |(name, _)| name))
            .collect();
        if let Some((_, rest)) = command.split_once("--features ") {
            for feature in rest.split(' ').take(1).flat_map(|list| list.split(',')) {
                match crates[..] {
                    [name] if !feature.contains('/') => added.push(format!("{name}/{feature}")),
                    _ => added.push(feature.to_owned()),
                }
            }
        }
        added.extend(crates.into_iter().map(str::to_owned));
    }
    added
}

/// Returns the crates and features of the manifest that the text doesn't tell its reader to add.
fn find_unnamed(manifest: &str, text: &str) -> Vec<String> {
    let (_, dependencies) = manifest.split_once("[dependencies]\n").expect("a table");
    let mut used = Vec::new();
    for line in dependencies.lines() {
        let (name, _) = line.split_once([' ', '.']).expect("a dependency");
        used.push(name.to_owned());
        if let Some((_, list)) = line.split_once("features = [") {
            let features = list.split('"').skip(1).step_by(2);
            used.extend(features.map(|feature| format!("{name}/{feature}")));
        }
    }
    let added = list_added(text);
    used.retain(|it| !added.contains(it) && !DEFAULT_FEATURES.contains(&it.as_str()));
    used
}

#[test]
fn a_project_has_only_the_dependencies_that_its_pages_name() {
    let guide = |page| read(&format!("lockruntime/src/docs/guide/{page}.md"));
    let header = |file| read(&format!("examples/frameworks/src/bin/{file}.rs"));
    let with_job = guide("payments") + &guide("once");
    for (package, text) in [
        ("tests/pages/projects/actix", guide("payments")),
        ("tests/pages/projects/axum", with_job),
        ("tests/pages/projects/consumer", guide("background")),
        ("examples/frameworks/alone/apalis", header("with_apalis")),
        ("examples/frameworks/alone/graphql", header("with_graphql")),
        ("examples/frameworks/alone/websocket", header("websocket")),
    ] {
        let manifest = read(&format!("{package}/Cargo.toml"));
        assert_eq!(find_unnamed(&manifest, &text), [""; 0], "{package}");
    }
}

#[test]
fn a_crate_or_feature_that_the_page_omits_is_found() {
    let manifest = read("examples/frameworks/alone/websocket/Cargo.toml");
    let page = read("examples/frameworks/src/bin/websocket.rs");
    for (words, missing) in [
        (" tracing-subscriber", "tracing-subscriber"),
        ("axum/ws,", "axum/ws"),
    ] {
        let page = page.replace(words, "");
        assert_eq!(find_unnamed(&manifest, &page), [missing]);
    }
}
