//! What the attribute says to everything that it doesn't take; `macro_pass` has what it takes.
//!
//! Every case under `fail/` has the expected errors in a `.stderr` file, and calls its functions, since they must exist whatever the
//! attribute says. `TRYBUILD=overwrite` writes new expectations: read the difference.
//! `cargo test -p tests_messages -- ui trybuild=fail/key` runs a part.
//!
//! Those files have the wording of the compiler that `compiler.rs` names, so both commands need
//! that version. With any other, `other_compilers.rs` checks only our own words.

mod cases;
mod compiler;
mod messages;
mod other_compilers;

#[test]
fn ui() {
    if compiler::is_pinned() {
        trybuild::TestCases::new().compile_fail("fail/*/*.rs");
    } else {
        assert!(
            std::env::var_os("TRYBUILD").is_none(),
            "write the expected messages with Rust {}",
            compiler::PINNED
        );
        other_compilers::check_all_cases(
            &["macros"],
            r#"async-trait = "0.1"
            serde_json = "1"
            tokio = { version = "1", features = ["macros", "rt-multi-thread"] }"#,
        );
    }
}

#[test]
fn ci_installs_the_pinned_compiler() {
    let workflow = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../.github/workflows/ci.yml"
    );
    let workflow = std::fs::read_to_string(workflow).unwrap();
    assert!(workflow.contains(&format!("rust-toolchain@{}\n", compiler::PINNED)));
}
