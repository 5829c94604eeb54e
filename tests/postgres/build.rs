//! Takes code from the pages: the README's service, for the program `readme_service`, and the examples with `within` and `transaction`.

use std::{env, fs, io};

fn main() -> io::Result<()> {
    let folder = env::var("OUT_DIR").map_err(io::Error::other)?;
    let readme = blocks("../../README.md")?;
    let [handler, main, exactly_once] = readme.as_slice() else {
        return Err(io::Error::other("the README must have three Rust blocks"));
    };
    fs::write(format!("{folder}/readme.rs"), format!("{handler}{main}"))?;
    fs::write(format!("{folder}/readme_within.rs"), exactly_once)?;
    let guide = blocks("../../lockruntime/src/docs/guide/transaction.md")?;
    for (name, block) in ["sqlx", "deadpool", "diesel"].iter().zip(guide) {
        fs::write(format!("{folder}/guide_{name}.rs"), block)?;
    }
    let guide = blocks("../../lockruntime/src/docs/guide/within.md")?;
    let service = guide.into_iter().next().unwrap_or_default();
    fs::write(format!("{folder}/guide_within.rs"), service)?;
    // The macros of sqlx take long to build, so the test makes the database itself.
    let testing = blocks("../../lockruntime/src/docs/testing.md")?;
    let test = testing
        .iter()
        .find_map(|it| it.strip_prefix("#[sqlx::test]"));
    let test = test.ok_or_else(|| io::Error::other("testing.md has no #[sqlx::test]"))?;
    fs::write(format!("{folder}/testing.rs"), test)
}

/// The Rust code of a page.
fn blocks(path: &str) -> io::Result<Vec<String>> {
    println!("cargo::rerun-if-changed={path}");
    let page = fs::read_to_string(path)?.replace('\r', "");
    let code = |block: &str| Some(block.split_once('\n')?.1.split("```").next()?.to_owned());
    Ok(page.split("```rust").skip(1).filter_map(code).collect())
}
