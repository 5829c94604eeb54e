//! The compiler's errors for web handlers. Two packages run this file, each with both frameworks
//! and with lockruntime's feature for only one of them. `tests/web/advice.rs` follows the advice.
//!
//! As in `macro_ui`, `TRYBUILD=overwrite` writes new expectations.

#[path = "../ui/cases.rs"]
mod cases;
#[path = "../ui/compiler.rs"]
mod compiler;
#[path = "../ui/other_compilers.rs"]
mod other_compilers;

/// The feature that this package enables.
fn feature() -> &'static str {
    env!("CARGO_PKG_NAME").trim_start_matches("tests_messages_")
}

#[test]
fn ui() {
    if compiler::is_pinned() {
        trybuild::TestCases::new().compile_fail("fail/*/*.rs");
    } else {
        other_compilers::check_all_cases(
            &["macros", feature()],
            r#"actix-web = { version = "4", default-features = false, features = ["macros"] }
            axum = { version = "0.8", default-features = false, features = ["json"] }"#,
        );
    }
}

#[test]
fn every_error_for_a_missing_feature_names_it() {
    let mut cases = cases::cases();
    cases.retain(|(file, ..)| file.parent().is_some_and(|it| it.ends_with("feature")));
    assert!(!cases.is_empty());
    for (file, _, messages) in cases {
        let name = format!("`{}`", file.file_stem().unwrap().display());
        for error in cases::errors(&messages) {
            assert!(error.contains(&name), "{error}");
        }
    }
}

#[test]
fn no_error_asks_for_the_feature_that_is_on() {
    let request = format!("enable lockruntime's feature `{}`", feature());
    for (file, _, messages) in cases::cases() {
        assert!(!messages.contains(&request), "{}", file.display());
    }
}
